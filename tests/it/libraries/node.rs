//! A node in its own process, which a test can kill, with a simulated Discord.

use std::{
    collections::BTreeSet,
    path::Path,
    process::{Child, Command, Stdio},
};

use apolo::{
    ShardId, ShardTotal,
    model::GuildId,
    simulator::{self, Simulator, world::EventKind},
};
use serde_json::Value;
use tempfile::TempDir;

use super::{bot::TOKEN, guilds::Guilds};
use crate::operate::support::free_address;

/// Two shards, so that the endpoint has to present several as one.
pub(super) const SHARDS: u32 = 2;

const GUILDS: u64 = 20;

/// Events that change a bot's cache and that any guild allows at any time.
const CHANGES: [EventKind; 5] = [
    EventKind::ChannelCreate,
    EventKind::RoleCreate,
    EventKind::ChannelUpdate,
    EventKind::RoleUpdate,
    EventKind::GuildUpdate,
];

pub(super) struct Node {
    pub(super) discord: Simulator,
    directory: TempDir,
    addresses: [String; 4],
    command: Vec<&'static str>,
    process: Child,
}

impl Node {
    /// Starts a node with its own simulated Discord, where only the test causes events.
    pub(super) async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// The same as [`Self::start`], with additional settings.
    pub(super) async fn start_with(settings: &[&'static str]) -> Self {
        let discord = quiet_discord(GUILDS, total()).await;
        let directory = TempDir::new().expect("a directory");
        let addresses = [(); 4].map(|()| free_address().to_string());
        let command = [&["run"], settings].concat();
        let process = start(&discord, &command, directory.path(), &addresses);
        Self { discord, directory, addresses, command, process }
    }

    /// The address that the bot uses instead of Discord's.
    pub(super) fn url(&self) -> String {
        format!("http://{}", self.addresses[0])
    }

    /// Kills the node, and starts it again with the same command.
    pub(super) fn restart(&mut self) {
        self.kill();
        self.process = start(&self.discord, &self.command, self.directory.path(), &self.addresses);
    }

    fn kill(&mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("it ends");
    }

    /// Whether the bot has registered slash commands at Discord. The request goes through the node, like the bot's own.
    pub(super) async fn has_commands(&self) -> bool {
        let read = async |path: &str| -> Option<Value> {
            let request = reqwest::Client::new()
                .get(format!("{}/api/v10/{path}", self.url()))
                .header("authorization", format!("Bot {TOKEN}"));
            serde_json::from_slice(&request.send().await.ok()?.bytes().await.ok()?).ok()
        };
        let Some(application) = read("applications/@me").await else { return false };
        let id = application["id"].as_str().unwrap_or_default();
        let commands = read(&format!("applications/{id}/commands")).await;
        commands.is_some_and(|commands| commands.as_array().is_some_and(|list| !list.is_empty()))
    }

    /// Whether every event of the node's shards is handled.
    pub(super) async fn has_handled_all(&self) -> bool {
        let status = reqwest::get(format!("http://{}/api/v1/status", self.addresses[2])).await;
        let Ok(status) = status else { return false };
        let status = status.bytes().await.expect("an answer");
        let status: Value = serde_json::from_slice(&status).expect("it is JSON");
        let shards = status["shards"].as_array().expect("it lists them");
        shards.iter().all(|shard| shard["sequence"] == shard["checkpoint"])
    }

    pub(super) fn guilds(&self) -> Guilds {
        Guilds::real(&self.discord, (0..SHARDS).map(ShardId), total())
    }

    pub(super) fn guilds_of(&self, shard: u32) -> Guilds {
        Guilds::real(&self.discord, [ShardId(shard)], total())
    }

    pub(super) fn guild_ids(&self) -> Vec<GuildId> {
        let shards = (0..SHARDS).map(ShardId);
        shards.flat_map(|shard| self.discord.guild_ids(shard, total())).collect()
    }

    /// Causes changes and messages in each guild. Returns the ids of the messages.
    pub(super) fn busy(&self) -> BTreeSet<String> {
        let mut messages = BTreeSet::new();
        for guild in self.guild_ids() {
            messages.insert(self.happens(guild, EventKind::MessageCreate));
            for change in CHANGES {
                // A guild that has reached a limit refuses the change.
                let _ = self.discord.happen(guild, change);
            }
            messages.insert(self.happens(guild, EventKind::MessageCreate));
        }
        messages
    }

    /// Causes an event, and returns its id.
    pub(super) fn happens(&self, guild: GuildId, kind: EventKind) -> String {
        let event = self.discord.happen(guild, kind).expect("the guild allows it");
        let data: Value = serde_json::from_str(&event.data).expect("it is JSON");
        data["id"].as_str().expect("it has an id").to_owned()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Starts a simulated Discord where only the test causes events.
pub(super) async fn quiet_discord(guilds: u64, total: ShardTotal) -> Simulator {
    Simulator::start(quiet(guilds, total)).await.expect("the simulator starts")
}

/// The same, with guilds so small that a bot reads many of them at once.
pub(super) async fn tiny_discord(guilds: u64, total: ShardTotal) -> Simulator {
    let options = simulator::Options { tiny_guilds: true, ..quiet(guilds, total) };
    Simulator::start(options).await.expect("the simulator starts")
}

fn quiet(guilds: u64, total: ShardTotal) -> simulator::Options {
    simulator::Options {
        guilds,
        recommended_shards: total,
        event_rate: 0.0,
        max_concurrency: 16,
        ..simulator::Options::default()
    }
}

fn total() -> ShardTotal {
    ShardTotal::new(SHARDS).expect("a valid total")
}

/// Starts a node with this command. The addresses are those of the Discord endpoint, the consumer endpoint, HTTP and
/// QUIC.
pub(super) fn start(
    discord: &Simulator,
    command: &[&str],
    data_dir: &Path,
    addresses: &[String; 4],
) -> Child {
    let node = self::command(discord, command, data_dir, addresses).spawn();
    node.expect("the binary was built for this test")
}

/// The command for [`start`], not started yet.
pub(super) fn command(
    discord: &Simulator,
    command: &[&str],
    data_dir: &Path,
    [endpoint, bots, http, quic]: &[String; 4],
) -> Command {
    // `TRIAL_FROM` names an earlier version for a node's first start, so that each later start is an upgrade.
    let earlier = std::env::var_os("TRIAL_FROM").filter(|_| !data_dir.exists());
    let mut node = Command::new(earlier.unwrap_or_else(|| env!("CARGO_BIN_EXE_apolo").into()));
    node.args(command)
        .env_clear()
        .env("DISCORD_API", discord.api_url())
        .env("DISCORD_TOKEN", TOKEN)
        .env("APOLO_BOT_TOKEN", "s3cret")
        .arg(format!("--discord-addr={endpoint}"))
        .args([format!("--bot-addr={bots}"), format!("--http-addr={http}")])
        .arg(format!("--quic-addr={quic}"))
        .arg("--data-dir")
        .arg(data_dir)
        .stdout(Stdio::null());
    node
}
