//! Nodes in their own processes, with a simulated Discord.

use std::{
    fs::File,
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Output, Stdio},
    sync::Arc,
    time::Duration,
};

use apolo::{
    GuildId, ShardId, ShardTotal,
    api::SideSetView,
    http::{RaftRole, StatusView},
    model::UnixMillis,
    simulator::{self, Simulator},
    transport::CertificateAuthority,
};
use tempfile::TempDir;

use crate::{NodeProcess, apolo, discord::quiet_discord, free_address, said, until};

/// hikari reads the application's id from the token, so the token has Discord's format.
pub const TOKEN: &str = "MTAwMDAwMDAwMDAwMDAwMDAx.GexAmp.of-a-token-that-is-none";

/// The setting for tests in which no node fails. A busy machine then does not make one look lost.
pub const PATIENT: &str = "--profile=wan";

pub struct Nodes {
    pub discord: Arc<Simulator>,
    pub shards: ShardTotal,
    /// The nodes' data and logs. The directory is kept if the test fails.
    directory: Option<TempDir>,
    settings: Vec<String>,
    variables: Vec<(String, String)>,
    pub addresses: Vec<Addresses>,
    processes: Vec<Option<NodeProcess>>,
}

#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub gateway: SocketAddr,
    pub per_node: SocketAddr,
    pub http: SocketAddr,
    quic: SocketAddr,
}

impl Nodes {
    /// Starts a cluster with [`quiet_discord`], and waits until all shards are connected.
    pub async fn start(count: usize, settings: &[&str]) -> Self {
        Self::start_with(quiet_discord(), count, settings).await
    }

    pub async fn start_with(discord: simulator::Options, count: usize, settings: &[&str]) -> Self {
        let nodes = Self::launch(discord, count, settings).await;
        nodes.are_whole().await;
        nodes
    }

    /// Starts the processes, and does not wait for them.
    pub async fn launch(discord: simulator::Options, count: usize, settings: &[&str]) -> Self {
        let shards = discord.recommended_shards;
        let discord = Simulator::start(discord).await.expect("the simulator starts");
        Self::launch_on(discord, shards, count, settings, &[])
    }

    /// The same with a simulator that runs already, and with more variables in the nodes' environment.
    pub fn launch_on(
        discord: Simulator,
        shards: ShardTotal,
        count: usize,
        settings: &[&str],
        variables: &[(&str, &str)],
    ) -> Self {
        let directory = TempDir::new().expect("a directory");
        CertificateAuthority::create(&directory.path().join("ca"), UnixMillis::now())
            .expect("an authority");
        let addresses = |_| {
            let [gateway, per_node, http, quic] = [(); 4].map(|()| free_address());
            Addresses { gateway, per_node, http, quic }
        };
        let mut nodes = Self {
            shards,
            discord: Arc::new(discord),
            variables: variables.iter().map(|&(key, value)| (key.into(), value.into())).collect(),
            directory: Some(directory),
            settings: settings.iter().map(|it| (*it).to_owned()).collect(),
            addresses: (0..count).map(addresses).collect(),
            processes: (0..count).map(|_| None).collect(),
        };
        (0..count).for_each(|nth| nodes.run(nth));
        nodes
    }

    pub fn gateway(&self, nth: usize) -> SocketAddr {
        self.addresses[nth].gateway
    }

    /// All guilds of the bot.
    pub fn guilds(&self) -> Vec<GuildId> {
        self.shards.shards().flat_map(|shard| self.discord.guild_ids(shard, self.shards)).collect()
    }

    /// Starts a node that is not running.
    pub fn run(&mut self, nth: usize) {
        let directory = self.directory.as_ref().expect("it is there until the end").path();
        let log = File::options()
            .create(true)
            .append(true)
            .open(directory.join(format!("{}.log", name(nth))));
        let Addresses { gateway, per_node, http, quic } = self.addresses[nth];
        // `TRIAL_FROM` names an earlier version for a node's first start, so that each later start is an upgrade.
        let earlier = std::env::var_os("TRIAL_FROM").filter(|_| !self.data_dir(nth).exists());
        let mut node = earlier.map_or_else(apolo, Command::new);
        // The settings may end with `--` and a bot's command.
        if self.settings.iter().all(|it| it != "--") || self.addresses.len() > 1 {
            node.args(["join", "--expect", &self.addresses.len().to_string()]);
            node.args(self.addresses.iter().map(|it| it.quic.to_string()));
            node.arg("--ca-dir").arg(directory.join("ca"));
        } else {
            node.arg("run");
        }
        node.env_clear()
            .envs([
                ("DISCORD_API", &*self.discord.api_url()),
                ("DISCORD_TOKEN", TOKEN),
                ("APOLO_API_TOKEN", "test"),
            ])
            .envs(self.variables.iter().cloned())
            .args(["--name", &name(nth)])
            .args(
                [("gateway", gateway), ("discord", per_node), ("http", http), ("quic", quic)]
                    .map(|(key, address)| format!("--{key}-addr={address}")),
            )
            .arg("--data-dir")
            .arg(directory.join(name(nth)))
            .env("APOLO_BOT_ADDR", "none")
            .args(&self.settings)
            .stdout(Stdio::null())
            .stderr(log.expect("a log"));
        self.processes[nth] = Some(NodeProcess::start(&mut node));
    }

    pub fn kill(&mut self, nth: usize) {
        drop(self.processes[nth].take().expect("it runs"));
    }

    /// Sends a signal, such as `STOP`, to a node.
    pub fn signal(&self, nth: usize, signal: &str) {
        self.processes[nth].as_ref().expect("it runs").signal(signal);
    }

    /// Stops a node with SIGTERM, and waits until it has ended.
    pub async fn stop(&mut self, nth: usize) {
        self.signal(nth, "TERM");
        self.ended(nth).await;
    }

    /// Waits until a node has ended.
    pub async fn ended(&mut self, nth: usize) {
        self.processes[nth].take().expect("it runs").ended().await;
    }

    /// Runs a command over a node's socket.
    pub fn apolo(&self, nth: usize, words: &[&str]) -> Output {
        apolo().args(words).arg("--data-dir").arg(self.data_dir(nth)).output().expect("it starts")
    }

    /// Takes one step of a rotation of the CA. The nodes then renew their certificates, and replace their connections.
    pub fn rotate_ca(&self) {
        let directory = self.data_dir(0).with_file_name("ca");
        let output = apolo().args(["ca", "rotate", "--now", "--ca-dir"]).arg(directory).output();
        let output = output.expect("it starts");
        assert!(output.status.success(), "{}", said(&output));
    }

    /// Drains a node, and waits until it has no shards.
    pub async fn drain(&self, nth: usize) {
        self.ask("drain", nth).await;
        let is_empty = |view: StatusView| {
            view.shards.iter().all(|it| it.node.as_ref().is_some_and(|it| *it != name(nth)))
        };
        until("the node is empty", async || self.view(nth).await.is_some_and(is_empty)).await;
    }

    /// Asks for a change of a node, such as `undrain`.
    pub async fn ask(&self, change: &str, nth: usize) {
        let url = format!("http://{}/api/v1/{change}/{}", self.addresses[nth].http, name(nth));
        let asked = async || {
            let answer = reqwest::Client::new().post(&url).bearer_auth("test").send().await;
            answer.is_ok_and(|answer| answer.status().is_success())
        };
        until("the change is accepted", asked).await;
    }

    /// Runs `apolo reshard` at a node. It starts at once, and the result can be awaited later.
    pub fn reshard(&self, nth: usize, words: &str) -> impl Future<Output = Output> + use<> {
        let mut command = tokio::process::Command::from(apolo());
        command.env("APOLO_API_TOKEN", "test").kill_on_drop(true);
        command.arg("reshard").args(words.split_whitespace());
        command.arg(format!("--endpoint=http://{}", self.addresses[nth].http));
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        async {
            child.expect("it was built for this test").wait_with_output().await.expect("it ends")
        }
    }

    /// Changes the number of shards. The pause may be long, because the machine may be busy.
    pub fn change_total(&self, nth: usize, total: u32) -> impl Future<Output = ShardTotal> + use<> {
        let changed = self.reshard(nth, &format!("{total} --yes --pause-max=20s --timeout=5m"));
        async move {
            let output = changed.await;
            assert!(output.status.success(), "{}", said(&output));
            ShardTotal::new(total).expect("it was accepted")
        }
    }

    /// The shards that are connected beside the live ones, as a node knows them.
    pub async fn side_set(&self, nth: usize) -> Option<SideSetView> {
        self.view(nth).await?.resharding?.side
    }

    /// In how many voice channels the bot is.
    pub fn calls(&self) -> usize {
        self.shards
            .shards()
            .map(|shard| self.discord.voice_channels(shard, self.shards).len())
            .sum()
    }

    /// The body of a successful answer of a node's HTTP port.
    pub async fn get(&self, nth: usize, path: &str) -> Option<String> {
        let request =
            reqwest::Client::new().get(format!("http://{}/{path}", self.addresses[nth].http));
        let answer =
            request.bearer_auth("test").timeout(Duration::from_secs(5)).send().await.ok()?;
        answer.error_for_status().ok()?.text().await.ok()
    }

    pub async fn view(&self, nth: usize) -> Option<StatusView> {
        serde_json::from_str(&self.get(nth, "api/v1/status").await?).ok()
    }

    /// The node that runs a shard, as the first node knows it.
    pub async fn owner(&self, shard: ShardId) -> usize {
        let owner = self.view(0).await.expect("it answers").shards[shard.0 as usize].node.clone();
        (0..self.addresses.len()).find(|nth| owner == Some(name(*nth))).expect("it has an owner")
    }

    /// The leader, as the first node knows it.
    pub async fn leader(&self) -> usize {
        let leader = self.view(0).await.expect("it answers").leader;
        (0..self.addresses.len()).find(|nth| leader == Some(name(*nth))).expect("there is one")
    }

    pub async fn has_shards(&self, nth: usize) -> bool {
        let owns = |view: StatusView| view.shards.iter().any(|it| it.node == Some(name(nth)));
        self.view(nth).await.is_some_and(owns)
    }

    /// The sum of a metric over the running nodes. `name` may go on with the beginning of its labels.
    pub async fn metric(&self, name: &str) -> f64 {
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
    pub fn guild_file(&self, nth: usize, shard: ShardId) -> PathBuf {
        self.data_dir(nth).join("guilds").join(shard.0.to_string())
    }

    /// Everything that a node has logged.
    pub fn log(&self, nth: usize) -> String {
        std::fs::read_to_string(self.data_dir(nth).with_extension("log")).unwrap_or_default()
    }

    /// How often a shard has identified at Discord, beyond once for each.
    pub fn identifies_spent(&self) -> u64 {
        self.discord.truth().identifies_accepted - u64::from(self.shards.get())
    }

    /// Waits until [`Self::is_whole`].
    pub async fn are_whole(&self) {
        until("the cluster is whole", async || self.is_whole().await).await;
    }

    /// Whether every shard is connected, each running node votes and has a lease, and all guilds have a second copy.
    pub async fn is_whole(&self) -> bool {
        if !self.are_connected() {
            return false;
        }
        let running = self.running().count();
        for nth in self.running() {
            let Some(view) = self.view(nth).await else { return false };
            let voters = view.nodes.iter().filter(|it| !it.lost && it.role != RaftRole::Learner);
            let is_ready = view.health.is_some_and(|it| it.ready_shards == self.shards.get());
            if !view.lease || view.leader.is_none() || voters.count() != running || !is_ready {
                return false;
            }
        }
        self.metric("apolo_guild_copies_lacking").await == 0.0
            && (running == 1 || self.metric("apolo_guild_copies_alone").await == 0.0)
    }

    /// Whether Discord has a connection of every shard.
    pub fn are_connected(&self) -> bool {
        self.discord.truth().connected(self.shards.get()) == self.shards.get() as usize
    }

    fn data_dir(&self, nth: usize) -> PathBuf {
        self.directory.as_ref().expect("it is there until the end").path().join(name(nth))
    }

    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.processes.len()).filter(|nth| self.processes[*nth].is_some())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.processes.clear();
        if std::thread::panicking()
            && let Some(directory) = self.directory.take()
        {
            let told = format!("the nodes' logs are in {}\n", directory.keep().display());
            let _ = std::io::Write::write_all(&mut std::io::stderr(), told.as_bytes());
        }
    }
}

pub fn name(nth: usize) -> String {
    format!("node-{}", nth + 1)
}
