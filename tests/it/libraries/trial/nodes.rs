//! Three nodes in their own processes.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs::File,
    process::{Child, Command},
    sync::Arc,
    time::Duration,
};

use apolo::{
    GuildId, ShardId, ShardTotal,
    http::{RaftRole, StatusView},
    model::UnixMillis,
    simulator::Simulator,
    transport::CertificateAuthority,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::{
    libraries::{
        bot::{LOOK_EVERY, until},
        node,
    },
    operate::support::free_address,
};

pub(super) const NODES: usize = 3;

const SHARDS: u32 = 6;

const GUILDS: u64 = 60;

const API_TOKEN: &str = "trial";

/// How long a state must last. This is four times as long as a node takes to notice that a copy is missing.
const STAYS_FOR: Duration = Duration::from_secs(1);

/// The time limit for a node's answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct Nodes {
    pub(super) discord: Arc<Simulator>,
    /// The nodes' data and logs. The directory is kept if the trial fails.
    directory: Option<TempDir>,
    addresses: [[String; 4]; NODES],
    processes: [Option<Child>; NODES],
    client: reqwest::Client,
}

impl Nodes {
    /// Starts all nodes with their own simulated Discord, where only the test causes events.
    pub(super) async fn start() -> Self {
        let discord = node::quiet_discord(GUILDS, total()).await;
        let directory = TempDir::new().expect("a directory");
        CertificateAuthority::create(&directory.path().join("ca"), UnixMillis::now())
            .expect("an authority");
        let client = reqwest::Client::builder().timeout(ANSWERS_WITHIN).build();
        let mut nodes = Self {
            discord: Arc::new(discord),
            directory: Some(directory),
            addresses: [(); NODES].map(|()| [(); 4].map(|()| free_address().to_string())),
            processes: [const { None }; NODES],
            client: client.expect("a client"),
        };
        (0..NODES).for_each(|nth| nodes.run(nth));
        nodes.are_whole().await;
        nodes
    }

    /// The address that the bot beside this node uses instead of Discord's.
    pub(super) fn url(&self, nth: usize) -> String {
        format!("http://{}", self.addresses[nth][0])
    }

    /// Starts a node that is not running.
    pub(super) fn run(&mut self, nth: usize) {
        let directory = self.directory.as_ref().expect("it is there until the end").path();
        let log = directory.join(format!("{}.log", name(nth)));
        let log = File::options().create(true).append(true).open(log).expect("a log");
        let (name, ca) = (name(nth), directory.join("ca"));
        let (named, ca) = (format!("--name={name}"), format!("--ca-dir={}", ca.display()));
        let mut command = vec!["join", "--expect=3", "--intents=UNPRIVILEGED,GUILD_MEMBERS"];
        command.extend([&*named, &*ca]);
        command.extend(self.addresses.iter().map(|addresses| &*addresses[3]));
        let data = directory.join(name);
        let mut node = node::command(&self.discord, &command, &data, &self.addresses[nth]);
        let node = node.env("APOLO_API_TOKEN", API_TOKEN).stderr(log).spawn();
        self.processes[nth] = Some(node.expect("the binary was built for this test"));
    }

    pub(super) fn kill(&mut self, nth: usize) {
        let mut process = self.processes[nth].take().expect("it runs");
        process.kill().expect("it runs");
        process.wait().expect("it ends");
    }

    /// Stops a node with SIGTERM, and waits until it has ended.
    pub(super) async fn stop(&mut self, nth: usize) {
        let mut process = self.processes[nth].take().expect("it runs");
        let asked = Command::new("kill").arg(process.id().to_string()).status();
        assert!(asked.expect("a command of every system").success());
        while process.try_wait().expect("it is a child").is_none() {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Asks the first node for a change until the change succeeds.
    pub(super) async fn change(&self, path: &str) {
        let asked = async || {
            let url = format!("http://{}/api/v1/{path}", self.addresses[0][2]);
            let answer = self.client.post(url).bearer_auth(API_TOKEN).send().await;
            answer.is_ok_and(|answer| answer.status().is_success())
        };
        until(path, asked).await;
    }

    async fn get(&self, nth: usize, path: &str) -> Option<Vec<u8>> {
        let url = format!("http://{}/{path}", self.addresses[nth][2]);
        let answer = self.client.get(url).bearer_auth(API_TOKEN).send().await.ok()?;
        Some(answer.error_for_status().ok()?.bytes().await.ok()?.into())
    }

    async fn view(&self, nth: usize) -> Option<StatusView> {
        serde_json::from_slice(&self.get(nth, "api/v1/status").await?).ok()
    }

    /// The shards of each node.
    pub(super) async fn shards(&self) -> [Vec<ShardId>; NODES] {
        let mut shards = [const { Vec::new() }; NODES];
        let view = self.view(0).await.expect("it answers");
        for row in view.shards {
            let owner = (0..NODES).find(|nth| row.node.as_ref() == Some(&name(*nth)));
            shards[owner.expect("it has an owner")].push(row.shard);
        }
        shards
    }

    /// The node that runs a shard.
    pub(super) async fn owner(&self, shard: ShardId) -> usize {
        let owner = self.shards().await.iter().position(|shards| shards.contains(&shard));
        owner.expect("it has an owner")
    }

    /// A guild from the copy of the node that runs its shard.
    pub(super) async fn guild(&self, id: GuildId) -> Option<Value> {
        for nth in 0..NODES {
            if let Some(guild) = self.get(nth, &format!("api/v1/guilds/{id}")).await {
                return serde_json::from_slice(&guild).ok();
            }
        }
        None
    }

    /// Waits until the shards of a killed node are connected again.
    pub(super) async fn are_moved(&self) {
        until("connections are gone", async || !self.are_connected()).await;
        until("every shard is connected", async || self.are_connected()).await;
    }

    fn are_connected(&self) -> bool {
        self.discord.truth().connected(SHARDS) == SHARDS as usize
    }

    /// Waits until every shard is connected, every node sees all others and has a lease, and all guilds have a second
    /// copy.
    pub(super) async fn are_whole(&self) {
        until("every shard is connected", async || self.are_connected()).await;
        for nth in 0..NODES {
            until(&format!("{} and its copies are whole", name(nth)), async || {
                self.is_whole(nth).await.unwrap_or_default()
            })
            .await;
        }
    }

    /// Waits until they have been whole for a while. Only after a moment does a node say that guilds have no second
    /// copy, because their session is new or their standby has restarted.
    pub(super) async fn stay_whole(&self) {
        let since = Cell::new(Instant::now());
        until("the nodes stay whole", async || {
            for nth in 0..NODES {
                if !self.is_whole(nth).await.unwrap_or_default() {
                    since.set(Instant::now());
                }
            }
            since.get().elapsed() >= STAYS_FOR
        })
        .await;
    }

    async fn is_whole(&self, nth: usize) -> Option<bool> {
        let view = self.view(nth).await?;
        let votes = |role| matches!(role, RaftRole::Leader | RaftRole::Voter);
        let is_there = view.nodes.iter().filter(|node| !node.lost && votes(node.role)).count();
        let metrics = String::from_utf8(self.get(nth, "metrics").await?).ok()?;
        let metrics: BTreeMap<_, _> =
            metrics.lines().filter_map(|line| line.rsplit_once(' ')).collect();
        let none = |name| metrics.get(name).is_some_and(|count| *count == "0");
        let has_copies = none("apolo_guild_copies_alone") && none("apolo_guild_copies_lacking");
        Some(view.lease && view.leader.is_some() && is_there == NODES && has_copies)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking()
            && let Some(directory) = self.directory.take()
        {
            super::say(&format!("the nodes' logs are in {}", directory.keep().display()));
        }
    }
}

pub(super) fn name(nth: usize) -> String {
    format!("node-{}", nth + 1)
}

pub(super) fn total() -> ShardTotal {
    ShardTotal::new(SHARDS).expect("a valid total")
}
