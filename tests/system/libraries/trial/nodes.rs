//! The trial's nodes, and what it asks them.

use std::time::Duration;

use apolo::{
    GuildId, ShardId, ShardTotal,
    simulator::{Options, world::bot_id},
};
use harness::{
    nodes::{Nodes, name},
    until,
};
use serde_json::Value;
use tokio::time::Instant;

pub(super) const NODES: usize = 3;

pub(super) const SHARDS: u32 = 6;

/// How long a state must last. This is four times as long as a node takes to notice that a copy is missing.
const STAYS_FOR: Duration = Duration::from_secs(1);

pub(super) async fn start(discord: Options, count: usize) -> Nodes {
    Nodes::start_with(discord, count, &["--intents=UNPRIVILEGED,GUILD_MEMBERS", "--repeats=on"])
        .await
}

/// The shards of each node.
pub(super) async fn shards(nodes: &Nodes) -> Vec<Vec<ShardId>> {
    let mut shards = vec![Vec::new(); nodes.addresses.len()];
    let view = nodes.view(0).await.expect("it answers");
    for row in view.shards {
        let owner = (0..shards.len()).find(|nth| row.node.as_ref() == Some(&name(*nth)));
        shards[owner.expect("it has an owner")].push(row.shard);
    }
    shards
}

/// A guild from the copy of the node that runs its shard. The bot's own call is left out, as in the simulator's guild.
pub(super) async fn guild(nodes: &Nodes, id: GuildId) -> Option<Value> {
    for nth in nodes.running() {
        if let Some(guild) = nodes.get(nth, &format!("api/v1/guilds/{id}")).await {
            let mut guild: Value = serde_json::from_str(&guild).ok()?;
            let bot = bot_id(Options::default().seed).to_string();
            guild["voice_states"].as_array_mut()?.retain(|state| state["user_id"] != bot);
            return Some(guild);
        }
    }
    None
}

/// Waits until the shards of a killed node are connected again.
pub(super) async fn are_moved(nodes: &Nodes) {
    until("connections are gone", async || !nodes.are_connected()).await;
    until("every shard is connected", async || nodes.are_connected()).await;
}

/// Waits until they have been whole for a while. Only after a moment does a node say that guilds have no second
/// copy, because their session is new or their standby has restarted.
pub(super) async fn stay_whole(nodes: &Nodes) {
    let mut since = Instant::now();
    until("the nodes stay whole", async || {
        if !nodes.is_whole().await {
            since = Instant::now();
        }
        since.elapsed() >= STAYS_FOR
    })
    .await;
}

pub(super) fn total() -> ShardTotal {
    ShardTotal::new(SHARDS).expect("a valid total")
}
