//! Tests the dashboard and the chat in a real browser.

use std::{path::Path, process::Command};

/// The folder with the scripts that drive the browser.
const SCRIPTS: &str = "tests/dashboard";

fn run(script: &str) {
    run_with(script, &[]);
}

fn run_with(script: &str, variables: &[(&str, &str)]) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(SCRIPTS);
    if !skips::installs("npm", SCRIPTS) {
        return;
    }
    let output = Command::new("node")
        .args(["--test", "--test-reporter=tap", script])
        .env("APOLO", env!("CARGO_BIN_EXE_apolo"))
        .envs(variables.iter().copied())
        .current_dir(directory)
        .output()
        .expect("node starts");

    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    // Without Chromium, the script skips itself and says so.
    said.lines()
        .filter_map(|line| line.split_once("# SKIP "))
        .for_each(|halves| skips::skip(halves.1));
}

#[test]
fn the_page_shows_what_a_node_says_and_holds_up_in_a_browser() {
    run("page.test.mjs");
}

#[test]
fn a_node_is_killed_and_the_page_shows_its_shards_move_without_a_reload() {
    run("kill.test.mjs");
}

fn chat(case: &str, installer: &str, folder: &str) {
    if skips::installs(installer, folder) {
        run_with("chat.test.mjs", &[("CASE", case)]);
    }
}

#[test]
fn py_cord_answers_in_the_chat_before_and_after_a_killed_node() {
    chat("py-cord", "pip", "tests/chat");
}

#[test]
#[ignore = "the same with two more libraries"]
fn discord_js_and_discord_py_answer_in_the_chat_before_and_after_a_killed_node() {
    chat("discord.js", "npm", "tests/libraries");
    chat("discord.py", "pip", "tests/libraries");
}

#[test]
#[ignore = "waits for four slow starts"]
fn the_chat_shows_the_note_of_a_command_that_waits_for_the_killed_bot() {
    chat("note", "npm", "tests/libraries");
}

#[test]
#[ignore = "starts four runs, and waits for deploys"]
fn the_chat_draws_everything_and_kills_and_deploys_the_bot() {
    chat("page", "npm", "tests/libraries");
}
