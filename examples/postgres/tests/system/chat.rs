//! Members who write messages.

use apolo::{
    ShardTotal,
    simulator::{self, Fault, Simulator, world::EventKind},
};
use serde_json::Value;

use crate::Coins;

const SHARDS: u32 = 2;

pub(crate) struct Chat {
    pub(crate) discord: Simulator,
    /// What each member has earned.
    pub(crate) earned: Coins,
}

impl Chat {
    pub(crate) async fn begin() -> Self {
        let discord = Simulator::start(simulator::Options {
            guilds: 10,
            recommended_shards: ShardTotal::new(SHARDS).expect("a valid total"),
            event_rate: 100.0,
            // Enough for all that is written while the bot starts.
            buffer: Some(10_000),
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

    /// Writes a message in each guild.
    pub(crate) fn write(&mut self) {
        let total = ShardTotal::new(SHARDS).expect("a valid total");
        for guild in total.shards().flat_map(|shard| self.discord.guild_ids(shard, total)) {
            // A guild may have an outage.
            if let Ok(message) = self.discord.happen(guild, EventKind::MessageCreate) {
                let message: Value = serde_json::from_str(&message.data).expect("it is JSON");
                let author = message["author"]["id"].as_str().and_then(|id| id.parse().ok());
                *self.earned.entry(author.expect("an id")).or_default() += 1;
            }
        }
    }
}
