//! The events that wait at a shard's owner until a process on the cluster's gateway has handled them.
//!
//! Promises:
//!
//! - An event goes to one bot shard, by Discord's formula, and to the latest claim on it. Events are sent in order,
//!   except that interactions overtake the others.
//! - Nothing is dropped while a process depends on it. A full backlog makes its shard wait instead. Only a process that
//!   reads nothing for 10 s then loses its place.
//! - Every dropped event is counted, and a process that has missed one is not continued without its guilds.
//! - The checkpoint stays within what Discord can repeat, so no backlog costs a session (`kept`).
//! - Under `--repeats off`, a new claim gets no event that an earlier one may have had (`repeats`, `doubt`, `marks`).
//! - A node's backlogs together use at most eight times `--backlog-size`, and during a deploy 1 MiB more for each queue.
//!
//! ```text
//!  Deliverer ── push ──▶ BacklogFeed ──▶ ShardBacklog ──▶ EventQueue (one for each bot shard) ──▶ Sink ──▶ relay
//!      ▲                     │                                 ▲
//!      └────── limits ───────┘                                 └── acknowledge ── Subscription ◀── relay
//! ```
//!
//! The calls for a process: [`Backlogs::subscribe`] says which guilds it needs. After [`Subscription::start`], the sink
//! gets events, which [`Subscription::acknowledge`] removes. [`Backlogs::tidy`] must be called several times a second.
//!
//! A backlog is only in memory, so it does not move with its shard. Instead, waiting events hold the checkpoint back, and
//! Discord replays them to the next owner. That works only for the newest events. For older ones, the owner commits a
//! `BacklogNote`, from which the next owner knows which bot shards have missed events (`kept`).
//!
//! In a deploy, the new process has the claim before it is ready. So that the bot keeps answering, the old process meanwhile
//! gets the events that change no guild (`queue/send.rs`). If the new process exits, the old one also gets the changes that
//! it has missed (`queue/missed.rs`).

mod doubt;
mod entry;
mod feed;
mod held;
mod kept;
mod marks;
mod message;
mod queue;
mod repeats;
mod shard;
mod subscription;
#[cfg(test)]
mod tests;

pub use doubt::{SERVED_SAVED_EVERY, ServedTimes, is_served};
pub(crate) use entry::Arrival;
pub(crate) use feed::{BacklogFeed, BacklogLimits};
pub(crate) use kept::KeptByDiscord;
pub use marks::SentMarks;
pub use message::{Acknowledgement, Delivery, ListedGuild, Needs, Subscribe, WaitingEvent};
pub use queue::DropReason;
pub(crate) use queue::Opening;
pub(crate) use queue::Sink;
pub use queue::SubscribeRefusal;
pub use repeats::{ConsumerHistory, WithoutRepeats};
pub(crate) use shard::BacklogFlow;
pub use subscription::Subscription;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use metrics::counter;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use crate::held::{HeldCommands, WaitingCommands};
use apolo_base::log::warn;
use apolo_base::model::{
    BotShard, Checkpoint, Epoch, ShardId, ShardTotal, SkippedEvent, UnixMillis, Unpoisoned as _,
};
use apolo_consensus::state::{
    Shard, State,
    claims::{BacklogNote, ClaimStatus},
};
use apolo_discord::gateway::Interactions;
use marks::SentMark;
use queue::UnreportedDrops;
use shard::{BACKLOG_TIME, Run, ShardBacklog};

/// Once a node's backlogs have this many times the size of one, each may have only its share of that amount. So together
/// they never have more than twice as much.
const SHARED_FROM_SIZES: usize = 4;

/// How many bytes may wait in the queues of a node's shards while their backlogs are full.
const QUEUES_BYTES_MAX: usize = 128 * 1024 * 1024;

/// With more unhandled events, a backlog may soon need a note.
const CALM_EVENTS_MAX: usize = 256;

/// How often dropped events are logged.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// How long a dropped interaction stays uncounted. Nodes tell each other of the bot's answers once a second.
const ANSWER_KNOWN_WITHIN: Duration = Duration::from_secs(3);

/// For how long the events on which the bot has crashed are known, and how many. Other nodes ask for them once a second,
/// and a message to the owner names only a few.
const SKIPPED_KNOWN_FOR: Duration = Duration::from_secs(30);
const SKIPPED_MAX: usize = 32;

/// The backlogs of a node's shards. Clones share them.
#[derive(Clone, Debug)]
pub struct Backlogs(Arc<BacklogsState>);

#[derive(Debug)]
struct BacklogsState {
    /// The most bytes in one backlog.
    size: usize,
    time: OnceLock<Duration>,
    states: watch::Receiver<Arc<State>>,
    is_serving: AtomicBool,
    without_repeats: OnceLock<WithoutRepeats>,
    consumers: OnceLock<ConsumerHistory>,
    held: OnceLock<HeldCommands>,
    interactions: OnceLock<Interactions>,
    shards: Mutex<BTreeMap<ShardId, Arc<SharedBacklog>>>,
    shard_count: AtomicUsize,
    bytes: AtomicUsize,
    dropped: Mutex<DroppedEvents>,
}

#[derive(Debug)]
struct SharedBacklog {
    backlog: Mutex<ShardBacklog>,
    /// Its part of the node's sum.
    counted_bytes: AtomicUsize,
    /// Wakes the deliverer.
    changed: Notify,
    /// Set under `--repeats off`.
    mark: Option<Arc<SentMark>>,
}

#[derive(Debug, Default)]
struct DroppedEvents {
    /// Since the node has started, for the bot shards of the latest total.
    sums: BTreeMap<BotShard, u64>,
    unlogged: BTreeMap<&'static str, u64>,
    /// The events in doubt that are not logged yet. Every crash leaves some, so they are not in the status.
    unlogged_doubts: u64,
    logged: Option<Instant>,
    last: Option<(DropReason, Instant)>,
    /// The last events on which the bot has crashed.
    skipped: VecDeque<(Instant, SkippedEvent)>,
    /// The ids of interactions that count from this time on, unless they are answered.
    maybe_answered: VecDeque<(Instant, BotShard, DropReason, u64)>,
}

/// The totals of this node's backlogs for one bot shard.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BacklogStatus {
    /// How many events are not handled yet.
    pub events: u64,
    pub bytes: u64,
    /// How long the oldest of them has waited.
    pub oldest: Option<Duration>,
    /// How many events this node has dropped since it has started.
    pub dropped: u64,
}

impl Backlogs {
    /// Backlogs of at most `size` bytes each. They get no events before [`Backlogs::serve`].
    pub fn new(size: usize, states: watch::Receiver<Arc<State>>) -> Self {
        Self(Arc::new(BacklogsState {
            size,
            time: OnceLock::new(),
            states,
            is_serving: AtomicBool::new(false),
            without_repeats: OnceLock::new(),
            consumers: OnceLock::new(),
            held: OnceLock::new(),
            interactions: OnceLock::new(),
            shards: Mutex::default(),
            shard_count: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            dropped: Mutex::default(),
        }))
    }

    /// Sets whether the bot's events go to the backlogs, or to another kind of process.
    pub fn serve(&self, is_serving: bool) {
        self.0.is_serving.store(is_serving, SeqCst);
        self.shards().values().for_each(|shared| shared.changed.notify_one());
    }

    /// Sets how long events wait for a new process. Call it before the first shard starts.
    pub fn keep_for(&self, time: Duration) {
        let _ = self.0.time.set(time);
    }

    pub fn time(&self) -> Duration {
        self.0.time.get().copied().unwrap_or(BACKLOG_TIME)
    }

    /// Lets no process get an event that another one may have read. Call it before the first shard starts.
    pub fn forbid_repeats(&self, without_repeats: WithoutRepeats) {
        let _ = self.0.without_repeats.set(without_repeats);
    }

    /// Lets a shard that stops tell its next owner that no process has got the waiting events.
    pub fn follow_consumers(&self, consumers: ConsumerHistory) {
        let _ = self.0.consumers.set(consumers);
    }

    /// The time to compare with that of events. A time that is too early would cause repeats, so this is the later one of
    /// the machine's and Discord's.
    pub fn discords_time(&self) -> UnixMillis {
        let discords = self.0.interactions.get().map(|interactions| interactions.clock().now());
        UnixMillis::now().max(discords.unwrap_or_default())
    }

    pub fn forbids_repeats(&self) -> bool {
        self.0.without_repeats.get().is_some()
    }

    /// Removes the file that says how far events were sent. A node that stops in good order does not need it.
    pub fn remove_marks(&self) {
        if let Some(without_repeats) = self.0.without_repeats.get() {
            without_repeats.marks.remove();
        }
    }

    /// Lets commands wait while their process is away.
    pub fn hold_commands(&self, held: HeldCommands) {
        let _ = self.0.held.set(held);
    }

    /// Counts no interaction as dropped whose answer is noted there.
    pub fn follow_answers(&self, interactions: Interactions) {
        let _ = self.0.interactions.set(interactions);
    }

    pub fn held(&self) -> Option<&HeldCommands> {
        self.0.held.get()
    }

    pub fn is_serving(&self) -> bool {
        self.0.is_serving.load(SeqCst)
    }

    /// Opens the backlog of a shard that starts here, after the event `start`. A shard that has not been on another node
    /// since it stopped gets its backlog back.
    pub(crate) fn open(
        &self,
        (id, shards, epoch): (ShardId, ShardTotal, Epoch),
        start: Checkpoint,
    ) -> BacklogFeed {
        let before = self.shards().get(&id).cloned();
        let now = Instant::now();
        if let Some(before) = before {
            if self.is_serving() && before.lock().go_on(epoch, now) {
                return BacklogFeed::serving(self.clone(), before);
            }
            self.remove(&before);
        }
        let state = Arc::clone(&self.0.states.borrow());
        let total = state.claims().total().unwrap_or(ShardTotal::ONE);
        let note = state.backlog_notes().get(&id);
        self.follow_nodes(&state);
        let shared = Arc::new(SharedBacklog {
            backlog: Mutex::new(ShardBacklog::new(id, shards, epoch, start, total, note, now)),
            counted_bytes: AtomicUsize::new(0),
            changed: Notify::new(),
            mark: self
                .0
                .without_repeats
                .get()
                .map(|without_repeats| Arc::new(without_repeats.marks.of(id, start))),
        });
        shared.lock().time = self.time();
        if let Some(WithoutRepeats { served, .. }) = self.0.without_repeats.get() {
            let end = served.lock().unpoisoned().start((id, epoch), &state, self.discords_time());
            shared.lock().forbid_repeats(end);
        }
        let mut shards = self.shards();
        shards.insert(id, Arc::clone(&shared));
        self.0.shard_count.store(shards.len(), SeqCst);
        BacklogFeed::new(self.clone(), shared, start)
    }

    /// Sets whether a shard's backlog sends nothing, because the node has no lease.
    pub(crate) fn set_paused(&self, shard: ShardId, is_paused: bool) {
        let Some(shared) = self.shards().get(&shard).cloned() else { return };
        let mut backlog = shared.lock();
        if is_paused { backlog.pause() } else { backlog.resume(Instant::now()) }
    }

    /// Subscribes to a shard that runs here. The sink gets events after [`Subscription::start`].
    pub fn subscribe(
        &self,
        shard: ShardId,
        subscribe: Subscribe,
        sink: Sink,
    ) -> Result<(Subscription, Opening), SubscribeRefusal> {
        let shared = self.shards().get(&shard).cloned().ok_or(SubscribeRefusal::NotNow)?;
        let (id, opening) =
            shared.lock().subscribe(subscribe, shared.marking(sink), Instant::now())?;
        shared.changed.notify_one();
        Ok((Subscription { shared, shard, bot_shard: subscribe.bot_shard, id }, opening))
    }

    /// Follows the claims, frees the backlogs of shards that have moved, and reports dropped events. Each shard then checks its limits.
    pub fn tidy(&self) {
        let shards = self.shards().clone();
        let now = Instant::now();
        let state = Arc::clone(&self.0.states.borrow());
        self.follow_nodes(&state);
        if let Some(WithoutRepeats { served, .. }) = self.0.without_repeats.get() {
            served.lock().unpoisoned().follow(&state, self.discords_time());
        }
        let newest = newest_claim(&state);
        let held = self.held();
        let is_connected = |bot_shard: BotShard| {
            state.claims().of(bot_shard).is_some_and(|claim| claim.status == ClaimStatus::Connected)
        };
        for (shard, shared) in &shards {
            let mut backlog = shared.lock();
            self.collect_dropped(&mut backlog);
            let is_here = state.shards().get(shard).and_then(Shard::epoch) == Some(backlog.epoch);
            if backlog.run == Run::Stopped && !(is_here && self.is_serving()) {
                drop(backlog);
                self.remove(shared);
            } else if backlog.is_serving {
                backlog.follow(state.claims(), newest, now);
                backlog.follow_entry_nodes(
                    |bot_shard| enters_at_owner(&state, bot_shard, *shard),
                    now,
                );
                if backlog.bytes() > 0 {
                    shared.changed.notify_one();
                }
                if let Some(held) = held {
                    backlog.hold_commands(held, is_connected, now);
                }
            }
        }
        self.count_unanswered(now);
        self.log_dropped(now);
        if let Some(held) = held {
            held.log(now);
        }
    }

    /// Publishes the queues' counts of dropped events, as the next [`Backlogs::tidy`] would.
    #[cfg(feature = "simulation")]
    pub fn publish_dropped(&self) {
        let shards = self.shards().clone();
        shards.values().for_each(|shared| self.collect_dropped(&mut shared.lock()));
    }

    /// Whether all shards run, and their processes keep up. [`Backlogs::tidy`] is not urgent then.
    pub fn are_calm(&self) -> bool {
        let shards = self.shards().clone();
        shards.values().all(|shared| {
            let backlog = shared.lock();
            let queues = || backlog.queues.values().filter(|queue| queue.events() > 0);
            backlog.run == Run::Running
                && backlog.commands.as_ref().is_none_or(WaitingCommands::is_empty)
                && queues().all(|queue| queue.has_begun())
                && queues().map(|queue| queue.events()).sum::<usize>() <= CALM_EVENTS_MAX
        })
    }

    /// The note for the next owner of each running shard. Call [`Backlogs::noted`] for each note that is committed.
    pub fn notes(&self) -> Vec<(ShardId, Epoch, Option<BacklogNote>)> {
        let note = |(shard, shared): (ShardId, Arc<SharedBacklog>)| {
            let mut backlog = shared.lock();
            let checkpoint = backlog.checkpoint();
            // A stopping shard commits its final note itself.
            (backlog.run == Run::Running).then(|| (shard, backlog.epoch, backlog.note(checkpoint)))
        };
        let shards = self.shards().clone();
        shards.into_iter().filter_map(note).collect()
    }

    pub fn noted(&self, shard: ShardId, note: &BacklogNote) {
        let Some(shared) = self.shards().get(&shard).cloned() else { return };
        shared.lock().noted(note);
    }

    /// Counts events that will never reach a bot shard.
    pub fn count_dropped(&self, bot_shard: BotShard, reason: DropReason, events: u64) {
        counter!("apolo_backlog_events_dropped_total", "reason" => reason.as_str())
            .increment(events);
        let mut dropped = self.dropped();
        if reason == DropReason::Repeat {
            dropped.unlogged_doubts += events;
            return;
        }
        if dropped.sums.first_key_value().is_some_and(|(other, _)| other.total != bot_shard.total) {
            dropped.sums.clear();
        }
        *dropped.sums.entry(bot_shard).or_default() += events;
        *dropped.unlogged.entry(reason.as_str()).or_default() += events;
        if events > 0 {
            dropped.last = Some((reason, Instant::now()));
        }
    }

    /// The events that this node has just dropped, because the bot has crashed on them.
    pub fn just_skipped(&self, now: Instant) -> Vec<SkippedEvent> {
        let mut dropped = self.dropped();
        dropped.skipped.retain(|(at, _)| now < *at + SKIPPED_KNOWN_FOR);
        dropped.skipped.iter().map(|(_, event)| event.clone()).collect()
    }

    /// Why and when this node has last dropped an event.
    pub fn last_drop(&self) -> Option<(DropReason, Instant)> {
        self.dropped().last
    }

    /// The same for the interaction with this id, unless an earlier process turns out to have answered it.
    pub fn count_unless_answered(&self, bot_shard: BotShard, reason: DropReason, id: u64) {
        let due = Instant::now() + ANSWER_KNOWN_WITHIN;
        self.dropped().maybe_answered.push_back((due, bot_shard, reason, id));
    }

    /// The status of each bot shard that can have events of this node's shards, or has lost some here.
    pub fn status(&self) -> BTreeMap<BotShard, BacklogStatus> {
        let shards = self.shards().clone();
        let now = Instant::now();
        let mut all: BTreeMap<BotShard, BacklogStatus> = BTreeMap::new();
        for shared in shards.values() {
            let backlog = shared.lock();
            if !backlog.is_serving {
                continue;
            }
            for queue in backlog.queues.values() {
                let status = all.entry(queue.bot_shard()).or_default();
                status.events += queue.events() as u64;
                status.bytes += queue.bytes() as u64;
                status.oldest = status.oldest.max(queue.oldest().map(|(_, at)| now - at));
            }
        }
        for (bot_shard, dropped) in &self.dropped().sums {
            all.entry(*bot_shard).or_default().dropped = *dropped;
        }
        all
    }

    /// Another node may send events beyond this one's marks.
    fn follow_nodes(&self, state: &State) {
        if state.nodes().len() > 1 {
            self.remove_marks();
        }
    }

    fn follow_claims(&self, backlog: &mut ShardBacklog, now: Instant) {
        let state = Arc::clone(&self.0.states.borrow());
        backlog.follow(state.claims(), newest_claim(&state), now);
    }

    /// Keeps a backlog within its size, and within its share of the node's memory. Returns whether it has room.
    fn make_room(&self, shared: &SharedBacklog, backlog: &mut ShardBacklog, now: Instant) -> bool {
        let BacklogsState { size, bytes, shard_count, .. } = &*self.0;
        let others = bytes.load(SeqCst).saturating_sub(shared.counted_bytes.load(SeqCst));
        let shared_from = size.saturating_mul(SHARED_FROM_SIZES);
        let share = (shared_from / shard_count.load(SeqCst).max(1)).min(*size);
        let has_room =
            backlog.make_room(|own| if others + own < shared_from { *size } else { share }, now);
        self.count_bytes(shared, backlog.bytes());
        has_room
    }

    fn count_bytes(&self, shared: &SharedBacklog, bytes: usize) {
        self.0.bytes.fetch_add(bytes, SeqCst);
        self.0.bytes.fetch_sub(shared.counted_bytes.swap(bytes, SeqCst), SeqCst);
    }

    fn queue_bytes(&self) -> usize {
        QUEUES_BYTES_MAX / self.0.shard_count.load(SeqCst).max(1)
    }

    fn remove(&self, shared: &Arc<SharedBacklog>) {
        let mut backlog = shared.lock();
        backlog.free(Instant::now());
        self.collect_dropped(&mut backlog);
        drop(backlog);
        self.count_bytes(shared, 0);
        let mut shards = self.shards();
        shards.retain(|_, other| !Arc::ptr_eq(other, shared));
        self.0.shard_count.store(shards.len(), SeqCst);
    }

    fn collect_dropped(&self, backlog: &mut ShardBacklog) {
        for queue in backlog.queues.values_mut() {
            let UnreportedDrops { counts, maybe_answered, skipped } = queue.take_dropped();
            for event in skipped {
                let mut dropped = self.dropped();
                if dropped.skipped.len() == SKIPPED_MAX {
                    dropped.skipped.pop_front();
                }
                dropped.skipped.push_back((Instant::now(), event));
            }
            for (reason, events) in counts {
                self.count_dropped(queue.bot_shard(), reason, events);
            }
            for (reason, id) in maybe_answered {
                self.count_unless_answered(queue.bot_shard(), reason, id);
            }
        }
    }

    fn count_unanswered(&self, now: Instant) {
        let next = || self.dropped().maybe_answered.pop_front_if(|(due, ..)| *due <= now);
        while let Some((_, bot_shard, reason, id)) = next() {
            if !self
                .0
                .interactions
                .get()
                .is_some_and(|interactions| interactions.table().is_answered(id))
            {
                self.count_dropped(bot_shard, reason, 1);
            }
        }
    }

    fn log_dropped(&self, now: Instant) {
        let mut dropped = self.dropped();
        if let events @ 1.. = std::mem::take(&mut dropped.unlogged_doubts) {
            warn!(
                events,
                "a lost process of the bot may have read these events, so they do not come again; `--repeats on` would deliver them"
            );
        }
        if !dropped.unlogged.is_empty() && dropped.logged.is_none_or(|at| now >= at + LOG_EVERY) {
            let events = std::mem::take(&mut dropped.unlogged);
            dropped.logged = Some(now);
            warn!(
                ?events,
                "events were dropped before a process of the bot got them; `apolo status` names the bot shards"
            );
        }
    }

    fn shards(&self) -> MutexGuard<'_, BTreeMap<ShardId, Arc<SharedBacklog>>> {
        self.0.shards.lock().unpoisoned()
    }

    fn dropped(&self) -> MutexGuard<'_, DroppedEvents> {
        self.0.dropped.lock().unpoisoned()
    }
}

impl SharedBacklog {
    /// Every sink of the backlog must come from here.
    fn marking(&self, sink: Sink) -> Sink {
        match &self.mark {
            Some(mark) => Arc::clone(mark).before(sink),
            None => sink,
        }
    }

    fn lock(&self) -> MutexGuard<'_, ShardBacklog> {
        self.backlog.lock().unpoisoned()
    }
}

/// Whether the process of a bot shard is connected to the owner of `shard`.
fn enters_at_owner(state: &State, bot_shard: BotShard, shard: ShardId) -> bool {
    let entry_node = state.claims().of(bot_shard).map(|claim| claim.node);
    state.shards().get(&shard).zip(entry_node).is_some_and(|(shard, node)| shard.is_owned_by(node))
}

fn newest_claim(state: &State) -> Epoch {
    state.claims().granted().map(|claim| claim.epoch).max().unwrap_or_default()
}
