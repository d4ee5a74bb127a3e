//! The backlog of one shard: a queue for each bot shard, and the limits that they put on the shard. Pure.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Acknowledgement, Arrival, Delivery, Needs, Opening, Subscribe, SubscribeRefusal,
    entry::{Entry, EntryKind, Stage, routing_guild},
    kept::KeptByDiscord,
    queue::{DropReason, EventQueue, FormerProcess, ReaderId, Sink},
    repeats::DoubtLimit,
};
use crate::bot::Event;
use crate::held::WaitingCommands;
use apolo_base::model::{BotShard, Checkpoint, Epoch, GuildId, Sequence, ShardId, ShardTotal};
use apolo_consensus::state::claims::{BacklogNote, Claims};
use apolo_discord::guilds::{Availability, availability, named_by_ready};

/// How many of the last events a backlog remembers, so that the next owner can skip the handled ones among them. That is
/// more than half of Discord's largest buffer.
pub(super) const RECENT_MAX: usize = 2_048;

/// How long events wait for a new process by default. Hardly any is of use after that.
pub(super) const BACKLOG_TIME: Duration = Duration::from_mins(10);

/// Events stay this long under any `--backlog-time`, so that an interaction can still be answered or held.
const KEPT_FOR_MIN: Duration = Duration::from_secs(3);

/// How long a stopping shard waits for a process that reads nothing.
const STOP_WAITS_FOR: Duration = Duration::from_secs(3);

/// Whether the processes get a backlog's events, from the best case to the worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum BacklogFlow {
    /// They have handled all events.
    Empty,
    Flowing,
    /// A process is missing, behind, or still getting its guilds.
    Stuck,
}

/// Whether a backlog's shard runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Run {
    Running,
    /// The node has no lease. Subscriptions stay, so that their acknowledgements still count.
    Paused,
    Stopping,
    /// The shard may start here again, for example after a respawn.
    Stopped,
    /// The events are gone.
    Freed,
}

#[derive(Debug)]
pub(super) struct ShardBacklog {
    pub(super) shard: ShardId,
    /// The cluster's number of shards.
    pub(super) shards: ShardTotal,
    pub(super) epoch: Epoch,
    /// Whether the backlog gets the shard's events. Until then its queues are empty.
    pub(super) is_serving: bool,
    pub(super) run: Run,
    /// How long events wait for a new process.
    pub(super) time: Duration,
    pub(super) total: ShardTotal,
    /// The latest claim that is known. Only a later one can change the total.
    newest_claim: Epoch,
    pub(super) queues: BTreeMap<u32, EventQueue>,
    pub(super) former: Vec<FormerProcess>,
    /// Set under `--hold-commands`, while the shard runs.
    pub(super) commands: Option<WaitingCommands>,
    /// How far bot shards of former totals have handled events that Discord has yet to repeat here.
    handled_before: Vec<(BotShard, Checkpoint)>,
    /// The event before the first one that this backlog has got.
    start: Checkpoint,
    pub(super) taken: Checkpoint,
    /// The guild copy shows the guilds correctly from this event on. Earlier ones may be skipped, although they change
    /// guilds.
    pub(super) shows_guilds_from: Checkpoint,
    /// The sequences of the last events of the session, beginning with the one before the last [`RECENT_MAX`].
    pub(super) recent: VecDeque<Sequence>,
    pub(super) kept: KeptByDiscord,
    /// The last owner's note has counted events up to this one, which Discord has yet to repeat.
    pub(super) repeats_until: Option<Checkpoint>,
    pub(super) doubt_limit: DoubtLimit,
    /// The guilds that READY has named, but that have not come yet.
    awaited: BTreeSet<GuildId>,
    readers: u64,
}

impl ShardBacklog {
    /// The backlog of a shard that starts after `start`, for `total` bot shards. `note` says what the last owner's
    /// backlog had before that.
    pub(super) fn new(
        shard: ShardId,
        shards: ShardTotal,
        epoch: Epoch,
        start: Checkpoint,
        total: ShardTotal,
        note: Option<&BacklogNote>,
        now: Instant,
    ) -> Self {
        let mut backlog = Self {
            shard,
            shards,
            epoch,
            is_serving: false,
            run: Run::Running,
            time: BACKLOG_TIME,
            total,
            newest_claim: Epoch::default(),
            queues: queues(total, shard, shards, now),
            former: Vec::new(),
            commands: None,
            handled_before: Vec::new(),
            start,
            taken: start,
            shows_guilds_from: start,
            recent: VecDeque::from([start.sequence]),
            kept: KeptByDiscord::default(),
            repeats_until: None,
            doubt_limit: DoubtLimit::default(),
            awaited: BTreeSet::new(),
            readers: 0,
        };
        if let Some(note) = note {
            backlog.inherit(note);
        }
        backlog
    }

    /// Takes the next event. One that Discord repeats changes nothing.
    pub(super) fn push(
        &mut self,
        Arrival { position, name, raw, is_repeated, at }: Arrival,
        now: Instant,
    ) {
        if position <= self.taken {
            return;
        }
        self.follow_doubt(name.as_str(), &raw);
        if position.session != self.taken.session {
            self.recent = VecDeque::from([Sequence::default()]);
        }
        let previous = self.recent.back().copied().unwrap_or_default();
        self.taken = position;
        self.settle_inherited_loss();
        self.recent.push_back(position.sequence);
        if self.recent.len() > RECENT_MAX + 1 {
            self.recent.pop_front();
        }
        if name.as_str() == "RESUMED" {
            return;
        }
        let guild = routing_guild(name.as_str(), &raw, self.shard);
        let kind = match name.as_str() {
            "READY" | "GUILD_CREATE" | "GUILD_DELETE" => {
                self.kind_of(&Event::undecoded(name.clone(), raw.clone()), guild)
            }
            name => EntryKind::of(name),
        };
        self.handled_before.retain(|(_, handled)| position <= *handled);
        let has_it = |bot_shard: BotShard| {
            BotShard::of_event(bot_shard.total, guild, (self.shard, self.shards)) == bot_shard
        };
        if self.handled_before.iter().any(|(bot_shard, _)| has_it(*bot_shard)) {
            return;
        }
        if kind == EntryKind::Interaction && self.refuses(&raw, at, now) {
            return;
        }
        let stage = Stage::Waiting;
        let may_be_held = true;
        let raw = Some(raw);
        self.route(
            Entry {
                position,
                previous,
                name,
                guild,
                kind,
                stage,
                is_repeated,
                may_be_held,
                at,
                raw,
            },
            now,
        );
        self.lend(now);
    }

    /// Sends the former processes the events that they may have. Call this after each change of a queue.
    pub(super) fn lend(&mut self, now: Instant) {
        self.former.iter_mut().for_each(|former| former.lend(&mut self.queues, now));
    }

    /// Takes an acknowledgement of any subscription.
    pub(super) fn acknowledge(
        &mut self,
        (bot_shard, id): (BotShard, ReaderId),
        acknowledgement: &Acknowledgement,
        now: Instant,
    ) {
        if let Some(commands) = &mut self.commands {
            commands.handled(&acknowledgement.singles);
        }
        if let Some(former) = self.former.iter_mut().find(|former| former.id() == id) {
            former.acknowledge(acknowledgement, &mut self.queues, now);
            former.lend(&mut self.queues, now);
        } else if let Some(queue) = self.queue(bot_shard) {
            queue.progress(id, acknowledgement, now);
        }
    }

    pub(super) fn end_former(&mut self, ends: impl Fn(&FormerProcess) -> bool, now: Instant) {
        self.former
            .extract_if(.., |former| ends(former))
            .for_each(|former| former.end(&mut self.queues, now));
    }

    /// The shard has handled its events up to here in another way, before the backlog began to serve.
    pub(super) fn skip_to(&mut self, position: Checkpoint) {
        self.start = position;
        self.taken = position;
        self.recent = VecDeque::from([position.sequence]);
    }

    fn kind_of(&mut self, event: &Event, guild: Option<GuildId>) -> EntryKind {
        let data = event.data().unwrap_or_default();
        if event.name() == "READY" {
            self.awaited = named_by_ready(data).into_iter().collect();
            return EntryKind::Ready;
        }
        let mut was_awaited = || guild.is_some_and(|guild| self.awaited.remove(&guild));
        match (event.name() == "GUILD_CREATE", availability(data)) {
            (true, Availability::Available) => {
                was_awaited();
                EntryKind::Whole
            }
            // Some servers leave the field out for the guilds of READY.
            (true, Availability::JoinedOrLeft) if was_awaited() => EntryKind::Whole,
            (true, Availability::JoinedOrLeft) => EntryKind::Join,
            // For a guild that has an outage at READY, this takes the place of its GUILD_CREATE. A library waits for it.
            (_, Availability::Unavailable) if was_awaited() => EntryKind::Whole,
            (_, Availability::Unavailable) => EntryKind::Change,
            (false, _) => {
                was_awaited();
                EntryKind::Leave
            }
        }
    }

    fn route(&mut self, entry: Entry, now: Instant) {
        if entry.kind == EntryKind::Ready {
            return self.queues.values_mut().for_each(|queue| queue.push(entry.clone(), now));
        }
        let to = BotShard::of_event(self.total, entry.guild, (self.shard, self.shards));
        self.queues.get_mut(&to.index).expect("it reads this shard").push(entry, now);
    }

    /// Divides the waiting events among another number of bot shards.
    fn change_total(&mut self, total: ShardTotal, now: Instant) {
        self.end_former(|_| true, now);
        let replayed = self.replayed();
        let before =
            std::mem::replace(&mut self.queues, queues(total, self.shard, self.shards, now));
        self.total = total;
        if let Some(replayed) = replayed {
            self.queues.values_mut().for_each(|queue| queue.forbid_repeats(replayed));
            self.note_replay(replayed);
        }
        if self.run == Run::Paused {
            self.queues.values_mut().for_each(EventQueue::pause);
        }
        let mut entries = Vec::new();
        for mut queue in before.into_values() {
            queue.end_reader(Delivery::Ended);
            let place = (self.shard, self.shards);
            self.former.extend(FormerProcess::take_from(&mut queue, place, total, now));
            self.handled_before.push((queue.bot_shard(), queue.handled()));
            entries.extend(queue.dissolve(self.queues.values_mut().next()));
        }
        entries.sort_by_key(|entry| entry.position);
        entries.dedup_by_key(|entry| entry.position);
        entries.into_iter().for_each(|entry| self.route(entry, now));
        self.lend(now);
    }

    pub(super) fn subscribe(
        &mut self,
        subscribe: Subscribe,
        sink: Sink,
        now: Instant,
    ) -> Result<(ReaderId, Opening), SubscribeRefusal> {
        let Subscribe { bot_shard, claim, .. } = subscribe;
        let is_other = bot_shard.total != self.total;
        // After a failover, Discord still has to repeat what a process has got. That is not sent again, so the guilds
        // must contain it.
        let own = self.queues.values().filter(|queue| is_other || queue.bot_shard() == bot_shard);
        let before = self.handled_before.iter().map(|(_, handled)| *handled);
        let handled = own.map(|queue| queue.handled()).chain(before).max().unwrap_or_default();
        let passed = self.shows_guilds_from.max(handled).max(subscribe.written);
        let passed = passed.max(self.replayed().unwrap_or_default());
        let is_early = subscribe.needs != Needs::Nothing && self.taken < passed;
        let is_closed = !self.is_serving || self.run != Run::Running;
        if is_closed || is_early || is_other && claim < self.newest_claim {
            return Err(SubscribeRefusal::NotNow);
        }
        if is_other {
            self.change_total(bot_shard.total, now);
        }
        self.newest_claim = self.newest_claim.max(claim);
        self.readers += 1;
        let id = ReaderId(self.readers);
        let queue = self.queues.get_mut(&bot_shard.index).ok_or(SubscribeRefusal::NotNow)?;
        if subscribe.needs == Needs::Nothing && subscribe.handled < self.start {
            sink(Delivery::BeginsAfter(self.start));
        }
        if self.former.is_empty() {
            queue.drop_older(subscribe, self.time, now);
        }
        let mut opening = queue.subscribe(subscribe, id, sink, self.shard, self.taken, now)?;
        opening.awaited.clone_from(&self.awaited);
        Ok((id, opening))
    }

    /// The queue of a bot shard, unless the total has changed.
    pub(super) fn queue(&mut self, bot_shard: BotShard) -> Option<&mut EventQueue> {
        self.queues.get_mut(&bot_shard.index).filter(|queue| queue.bot_shard() == bot_shard)
    }

    /// Follows the committed claims, which may be older than a subscription, and the time.
    pub(super) fn follow(&mut self, claims: &Claims, newest: Epoch, now: Instant) {
        if let Some(total) =
            claims.total().filter(|total| *total != self.total && newest >= self.newest_claim)
        {
            self.change_total(total, now);
        }
        self.newest_claim = self.newest_claim.max(newest);
        self.queues.values_mut().for_each(|queue| queue.follow(claims, now));
        self.end_former(|former| former.blocks(now), now);
        self.lend(now);
    }

    pub(super) fn bytes(&self) -> usize {
        self.queues.values().map(|queue| queue.bytes()).sum()
    }

    /// Drops events where that is needed and allowed. `limit` maps the backlog's current size to its maximum, in bytes.
    /// Returns whether there is room for more events.
    pub(super) fn make_room(&mut self, limit: impl Fn(usize) -> usize, now: Instant) -> bool {
        let mut bytes = self.bytes();
        if bytes >= limit(bytes) {
            self.queues
                .values_mut()
                .filter(|queue| queue.blocks(now))
                .for_each(EventQueue::overrun);
        }
        let mut free: Vec<_> = self
            .queues
            .values_mut()
            .filter(|queue| queue.bytes() > 0 && !queue.is_pinned())
            .collect();
        let mut free_bytes: usize = free.iter().map(|queue| queue.bytes()).sum();
        while let Some(((_, at), queue)) = free
            .iter_mut()
            .filter_map(|queue| Some((queue.oldest()?, queue)))
            .min_by_key(|(oldest, _)| *oldest)
        {
            let reason = if bytes >= limit(bytes) || free_bytes > limit(bytes) / 2 {
                DropReason::Size
            } else if now - at >= self.time.max(KEPT_FOR_MIN) {
                DropReason::Age
            } else {
                break;
            };
            let before = queue.bytes();
            queue.drop_oldest(reason);
            let freed = before - queue.bytes();
            bytes -= freed;
            free_bytes -= freed;
        }
        bytes < limit(bytes)
    }

    /// The event before the oldest one of this session that a process may still get.
    pub(super) fn oldest(&self) -> Sequence {
        let Checkpoint { session, sequence } = self.taken;
        let waits =
            self.queues.values().filter_map(|queue| queue.waits_at(session, Checkpoint::default()));
        waits.fold(sequence, Sequence::min)
    }

    /// The earliest point at which the guild copy must still show guilds, if the shard starts after `start`.
    pub(super) fn shown_from(&self, start: Checkpoint) -> Sequence {
        let is_same = self.is_serving && self.taken.session == start.session;
        if is_same { self.oldest().min(start.sequence) } else { start.sequence }
    }

    /// The events after `checkpoint` that are done with, in order. They have overtaken others, or another bot shard's
    /// events keep the checkpoint before them.
    pub(super) fn handled_early(&self, checkpoint: Sequence) -> Vec<Sequence> {
        if self.run == Run::Freed {
            return Vec::new();
        }
        let unhandled: BTreeSet<_> = self.queues.values().flat_map(EventQueue::unhandled).collect();
        let is_done = |sequence| !unhandled.contains(&Checkpoint { sequence, ..self.taken });
        self.recent
            .iter()
            .copied()
            .skip(1)
            .filter(|sequence| *sequence > checkpoint && is_done(*sequence))
            .collect()
    }

    /// Sends nothing until [`Self::resume`].
    pub(super) fn pause(&mut self) {
        if self.run == Run::Running {
            self.run = Run::Paused;
            self.queues.values_mut().for_each(EventQueue::pause);
        }
    }

    /// Sends what has waited during a pause.
    pub(super) fn resume(&mut self, now: Instant) {
        if self.run == Run::Paused {
            self.run = Run::Running;
        }
        self.queues.values_mut().for_each(|queue| queue.resume(now));
    }

    /// Asks the processes to acknowledge at once, because the shard stops.
    pub(super) fn stop(&mut self) {
        self.run = Run::Stopping;
        self.commands = None;
        self.drop_doubted();
        self.queues.values_mut().for_each(EventQueue::leave_written_to_entry_node);
        self.tell_readers(&Delivery::Hurry);
    }

    pub(super) fn tell_readers(&self, delivery: &Delivery) {
        self.queues.values().for_each(|queue| queue.tell_reader(delivery.clone()));
    }

    /// Whether another shard could take over from this one.
    pub(super) fn flow(&self, now: Instant) -> BacklogFlow {
        if !self.former.is_empty() {
            return BacklogFlow::Stuck;
        }
        self.queues.values().map(|queue| queue.flow(now)).max().unwrap_or(BacklogFlow::Empty)
    }

    /// Returns whether a stopping shard has nothing more to wait for. From then on it sends nothing, not even to a process
    /// that has only just got its guilds: the acknowledgement would come after the last checkpoint.
    pub(super) fn settle(&mut self, now: Instant) -> bool {
        let is_settled = self.is_settled(now);
        if is_settled {
            self.queues.values_mut().for_each(EventQueue::close_windows);
            self.former.iter_mut().for_each(FormerProcess::relieve);
        }
        is_settled
    }

    fn is_settled(&self, now: Instant) -> bool {
        let heard = self.queues.values().filter_map(EventQueue::owes_since);
        let mut heard = heard.chain(self.former.iter().filter_map(FormerProcess::owes_since));
        heard.all(|heard| now >= heard + STOP_WAITS_FOR)
    }

    /// The shard has stopped. Ends all subscriptions.
    pub(super) fn end(&mut self, now: Instant) {
        self.commands = None;
        if self.run != Run::Freed {
            self.run = Run::Stopped;
        }
        for queue in self.queues.values_mut() {
            queue.end_reader(Delivery::Ended);
            queue.end_predecessor(now);
        }
        self.end_former(|_| true, now);
    }

    /// The shard starts again. Returns whether this is still its backlog.
    pub(super) fn go_on(&mut self, epoch: Epoch, now: Instant) -> bool {
        let goes_on = self.is_serving && (self.run, self.epoch) == (Run::Stopped, epoch);
        if goes_on {
            self.run = Run::Running;
            self.resume(now);
        }
        goes_on
    }

    /// Ends all subscriptions, and frees the events.
    pub(super) fn free(&mut self, now: Instant) {
        self.run = Run::Freed;
        self.end(now);
        self.queues.values_mut().for_each(EventQueue::free);
    }
}

fn queues(
    total: ShardTotal,
    shard: ShardId,
    shards: ShardTotal,
    now: Instant,
) -> BTreeMap<u32, EventQueue> {
    BotShard::of_shard(total, (shard, shards))
        .map(|bot_shard| (bot_shard.index, EventQueue::new(bot_shard, now)))
        .collect()
}
