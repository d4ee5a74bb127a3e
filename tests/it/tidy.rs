//! Checks the structure of the code: imports point downward, each foreign crate is used only in its own folders, files
//! stay small, and each folder has a description.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

/// The folders of `src/` with their heights. A wing imports only lower ones.
const WINGS: [(&str, u8); 8] = [
    ("app", 5),
    ("base", 0),
    ("consensus", 1),
    ("discord", 1),
    ("ports", 4),
    ("services", 2),
    ("shards", 3),
    ("simulator", 1),
];

/// What each module may import. Every module may also import `hooks` and `log`.
const MAY_IMPORT: &[(&str, &str)] = &[
    ("config", "model data_dir"),
    ("telemetry", "model config"),
    ("state", "model codec"),
    ("placement", "model state"),
    ("backup", "model state"),
    ("store", "model codec data_dir"),
    ("transport", "model vital"),
    ("cluster", "model vital codec store transport"),
    ("lease", "model system vital codec state"),
    ("raft", "model vital codec state store transport"),
    ("promises", "model codec state lease raft transport"),
    ("invite", "model codec state raft transport cluster"),
    ("ipc", "model codec state transport"),
    ("batcher", "model state raft"),
    ("kv", "model state raft lease batcher"),
    ("gateway", "model"),
    ("identify", "model codec state raft gateway transport"),
    ("guilds", "model vital"),
    ("simulator", "model system"),
    ("jobs", "model vital state raft lease batcher kv"),
    ("lookup", "model codec state gateway guilds ipc"),
    ("bot", "model state gateway guilds ipc lookup kv jobs lease"),
    ("standby", "model vital codec state guilds transport"),
    ("held", "model config gateway"),
    ("backlog", "model state gateway guilds bot held"),
    ("leader_leases", "model state placement raft lease"),
    (
        "control",
        "model vital codec state placement raft lease promises identify transport leader_leases",
    ),
    (
        "agent",
        "model vital codec state placement raft ipc lookup kv jobs gateway guilds bot backlog \
         standby lease promises transport leader_leases",
    ),
    ("timeline", "model state"),
    ("api", "model state jobs timeline"),
    ("paths", "model codec state transport gateway api"),
    ("listener", "model system"),
    ("http", "model system vital state timeline api listener"),
    ("groups", "model gateway guilds lease bot api"),
    ("consumer", "model vital state gateway guilds lease ipc jobs bot agent api listener groups"),
    ("relay", "model codec state raft transport gateway guilds backlog agent groups paths"),
    ("reshard", "model codec state raft transport gateway agent"),
    // Its tests run against the simulator's rate limits.
    ("rest_limit", "model codec lease raft transport api simulator"),
    // `config` has the names of intents, for messages to the operator.
    (
        "proxy",
        "model vital config state gateway guilds bot agent listener groups lease backlog relay \
         rest_limit paths ipc lookup held codec transport",
    ),
    (
        "node",
        "data_dir model vital config telemetry state placement store raft ipc lookup kubernetes \
         kv jobs gateway identify guilds bot control agent api http consumer listener proxy \
         groups backlog held reshard relay rest_limit backup paths cluster lease promises transport \
         invite simulator timeline standby",
    ),
    (
        "fuzz",
        "model config state store backup transport cluster lease promises raft invite ipc \
         lookup gateway identify guilds held jobs bot control standby consumer reshard relay \
         rest_limit proxy paths node simulator",
    ),
    ("supervisor", "model config state node"),
    ("apolo", "model config telemetry ipc jobs gateway bot node"),
    // `lease` has the clock that continues while the machine is suspended.
    (
        "cli",
        "data_dir model system config telemetry state lease gateway bot agent api http consumer \
         backup node supervisor timeline transport simulator",
    ),
];

/// The folders in which each foreign crate may be used, so that an upgrade of the crate changes few folders.
const HOMES: &[(&str, &[&str])] = &[
    ("sled", &["store"]),
    ("openraft", &["raft"]),
    ("twilight_gateway", &["gateway"]),
    // Its types are part of the API for bots, so folders that handle events or intents may use them.
    ("twilight_model", &["gateway", "simulator", "bot", "lookup", "agent", "node", "cli"]),
    // Outside of `codec`, only for sequences of values without a version, and for files with their own header.
    ("postcard", &["codec", "state", "store", "transport", "backup"]),
    ("quinn", &["transport"]),
    ("quinn_proto", &["transport"]),
    ("hickory_resolver", &["cluster"]),
    ("multer", &["held"]),
    ("croner", &["jobs"]),
    // Outside of `transport`, only for servers that stand in for Discord.
    ("rcgen", &["transport", "simulator", "gateway"]),
    ("rustls_native_certs", &["gateway"]),
    ("x509_parser", &["transport"]),
    ("socket2", &["transport", "listener", "cli"]),
    ("base64", &["transport", "listener", "simulator", "gateway"]),
    // Only benchmarks use these, for comparison.
    ("redis", &[]),
    ("async_nats", &[]),
    ("clap", &["cli", "config"]),
    ("clap_complete", &["cli"]),
    ("clap_mangen", &["cli"]),
    ("miette", &["cli"]),
    ("indicatif", &["cli"]),
    ("comfy_table", &["cli"]),
    ("axum", &["http", "simulator"]),
    ("tokio_websockets", &["simulator", "gateway", "consumer", "proxy", "paths"]),
    ("toml", &["config", "simulator"]),
    ("metrics_exporter_prometheus", &["telemetry"]),
    ("metrics_process", &["telemetry"]),
];

/// The files in the crate's root: `lib`, with the overview and the public API, and `main`, with the exit code.
const ROOTS: [&str; 2] = ["lib", "main"];

/// The maximum number of lines in a file. This number may fall, but never rise.
const LINES_MAX: usize = 600;

/// The only modules that may read the environment.
const ENVIRONMENT_READERS: &[&str] = &["config"];

struct Source {
    path: PathBuf,
    wing: String,
    module: String,
    text: String,
}

#[test]
fn every_module_lies_in_one_of_the_wings() {
    let mut found: Vec<_> = sources().into_iter().map(|source| source.wing).collect();
    found.retain(|name| !ROOTS.contains(&name.as_str()));
    found.dedup();

    assert_eq!(found, WINGS.map(|(wing, _)| wing));
}

#[test]
fn a_wing_may_import_only_lower_ones() {
    let sources = sources();
    let wing_of = |module: &str| {
        let source = sources.iter().find(|source| source.module == module).expect(module);
        *WINGS.iter().find(|(wing, _)| *wing == source.wing).expect(module)
    };

    for (module, imports) in MAY_IMPORT {
        for import in imports.split(' ') {
            let ((wing, height), (other, other_height)) = (wing_of(module), wing_of(import));
            assert!(
                wing == other || other_height < height,
                "`{wing}/{module}` must not import `{other}/{import}`"
            );
        }
    }
}

#[test]
fn no_import_goes_through_the_re_exports_of_the_root() {
    let complaints = each_line(|_, line| {
        let (first, _) = imports(line).find(|(first, _)| WINGS.iter().all(|it| it.0 != *first))?;
        Some(format!("`crate::{first}` is a re-export; write the path with its wing"))
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn imports_point_downward() {
    let complaints = each_line(|source, line| {
        let row = MAY_IMPORT.iter().find(|(module, _)| *module == source.module);
        let allowed = row.map_or("", |(_, allowed)| allowed);
        let (_, import) = imports(line).find(|(_, import)| {
            !allowed
                .split_whitespace()
                .chain([&source.module, "hooks", "log"])
                .any(|it| it == *import)
        })?;
        Some(format!("`{}` must not import `{import}`", source.module))
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn foreign_crates_stay_home() {
    let complaints = each_line(|source, line| {
        let (stranger, homes) = HOMES
            .iter()
            .find(|(stranger, homes)| names(line, stranger) && !homes.contains(&&*source.module))?;
        Some(format!("`{stranger}` lives in `{}`", homes.join("`, `")))
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn config_alone_reads_the_environment() {
    let complaints = each_line(|source, line| {
        let reads = ["env::var", "env::vars"].iter().any(|call| line.contains(call));
        // A test that generates a file asks whether it may write it.
        let reads = reads && !line.contains("APOLO_WRITE_DOCS");
        (reads && !ENVIRONMENT_READERS.contains(&&*source.module))
            .then(|| "only `config` reads the environment".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn only_one_file_has_unsafe_code() {
    let complaints = each_line(|source, line| {
        (line.contains("unsafe_code") && !source.path.ends_with("store/real_sync.rs"))
            .then(|| "only `store/real_sync.rs` may have unsafe code".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn code_for_one_operating_system_stays_in_one_folder() {
    let complaints = each_line(|source, line| {
        let is_home = source.module == "system" || source.path.ends_with("store/real_sync.rs");
        (line.contains("target_os") && !is_home).then(|| "move this to `system`".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_log_line_has_its_private_path_as_its_target() {
    let complaints = each_line(|source, line| {
        let is_home = ["log", "telemetry"].contains(&&*source.module);
        let logs = names(line, "tracing") && !line.contains("tracing::subscriber");
        (logs && !is_home && !line.contains("target: "))
            .then(|| "use `crate::base::log`".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

/// Log collectors that read the lines as JSON can't compare a text with a number.
#[test]
fn a_shard_is_a_number_in_every_log_line() {
    let complaints = each_line(|_, line| {
        let text =
            ["%shard", "shard = %", "?shard,", "shard = ?"].iter().any(|it| line.contains(it));
        text.then(|| "write `shard = shard.0`".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_file_grows_beyond_the_ratchet() {
    let mut complaints = String::new();
    for source in sources() {
        let lines = source.text.lines().count();
        if lines > LINES_MAX {
            let _ = writeln!(
                complaints,
                "{}: {lines} lines, {LINES_MAX} at most",
                source.path.display()
            );
        }
    }

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn every_folder_says_what_it_is_for() {
    let mut complaints = String::new();
    for source in sources() {
        if source.path.ends_with("mod.rs") && !source.text.starts_with("//! ") {
            let _ = writeln!(complaints, "{}: must start with `//!`", source.path.display());
        }
    }

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_module_has_two_rows() {
    let mut modules: Vec<_> = MAY_IMPORT.iter().map(|(module, _)| module).collect();
    modules.sort_unstable();
    modules.dedup();

    assert_eq!(modules.len(), MAY_IMPORT.len());
}

#[test]
fn the_scanner_finds_what_it_looks_for() {
    let line = "use crate::base::codec; crate::simulator::World; crate::Token; my_crate::x";

    let found: Vec<_> = imports(line).collect();
    assert_eq!(found[..2], [("base", "codec"), ("simulator", "simulator")]);
    assert_eq!((found[2].0, found.len()), ("Token", 3));
    let group = spell_out_groups("use crate::{\n    base::model::{A, B},\n    ports::api,\n};\n");
    let lines: Vec<_> = group.lines().flat_map(imports).collect();
    assert_eq!(lines, [("base", "model"), ("ports", "api")]);
    assert_eq!(group.lines().count(), 4);
    assert!(names("use sled::Db;", "sled"));
    assert!(names("fn f(db: &sled::Db) {}", "sled"));
    assert!(!names("use unsled::Db;", "sled"));
    assert!(!names("mod sled_like;", "sled"));
    assert!(!names(r#"info!(target: "sled::tree", "…")"#, "sled"));
}

/// Calls `judge` for every line of code, and collects its complaints as `path:line: complaint`.
fn each_line(judge: impl Fn(&Source, &str) -> Option<String>) -> String {
    let mut complaints = String::new();
    for source in sources() {
        for (nth, line) in source.text.lines().enumerate() {
            if line.trim_start().starts_with("//") {
                continue;
            }
            if let Some(complaint) = judge(&source, line) {
                let _ = writeln!(complaints, "{}:{}: {complaint}", source.path.display(), nth + 1);
            }
        }
    }
    complaints
}

/// Rewrites `use crate::{base::codec, ports::api}` so that `crate::` stands before each path. Line numbers stay the same.
fn spell_out_groups(text: &str) -> String {
    const OPEN: &str = "crate::{";
    let mut spelled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(OPEN) {
        let (before, group) = rest.split_at(at + OPEN.len());
        spelled.push_str(before);
        let (mut depth, mut awaited, mut end) = (1, true, group.len());
        for (at, c) in group.char_indices() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 1 => awaited = true,
                _ if awaited && is_word(c) => {
                    spelled.push_str("crate::");
                    awaited = false;
                }
                _ => {}
            }
            if depth == 0 {
                end = at;
                break;
            }
            spelled.push(c);
        }
        rest = &group[end..];
    }
    spelled + rest
}

/// The wing and the module of each path that begins with `crate::`. The simulator is both.
fn imports(line: &str) -> impl Iterator<Item = (&str, &str)> {
    const START: &str = "crate::";
    let starts = line.match_indices(START).filter(|(at, _)| !line[..*at].ends_with(is_word));
    starts.filter_map(move |(at, _)| {
        let mut parts = line[at + START.len()..].split("::");
        let mut word = || parts.next().and_then(|it| it.split(|c| !is_word(c)).next());
        let wing = word().filter(|it| !it.is_empty())?;
        Some((wing, if wing == "simulator" { wing } else { word().unwrap_or_default() }))
    })
}

fn names(line: &str, stranger: &str) -> bool {
    let path = format!("{stranger}::");
    let in_text = |at: usize| line[..at].matches('"').count() % 2 == 1;
    let called =
        line.match_indices(&path).any(|(at, _)| !line[..at].ends_with(is_word) && !in_text(at));
    called || line.trim() == format!("use {stranger};")
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = Vec::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("src is readable") {
            let path = entry.expect("src is readable").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(source(&root, path));
            }
        }
    }
    assert!(found.len() > 10, "the sources are not where this test looks for them");
    found.sort_by(|one, other| one.path.cmp(&other.path));
    found
}

fn source(root: &Path, path: PathBuf) -> Source {
    let text = spell_out_groups(&fs::read_to_string(&path).expect("a source is UTF-8"));
    let inside = path.strip_prefix(root).expect("it was found below the root");
    let part = |nth| Some(inside.iter().nth(nth)?.to_str()?.trim_end_matches(".rs").to_owned());
    let wing = part(0).expect("it has a name");
    let module = part(1).filter(|_| wing != "simulator").unwrap_or_else(|| wing.clone());
    Source { path: inside.to_owned(), wing, module, text }
}
