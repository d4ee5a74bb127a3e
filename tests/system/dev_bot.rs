//! Tests `apolo dev --nodes N` with a bot's command, which the nodes start.

use std::{fs, path::Path};

use harness::{free_address, said, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

use crate::launch::{Launched, bot, has_ended};

/// Prints the file `settings`, changes it, and becomes the bot.
const CHANGES_SETTINGS: &str =
    r#"echo found $(cat settings); echo changed >settings; exec node "$0""#;

/// Reports each message, and blocks at one of them. It reaches its node at the address in its second argument, if it has one.
const BLOCKS: &str = "const rest = process.argv[2] ? { api: process.argv[2] } : {};
    const client = new (require(process.argv[1]).Client)({ intents: 33281, rest });
    client.on('clientReady', () => console.log(`ready ${process.pid}`));
    client.on('messageCreate', ({ content }) => {
        require('node:fs').writeSync(1, `got ${content}\\n`);
        while (content === 'hang');
    }).login();";

fn cluster(folder: &Path, gateway: &str, more: &[&str]) -> Launched {
    let gateway = format!("--gateway-addr={gateway}");
    let words = ["dev", "--nodes=3", "--shards=1", "--guilds=1", "--event-rate=0", &gateway];
    Launched::start(folder, &[&words, more].concat(), &[])
}

fn start(folder: &Path, more: &[&str]) -> Launched {
    cluster(folder, "127.0.0.1:0", more)
}

async fn until_ready(dev: &Launched, folder: &Path) {
    until("the status", async || said(&dev.beside(folder, &["status"])).contains("1 of 1 ready"))
        .await;
}

fn parent_of(process: Pid) -> Pid {
    let status = fs::read_to_string(format!("/proc/{}/status", process.as_raw_pid())).unwrap();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap();
    Pid::from_raw(parent.trim().parse().unwrap()).unwrap()
}

async fn type_in_chat(dev: &Launched, content: &str) {
    let line = dev.reported("chat").remove(0);
    let url = line.split_whitespace().next().unwrap().replace("/chat", "/say");
    // With any time for an answer, the simulator first waits until `dev` has seen the bot.
    let turn = json!({ "content": content, "wait_ms": 1 }).to_string();
    reqwest::Client::new().post(url).body(turn).send().await.unwrap().error_for_status().unwrap();
}

#[tokio::test]
async fn commands_in_its_folder_deploy_the_bot_and_show_its_output() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let settings = folder.path().join("settings");
    fs::write(&settings, "first").unwrap();
    let mut dev = start(folder.path(), &["--", "sh", "-c", CHANGES_SETTINGS, &bot]);
    let ask = |words: &[&str]| said(&dev.beside(folder.path(), words));
    until_ready(&dev, folder.path()).await;

    fs::write(&settings, "edited").unwrap();
    let deployed = ask(&["deploy"]);

    assert!(deployed.contains("deployed: 1 of 1"), "{deployed}");
    let second = dev.pid("ready", 1).await;
    let logs = ask(&["logs"]);
    assert!(logs.contains(&format!("ready {}", second.as_raw_pid())), "{logs}");
    dev.signal(Signal::INT);
    assert_eq!(dev.status().await, Some(0));
    has_ended(second).await;
    assert_eq!(dev.reported("found"), ["first", "edited"]);
    assert_eq!(dev.reported("warning:"), [""; 0]);
    assert_eq!(fs::read_to_string(settings).unwrap(), "edited");
}

#[tokio::test]
async fn the_bot_of_a_killed_node_starts_on_another_one_in_the_same_sandbox() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let settings = folder.path().join("settings");
    fs::write(&settings, "first").unwrap();
    let dev = start(folder.path(), &["--", "sh", "-c", CHANGES_SETTINGS, &bot]);
    let first = dev.pid("ready", 0).await;
    until("the copies of the guilds", async || !dev.reported("copied").is_empty()).await;

    kill_process(parent_of(first), Signal::KILL).unwrap();

    has_ended(first).await;
    dev.pid("ready", 1).await;
    type_in_chat(&dev, "hello").await;
    until("the message", async || !dev.reported("message").is_empty()).await;
    assert_eq!(dev.reported("found"), ["first", "changed"]);
    assert_eq!(fs::read_to_string(settings).unwrap(), "first");
}

#[tokio::test]
async fn a_message_that_hangs_the_bot_does_not_come_again() {
    let Some(_) = bot() else { return };
    let library = crate::libraries::bot::place("node_modules/discord.js");
    let folder = TempDir::new().unwrap();
    let library = library.to_str().unwrap();
    let dev = start(folder.path(), &["--hang-timeout=10s", "--", "node", "-e", BLOCKS, library]);
    dev.pid("ready", 0).await;
    until_ready(&dev, folder.path()).await;

    type_in_chat(&dev, "hang").await;

    dev.pid("ready", 1).await;
    type_in_chat(&dev, "hello").await;
    until("the next message", async || dev.reported("got").len() > 1).await;
    assert_eq!(dev.reported("got"), ["hang", "hello"]);
}

#[tokio::test]
async fn a_bot_with_the_printed_address_reaches_the_node_that_has_started_it() {
    let Some(_) = bot() else { return };
    let library = crate::libraries::bot::place("node_modules/discord.js");
    let folder = TempDir::new().unwrap();
    let gateway = free_address().to_string();
    let api = format!("http://{gateway}/api");
    let script = ["node", "-e", BLOCKS, library.to_str().unwrap(), &api];
    let dev = cluster(
        folder.path(),
        &gateway,
        &[&["--", "env", "-u", "NODE_OPTIONS"][..], &script].concat(),
    );
    let first = dev.pid("ready", 0).await;
    until_ready(&dev, folder.path()).await;
    until("the copies of the guilds", async || !dev.reported("copied").is_empty()).await;

    // The first process may be on the first node by chance.
    kill_process(parent_of(first), Signal::KILL).unwrap();

    dev.pid("ready", 1).await;
    until_ready(&dev, folder.path()).await;
}

#[tokio::test]
async fn the_next_run_with_the_same_data_starts_the_bot_again() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();

    for _run in 0..2 {
        let mut dev = start(folder.path(), &["--data-dir=kept", "--", "node", &bot]);

        dev.pid("ready", 0).await;
        dev.signal(Signal::INT);

        assert_eq!(dev.status().await, Some(0));
    }
}

#[tokio::test]
async fn a_command_that_does_not_exist_ends_the_run() {
    let folder = TempDir::new().unwrap();

    let mut dev = start(folder.path(), &["--", "no-such-bot"]);

    assert_eq!(dev.status().await, Some(127));
    assert!(dev.said().contains("can't run no-such-bot"));
}
