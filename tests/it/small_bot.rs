//! The simulated Discord that tests of whole nodes start from.

use apolo::{ShardTotal, simulator::Options};

/// Options for a bot with ten guilds for each shard. Up to 16 shards may identify at once.
pub(crate) fn options(shards: u32, event_rate: f64) -> Options {
    Options {
        guilds: u64::from(shards) * 10,
        recommended_shards: ShardTotal::new(shards).expect("a valid total"),
        max_concurrency: 16,
        event_rate,
        ..Options::default()
    }
}
