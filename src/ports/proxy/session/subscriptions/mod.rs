//! A session's subscriptions to its shards, and the events that have come on them and are not written yet.
//!
//! Time and the shards' owners are arguments. Messages to owners go into their channels, which never wait.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::{sync::mpsc, time::Instant};

use super::{
    feed::{Channel, FeedStage, LastAcknowledgement, MissedChanges, ShardFeed},
    progress::WrittenEvent,
};
use crate::relay::{Listing, Outlet, Tagged, ToEntry, ToOwner};
use apolo_base::model::{BotShard, Checkpoint, Epoch, GuildId, NodeId, ShardId};
use apolo_consensus::state::Assignment;
use apolo_shards::backlog::{Delivery, ListedGuild, Needs, Subscribe, WaitingEvent};

/// How many bytes of events may be on their way to a process, from all its shards together.
const WINDOWS_BYTES: usize = 4 * 1024 * 1024;

/// The smallest part of that for one shard.
const WINDOW_BYTES_MIN: u32 = 32 * 1024;

/// The largest part. It holds 2,000 events of 3 KiB a second for a round trip of 200 ms, and for the 100 ms until
/// they are acknowledged.
const WINDOW_BYTES_MAX: u32 = 2 * 1024 * 1024;

/// An interaction overtakes the unwritten events if there are this many. A process that keeps up has fewer.
const OVERTAKEN_FROM: usize = 256;

/// How long a predecessor may take to read its last events, while its successor waits for them.
const RELIEVED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Subscriptions {
    bot_shard: BotShard,
    claim: Epoch,
    feeds: BTreeMap<ShardId, ShardFeed>,
    /// Where the owners' messages go.
    inbox: mpsc::UnboundedSender<Tagged<ToEntry>>,
    /// Counts the channels.
    tags: u64,
    /// How many bytes each owner may send ahead. That bounds the two queues.
    window: u32,
    events: VecDeque<ShardEvent>,
    early_events: VecDeque<ShardEvent>,
    /// Whether a feed may have a listing whose guilds are not being loaded yet.
    has_listings: bool,
    /// Whether only interactions and members may be written.
    pub(super) events_wait: bool,
    /// Whether the events should stay at the owners for now, to be lent to an old process or held. A subscription that
    /// would start the events is then postponed.
    pub(super) starts_later: bool,
    /// Whether the owners keep the events while there is no channel. They do so only for a claim that can be resumed.
    pub(super) are_kept: bool,
}

#[derive(Debug)]
pub(super) struct ShardEvent {
    pub(super) shard: ShardId,
    pub(super) event: WaitingEvent,
}

/// What an owner's message means for the rest of the session.
#[derive(Debug)]
pub(super) enum OwnerUpdate {
    /// The channel has ended.
    Detached(ShardId),
    /// The channel has ended, and the next one asks for the guilds anew.
    Outdated(ShardId),
    /// Pass this on to [`Subscriptions::listed`].
    Listed(ShardId, Listing),
    /// A command that has waited for a process.
    Held(ShardId, WaitingEvent),
    NeedsAcknowledgement,
    /// The channel of a predecessor is about to lose its connection, although the shard stays. Call `reopen`.
    Moves(ShardId),
    /// The process has lost its place in the backlog.
    Overrun(ShardId),
    /// A process that has resumed its session has missed events.
    Unresumable,
}

/// The last message that a session sends to the shards' owners.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LastMessage {
    Release,
    Crashed,
    Assist,
}

/// The channels.
impl Subscriptions {
    pub(super) fn new(
        bot_shard: BotShard,
        claim: Epoch,
        shards: impl Iterator<Item = ShardId>,
        needs: Needs,
        inbox: mpsc::UnboundedSender<Tagged<ToEntry>>,
    ) -> Self {
        Self {
            bot_shard,
            claim,
            feeds: shards.map(|shard| (shard, ShardFeed::new(needs))).collect(),
            inbox,
            tags: 0,
            window: 0,
            events: VecDeque::new(),
            early_events: VecDeque::new(),
            has_listings: false,
            events_wait: false,
            starts_later: false,
            are_kept: false,
        }
    }

    /// Passes over the events of a shard that the process has got in its last role.
    pub(super) fn continue_after(&mut self, shard: ShardId, before: ShardFeed) {
        if let Some(feed) = self.feeds.get_mut(&shard) {
            feed.written = before.written;
            feed.handled = before.written;
            feed.early = before.early;
        }
    }

    /// The process has the shard's guilds, and all events up to this one. So it needs only the later ones.
    pub(super) fn continue_with_guilds(
        &mut self,
        shard: ShardId,
        written: Checkpoint,
        owner: Option<Assignment>,
    ) {
        if let Some(feed) = self.feeds.get_mut(&shard) {
            feed.begin_after(written);
            feed.needs = Needs::Nothing;
            feed.loaded_from = owner;
            feed.may_have_gap = true;
        }
    }

    /// The last written event of each shard whose guilds the process has.
    pub(super) fn written(&self) -> impl Iterator<Item = (ShardId, Checkpoint)> {
        let loaded = self.feeds.iter().filter(|(_, feed)| feed.needs == Needs::Nothing);
        loaded.map(|(shard, feed)| (*shard, feed.written))
    }

    /// Ends all channels, and returns how far the process has come.
    pub(super) fn into_feeds(self) -> impl Iterator<Item = (ShardId, ShardFeed)> {
        self.feeds.into_iter().map(|(shard, feed)| (shard, ShardFeed { channel: None, ..feed }))
    }

    /// Begins anew with other shards, after a resharding.
    pub(super) fn switch_to(&mut self, shards: impl Iterator<Item = ShardId>) {
        self.forget_events();
        // A session that has begun during the pause may still lack guilds.
        let lacked = [Needs::Guilds, Needs::List]
            .into_iter()
            .find(|needs| self.feeds.values().any(|feed| feed.needs == *needs));
        self.feeds =
            shards.map(|shard| (shard, ShardFeed::new(lacked.unwrap_or(Needs::Nothing)))).collect();
    }

    /// Lets the next subscriptions ask for the guilds, unless the session has yet to learn which ones its process has.
    /// Returns the shards that will send them.
    pub(super) fn ask_for_guilds(&mut self) -> Vec<ShardId> {
        let known = self.feeds.values_mut().filter(|feed| feed.needs == Needs::Nothing);
        known.for_each(|feed| feed.needs = Needs::Guilds);
        self.feeds
            .iter()
            .filter(|(_, feed)| feed.needs == Needs::Guilds)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Subscribes to each shard that has another owner than its channel, or no channel. Returns the shards whose
    /// channels it has ended.
    pub(super) fn follow_owners(
        &mut self,
        owner_of: impl Fn(ShardId) -> Option<Assignment>,
        mut open: impl FnMut(NodeId, ShardId, Subscribe, Outlet<ToEntry>) -> Outlet<ToOwner>,
        now: Instant,
    ) -> Vec<ShardId> {
        let moved = self.feeds.iter().filter(|(shard, feed)| {
            let is_done = matches!(feed.stage, FeedStage::Released) && feed.channel.is_none();
            // A subscription that needs no guilds starts at once, which would end the lending to the old process. So the
            // subscription waits, unless the shard has moved.
            let waits = self.starts_later
                && feed.channel.is_none()
                && feed.needs == Needs::Nothing
                && feed.loaded_from == owner_of(**shard);
            !is_done
                && !waits
                && feed
                    .channel
                    .as_ref()
                    .is_none_or(|channel| Some(channel.owner) != owner_of(**shard))
        });
        let mut detached = Vec::new();
        for shard in moved.map(|(shard, _)| *shard).collect::<Vec<_>>() {
            if self.detach(shard) {
                detached.push(shard);
            }
            let window = u32::try_from(WINDOWS_BYTES / self.feeds.len()).unwrap_or(u32::MAX);
            self.tags += 1;
            let tag = self.tags << 32 | u64::from(shard.0);
            let feed =
                self.feeds.get_mut(&shard).filter(|feed| matches!(feed.stage, FeedStage::Asked));
            let Some((feed, owner)) = feed.zip(owner_of(shard)) else { continue };
            self.window = window.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
            let ShardFeed { needs, written, handled, .. } = *feed;
            let bot_shard = self.bot_shard;
            let claim = self.claim;
            let window = self.window;
            let subscribe = Subscribe { bot_shard, claim, needs, written, handled, window };
            let outlet = open(owner.node, shard, subscribe, Outlet::new(&self.inbox, tag));
            let told = LastAcknowledgement { written, handled, at: now };
            feed.channel = Some(Channel { tag, owner, outlet, credit: 0, told });
            if needs == Needs::Nothing {
                feed.stage = FeedStage::Started;
            }
        }
        detached
    }

    /// Replaces a shard's channel by another one to the same owner, and keeps the events that have come on it.
    pub(super) fn reopen(
        &mut self,
        shard: ShardId,
        open: impl FnOnce(NodeId, Outlet<ToEntry>) -> Outlet<ToOwner>,
    ) {
        let Some(channel) = self.feeds.get_mut(&shard).and_then(|feed| feed.channel.as_mut())
        else {
            return;
        };
        self.tags += 1;
        channel.tag = self.tags << 32 | u64::from(shard.0);
        channel.outlet = open(channel.owner.node, Outlet::new(&self.inbox, channel.tag));
    }

    /// Ends a shard's channel, and forgets the events that have come on it. Returns whether there was a channel.
    pub(super) fn detach(&mut self, shard: ShardId) -> bool {
        let Some(feed) = self.feeds.get_mut(&shard) else { return false };
        let Some(channel) = feed.channel.take() else { return false };
        feed.loaded_from = matches!(feed.stage, FeedStage::Loaded).then_some(channel.owner);
        feed.stage = if feed.is_released() { FeedStage::Released } else { FeedStage::Asked };
        feed.needs_acknowledgement = false;
        feed.awaits_survey = false;
        feed.missed = MissedChanges::default();
        feed.may_have_gap |= !self.are_kept;
        // After a failover, Discord's replay would repeat the lent events. If the subscription asks for the guilds, the
        // next owner drops the replay, and sends guilds that contain its changes.
        if feed.may_be_lent && feed.needs == Needs::Nothing && !feed.is_released() {
            feed.needs = Needs::Guilds;
        }
        self.events.retain(|event| event.shard != shard);
        self.early_events.retain(|event| event.shard != shard);
        true
    }

    /// After a failover, the next owner would not know which events were lent to an old process, and would send them
    /// again. Marks all feeds, so that a feed whose channel ends asks for the guilds anew instead of the replay.
    pub(super) fn guard_lent_events(&mut self) {
        self.feeds.values_mut().for_each(|feed| feed.may_be_lent = true);
    }

    pub(super) fn are_started(&self) -> bool {
        self.feeds.values().all(|feed| matches!(feed.stage, FeedStage::Started))
    }

    pub(super) fn has_channels(&self) -> bool {
        self.feeds.values().any(|feed| feed.channel.is_some())
    }

    /// Takes a message of an owner.
    pub(super) fn take(&mut self, tagged: Tagged<ToEntry>, now: Instant) -> Option<OwnerUpdate> {
        let (tag, message) = tagged;
        let shard = ShardId(tag as u32);
        let feed = self.feeds.get_mut(&shard).filter(|feed| feed.has_tag(tag))?;
        let is_releasing = matches!(feed.stage, FeedStage::Releasing);
        let is_asked = matches!(feed.stage, FeedStage::Asked);
        match message.unwrap_or(ToEntry::Delivery(Delivery::Ended)) {
            ToEntry::Delivery(Delivery::Ended) => {
                self.detach(shard);
                return Some(OwnerUpdate::Detached(shard));
            }
            ToEntry::Done | ToEntry::Outdated if is_releasing => feed.stage = FeedStage::Released,
            ToEntry::Delivery(Delivery::BeginsAfter(start)) => {
                feed.gone = start;
                if feed.may_have_gap && feed.written < start && !is_releasing {
                    return Some(self.outdate(shard));
                }
            }
            _ if is_releasing => {}
            ToEntry::Delivery(Delivery::Event(event)) if is_asked => feed.missed.events.push(event),
            ToEntry::Done if is_asked => feed.missed.are_all = true,
            ToEntry::Delivery(Delivery::Event(mut event)) => {
                feed.may_have_gap = false;
                event.is_early |= self.overtakes(&event);
                let queue = if event.is_early { &mut self.early_events } else { &mut self.events };
                queue.push_back(ShardEvent { shard, event });
            }
            ToEntry::Delivery(Delivery::Held(event)) => {
                return Some(OwnerUpdate::Held(shard, event));
            }
            ToEntry::Delivery(Delivery::Hurry) => {
                feed.needs_acknowledgement = true;
                return Some(OwnerUpdate::NeedsAcknowledgement);
            }
            ToEntry::Delivery(Delivery::GoesOn) => feed.needs_acknowledgement = false,
            ToEntry::Delivery(Delivery::Relieved) => {
                feed.stage = FeedStage::Relieved(now + RELIEVED_WITHIN)
            }
            // The process is not to blame: the owner had not listed the guilds yet, so there was nothing to read. The
            // session subscribes again.
            ToEntry::Delivery(Delivery::Overrun) if is_asked => {
                self.detach(shard);
                return Some(OwnerUpdate::Detached(shard));
            }
            ToEntry::Delivery(Delivery::Overrun) => return Some(OwnerUpdate::Overrun(shard)),
            // The session does not know yet which guilds a resumed process has, so it could not work out which guilds the
            // bot has joined or left in the gap.
            ToEntry::Outdated if feed.needs == Needs::List => {
                return Some(OwnerUpdate::Unresumable);
            }
            ToEntry::Outdated => return Some(self.outdate(shard)),
            ToEntry::Moves => return Some(OwnerUpdate::Moves(shard)),
            ToEntry::Lent => feed.may_be_lent = true,
            ToEntry::Listed(listing) => return Some(OwnerUpdate::Listed(shard, listing)),
            ToEntry::Guilds(_) => feed.awaits_survey = true,
            ToEntry::Done | ToEntry::Chunk(_) => {}
        }
        None
    }

    fn overtakes(&self, event: &WaitingEvent) -> bool {
        // If a chunk shows a member first, discord.py discards that member's join. So a chunk never overtakes its guild's
        // `GUILD_` events.
        let comes_first = |earlier: &ShardEvent| {
            earlier.event.guild == event.guild && earlier.event.name.as_str().starts_with("GUILD_")
        };
        match event.name.as_str() {
            "INTERACTION_CREATE" => self.events_wait || self.events.len() >= OVERTAKEN_FROM,
            "GUILD_MEMBERS_CHUNK" => self.events_wait && !self.events.iter().any(comes_first),
            _ => false,
        }
    }

    fn outdate(&mut self, shard: ShardId) -> OwnerUpdate {
        self.feeds.entry(shard).and_modify(|feed| feed.needs = Needs::Guilds);
        self.detach(shard);
        OwnerUpdate::Outdated(shard)
    }
}

/// The guilds.
impl Subscriptions {
    /// Keeps a listing until its guilds are loaded. Returns them instead if the process has them already.
    pub(super) fn listed(&mut self, shard: ShardId, listing: Listing) -> Option<Vec<ListedGuild>> {
        let feed = self.feeds.get_mut(&shard)?;
        feed.awaits_survey = false;
        if feed.needs == Needs::Guilds {
            feed.stage = FeedStage::Listed(listing);
            self.has_listings = true;
            return None;
        }
        self.loaded(shard, listing.after, Needs::Nothing);
        Some(listing.guilds)
    }

    /// Each shard, with its listing if one waits.
    pub(super) fn listings(&self) -> impl Iterator<Item = (ShardId, Option<&Listing>)> {
        self.feeds.iter().map(|(shard, feed)| match &feed.stage {
            FeedStage::Listed(listing) => (*shard, Some(listing)),
            _ => (*shard, None),
        })
    }

    /// The shards whose listings come only after a survey.
    pub(super) fn surveyed(&self) -> impl Iterator<Item = ShardId> {
        self.feeds.iter().filter(|(_, feed)| feed.awaits_survey).map(|(shard, _)| *shard)
    }

    /// Whether the process has not got a complete copy of this shard's guilds.
    pub(super) fn needs_guilds(&self, shard: ShardId) -> bool {
        self.feeds.get(&shard).is_some_and(|feed| feed.needs == Needs::Guilds)
    }

    /// Takes the next listing whose guilds must be loaded.
    pub(super) fn next_listing(&mut self) -> Option<(ShardId, Listing)> {
        if !std::mem::take(&mut self.has_listings) {
            return None;
        }
        let (shard, feed) =
            self.feeds.iter_mut().find(|(_, feed)| matches!(feed.stage, FeedStage::Listed(_)))?;
        self.has_listings = true;
        match std::mem::replace(&mut feed.stage, FeedStage::Loading) {
            FeedStage::Listed(listing) => Some((*shard, listing)),
            _ => None,
        }
    }

    /// See [`ShardFeed::take_missed`].
    pub(super) fn take_missed(&mut self, shard: ShardId) -> Option<Vec<WaitingEvent>> {
        self.feeds.get_mut(&shard)?.take_missed()
    }

    /// The process has a shard's guilds, with the events up to `after`. The next subscription asks for `needs`.
    pub(super) fn loaded(&mut self, shard: ShardId, after: Checkpoint, needs: Needs) {
        if let Some(feed) = self.feeds.get_mut(&shard) {
            feed.begin_after(after);
            feed.needs = needs;
            feed.stage = FeedStage::Loaded;
            feed.may_have_gap = false;
        }
    }

    /// Lets the events of the shards flow whose guilds the process has.
    pub(super) fn start_loaded(&mut self) {
        for feed in self.feeds.values_mut().filter(|feed| matches!(feed.stage, FeedStage::Loaded)) {
            feed.stage = FeedStage::Started;
            feed.send(ToOwner::Start);
        }
    }

    /// Whether a resumed session has yet to learn which guilds its process has.
    pub(super) fn lacks_list(&self) -> bool {
        self.feeds.values().any(|feed| feed.needs == Needs::List)
    }

    pub(super) fn lacks_guilds(&self) -> bool {
        self.lacking_guilds().next().is_some()
    }

    /// The shards whose guilds are not all written yet.
    pub(super) fn lacking_guilds(&self) -> impl Iterator<Item = ShardId> {
        let lacks = |feed: &ShardFeed| {
            feed.needs == Needs::Guilds && !matches!(feed.stage, FeedStage::Started)
        };
        self.feeds.iter().filter(move |(_, feed)| lacks(feed)).map(|(shard, _)| *shard)
    }
}

/// The events.
impl Subscriptions {
    /// Takes the next event that may overtake guilds and other events.
    pub(super) fn next_early_event(&mut self) -> Option<ShardEvent> {
        self.early_events.pop_front()
    }

    pub(super) fn next_event(&mut self) -> Option<ShardEvent> {
        self.events.pop_front_if(|_| !self.events_wait)
    }

    /// The guilds whose GUILD_CREATE or GUILD_DELETE is among the unwritten events.
    pub(super) fn unwritten_guilds(&self) -> impl Iterator<Item = GuildId> {
        let events = self.events.iter().map(|event| &event.event);
        events
            .filter(|event| matches!(event.name.as_str(), "GUILD_CREATE" | "GUILD_DELETE"))
            .filter_map(|event| event.guild)
    }

    /// Whether a request for members may be stuck behind the unwritten events: its answer is among them, or they fill
    /// half a shard's window.
    pub(super) fn delays_members(&self) -> bool {
        let mut bytes = BTreeMap::<ShardId, u32>::new();
        self.events.iter().any(|ShardEvent { shard, event }| {
            let sum = bytes.entry(*shard).or_default();
            *sum = sum.saturating_add(event.bytes());
            *sum >= self.window / 2
                || matches!(event.name.as_str(), "GUILD_MEMBERS_CHUNK" | "RATE_LIMITED")
        })
    }

    pub(super) fn forget_events(&mut self) {
        (self.events, self.early_events) = Default::default();
    }

    /// Records that an event is written, which makes room in its window. Returns `false` if the process has it already.
    pub(super) fn write(&mut self, shard: ShardId, event: &WaitingEvent, now: Instant) -> bool {
        let Some(feed) = self.feeds.get_mut(&shard) else { return false };
        let is_new = feed.write(event.position, event.is_early);
        // An event in its turn that has not waited at the owner came after the lending had ended. So no lent event can
        // follow, and the feed needs no more guard.
        feed.may_be_lent &= event.is_early || event.waited_ms > 0;
        if let Some(channel) = &mut feed.channel {
            channel.credit = channel.credit.saturating_add(event.bytes());
            if channel.credit >= self.window / 2 {
                feed.acknowledge(now);
            }
        }
        is_new
    }

    /// Records that the process has handled these events.
    pub(super) fn handle(&mut self, events: Vec<WrittenEvent>) {
        for WrittenEvent { shard, position, is_early } in events {
            self.feeds.entry(shard).and_modify(|feed| feed.handle(position, is_early));
        }
    }

    /// Records that these unwritten events need no handling any more.
    pub(super) fn skip(&mut self, events: Vec<WrittenEvent>) {
        for it in &events {
            self.feeds.entry(it.shard).and_modify(|feed| _ = feed.write(it.position, it.is_early));
        }
        self.handle(events);
    }

    /// Whether the shard's owner is in a hurry. See `ShardFeed::needs_acknowledgement`.
    pub(super) fn needs_acknowledgement(&self, shard: ShardId) -> bool {
        self.feeds.get(&shard).is_some_and(|feed| feed.needs_acknowledgement)
    }

    pub(super) fn any_needs_acknowledgement(&self) -> bool {
        self.feeds.values().any(|feed| feed.needs_acknowledgement)
    }

    pub(super) fn acknowledge(&mut self, shard: ShardId, now: Instant) {
        self.feeds.entry(shard).and_modify(|feed| feed.acknowledge(now));
    }

    /// Acknowledges to each owner for which there is an update. `read_at` is when the process last answered a ping.
    pub(super) fn acknowledge_progress(&mut self, read_at: Instant, now: Instant) {
        self.feeds.values_mut().for_each(|feed| feed.acknowledge_progress(read_at, now));
    }

    /// Whether no owner can send this event again, because its shard has moved.
    pub(super) fn is_gone(&self, event: &WrittenEvent) -> bool {
        !event.is_early
            && self.feeds.get(&event.shard).is_some_and(|feed| event.position <= feed.gone)
    }
}

/// The end.
impl Subscriptions {
    /// Counts the written events that are not handled as never written, so that the owners send them again.
    pub(super) fn rewind_to_handled(&mut self) {
        self.feeds.values_mut().for_each(|feed| feed.written = feed.handled);
    }

    /// Returns the `held` commands and the unwritten interactions to their owners, to be held for the next process. An
    /// owner that gets any back sends no more events on its channel. Returns whether there were any.
    pub(super) fn give_back(&mut self, held: Vec<WrittenEvent>) -> bool {
        let mut unwritten: BTreeMap<ShardId, Vec<Checkpoint>> = BTreeMap::new();
        held.into_iter()
            .for_each(|event| unwritten.entry(event.shard).or_default().push(event.position));
        for queue in [&mut self.events, &mut self.early_events] {
            queue.retain(|ShardEvent { shard, event }| {
                let is_interaction = event.name.as_str() == "INTERACTION_CREATE";
                if is_interaction {
                    unwritten.entry(*shard).or_default().push(event.position);
                }
                !is_interaction
            });
        }
        let has_any = !unwritten.is_empty();
        for (shard, events) in unwritten {
            // An owner that has not answered the subscription yet would take any message for the subscription's end.
            let feed =
                self.feeds.get(&shard).filter(|feed| !matches!(feed.stage, FeedStage::Asked));
            if let Some(feed) = feed {
                feed.send(ToOwner::GiveBack(events));
            }
        }
        has_any
    }

    /// Sends the last acknowledgement and `last` to the owners that lack them. Returns whether all have confirmed them.
    pub(super) fn release(
        &mut self,
        last: LastMessage,
        has_stopped: impl Fn(ShardId) -> bool,
        now: Instant,
    ) -> bool {
        self.starts_later = false;
        let mut is_confirmed = true;
        for (shard, feed) in &mut self.feeds {
            feed.needs = Needs::Nothing;
            feed.may_have_gap = false;
            // A new owner would take `written` for the last event that any process has got, although later events may
            // have been lent. So such an owner is told nothing.
            let would_mislead = feed.may_be_lent;
            match feed.stage {
                FeedStage::Released | FeedStage::Relieved(_) => continue,
                FeedStage::Asked
                    if would_mislead
                        || has_stopped(*shard)
                        || feed.handled == Checkpoint::default() =>
                {
                    feed.channel = None;
                    feed.stage = FeedStage::Released;
                    continue;
                }
                FeedStage::Asked => feed.channel = None,
                FeedStage::Releasing => {}
                _ => {
                    feed.acknowledge(now);
                    feed.send(match last {
                        LastMessage::Release => ToOwner::Release { has_crashed: false },
                        LastMessage::Crashed => ToOwner::Release { has_crashed: true },
                        LastMessage::Assist => ToOwner::Assist,
                    });
                    feed.stage = FeedStage::Releasing;
                }
            }
            is_confirmed = false;
        }
        is_confirmed
    }

    /// Ends the channels whose owners have not confirmed the release.
    pub(super) fn abandon_unconfirmed(&mut self) {
        for feed in self.feeds.values_mut().filter(|feed| !feed.is_released()) {
            feed.channel = None;
            feed.stage = FeedStage::Released;
        }
    }

    /// The shards on which a predecessor has nothing more to do, or no more time.
    pub(super) fn relieved(
        &self,
        has_unhandled: impl Fn(ShardId) -> bool,
        now: Instant,
    ) -> Vec<ShardId> {
        let relieved = self.feeds.iter().filter_map(|(shard, feed)| match feed.stage {
            FeedStage::Relieved(late) if now >= late || !has_unhandled(*shard) => Some(*shard),
            _ => None,
        });
        relieved.collect()
    }
}
