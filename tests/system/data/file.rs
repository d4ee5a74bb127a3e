//! The bot's file of coins, as its owner writes and reads it.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use harness::said;

use super::case::Storage;
use crate::libraries::bot::place;

/// The coins that the bot has from the time before apolo.
pub(super) fn earlier_coins() -> Vec<String> {
    (0..500).map(|nth| format!("earlier-{nth}")).collect()
}

/// The statements that create a table with those coins.
pub(super) fn earlier_table() -> String {
    let rows = earlier_coins().join("'), ('");
    format!("CREATE TABLE coins (id TEXT PRIMARY KEY); INSERT INTO coins VALUES ('{rows}')")
}

pub(super) fn create(file: &Path, storage: Storage) {
    const RUN_SQL: &str = "sqlite3.connect(file).executescript(text).connection.close()";
    fs::create_dir_all(file.parent().expect("a folder")).expect("a folder");
    let json = serde_json::json!(earlier_coins()).to_string();
    let (script, text) = match storage {
        Storage::Sqlite => (RUN_SQL, format!("PRAGMA journal_mode = WAL; {}", earlier_table())),
        Storage::SqliteRow => (RUN_SQL, format!("CREATE TABLE bank AS SELECT '{json}' AS coins")),
        Storage::Pickle => ("file.write_bytes(pickle.dumps(json.loads(text)))", json),
        Storage::Appended => {
            return fs::write(file, earlier_coins().join("\n") + "\n").expect("a file");
        }
        _ => return fs::write(file, json).expect("a file"),
    };
    python(script, file, &text).expect("a new file");
}

/// The coins in the file, or why it is torn. A missing file has none.
pub(super) fn read(file: &Path, storage: Storage) -> Result<BTreeSet<String>, String> {
    const QUERY: &str = "database = sqlite3.connect(file)
(verdict,) = database.execute('PRAGMA integrity_check').fetchone()
assert verdict == 'ok', verdict
print(*(coin for (coin,) in database.execute(text)))";
    if !file.exists() {
        return Ok(BTreeSet::new());
    }
    let words = match storage {
        Storage::Sqlite => python(QUERY, file, "SELECT id FROM coins")?,
        Storage::SqliteRow => python(QUERY, file, "SELECT value FROM bank, json_each(coins)")?,
        Storage::Pickle => python("print(*pickle.loads(file.read_bytes()))", file, "")?,
        Storage::Appended => fs::read_to_string(file).expect("a file"),
        _ => {
            let text = fs::read(file).expect("a file");
            return serde_json::from_slice(&text).map_err(|error| error.to_string());
        }
    };
    Ok(words.split_whitespace().map(str::to_owned).collect())
}

/// Runs a script that has the variables `file` and `text`, and returns its output.
fn python(script: &str, file: &Path, text: &str) -> Result<String, String> {
    const START: &str = "import json, pathlib, pickle, sqlite3, sys
file = pathlib.Path(sys.argv[1])
text = sys.argv[2]";
    let mut python = Command::new(place(".venv/bin/python"));
    python.args(["-c", &format!("{START}\n{script}")]).arg(file).arg(text);
    let output = python.output().expect("it is installed");
    if output.status.success() { Ok(said(&output)) } else { Err(said(&output)) }
}
