//! Tests the dashboard in a real browser.

use std::{path::Path, process::Command};

/// The folder with the scripts that drive the browser.
const SCRIPTS: &str = "tests/dashboard";

fn run(script: &str) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(SCRIPTS);
    if !skips::installs("npm", SCRIPTS) {
        return;
    }
    let output = Command::new("node")
        .args(["--test", "--test-reporter=tap", script])
        .env("APOLO", env!("CARGO_BIN_EXE_apolo"))
        .current_dir(directory)
        .output()
        .expect("node starts");

    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    // Without Chromium, the script skips itself and says so.
    said.lines().filter_map(|line| line.split_once("# SKIP ")).for_each(|it| skips::skip(it.1));
}

#[test]
fn the_page_shows_what_a_node_says_and_holds_up_in_a_browser() {
    run("page.test.mjs");
}

#[test]
fn a_node_is_killed_and_the_page_shows_its_shards_move_without_a_reload() {
    run("kill.test.mjs");
}
