//! The simulated Discord that tests of whole nodes start from.

use apolo::{
    GuildId, ShardTotal,
    simulator::{Options, Simulator, world::EventKind},
};

/// Options for a bot with ten guilds for each shard. Up to 16 shards may identify at once.
pub fn small_bot(shards: u32, event_rate: f64) -> Options {
    Options {
        guilds: u64::from(shards) * 10,
        recommended_shards: ShardTotal::new(shards).expect("a valid total"),
        max_concurrency: 16,
        event_rate,
        ..Options::default()
    }
}

/// A Discord with six shards of ten small guilds, where only the test causes events.
pub fn quiet_discord() -> Options {
    Options { tiny_guilds: true, buffer: Some(3_500), ..small_bot(6, 0.0) }
}

/// Causes an event, and returns its id.
pub fn happen(discord: &Simulator, guild: GuildId, kind: EventKind) -> String {
    let event = discord.happen(guild, kind).expect("the guild allows it");
    let data: serde_json::Value = serde_json::from_str(&event.data).expect("it is JSON");
    data["id"].as_str().unwrap_or_default().to_owned()
}
