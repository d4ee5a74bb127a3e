//! Tests that secrets appear in no log, file or answer.

use std::{fs, path::Path};

use apolo::{ShardTotal, http::StatusView, simulator::Simulator};
use harness::{discord::small_bot, free_address, nodes::Nodes, until};

/// These strings appear nowhere else.
const TOKEN: &str = "canary-discord-7d0f3b9e";
const API_TOKEN: &str = "canary-api-1c55a2f4";
const BOT_TOKEN: &str = "canary-bot-e83b6d17";

async fn ready(base: &str) {
    until("it runs", async || {
        let Ok(answer) = reqwest::get(format!("{base}/api/v1/status")).await else { return false };
        let health = answer.json::<StatusView>().await.ok().and_then(|view| view.health);
        health.is_some_and(|health| health.ready_shards == 2)
    })
    .await;
}

/// Collects the contents of every file below a directory.
fn files(directory: &Path, found: &mut Vec<(String, Vec<u8>)>) {
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files(&path, found);
        } else if let Ok(bytes) = fs::read(&path) {
            found.push((path.display().to_string(), bytes));
        }
    }
}

fn holds(bytes: &[u8], text: &str) -> bool {
    memchr::memmem::find(bytes, text.as_bytes()).is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_is_in_a_log_on_the_disk_in_metrics_or_in_the_api_and_no_session_id_is_shown() {
    let discord = Simulator::start(small_bot(2, 20.0)).await.expect("the simulator starts");
    let bot = free_address().to_string();
    let variables = [
        ("DISCORD_TOKEN", TOKEN),
        ("APOLO_API_TOKEN", API_TOKEN),
        ("APOLO_BOT_TOKEN", BOT_TOKEN),
        ("APOLO_BOT_ADDR", bot.as_str()),
        ("APOLO_WAIT_FOR", "none"),
        ("APOLO_LOG", "trace"),
    ];
    let shards = ShardTotal::new(2).expect("a valid total");
    let mut nodes = Nodes::launch_on(discord, shards, 1, &[], &variables);
    let base = format!("http://{}", nodes.addresses[0].http);
    ready(&base).await;

    // Errors are logged too, so cause some.
    let client = reqwest::Client::new();
    for token in [TOKEN, API_TOKEN, "wrong"] {
        let asked = client.post(format!("{base}/api/v1/respawn")).bearer_auth(token).send();
        asked.await.expect("an answer");
        let asked = client.get(format!("http://{bot}/bot/v1")).bearer_auth(token).send();
        asked.await.expect("an answer");
    }
    ready(&base).await;
    let mut shown = Vec::new();
    for path in
        ["/", "/health", "/ready", "/metrics", "/api/v1/status", "/api/v1/shards", "/api/v1/events"]
    {
        let answer = reqwest::get(format!("{base}{path}")).await.expect("an answer");
        shown.push((path.to_owned(), answer.bytes().await.expect("a body").to_vec()));
    }
    nodes.kill(0);

    let log = ("the log".to_owned(), fs::read(nodes.file(0, "log")).expect("a log"));
    assert!(holds(&log.1, "TRACE"), "everything is logged");
    shown.push(log);
    let mut all = shown.clone();
    files(nodes.data_dirs[0].parent().expect("it also has the CA"), &mut all);
    for token in [TOKEN, API_TOKEN, BOT_TOKEN] {
        let found: Vec<_> =
            all.iter().filter(|(_, bytes)| holds(bytes, token)).map(|(place, _)| place).collect();
        assert!(found.is_empty(), "{token} is in {found:?}");
    }
    let sessions = nodes.discord.truth().sessions;
    assert!(!sessions.is_empty());
    for session in sessions {
        let found: Vec<_> = shown
            .iter()
            .filter(|(_, bytes)| holds(bytes, &session.id))
            .map(|(place, _)| place)
            .collect();
        assert!(found.is_empty(), "session {} is in {found:?}", session.id);
    }
}
