//! Nodes in their own processes, with a simulated Discord.

use std::{
    fs::File,
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
    sync::Arc,
    time::Duration,
};

use apolo::{
    GuildId, ShardId, ShardTotal,
    api::SideSetView,
    http::StatusView,
    model::UnixMillis,
    simulator::{self, Simulator},
    transport::CertificateAuthority,
};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::operate::support::{free_address, said};

/// hikari reads the application's id from the token, so the token has Discord's format.
pub(crate) const TOKEN: &str = "MTAwMDAwMDAwMDAwMDAwMDAx.GexAmp.of-a-token-that-is-none";

/// The time limit of each wait, long enough for a busy machine.
pub(crate) const WITHIN: Duration = Duration::from_secs(90);

/// The setting for tests in which no node fails. A busy machine then does not make one look lost.
pub(crate) const PATIENT: &str = "--profile=wan";

const LOOK_EVERY: Duration = Duration::from_millis(25);

/// Waits until a condition holds.
pub(crate) async fn until(what: &str, is_so: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + WITHIN;
    while !is_so().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(LOOK_EVERY).await;
    }
}

/// A Discord with six shards of ten small guilds, where only the test causes events.
pub(crate) fn quiet_discord() -> simulator::Options {
    simulator::Options {
        tiny_guilds: true,
        buffer: Some(3_500),
        ..crate::small_bot::options(6, 0.0)
    }
}

pub(crate) struct Nodes {
    pub(crate) discord: Arc<Simulator>,
    pub(crate) shards: ShardTotal,
    /// The nodes' data and logs. The directory is kept if the test fails.
    directory: Option<TempDir>,
    settings: Vec<String>,
    pub(crate) addresses: Vec<Addresses>,
    processes: Vec<Option<Child>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Addresses {
    pub(crate) gateway: SocketAddr,
    pub(crate) per_node: SocketAddr,
    pub(crate) http: SocketAddr,
    quic: SocketAddr,
}

impl Nodes {
    /// Starts a cluster with [`quiet_discord`], and waits until all shards are connected.
    pub(crate) async fn start(count: usize, settings: &[&str]) -> Self {
        Self::start_with(quiet_discord(), count, settings).await
    }

    pub(crate) async fn start_with(
        discord: simulator::Options,
        count: usize,
        settings: &[&str],
    ) -> Self {
        let directory = TempDir::new().expect("a directory");
        CertificateAuthority::create(&directory.path().join("ca"), UnixMillis::now())
            .expect("an authority");
        let addresses = |_| {
            let [gateway, per_node, http, quic] = [(); 4].map(|()| free_address());
            Addresses { gateway, per_node, http, quic }
        };
        let mut nodes = Self {
            shards: discord.recommended_shards,
            discord: Arc::new(Simulator::start(discord).await.expect("the simulator starts")),
            directory: Some(directory),
            settings: settings.iter().map(|it| (*it).to_owned()).collect(),
            addresses: (0..count).map(addresses).collect(),
            processes: (0..count).map(|_| None).collect(),
        };
        (0..count).for_each(|nth| nodes.run(nth));
        nodes.are_whole().await;
        nodes
    }

    pub(crate) fn gateway(&self, nth: usize) -> SocketAddr {
        self.addresses[nth].gateway
    }

    /// All guilds of the bot.
    pub(crate) fn guilds(&self) -> Vec<GuildId> {
        self.shards.shards().flat_map(|shard| self.discord.guild_ids(shard, self.shards)).collect()
    }

    /// Starts a node that is not running.
    pub(crate) fn run(&mut self, nth: usize) {
        let directory = self.directory.as_ref().expect("it is there until the end").path();
        let log = File::options()
            .create(true)
            .append(true)
            .open(directory.join(format!("{}.log", name(nth))));
        let Addresses { gateway, per_node, http, quic } = self.addresses[nth];
        let mut node = Command::new(env!("CARGO_BIN_EXE_apolo"));
        node.env_clear()
            .envs([
                ("DISCORD_API", &*self.discord.api_url()),
                ("DISCORD_TOKEN", TOKEN),
                ("APOLO_API_TOKEN", "test"),
            ])
            .args(["join", "--name", &name(nth), "--expect", &self.addresses.len().to_string()])
            .args(
                [("gateway", gateway), ("discord", per_node), ("http", http), ("quic", quic)]
                    .map(|(key, address)| format!("--{key}-addr={address}")),
            )
            .arg("--ca-dir")
            .arg(directory.join("ca"))
            .arg("--data-dir")
            .arg(directory.join(name(nth)))
            .env("APOLO_BOT_ADDR", "none")
            .args(&self.settings)
            .args(self.addresses.iter().map(|it| it.quic.to_string()))
            .stdout(Stdio::null())
            .stderr(log.expect("a log"));
        self.processes[nth] = Some(node.spawn().expect("the binary was built for this test"));
    }

    pub(crate) fn kill(&mut self, nth: usize) {
        let mut process = self.processes[nth].take().expect("it runs");
        process.kill().expect("it runs");
        process.wait().expect("it ends");
    }

    /// Sends a signal, such as `STOP`, to a node.
    pub(crate) fn signal(&self, nth: usize, signal: &str) {
        let id = self.processes[nth].as_ref().expect("it runs").id().to_string();
        let sent = Command::new("kill").args(["-s", signal, &id]).status();
        assert!(sent.expect("a command of every system").success());
    }

    /// Stops a node with SIGTERM, and waits until it has ended.
    pub(crate) async fn stop(&mut self, nth: usize) {
        self.signal(nth, "TERM");
        let (mut process, deadline) =
            (self.processes[nth].take().expect("it runs"), Instant::now() + WITHIN);
        while process.try_wait().expect("it is a child").is_none() {
            assert!(Instant::now() < deadline, "the node does not stop");
            sleep(LOOK_EVERY).await;
        }
    }

    /// Drains a node, and waits until it has no shards.
    pub(crate) async fn drain(&self, nth: usize) {
        self.ask("drain", nth).await;
        let is_empty = |view: StatusView| {
            view.shards.iter().all(|it| it.node.as_ref().is_some_and(|it| *it != name(nth)))
        };
        until("the node is empty", async || self.view(nth).await.is_some_and(is_empty)).await;
    }

    /// Asks for a change of a node, such as `undrain`.
    pub(crate) async fn ask(&self, change: &str, nth: usize) {
        let url = format!("http://{}/api/v1/{change}/{}", self.addresses[nth].http, name(nth));
        let asked = async || {
            let answer = reqwest::Client::new().post(&url).bearer_auth("test").send().await;
            answer.is_ok_and(|answer| answer.status().is_success())
        };
        until("the change is accepted", asked).await;
    }

    /// Runs `apolo reshard` at a node. It starts at once, and the result can be awaited later.
    pub(crate) fn reshard(&self, nth: usize, words: &str) -> impl Future<Output = Output> + use<> {
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_apolo"));
        command.env_clear().env("APOLO_API_TOKEN", "test").kill_on_drop(true);
        command.arg("reshard").args(words.split_whitespace());
        command.arg(format!("--endpoint=http://{}", self.addresses[nth].http));
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        async {
            child.expect("it was built for this test").wait_with_output().await.expect("it ends")
        }
    }

    /// Changes the number of shards. The pause may be long, because the machine may be busy.
    pub(crate) fn change_total(
        &self,
        nth: usize,
        total: u32,
    ) -> impl Future<Output = ShardTotal> + use<> {
        let changed = self.reshard(nth, &format!("{total} --yes --pause-max=20s --timeout=5m"));
        async move {
            let output = changed.await;
            assert!(output.status.success(), "{}", said(&output));
            ShardTotal::new(total).expect("it was accepted")
        }
    }

    /// The shards that are connected beside the live ones, as a node knows them.
    pub(crate) async fn side_set(&self, nth: usize) -> Option<SideSetView> {
        self.view(nth).await?.resharding?.side
    }

    /// In how many voice channels the bot is.
    pub(crate) fn calls(&self) -> usize {
        self.shards
            .shards()
            .map(|shard| self.discord.voice_channels(shard, self.shards).len())
            .sum()
    }

    /// The body of a successful answer of a node's HTTP port.
    pub(crate) async fn get(&self, nth: usize, path: &str) -> Option<String> {
        let request =
            reqwest::Client::new().get(format!("http://{}/{path}", self.addresses[nth].http));
        let answer =
            request.bearer_auth("test").timeout(Duration::from_secs(5)).send().await.ok()?;
        answer.error_for_status().ok()?.text().await.ok()
    }

    pub(crate) async fn view(&self, nth: usize) -> Option<StatusView> {
        serde_json::from_str(&self.get(nth, "api/v1/status").await?).ok()
    }

    /// The node that runs a shard, as the first node knows it.
    pub(crate) async fn owner(&self, shard: ShardId) -> usize {
        let owner = self.view(0).await.expect("it answers").shards[shard.0 as usize].node.clone();
        (0..self.addresses.len()).find(|nth| owner == Some(name(*nth))).expect("it has an owner")
    }

    pub(crate) async fn has_shards(&self, nth: usize) -> bool {
        let owns = |view: StatusView| view.shards.iter().any(|it| it.node == Some(name(nth)));
        self.view(nth).await.is_some_and(owns)
    }

    /// The sum of a metric over the running nodes. `name` may go on with the beginning of its labels.
    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let mut sum = 0.0;
        for nth in self.running() {
            let metrics = self.get(nth, "metrics").await.unwrap_or_default();
            let values = metrics.lines().filter(|line| line.starts_with(name));
            sum +=
                values.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum::<f64>();
        }
        sum
    }

    /// The file in which a node keeps a shard's guilds.
    pub(crate) fn guild_file(&self, nth: usize, shard: ShardId) -> PathBuf {
        let directory = self.directory.as_ref().expect("it is there until the end").path();
        directory.join(name(nth)).join("guilds").join(shard.0.to_string())
    }

    /// Everything that a node has logged.
    pub(crate) fn log(&self, nth: usize) -> String {
        let directory = self.directory.as_ref().expect("it is there until the end").path();
        std::fs::read_to_string(directory.join(format!("{}.log", name(nth)))).unwrap_or_default()
    }

    /// How often a shard has identified at Discord, beyond once for each.
    pub(crate) fn identifies_spent(&self) -> u64 {
        self.discord.truth().identifies_accepted - u64::from(self.shards.get())
    }

    /// Waits until every shard is connected, each running node votes and has a lease, and all guilds have a second copy.
    pub(crate) async fn are_whole(&self) {
        let is_whole = async || {
            let (shards, running) = (self.shards.get(), self.running().count());
            for nth in self.running() {
                let Some(view) = self.view(nth).await else { return false };
                let has_voters = view
                    .nodes
                    .iter()
                    .filter(|it| !it.lost && it.role != apolo::http::RaftRole::Learner)
                    .count()
                    == running;
                if !view.lease
                    || !has_voters
                    || view.health.is_none_or(|it| it.ready_shards != shards)
                {
                    return false;
                }
            }
            self.discord.truth().connected(shards) == shards as usize
                && self.metric("apolo_guild_copies_lacking").await == 0.0
                && (running == 1 || self.metric("apolo_guild_copies_alone").await == 0.0)
        };
        until("the cluster is whole", is_whole).await;
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.processes.len()).filter(|nth| self.processes[*nth].is_some())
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
            let told = format!("the nodes' logs are in {}\n", directory.keep().display());
            let _ = std::io::Write::write_all(&mut std::io::stderr(), told.as_bytes());
        }
    }
}

pub(crate) fn name(nth: usize) -> String {
    format!("node-{}", nth + 1)
}
