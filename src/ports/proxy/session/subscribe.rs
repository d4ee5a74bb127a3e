//! Keeps a session subscribed to its shards while they move, and takes what their owners send.

use tokio::time::Instant;

use super::{BotSession, Interruption, Phase, subscriptions::OwnerNews};
use crate::base::log::{info, warn};
use crate::base::model::ShardId;
use crate::consensus::state::{Shard, State};
use crate::ports::relay::{Listing, Request, Tagged, ToEntry};

impl BotSession<'_, '_> {
    /// Subscribes at the owners that this state shows.
    pub(super) fn follow_owners(&mut self, state: &State) {
        self.follow_switch(state);
        let (relay, set) = (&self.gateway.relay, self.set);
        let owner_of = |shard: ShardId| state.shards().get(&shard).and_then(Shard::assignment);
        let open = |owner, shard, subscribe, replies| {
            relay.open(owner, set.key(shard), Request::Subscribe(subscribe), replies)
        };
        for detached in self.subscriptions.follow_owners(owner_of, open, Instant::now()) {
            self.loads.forget(detached);
        }
    }

    /// Ends a shard's channel, and forgets what has come on it and is not written yet.
    pub(super) fn detach(&mut self, shard: ShardId) {
        if self.subscriptions.detach(shard) {
            self.loads.forget(shard);
        }
    }

    /// Takes a message of an owner.
    pub(super) fn take(&mut self, message: Tagged<ToEntry>) -> Result<(), Interruption> {
        let Some(news) = self.subscriptions.take(message, Instant::now()) else { return Ok(()) };
        let bot_shard = self.claim.process.bot_shard;
        match news {
            OwnerNews::Detached(shard) => self.loads.forget(shard),
            OwnerNews::Outdated(shard) => {
                info!(%bot_shard, shard = shard.0, "a process of the bot gets a shard's guilds anew");
                self.loads.forget(shard);
            }
            OwnerNews::Listed(shard, listing) => self.listed(shard, listing),
            OwnerNews::NeedsAcknowledgement => self.settle_read(),
            OwnerNews::Overrun(shard) => {
                warn!(%bot_shard, shard = shard.0, "a process of the bot has read nothing for 10 s while the shard's backlog was full, so it has to identify again");
                return Err(Interruption::Invalid);
            }
            OwnerNews::Unresumable => return Err(Interruption::Invalid),
        }
        Ok(())
    }

    fn listed(&mut self, shard: ShardId, listing: Listing) {
        self.learn_bot(&listing);
        let Some(known) = self.subscriptions.listed(shard, listing) else { return };
        known.iter().for_each(|it| self.knowledge.add_guild(it.guild, it.before.is_some()));
        if self.phase == Phase::Live {
            self.subscriptions.start_loaded();
        }
    }
}
