//! Nodes as a bot sees them, and the events that a test causes for it.

use std::collections::BTreeSet;

use apolo::{
    GuildId, ShardId,
    simulator::{Options, world::EventKind},
};
use harness::{
    discord::{happen, small_bot},
    nodes::{Nodes, TOKEN},
};
use serde_json::Value;

use super::guilds::Guilds;

/// Two shards, so that a single node has to present several as one.
pub(super) const SHARDS: u32 = 2;

/// Events that change a bot's cache and that any guild allows at any time.
const CHANGES: [EventKind; 5] = [
    EventKind::ChannelCreate,
    EventKind::RoleCreate,
    EventKind::ChannelUpdate,
    EventKind::RoleUpdate,
    EventKind::GuildUpdate,
];

pub(super) struct Stage {
    pub(super) nodes: Nodes,
}

impl Stage {
    /// Starts one node, and does not wait for it.
    pub(super) async fn single(settings: &[&str]) -> Self {
        Self { nodes: Nodes::launch(small_bot(SHARDS, 0.0), 1, settings).await }
    }

    /// Starts two nodes, and does not wait for them.
    pub(super) async fn pair(discord: Options) -> Self {
        Self { nodes: Nodes::launch(discord, 2, &[]).await }
    }

    /// The address that a bot uses instead of Discord's.
    pub(super) fn url(&self, nth: usize) -> String {
        format!("http://{}", self.nodes.gateway(nth))
    }

    /// Kills the first node, and starts it again.
    pub(super) fn restart(&mut self) {
        self.nodes.kill(0);
        self.nodes.run(0);
    }

    /// Whether the bot has registered slash commands at Discord. The request goes through the node, like the bot's own.
    pub(super) async fn has_commands(&self) -> bool {
        let read = async |path: &str| -> Option<Value> {
            let request = reqwest::Client::new()
                .get(format!("{}/api/v10/{path}", self.url(0)))
                .header("authorization", format!("Bot {TOKEN}"));
            serde_json::from_slice(&request.send().await.ok()?.bytes().await.ok()?).ok()
        };
        let Some(application) = read("applications/@me").await else { return false };
        let id = application["id"].as_str().unwrap_or_default();
        let commands = read(&format!("applications/{id}/commands")).await;
        commands.is_some_and(|commands| commands.as_array().is_some_and(|list| !list.is_empty()))
    }

    /// Whether every event of the shards is handled.
    pub(super) async fn has_handled_all(&self) -> bool {
        let Some(status) = self.nodes.get(0, "api/v1/status").await else { return false };
        let status: Value = serde_json::from_str(&status).expect("it is JSON");
        let shards = status["shards"].as_array().expect("it lists them");
        shards.iter().all(|shard| shard["sequence"] == shard["checkpoint"])
    }

    /// All guilds as they are at Discord.
    pub(super) fn guilds(&self) -> Guilds {
        self.guilds_of(self.nodes.shards.shards())
    }

    pub(super) fn guilds_of(&self, shards: impl IntoIterator<Item = ShardId>) -> Guilds {
        Guilds::real(&self.nodes.discord, shards, self.nodes.shards)
    }

    /// Causes changes and messages in each guild. Returns the ids of the messages.
    pub(super) fn busy(&self) -> BTreeSet<String> {
        let mut messages = BTreeSet::new();
        for guild in self.nodes.guilds() {
            messages.insert(self.happens(guild, EventKind::MessageCreate));
            messages.insert(self.changes(guild, &CHANGES));
        }
        messages
    }

    /// Causes a new channel and a message in each guild of the shards. Returns the ids of the messages.
    pub(super) fn busy_on(&self, shards: impl IntoIterator<Item = ShardId>) -> BTreeSet<String> {
        let guilds = shards.into_iter().flat_map(|shard| self.ids_of(shard));
        guilds.map(|guild| self.changes(guild, &[EventKind::ChannelCreate])).collect()
    }

    /// Causes an event, and returns its id.
    pub(super) fn happens(&self, guild: GuildId, kind: EventKind) -> String {
        happen(&self.nodes.discord, guild, kind)
    }

    /// Causes these changes and then a message, and returns its id.
    fn changes(&self, guild: GuildId, changes: &[EventKind]) -> String {
        for change in changes {
            // A guild that has reached a limit refuses the change.
            let _ = self.nodes.discord.happen(guild, *change);
        }
        self.happens(guild, EventKind::MessageCreate)
    }

    pub(super) fn ids_of(&self, shard: ShardId) -> Vec<GuildId> {
        self.nodes.discord.guild_ids(shard, self.nodes.shards)
    }
}
