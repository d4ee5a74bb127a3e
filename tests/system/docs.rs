//! Runs the documentation's commands at a node, or lists them here with the reason why not.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Stdio},
};

use harness::{
    NodeProcess, apolo, free_address,
    manual::{of_apolo, pages, shell},
    until,
};

/// The reason why a command of apolo is not run, or `None`. Its arguments are checked in any case.
fn not_run(words: &[String]) -> Option<&'static str> {
    let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(&&**word));
    let named =
        |word: &String| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    match &*words[1] {
        "run" | "join" | "dev" | "simulate" => Some("it runs until it is stopped"),
        "leave" | "recover" => Some("it ends the node"),
        "drain" | "undrain" | "move" | "transfer-leader" | "remove" => Some("it needs two nodes"),
        "deploy" | "stop" | "start" => Some("it needs a bot; `copies` runs it"),
        "ship" => Some("it needs machines; `ship` runs it"),
        "doctor" => Some("it asks Discord"),
        _ if has(&["--follow", "--watch", "watch"]) => Some("it goes on until it is stopped"),
        _ if has(&["--endpoint"]) => Some("it asks a node elsewhere"),
        _ if words.iter().any(|word| word.starts_with('/')) => {
            Some("it names a place of the system")
        }
        _ if words.iter().any(named) => Some("it has a word to be replaced"),
        _ => None,
    }
}

fn binary(data: &Path) -> Command {
    let mut command = apolo();
    command.env("APOLO_DATA_DIR", data).stdin(Stdio::null());
    command
}

async fn start(data: &Path) -> NodeProcess {
    let mut node = binary(data);
    let http = free_address().to_string();
    node.args(["dev", "--shards=4", "--guilds=40", "--event-rate=20", "--bot-addr=127.0.0.1:0"])
        .arg(format!("--data-dir={}", data.display()))
        .arg(format!("--http-addr={http}"))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let node = NodeProcess::start(&mut node);
    // Until the node has its socket, `health` asks the HTTP port. The default one may be another node's.
    let mut health = binary(data);
    health.args(["health", "--ready"]).env("APOLO_HTTP_ADDR", &http);
    until("the node is ready", async || health.output().expect("it runs").status.success()).await;
    node
}

#[tokio::test]
async fn every_command_that_needs_one_node_works() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let _node = start(&data).await;
    let mut failed = Vec::new();
    let mut ran = 0;
    // `tutorial` runs that page.
    for page in pages().into_iter().filter(|page| page.name != "docs/tutorial.md") {
        // Commands of one page may use files that earlier commands of that page have made.
        let place = directory.path().join(page.name.replace('/', "-"));
        fs::create_dir(&place).expect("a directory");
        let script = place.join("report.sh");
        fs::write(&script, "#!/bin/sh\n").expect("a file");
        fs::set_permissions(&script, Permissions::from_mode(0o700)).expect("it is ours");
        let commands = shell::commands(&page.text);
        for command in commands.iter().filter_map(of_apolo) {
            if not_run(&command.words).is_some() {
                continue;
            }
            let mut process = binary(&data);
            process.args(&command.words[1..]).current_dir(&place);
            if let Some(into) = &command.into {
                process.stdout(File::create(place.join(into)).expect("a file"));
            }
            let output = process.output().expect("it runs");
            ran += 1;
            if !output.status.success() {
                let said = String::from_utf8_lossy(&output.stderr);
                failed.push(format!("{}: {}: {said}", page.name, command.words.join(" ")));
            }
        }
    }

    assert!(failed.is_empty(), "{failed:#?}");
    assert!(ran > 20, "{ran}");
}
