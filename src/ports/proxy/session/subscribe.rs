//! Keeps a session subscribed to its shards while they move, and takes what their owners send.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    BotSession, Interruption, Phase,
    feed::{Channel, FeedStage},
};
use crate::backlog::{Delivery, Needs, Subscribe};
use crate::log::{info, warn};
use crate::model::ShardId;
use crate::relay::{Listing, Outlet, Request, Tagged, ToEntry};
use crate::state::{Shard, State};

/// How many bytes of events may be on their way to a process, from all its shards together.
const WINDOWS_BYTES: usize = 4 * 1024 * 1024;

/// The bounds for one shard's part of that. The largest carries 250 MB a second at a round trip of 1 ms.
const WINDOW_BYTES: (u32, u32) = (32 * 1024, 256 * 1024);

/// How long a predecessor may take to read its last events, while its successor waits for them.
const RELIEVED_WITHIN: Duration = Duration::from_secs(5);

impl BotSession<'_, '_> {
    /// Subscribes to each shard that has another owner than its channel, or no channel.
    pub(super) fn follow_owners(&mut self, state: &State) {
        self.follow_switch(state);
        let owner_of = |shard: &ShardId| state.shards().get(shard).and_then(Shard::assignment);
        let moved = self.feeds.iter().filter(|(shard, feed)| {
            let is_done = matches!(feed.stage, FeedStage::Released) && feed.channel.is_none();
            !is_done && feed.channel.as_ref().is_none_or(|it| Some(it.owner) != owner_of(shard))
        });
        for shard in moved.map(|(shard, _)| *shard).collect::<Vec<_>>() {
            self.detach(shard);
            let window = u32::try_from(WINDOWS_BYTES / self.feeds.len()).unwrap_or(u32::MAX);
            self.tags += 1;
            let tag = self.tags << 32 | u64::from(shard.0);
            let feed = self.feeds.get_mut(&shard).filter(|it| matches!(it.stage, FeedStage::Asked));
            let Some((feed, owner)) = feed.zip(owner_of(&shard)) else { continue };
            let subscribe = Subscribe {
                bot_shard: self.claim.process.bot_shard,
                claim: self.claim.epoch,
                needs: feed.needs,
                written: feed.written,
                handled: feed.handled,
                window: window.clamp(WINDOW_BYTES.0, WINDOW_BYTES.1),
            };
            self.window = subscribe.window;
            let replies = Outlet::new(&self.inbox_sender, tag);
            let outlet = self.gateway.relay.open(
                (owner.node, self.set.key(shard)),
                Request::Subscribe(subscribe),
                replies,
            );
            let told = ((feed.written, feed.handled), Instant::now());
            feed.channel = Some(Channel { tag, owner, outlet, credit: 0, told });
            if feed.needs == Needs::Nothing {
                feed.stage = FeedStage::Started;
            }
        }
    }

    /// Ends a shard's channel, and forgets what has come on it and is not written yet.
    pub(super) fn detach(&mut self, shard: ShardId) {
        let Some(feed) = self.feeds.get_mut(&shard) else { return };
        if feed.channel.take().is_none() {
            return;
        }
        let is_released = matches!(feed.stage, FeedStage::Released | FeedStage::Relieved(_));
        feed.stage = if is_released { FeedStage::Released } else { FeedStage::Asked };
        feed.needs_acknowledgement = false;
        self.events.retain(|(of, _)| *of != shard);
        self.early_events.retain(|(of, _)| *of != shard);
        self.loads.forget(shard);
    }

    /// Takes a message of an owner.
    pub(super) fn take(&mut self, (tag, message): Tagged<ToEntry>) -> Result<(), Interruption> {
        let shard = ShardId(tag as u32);
        let Some(feed) = self.feeds.get_mut(&shard).filter(|feed| feed.has_tag(tag)) else {
            return Ok(());
        };
        let is_releasing = matches!(feed.stage, FeedStage::Releasing);
        match message {
            None | Some(ToEntry::Delivery(Delivery::Ended)) => self.detach(shard),
            Some(ToEntry::Done | ToEntry::Outdated) if is_releasing => {
                feed.stage = FeedStage::Released
            }
            Some(ToEntry::Delivery(Delivery::BeginsAfter(start))) => feed.gone = start,
            Some(_) if is_releasing => {}
            Some(ToEntry::Delivery(Delivery::Event(event))) => {
                let queue = if event.is_early { &mut self.early_events } else { &mut self.events };
                queue.push_back((shard, event));
            }
            Some(ToEntry::Delivery(Delivery::Hurry)) => {
                feed.needs_acknowledgement = true;
                self.settle_read();
            }
            Some(ToEntry::Delivery(Delivery::GoesOn)) => feed.needs_acknowledgement = false,
            Some(ToEntry::Delivery(Delivery::Relieved)) => {
                feed.stage = FeedStage::Relieved(Instant::now() + RELIEVED_WITHIN)
            }
            Some(ToEntry::Delivery(Delivery::Overrun)) => {
                let bot_shard = self.claim.process.bot_shard;
                warn!(%bot_shard, shard = shard.0, "a process of the bot has read nothing for 10 s while the shard's backlog was full, so it has to identify again");
                return Err(Interruption::Invalid);
            }
            // Without the guilds that the process has, joins and leaves can't be told apart.
            Some(ToEntry::Outdated) if feed.needs == Needs::List => {
                return Err(Interruption::Invalid);
            }
            Some(ToEntry::Outdated) => {
                let bot_shard = self.claim.process.bot_shard;
                info!(%bot_shard, shard = shard.0, "a process of the bot gets a shard's guilds anew");
                feed.needs = Needs::Guilds;
                self.detach(shard);
            }
            Some(ToEntry::Listed(listing)) => self.listed(shard, listing),
            Some(ToEntry::Done | ToEntry::Guilds(_) | ToEntry::Chunk(_)) => {}
        }
        Ok(())
    }

    fn listed(&mut self, shard: ShardId, listing: Listing) {
        self.learn_bot(&listing);
        let Some(feed) = self.feeds.get_mut(&shard) else { return };
        if feed.needs == Needs::Guilds {
            (feed.stage, self.has_listings) = (FeedStage::Listed(listing), true);
            return;
        }
        listing.guilds.iter().for_each(|it| self.known.add(it.guild, it.before.is_some()));
        feed.begin_after(listing.after);
        (feed.needs, feed.stage) = (Needs::Nothing, FeedStage::Loaded);
        if self.phase == Phase::Live {
            self.start_loaded();
        }
    }
}
