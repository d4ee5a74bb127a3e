//! Talks to a machine's part of `apolo ship` with the lines of protocol 1. No node runs.

use std::{
    fs,
    io::{BufRead as _, BufReader, Lines, Write as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

struct Machine {
    process: Child,
    reports: Lines<BufReader<ChildStdout>>,
}

/// The clone `bot` has version 1, and its origin has version 2. Returns the id of that.
fn clones() -> (TempDir, String) {
    let root = tempfile::tempdir().expect("a folder");
    let script = "git init -q -b main origin; cd origin; mkdir commands; echo 1 | tee version >commands/old.js
        git add -A; git commit -qm 1; git clone -q . ../bot
        git rm -q commands/old.js; echo 2 >version; git commit -qam 2; git rev-parse HEAD";
    let commit = sh(root.path(), script);
    (root, commit)
}

impl Machine {
    /// Opens the folder. Also as root, it may not write everywhere.
    fn open(root: &Path) -> Self {
        let is_root = fs::metadata(root).expect("it is there").uid() == 0;
        let mut command = Command::new(if is_root { "setpriv" } else { "env" });
        if is_root {
            command.args(["--bounding-set=-dac_override", "--inh-caps=-all"]);
        }
        command.arg(harness::apolo().get_program()).args(["ship", "--steps"]).current_dir(root);
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let reports = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let mut machine = Self { process, reports };
        let build = json!({ "command": "cp version built", "limit": { "secs": 60, "nanos": 0 } });
        machine.send(&json!({ "folder": "bot", "build": build }));
        let opened = machine.ask(&json!({ "Open": { "is_repeated": false } }));
        assert_eq!(opened["Done"]["code"]["is_finished"], false, "{opened}");
        machine
    }

    fn send(&mut self, message: &Value) {
        writeln!(self.process.stdin.as_ref().expect("it is piped"), "{message}").expect("it reads");
    }

    fn ask(&mut self, step: &Value) -> Value {
        self.send(step);
        let lines = self.reports.by_ref().map_while(Result::ok);
        let mut reports = lines.filter_map(|line| serde_json::from_str::<Value>(&line).ok());
        let is_answer =
            |report: &Value| report.get("Done").or_else(|| report.get("Failed")).is_some();
        reports.find(is_answer).expect("the connection goes on")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.process.wait();
    }
}

#[test]
fn an_unknown_step_is_refused_and_the_connection_goes_on() {
    let (root, commit) = clones();
    let mut machine = Machine::open(root.path());

    let unknown = machine.ask(&json!({ "Polish": { "times": 2 } }));
    let updated = machine.ask(&json!({ "Update": { "commit": commit, "previous": null } }));

    assert!(unknown["Failed"].as_str().unwrap().contains("does not know this step"), "{unknown}");
    assert_eq!(updated, json!({ "Done": true }));
    let notes = "cd bot; cat built; git rev-parse refs/apolo/passed; git config apolo.passedBuild";
    assert_eq!(sh(root.path(), notes), format!("2 {commit} cp version built"));
}

#[test]
fn a_file_that_may_not_be_removed_is_named_before_any_change() {
    let (root, _) = clones();
    sh(root.path(), "chmod a-w bot/commands");

    let fetched = Machine::open(root.path()).ask(&json!({ "Fetch": "Upstream" }));

    assert!(
        fetched["Failed"].as_str().is_some_and(|why| why.contains("commands/old.js")),
        "{fetched}"
    );
    assert_eq!(sh(root.path(), "cd bot; chmod u+w commands; cat version commands/old.js"), "1 1");
}
