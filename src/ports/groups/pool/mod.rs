//! Decides which consumer gets an event, and keeps track of the events that consumers have.
//!
//! All of this is plain data behind one lock. The connections do the sending.
//!
//! For each event, the calls are: `offer`, `take`, then `acknowledge`, or `withdraw` if the event is no longer needed.

mod backlog;
mod ceded;
mod missed;
mod standing;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    group::Group,
    members::{GroupMembers, MovedShards, WantedEvents},
    offer::{DeliverableEvent, Offer, OfferOutcome},
};
use apolo_base::model::ShardId;
use backlog::{Backlog, Lane};
pub(crate) use missed::Missed;
pub(crate) use standing::GroupStanding;

/// The maximum number of groups that events don't wait for. Each gets a copy of every event.
pub(crate) const GROUPS_MAX: usize = 16;

/// The default number of events that a consumer can have unacknowledged. A shard of a busy bot has some hundred events
/// a second, so this covers a round trip without a pause.
pub(crate) const WINDOW_DEFAULT: usize = 1_024;

/// The maximum that a consumer can ask for. All these events are sent again if the consumer disconnects.
pub(crate) const WINDOW_MAX: usize = 65_536;

/// The memory for copies to groups that events don't wait for, shared evenly among them. It is enough for the
/// GUILD_CREATEs of some large shards, which all arrive at once, and small compared with the memory of a node.
pub(crate) const COPIES_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Identifies a consumer's connection. Ids are not used again in a process.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct ConsumerId(pub(crate) u64);

/// All consumers and groups, and all events without an outcome.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    /// The groups that every event waits for.
    required: BTreeSet<Group>,
    groups: BTreeMap<Group, GroupMembers>,
    consumers: BTreeMap<ConsumerId, Consumer>,
    offers: u64,
    /// Since when a required group has had no consumer.
    absent: BTreeMap<Group, Instant>,
    /// The missed events that have not been logged yet.
    unlogged: Option<(Group, u64)>,
    logged: Option<Instant>,
    ceded: Option<ceded::Ceded>,
}

#[derive(Debug)]
struct Consumer {
    group: Group,
    window: usize,
    backlog: Backlog,
    wake: Arc<Notify>,
    /// When the consumer last acknowledged an event.
    acknowledged: Option<Instant>,
    /// The missed events and notices that have not been reported to the consumer yet.
    missed: Missed,
    told: Option<Instant>,
}

#[derive(Clone, Debug)]
pub(crate) struct Handed {
    pub(crate) offer: Arc<Offer>,
    /// Whether the event was sent to a consumer before.
    pub(crate) again: bool,
    /// Set for a copy, whose events are sent one after another for each guild. For required groups, the deliverer keeps
    /// the order.
    pub(crate) lane: Option<Lane>,
    /// Identifies the period in which the consumer has the shard.
    pub(crate) turn: u64,
}

impl Handed {
    /// Whether this is a copy for a group that events don't wait for.
    pub(crate) const fn is_copy(&self) -> bool {
        self.lane.is_some()
    }
}

/// An event that was offered to all required groups.
#[derive(Debug)]
pub(crate) struct Offered {
    pub(crate) offer: Arc<Offer>,
    pub(crate) settled: oneshot::Receiver<OfferOutcome>,
    /// Whether other groups want a copy.
    pub(crate) wants_copies: bool,
}

/// Why a consumer can't join a group.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum NotJoined {
    /// There are too many groups.
    TooMany,
    /// The group's other consumers want other events.
    OtherEvents,
    /// The cluster's gateway has the group.
    Ceded,
}

/// The consumers that were sent a withdrawn event.
pub(crate) type Holders = Vec<ConsumerId>;

impl Pool {
    /// Creates a pool with these required groups. The numbers of offers begin after `before`, which is random. So a
    /// consumer can't acknowledge an event with a number from an earlier process.
    pub(crate) fn new(required: BTreeSet<Group>, before: u64, now: Instant) -> Self {
        let absent = required.iter().map(|group| (group.clone(), now)).collect();
        Self { required, offers: before, absent, ..Self::default() }
    }

    /// Whether any group may want an event of this name.
    pub(crate) fn is_wanted(&self, name: &str) -> bool {
        self.required_for(name).next().is_some() || self.wants_copies(name)
    }

    fn required_for(&self, name: &str) -> impl Iterator<Item = &Group> {
        let wants = move |group: &&Group| {
            self.present(group).is_none_or(|members| members.wanted.wants(name))
        };
        self.required.iter().filter(|group| !self.is_ceded(group)).filter(wants)
    }

    fn wants_copies(&self, name: &str) -> bool {
        self.optional().any(|(_, members)| members.wanted.wants(name))
    }

    /// Offers an event to the required groups that want it. A group without consumers may want it. `None` if no group
    /// wants the event.
    pub(crate) fn offer(&mut self, deliverable: DeliverableEvent) -> Option<Offered> {
        let name = deliverable.event.name();
        let groups: BTreeSet<Group> = self.required_for(name).cloned().collect();
        let wants_copies = self.wants_copies(name);
        if groups.is_empty() && !wants_copies {
            return None;
        }
        self.offers += 1;
        let (offer, settled) = Offer::new(self.offers, deliverable, groups.clone());
        for group in &groups {
            self.hand(
                group,
                Handed { offer: Arc::clone(&offer), again: false, lane: None, turn: 0 },
            );
        }
        Some(Offered { offer, settled, wants_copies })
    }

    /// Passes a copy of an event to each other group that wants it. If it does not fit into a consumer's share of
    /// [`COPIES_BYTES_MAX`], the consumer's oldest copies are dropped and counted.
    pub(crate) fn copy(&mut self, offer: &Arc<Offer>, lane: Lane) {
        let name = offer.deliverable.event.name();
        let wants = |(_, members): &(&Group, &GroupMembers)| members.wanted.wants(name);
        let groups: Vec<Group> =
            self.optional().filter(wants).map(|(group, _)| group.clone()).collect();
        for group in groups {
            let offer = Arc::clone(offer);
            self.hand(&group, Handed { offer, again: false, lane: Some(lane), turn: 0 });
        }
    }

    /// Adds a consumer to a group, and gives it its part of the shards. It gets the events that the group has waited
    /// for, except those that it does not want. A consumer that is already in the group keeps its events.
    pub(crate) fn join(
        &mut self,
        id: ConsumerId,
        group: Group,
        wanted: WantedEvents,
        window: usize,
        wake: Arc<Notify>,
        now: Instant,
    ) -> Result<MovedShards, NotJoined> {
        if self.ask_back(&group) {
            return Err(NotJoined::Ceded);
        }
        let alone = BTreeSet::from([id]);
        match self.groups.get(&group) {
            Some(members) if members.wanted != wanted && !members.consumers.is_subset(&alone) => {
                return Err(NotJoined::OtherEvents);
            }
            None if !self.required.contains(&group) && self.optional_without(id) >= GROUPS_MAX => {
                return Err(NotJoined::TooMany);
            }
            _ => {}
        }
        if self.consumers.get(&id).is_some_and(|known| known.group != group) {
            self.leave(id, now);
        }
        let fresh = Consumer {
            group: group.clone(),
            window,
            backlog: Backlog::default(),
            wake,
            acknowledged: None,
            missed: Missed::default(),
            told: None,
        };
        let known = self.consumers.entry(id).or_insert(fresh);
        known.window = window;
        self.absent.remove(&group);
        let members =
            self.groups.entry(group.clone()).or_insert_with(|| GroupMembers::of(wanted.clone()));
        members.wanted = wanted;
        members.consumers.insert(id);
        let moved = members.balance(id);
        // Unsent events are handed out again too, because the consumer may no longer want them.
        let waited = std::mem::take(&mut members.waiting);
        let unsent = known.backlog.take_unsent();
        for handed in unsent.chain(waited.into_values()) {
            self.hand(&group, handed);
        }
        // With one more group or consumer, the shares of the others become smaller.
        self.shrink();
        Ok(moved)
    }

    /// Stops giving events to a consumer. It may finish the events that it has.
    pub(crate) fn drain(&mut self, id: ConsumerId, now: Instant) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        let group = consumer.group.clone();
        let unsent = consumer.backlog.take_unsent();
        self.forget(id, &group, now);
        // If this was the last consumer of an optional group, the unsent events are dropped, and not counted as missed.
        if self.required.contains(&group) || self.present(&group).is_some() {
            unsent.for_each(|handed| self.hand(&group, handed));
        }
        self.tidy(&group);
    }

    /// Removes a consumer. Its events go to other consumers of the group, or wait.
    pub(crate) fn leave(&mut self, id: ConsumerId, now: Instant) {
        let Some(gone) = self.consumers.remove(&id) else { return };
        let group = gone.group;
        self.forget(id, &group, now);
        for handed in gone.backlog.into_all() {
            self.hand(&group, handed);
        }
        self.tidy(&group);
    }

    /// The next event for a consumer.
    pub(crate) fn take(&mut self, id: ConsumerId, now: Instant) -> Option<Handed> {
        let share = self.share(&self.consumers.get(&id)?.group);
        let consumer = self.consumers.get_mut(&id)?;
        let mut late = 0;
        let taken = loop {
            // Sent events can't be dropped, so they may use only half of the share.
            let is_full = consumer.backlog.sent() >= consumer.window
                || consumer.backlog.sent_bytes() > share / 2;
            if is_full {
                break None;
            }
            let Some(handed) = consumer.backlog.next() else { break None };
            let deliverable = &handed.offer.deliverable;
            if !deliverable.fence.is_down() && !deliverable.over.is_cancelled() {
                break consumer.backlog.send(now);
            }
            // The event belongs to a shard that no longer runs here, so the shard's next owner offers it again. If it
            // was handled here already, this consumer has missed it.
            let number = handed.offer.number;
            let was_handled = handed.offer.is_handled();
            consumer.backlog.remove(number);
            late += u64::from(was_handled);
        };
        self.miss(id, late);
        taken
    }

    /// Handles an acknowledgement, which can contain an error. Returns the event if the consumer had it.
    pub(crate) fn acknowledge(
        &mut self,
        id: ConsumerId,
        number: u64,
        error: Option<&str>,
        now: Instant,
    ) -> Option<Handed> {
        let consumer =
            self.consumers.get_mut(&id).filter(|consumer| consumer.backlog.has_sent(number))?;
        let (handed, _) = consumer.backlog.remove(number)?;
        // The window may have room again, and the guild's next event may be sent.
        if consumer.backlog.next().is_some() {
            consumer.wake.notify_one();
        }
        consumer.acknowledged = Some(now);
        if !handed.is_copy() {
            handed.offer.record_acknowledgement(&consumer.group, error.map(str::to_owned));
        }
        Some(handed)
    }

    /// Removes an offer that is no longer needed. Returns the consumers that it was sent to.
    pub(crate) fn withdraw(&mut self, number: u64) -> Holders {
        for members in self.groups.values_mut() {
            members.waiting.remove(&number);
        }
        let mut holders = Holders::new();
        for (id, consumer) in &mut self.consumers {
            if let Some((_, true)) = consumer.backlog.remove(number) {
                holders.push(*id);
                consumer.wake.notify_one();
            }
        }
        holders
    }

    /// The offer's shard is stopping. The event is left to the next owner, unless a consumer has it.
    pub(crate) fn stop(&mut self, offer: &Offer) {
        let has_it = |consumer: &&Consumer| consumer.backlog.has_sent(offer.number);
        for consumer in self.consumers.values().filter(has_it) {
            // Wakes consumers that delay their acknowledgements, so that they send them now.
            consumer.wake.notify_one();
        }
        let waits = |members: &GroupMembers| members.waiting.contains_key(&offer.number);
        if self.groups.values().any(waits) {
            offer.abandon();
        }
    }

    /// Chooses the consumer that should run a shard's message handlers: the one that gets the shard's events.
    pub(crate) fn holder(
        &self,
        shard: ShardId,
        among: &BTreeSet<ConsumerId>,
    ) -> Option<ConsumerId> {
        let mut holders =
            self.groups.values().filter_map(|members| Some(members.shards.get(&shard)?.holder));
        holders.find(|holder| among.contains(holder)).or_else(|| {
            let place = shard.0 as usize % among.len().max(1);
            among.iter().nth(place).copied()
        })
    }

    /// For each group, the consumer that gets the shard's events, and the number of its turn.
    pub(crate) fn holders(
        &mut self,
        shard: ShardId,
        over: &CancellationToken,
    ) -> Vec<(ConsumerId, u64)> {
        let present = self.groups.values_mut().filter(|members| !members.consumers.is_empty());
        present.filter_map(|members| members.holder(shard, over)).collect()
    }

    /// The group, if it has a consumer.
    fn present(&self, group: &Group) -> Option<&GroupMembers> {
        self.groups.get(group).filter(|members| !members.consumers.is_empty())
    }

    /// The groups that events don't wait for.
    fn optional(&self) -> impl Iterator<Item = (&Group, &GroupMembers)> {
        self.groups.iter().filter(|(group, _)| !self.required.contains(*group))
    }

    /// How many bytes of events a consumer of this group may have.
    fn share(&self, group: &Group) -> usize {
        let members = self.groups.get(group).map_or(1, |members| members.consumers.len().max(1));
        if self.required.contains(group) {
            // The deliverer limits how many events of a shard are in progress.
            return usize::MAX;
        }
        COPIES_BYTES_MAX / self.optional().count().max(1) / members
    }

    /// Drops the oldest copies of every consumer that exceeds its share.
    fn shrink(&mut self) {
        let shares: Vec<(ConsumerId, usize)> = self
            .consumers
            .iter()
            .map(|(id, consumer)| (*id, self.share(&consumer.group)))
            .collect();
        for (id, share) in shares {
            let dropped =
                self.consumers.get_mut(&id).map_or(0, |consumer| consumer.backlog.shrink(share));
            self.miss(id, dropped);
        }
    }

    /// The number of optional groups, without a group in which this consumer is alone.
    fn optional_without(&self, id: ConsumerId) -> usize {
        let alone = BTreeSet::from([id]);
        self.optional().filter(|(_, members)| members.consumers != alone).count()
    }

    fn forget(&mut self, id: ConsumerId, group: &Group, now: Instant) {
        let Some(members) = self.groups.get_mut(group) else { return };
        members.shards.retain(|_, routed| routed.holder != id);
        let was_there = members.consumers.remove(&id);
        if was_there && members.consumers.is_empty() && self.required.contains(group) {
            self.absent.entry(group.clone()).or_insert(now);
        }
    }

    fn tidy(&mut self, group: &Group) {
        let is_empty =
            |members: &GroupMembers| members.consumers.is_empty() && members.waiting.is_empty();
        if self.groups.get(group).is_some_and(is_empty) {
            self.groups.remove(group);
        }
    }

    /// Gives an event to one of the group's consumers, or lets it wait for one.
    fn hand(&mut self, group: &Group, handed: Handed) {
        let deliverable = &handed.offer.deliverable;
        let members = self.groups.get_mut(group).filter(|members| !members.consumers.is_empty());
        let Some(members) = members else { return self.wait(group, handed) };
        if !members.wanted.wants(deliverable.event.name()) {
            return handed.offer.record_acknowledgement(group, None);
        }
        let holder = members.holder(deliverable.shard, &deliverable.over);
        let share = self.share(group);
        let Some((id, turn, consumer)) =
            holder.and_then(|(id, turn)| Some((id, turn, self.consumers.get_mut(&id)?)))
        else {
            return self.wait(group, handed);
        };
        consumer.backlog.push(Handed { turn, ..handed });
        let dropped = consumer.backlog.shrink(share);
        consumer.wake.notify_one();
        self.miss(id, dropped);
    }

    fn wait(&mut self, group: &Group, handed: Handed) {
        if !self.required.contains(group) {
            // If the event was not handled yet, it will be offered again, so the group misses nothing.
            if handed.offer.is_handled() {
                self.count_missed(group.clone(), 1);
            }
        } else if handed.offer.deliverable.stopping.is_cancelled() {
            handed.offer.abandon();
        } else {
            let members = self
                .groups
                .entry(group.clone())
                .or_insert_with(|| GroupMembers::of(WantedEvents::All));
            members.waiting.insert(handed.offer.number, handed);
        }
    }
}
