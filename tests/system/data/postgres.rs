//! A PostgreSQL for each machine, on its `localhost`. The servers and their data end with the test's namespaces.

use std::{collections::BTreeSet, fs, path::PathBuf};

use harness::{machines::Machines, said};

/// Where Debian has the programs. If there is none, the test is skipped.
pub(super) fn programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let found = versions.map(|version| version.path().join("bin")).max();
    if found.is_none() {
        skips::skip("PostgreSQL is not installed");
    }
    found
}

/// Starts a machine's server, unless it runs.
pub(super) fn start(nth: usize) {
    const START: &str = r#"install -d -m 700 -o postgres "$PGDATA"; cd "$PGDATA"
        run() { setpriv --reuid postgres --regid postgres --clear-groups "$@"; }
        [ -e PG_VERSION ] || run initdb --auth trust --no-sync
        run pg_ctl status || run pg_ctl start --log log --options "-k $PGDATA""#;
    sh(nth, START);
}

/// Runs SQL on a machine, and returns the words of its rows.
pub(super) fn query(nth: usize, sql: &str) -> BTreeSet<String> {
    let rows = sh(nth, &format!(r#"psql -h localhost -U postgres -Atqc "{sql}""#));
    rows.split_whitespace().map(str::to_owned).collect()
}

fn sh(nth: usize, script: &str) -> String {
    let programs = programs().expect("it is installed");
    let mut shell = Machines::command(nth, "sh");
    shell.args(["-ec", &format!("PATH={}:$PATH; {script}", programs.display())]);
    let output = shell.env("PGDATA", format!("/run/postgres-{nth}")).output().expect("a shell");
    assert!(output.status.success(), "{script}: {}", said(&output));
    said(&output)
}
