//! Members who write messages.

use apolo::{
    ShardTotal,
    simulator::{self, Fault, Simulator, world::EventKind},
};
use serde_json::Value;

use crate::Coins;

const SHARDS: u32 = 2;

/// Enough for each shard to get Discord's largest buffer, of 3,500 events.
const GUILDS: u64 = 160;

/// Members write in so many guilds of each shard.
const BUSY_GUILDS: usize = 5;

pub(crate) struct Chat {
    pub(crate) discord: Simulator,
    /// What each member has earned.
    pub(crate) earned: Coins,
}

impl Chat {
    pub(crate) async fn begin() -> Self {
        let discord = Simulator::start(simulator::Options {
            guilds: GUILDS,
            tiny_guilds: true,
            recommended_shards: ShardTotal::new(SHARDS).expect("a valid total"),
            event_rate: 100.0,
            ..simulator::Options::default()
        });
        let discord = discord.await.expect("it starts");
        // The events that happen by themselves are all but messages, since those have to be counted.
        let events = [EventKind::MessageCreate.name().to_owned()].into();
        discord.inject(Fault::Withhold { events }).expect("a valid fault");
        Self { discord, earned: Coins::new() }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.discord.truth().connected(SHARDS) == SHARDS as usize
    }

    /// Writes a message in each busy guild.
    pub(crate) fn write(&mut self) {
        let total = ShardTotal::new(SHARDS).expect("a valid total");
        let busy = |shard| self.discord.guild_ids(shard, total).into_iter().take(BUSY_GUILDS);
        for guild in total.shards().flat_map(busy) {
            // A guild may have an outage.
            if let Ok(message) = self.discord.happen(guild, EventKind::MessageCreate) {
                let message: Value = serde_json::from_str(&message.data).expect("it is JSON");
                let author = message["author"]["id"].as_str().and_then(|id| id.parse().ok());
                *self.earned.entry(author.expect("an id")).or_default() += 1;
            }
        }
    }
}
