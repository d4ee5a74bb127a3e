//! Tests what the API, the metrics, the probes and `apolo dev` say about the bot's processes.

use std::{
    fs::{self, File},
    net::SocketAddr,
};

use apolo::{
    http::{BotShardStatus, GatewayView, WaitReason},
    simulator::world::EventKind,
};
use harness::{
    NodeProcess, apolo, discord::happen, free_address, nodes::Nodes, process::Process, until,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

async fn gateway(nodes: &Nodes, nth: usize) -> GatewayView {
    nodes.view(nth).await.and_then(|view| view.gateway).unwrap_or_default()
}

fn status(nodes: &Nodes, nth: usize) -> String {
    let mut command = apolo();
    command.env("APOLO_API_TOKEN", "test");
    command.arg("status").arg(format!("--endpoint=http://{}", nodes.addresses[nth].http));
    String::from_utf8(command.output().expect("the binary was built").stdout).expect("text")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_shows_each_bot_shard_with_its_process_and_the_backlog_of_all_nodes() {
    let nodes = Nodes::start(3, &["--spares"]).await;
    let unused = status(&nodes, 2);
    let address = format!("gateway: http://{}/api, no bot is connected", nodes.gateway(2));
    assert!(unused.contains(&address), "{unused}");
    let mut process = Process::start(nodes.gateway(0), [0, 2]).await;
    let mut spare = Process::identify(nodes.gateway(1), [0, 2]).await;
    for nth in 0..3 {
        until("the gateway gets the events", async || gateway(&nodes, nth).await.serving).await;
    }

    let mut unserved = nodes.guilds();
    unserved.retain(|guild| !process.got().named.contains(guild));
    for guild in &unserved {
        happen(&nodes.discord, *guild, EventKind::MessageCreate);
    }

    let has_all = async || {
        let view = gateway(&nodes, 2).await;
        view.bot_shards[1].backlog.events == unserved.len() as u64
            && view.bot_shards[0].status == BotShardStatus::Connected
            && view.waiting.iter().map(|process| process.reason).eq([WaitReason::Spare])
            && view.bypassed_by.is_empty()
    };
    until("the backlogs of all nodes are summed", has_all).await;
    let view = gateway(&nodes, 2).await;
    let shown = view.bot_shards[0].process.as_ref().expect("it has a process");
    assert_eq!((&*shown.library, &*shown.node), ("Eris", "node-1"));
    assert!(shown.address.starts_with("localhost@"), "{shown:?}");
    assert_eq!(view.bot_shards[1].status, BotShardStatus::Missing);
    assert_eq!(view.waiting[0].process.node, "node-2");
    let json = nodes.get(2, "api/v1/status").await.expect("it answers");
    let text = status(&nodes, 2);
    assert!(!json.contains(&process.got().session), "{json}");
    assert!(text.contains("\ndegraded: 6 of 6 shards ready"), "{text}");
    assert!(text.contains("1 of 2 bot shards connected") && text.contains("spare:"), "{text}");
    let ready = nodes.get(2, "ready").await.expect("a node without a process is ready");
    assert!(ready.contains("no process is connected for bot shard 1,"), "{ready}");
    let metrics = nodes.get(2, "metrics").await.expect("it answers");
    assert!(metrics.contains("apolo_bot_shard_connected{bot_shard=\"1\"} 0\n"), "{metrics}");
    assert!(!metrics.contains("apolo_consumer_group_consumers{group=\"bot\"} 0"), "{metrics}");
    let waiting = async || nodes.metric("apolo_bot_shard_backlog_events{bot_shard=\"1\"}").await;
    until("the metric has them", async || waiting().await as usize == unserved.len()).await;

    spare.kill().await;
    until("the spare is gone", async || gateway(&nodes, 2).await.waiting.is_empty()).await;
    process.kill().await;

    let is_shown =
        async || gateway(&nodes, 2).await.bot_shards[0].status == BotShardStatus::Disconnected;
    until("a killed process is shown as disconnected", is_shown).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_ready_for_the_gateway_before_any_bot() {
    let consumers = format!("--bot-addr={}", free_address());
    let nodes = Nodes::start(1, &[&consumers]).await;
    let ask = async |query: &str| {
        let url = format!("http://{}/ready{query}", nodes.addresses[0].http);
        let answer = reqwest::get(url).await.expect("it answers");
        (answer.status().as_u16(), answer.text().await.expect("a body"))
    };

    let (plain, why) = ask("").await;

    assert_eq!(plain, 503);
    assert!(why.contains(&format!("no bot is connected to http://{}/api", nodes.gateway(0))));
    until("it is ready for the gateway", async || ask("?for=gateway").await.0 == 200).await;
    assert_eq!(ask("?for=gateways").await.0, 400);
}

/// `apolo dev`, with its output in a file.
struct Dev {
    process: NodeProcess,
    directory: TempDir,
}

impl Dev {
    async fn start(words: &[&str]) -> Self {
        let directory = TempDir::new().expect("a directory");
        let mut command = apolo();
        command.args(["dev", "--shards=6", "--guilds=30", "--event-rate=100"]);
        command.args(words).arg("--data-dir").arg(directory.path().join("data"));
        command.stdout(File::create(directory.path().join("said")).expect("a file"));
        let dev = Self { process: NodeProcess::start(&mut command), directory };
        dev.says("ready      6 shards").await;
        dev
    }

    fn said(&self) -> String {
        fs::read_to_string(self.directory.path().join("said")).expect("a file")
    }

    async fn says(&self, text: &str) {
        until(text, async || self.said().contains(text)).await;
    }

    /// The address in the line for discord.js.
    fn gateway(&self) -> SocketAddr {
        let said = self.said();
        let (_, rest) = said.split_once("rest: { api: \"http://").expect("a line for the bot");
        rest.split('/').next().and_then(|address| address.parse().ok()).expect("an address")
    }

    async fn bot(&self) -> Process {
        let bot = Process::identify_with(self.gateway(), &json!({ "token": "simulated" })).await;
        bot.until("a message", |got| !got.messages.is_empty()).await;
        bot
    }
}

fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).expect("a pid"), signal).expect("it runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_serves_a_bot_at_another_port_if_the_usual_one_is_taken() {
    let first = Dev::start(&[]).await;

    let second = Dev::start(&[]).await;

    assert_ne!(first.gateway(), second.gateway());
    second.bot().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_at_dev_outlives_its_entry_node_and_its_end_loses_no_event() {
    let address = free_address();
    let dev = Dev::start(&["--nodes=3", &format!("--gateway-addr={address}")]).await;
    assert_eq!(dev.gateway(), address);
    let bot = dev.bot().await;
    let said = dev.said();
    let line = |node: &str| said.lines().find(|line| line.starts_with(node)).expect("a node");
    let url = line("node-1").split_whitespace().nth(1).expect("its dashboard");
    let entry = async || {
        let text = reqwest::get(format!("{url}/api/v1/status")).await.ok()?.text().await.ok()?;
        let view: apolo::http::StatusView = serde_json::from_str(&text).ok()?;
        let row = view.gateway?.bot_shards.pop()?;
        row.process.filter(|_| row.status == BotShardStatus::Connected).map(|process| process.node)
    };
    until("the bot has its guilds", async || entry().await.is_some()).await;
    // As the README says: without a second copy of its guilds, a moved shard can't tell what the bot has missed.
    dev.says("every guild is on two nodes").await;
    let lost = entry().await.expect("it is connected");
    let victim = line(&lost).rsplit(' ').next();

    signal(victim.and_then(|pid| pid.parse().ok()).expect("a pid"), Signal::KILL);

    bot.closed().await;
    let before = bot.got().messages.len();
    let mut bot = bot.resume_with(address, "simulated").await;
    dev.says("every shard was connected again").await;
    bot.until("more messages", |got| got.messages.len() > before + 20).await;
    assert_eq!((bot.count("op 9"), bot.count("READY")), (0, 1));
    bot.kill().await;
    let survivor = line(if lost == "node-1" { "node-2" } else { "node-1" });
    let url = survivor.split_whitespace().nth(1).expect("its dashboard");
    let waiting = async || {
        let text = reqwest::get(format!("{url}/api/v1/status")).await.ok()?.text().await.ok()?;
        let view: apolo::http::StatusView = serde_json::from_str(&text).ok()?;
        view.gateway.map(|gateway| gateway.backlog.events)
    };
    until("events wait for the bot", async || waiting().await.is_some_and(|count| count > 0)).await;
    dev.says("was restarted").await;
    dev.process.signal("INT");
    dev.says("events were still waiting for it").await;
    assert!(dev.said().contains(" handled, 0 lost\n"), "{}", dev.said());
}
