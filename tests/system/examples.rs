//! Runs the examples as a user would.

use std::{
    io::{BufRead as _, BufReader},
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use apolo::simulator::{Options, Simulator};
use harness::{
    DEADLINE, NodeProcess, apolo, discord::small_bot, free_address, manual::root, until,
};
use tokio::time::Instant;

/// What an example prints once it has counted the guilds of all shards.
const GUILDS: &str = "40 guilds on 2 shards";

/// Starts a simulated Discord with two shards and forty guilds.
async fn discord() -> Simulator {
    let options = Options { guilds: 40, ..small_bot(2, Options::default().event_rate) };
    Simulator::start(options).await.expect("the simulator starts")
}

/// Runs the command until it prints a line that begins with `wanted`.
fn says(command: &mut Command, wanted: &str) {
    let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let said = BufReader::new(child.stdout.take().expect("it is piped"));
    let (tell, told) = mpsc::channel();
    thread::spawn(move || {
        let mut lines = said.lines().map_while(Result::ok);
        while lines.next().is_some_and(|line| tell.send(line).is_ok()) {}
    });

    let deadline = Instant::now() + DEADLINE;
    let mut lines = Vec::new();
    let is_said = |lines: &[String]| lines.iter().any(|line| line.starts_with(wanted));
    while !is_said(&lines) && Instant::now() < deadline {
        lines.extend(told.recv_timeout(Duration::from_millis(100)).ok());
    }

    child.kill().expect("it runs");
    child.wait().expect("it ends");
    assert!(is_said(&lines), "{lines:?}");
}

/// The command for an example that the tests' build has made, with its own environment. `None` if it was not built.
fn built(name: &str, discord: &Simulator, directory: &Path) -> Option<Command> {
    let apolo = Path::new(env!("CARGO_BIN_EXE_apolo"));
    let example = apolo.with_file_name("examples").join(name);
    if !example.exists() {
        skips::skip("the examples are not built; run `cargo test --workspace` first");
        return None;
    }
    let mut command = Command::new(&example);
    command
        .env_clear()
        .env("DISCORD_API", discord.api_url())
        .env("DISCORD_TOKEN", "any")
        .env("APOLO_DATA_DIR", directory)
        .env("APOLO_HTTP_ADDR", free_address().to_string())
        .env("APOLO_QUIC_ADDR", free_address().to_string())
        .stderr(Stdio::null());
    Some(command)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_shard_answers_with_its_guilds() {
    let discord = discord().await;
    let directory = tempfile::tempdir().expect("a directory");

    if let Some(mut example) = built("per_shard", &discord, directory.path()) {
        says(&mut example, GUILDS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_update_what_they_share_and_lose_nothing() {
    let discord = discord().await;
    let directory = tempfile::tempdir().expect("a directory");

    if let Some(mut example) = built("shared_state", &discord, directory.path()) {
        says(&mut example, "team red owns 82");
    }
    if let Some(mut example) = built("shared_state", &discord, directory.path()) {
        says(&mut example, "user 7 has used 2 commands, and 2 shards know");
    }
}

/// Runs an example beside the stock binary until the example prints `wanted`.
async fn beside_a_node(example: &mut Command, wanted: &str) {
    let discord = discord().await;
    let directory = tempfile::tempdir().expect("a directory");
    let [bots, node, gateway] = [(); 3].map(|()| free_address());
    let mut command = apolo();
    command
        .arg("run")
        .env("DISCORD_API", discord.api_url())
        .env("DISCORD_TOKEN", "any")
        .env("APOLO_BOT_TOKEN", "s3cret")
        .args([format!("--bot-addr={bots}"), format!("--http-addr={node}")])
        .args([format!("--quic-addr={node}"), format!("--gateway-addr={gateway}")])
        .arg("--data-dir")
        .arg(directory.path())
        .stderr(Stdio::null());
    let _apolo = NodeProcess::start(&mut command);
    example
        .env("APOLO_BOT_URL", format!("ws://{bots}/bot/v1"))
        .env("APOLO_BOT_TOKEN", "s3cret")
        .env("DISCORD_REST_API", format!("http://{gateway}/api"))
        .env("DISCORD_TOKEN", "any");
    // Until the node listens, the example says that it can't connect, and tries again.
    until("the node listens", async || TcpStream::connect(bots).is_ok()).await;
    says(example, wanted);
}

/// A Python that has the packages which the examples need, with the repository's own client package on its path. `None`
/// if there is none.
fn python() -> Option<Command> {
    let python = root().join("examples/python/.venv/bin/python");
    let mut command = Command::new(&python);
    command.env("PYTHONPATH", root().join("clients/python"));
    skips::installs("pip", "examples/python").then_some(command)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_js_process_does_the_same_over_the_websocket() {
    let directory = root().join("examples/node");
    if !skips::installs("npm", "clients/node") || !skips::installs("npm", "examples/node") {
        return;
    }
    beside_a_node(Command::new("node").arg(directory.join("per_shard.mjs")), GUILDS).await;
    beside_a_node(Command::new("node").arg(directory.join("discordjs.mjs")), "answered /").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_python_process_counts_the_guilds_of_all_shards() {
    let Some(mut python) = python() else {
        return;
    };
    beside_a_node(python.arg(root().join("examples/python/guild_counts.py")), GUILDS).await;
}

/// Runs a client package's own tests, which start nodes themselves.
fn passes(tests: &mut Command) {
    let output = tests.env("APOLO", env!("CARGO_BIN_EXE_apolo")).output().expect("it starts");

    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

#[test]
fn the_node_js_package_passes_its_tests() {
    let directory = root().join("clients/node");
    if !skips::installs("npm", "clients/node") {
        return;
    }
    let tests = ["test/client.test.js", "test/lock.test.js"];
    passes(Command::new("node").arg("--test").args(tests).current_dir(directory));
}

#[test]
fn the_python_package_passes_its_tests() {
    let Some(mut python) = python() else {
        return;
    };
    let tests = root().join("clients/python/tests");
    passes(python.args(["-m", "unittest", "discover", "--start-directory"]).arg(tests));
}

#[test]
fn bot_shards_of_both_libraries_ask_each_other_and_about_guilds() {
    let packages = ["clients/node", "examples/node", "tests/libraries"];
    if python().is_some() && packages.iter().all(|folder| skips::installs("npm", folder)) {
        passes(Command::new("node").arg(root().join("tests/libraries/cluster.test.mjs")));
    }
}
