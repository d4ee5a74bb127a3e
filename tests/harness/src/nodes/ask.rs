//! Asks running nodes what they know, and asks them for changes.

use std::{
    path::PathBuf,
    process::{Output, Stdio},
};

use apolo::{
    GuildId, ShardId, ShardTotal,
    api::SideSetView,
    http::{RaftRole, StatusView},
};

use super::{API_TOKEN, Nodes, name};
use crate::{apolo, http, said, until};

impl Nodes {
    /// Runs a command over a node's socket.
    pub fn apolo(&self, nth: usize, words: &[&str]) -> Output {
        apolo().args(words).arg("--data-dir").arg(&self.data_dirs[nth]).output().expect("it starts")
    }

    /// Takes one step of a rotation of the CA. The nodes then renew their certificates, and replace their connections.
    pub fn rotate_ca(&self) {
        let directory = self.directory.path().join("ca");
        let output = apolo().args(["ca", "rotate", "--now", "--ca-dir"]).arg(directory).output();
        let output = output.expect("it starts");
        assert!(output.status.success(), "{}", said(&output));
    }

    /// Drains a node, and waits until it has no shards.
    pub async fn drain(&self, nth: usize) {
        self.ask("drain", nth).await;
        let is_empty = |view: StatusView| {
            view.shards
                .iter()
                .all(|shard| shard.node.as_ref().is_some_and(|owner| *owner != name(nth)))
        };
        until("the node is empty", async || self.view(nth).await.is_some_and(is_empty)).await;
    }

    /// Asks for a change of a node, such as `undrain`.
    pub async fn ask(&self, change: &str, nth: usize) {
        let path = format!("/api/v1/{change}/{}", name(nth));
        let asked = async || http::post(self.addresses[nth].http, &path).await == Some(true);
        until("the change is accepted", asked).await;
    }

    /// Runs `apolo reshard` at a node. It starts at once, and the result can be awaited later.
    pub fn reshard(&self, nth: usize, words: &str) -> impl Future<Output = Output> + use<> {
        let mut command = tokio::process::Command::from(apolo());
        command.env("APOLO_API_TOKEN", API_TOKEN).kill_on_drop(true);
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
        let (is_success, body) = http::get(self.addresses[nth].http, &format!("/{path}")).await?;
        is_success.then_some(body)
    }

    pub async fn view(&self, nth: usize) -> Option<StatusView> {
        http::view(self.addresses[nth].http).await
    }

    /// The node that runs a shard, as the first node knows it.
    pub async fn owner(&self, shard: ShardId) -> usize {
        let owner = self.view(0).await.expect("it answers").shards[shard.0 as usize].node.clone();
        owner.and_then(|owner| self.index_of(&owner)).expect("it has an owner")
    }

    /// The leader, as the first node knows it.
    pub async fn leader(&self) -> usize {
        let leader = self.view(0).await.expect("it answers").leader;
        leader.and_then(|leader| self.index_of(&leader)).expect("there is one")
    }

    pub async fn has_shards(&self, nth: usize) -> bool {
        let owns = |view: StatusView| view.shards.iter().any(|shard| shard.node == Some(name(nth)));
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
        self.data_dirs[nth].join("guilds").join(shard.0.to_string())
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
            let voters =
                view.nodes.iter().filter(|node| !node.lost && node.role != RaftRole::Learner);
            let is_ready =
                view.health.is_some_and(|health| health.ready_shards == self.shards.get());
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

    /// All guilds of the bot.
    pub fn guilds(&self) -> Vec<GuildId> {
        self.shards.shards().flat_map(|shard| self.discord.guild_ids(shard, self.shards)).collect()
    }
}
