//! Two nodes in their own processes, with a bot beside each.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    process::{Child, Command},
};

use apolo::{
    ShardId, ShardTotal,
    model::UnixMillis,
    simulator::{Simulator, world::EventKind},
    transport::CertificateAuthority,
};
use serde_json::Value;
use tempfile::TempDir;

use super::{guilds::Guilds, node};
use crate::operate::support::free_address;

/// With three shards, the cluster does not move one back after the test has moved one: 1 and 2 is as balanced as 2 and
/// 1.
const SHARDS: u32 = 3;

const GUILDS: u64 = 30;

/// Enough for several READYs when a shard moves.
const TINY_GUILDS: u64 = 300;

pub(super) struct Pair {
    pub(super) discord: Simulator,
    directory: TempDir,
    addresses: [[String; 4]; 2],
    processes: Vec<Child>,
}

impl Pair {
    /// Starts both nodes with their own simulated Discord, where only the test causes events.
    pub(super) async fn start() -> Self {
        Self::start_at(node::quiet_discord(GUILDS, total()).await)
    }

    /// The same, with guilds so small that a bot reads many of them at once.
    pub(super) async fn with_tiny_guilds() -> Self {
        Self::start_at(node::tiny_discord(TINY_GUILDS, total()).await)
    }

    fn start_at(discord: Simulator) -> Self {
        let directory = TempDir::new().expect("a directory");
        let ca = directory.path().join("ca");
        CertificateAuthority::create(&ca, UnixMillis::now()).expect("an authority");
        let addresses = [(); 2].map(|()| [(); 4].map(|()| free_address().to_string()));
        let mut pair = Self { discord, directory, addresses, processes: Vec::new() };
        let ca = format!("--ca-dir={}", ca.display());
        for nth in 0..2 {
            let name = format!("--name={}", name(nth));
            let peers = [&*pair.addresses[0][3], &*pair.addresses[1][3]];
            let command = ["join", peers[0], peers[1], "--expect=2", &name, &ca];
            let data_dir = pair.directory.path().join(self::name(nth));
            let log = File::create(data_dir.with_extension("log")).expect("a file");
            let mut node = node::command(&pair.discord, &command, &data_dir, &pair.addresses[nth]);
            node.stdout(log.try_clone().expect("it is open")).stderr(log);
            pair.processes.push(node.spawn().expect("the binary was built for this test"));
        }
        pair
    }

    /// What this node has logged.
    pub(super) fn log(&self, nth: usize) -> String {
        let path = self.directory.path().join(name(nth)).with_extension("log");
        fs::read_to_string(path).unwrap_or_default()
    }

    /// All shards of the bot.
    pub(super) fn all_shards() -> BTreeSet<ShardId> {
        (0..SHARDS).map(ShardId).collect()
    }

    /// The address that the bot beside this node uses instead of Discord's.
    pub(super) fn url(&self, nth: usize) -> String {
        format!("http://{}", self.addresses[nth][0])
    }

    /// Moves a shard to this node.
    pub(super) fn move_shard(&self, shard: ShardId, nth: usize) {
        let moved = Command::new(env!("CARGO_BIN_EXE_apolo"))
            .args(["move", &shard.0.to_string(), &name(nth), "--data-dir"])
            .arg(self.directory.path().join(name(0)))
            .env_clear()
            .output()
            .expect("the binary was built for this test");
        assert!(moved.status.success(), "{}", String::from_utf8_lossy(&moved.stderr));
    }

    /// The shards whose guilds a bot has.
    pub(super) fn shards_of(&self, guilds: &Guilds) -> BTreeSet<ShardId> {
        let has = |shard: &ShardId| {
            let ids = self.discord.guild_ids(*shard, total());
            ids.iter().any(|guild| guilds.has(&guild.0.to_string()))
        };
        (0..SHARDS).map(ShardId).filter(has).collect()
    }

    /// The guilds of these shards as they are at Discord.
    pub(super) fn guilds(&self, shards: &BTreeSet<ShardId>) -> Guilds {
        Guilds::real(&self.discord, shards.iter().copied(), total())
    }

    /// Causes a new channel and a message in each guild of the shards. Returns the ids of the messages.
    pub(super) fn busy(&self, shards: &BTreeSet<ShardId>) -> BTreeSet<String> {
        let guilds = shards.iter().flat_map(|shard| self.discord.guild_ids(*shard, total()));
        let busy = |guild| {
            // A guild that has reached a limit refuses the channel.
            let _ = self.discord.happen(guild, EventKind::ChannelCreate);
            let message = self.discord.happen(guild, EventKind::MessageCreate);
            let message = message.expect("every guild allows it");
            let data: Value = serde_json::from_str(&message.data).expect("it is JSON");
            data["id"].as_str().expect("it has an id").to_owned()
        };
        guilds.map(busy).collect()
    }
}

impl Drop for Pair {
    #[expect(clippy::print_stderr, reason = "the logs explain a failure")]
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill().expect("it runs");
            process.wait().expect("it ends");
        }
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.log(0), self.log(1));
        }
    }
}

fn name(nth: usize) -> String {
    format!("node-{}", nth + 1)
}

fn total() -> ShardTotal {
    ShardTotal::new(SHARDS).expect("a valid total")
}
