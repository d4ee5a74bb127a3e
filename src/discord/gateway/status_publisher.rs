//! Publishes a shard's status and its metrics.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use metrics::{Counter, counter};
use tokio::{sync::watch, time::Instant};

use super::{
    losses::EventLoss,
    port::{ConnectionPhase, ConnectionStatus},
    replay::{CommittedShard, ReplayBuffer},
};
use apolo_base::model::{
    Checkpoint, Sequence, Session, SessionNumber, ShardStatus, Unpoisoned as _,
};

/// What is wrong with the connection of a shard that is so busy that it has only seconds to resume.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum ConnectionAlarm {
    /// It is silent, and waits for the answer to a heartbeat.
    Silent,
    /// It has ended, and no other one has got a HELLO yet.
    Broken,
}

/// The last sequence that was received. It is shared through an atomic, because it changes with every event.
#[derive(Clone, Debug, Default)]
pub struct ReceivedSequence {
    sequence: Arc<AtomicU64>,
    heartbeats: Arc<AtomicU64>,
    rare: Arc<Mutex<RareNews>>,
}

/// What else the connection and the rest of the node tell each other.
#[derive(Debug, Default)]
struct RareNews {
    alarm: Option<ConnectionAlarm>,
    committed: Option<CommittedShard>,
    named: Checkpoint,
    buffer_limit: Option<ReplayBuffer>,
    /// The last event that Discord has left out of a replay.
    omitted: Checkpoint,
    /// When each kind of loss has last happened.
    losses: BTreeMap<EventLoss, Instant>,
}

impl ReceivedSequence {
    /// The sequence.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        Sequence(self.sequence.load(Ordering::Relaxed))
    }

    /// How many heartbeats Discord has acknowledged, on all connections together.
    #[must_use]
    pub fn heartbeats(&self) -> u64 {
        self.heartbeats.load(Ordering::Relaxed)
    }

    pub fn alarm(&self) -> Option<ConnectionAlarm> {
        self.rare().alarm
    }

    /// Tells the connection which event its heartbeats should name. Until the first call, they name the last one.
    pub fn set_committed(&self, committed: CommittedShard) {
        self.rare().committed = Some(committed);
    }

    /// The last event that Discord may have forgotten.
    pub fn named(&self) -> Checkpoint {
        self.rare().named
    }

    /// The most events that Discord is believed to keep, even for a shard with many guilds.
    pub fn buffer_limit(&self) -> ReplayBuffer {
        self.rare().buffer_limit.unwrap_or(ReplayBuffer::LARGEST)
    }

    /// Whether Discord has left this event, or a later one of its session, out of a replay.
    pub fn has_omitted_from(&self, event: Checkpoint) -> bool {
        let omitted = self.rare().omitted;
        omitted.session == event.session && omitted >= event
    }

    /// When each kind of loss has last happened.
    pub fn losses(&self) -> BTreeMap<EventLoss, Instant> {
        self.rare().losses.clone()
    }

    pub(super) fn committed(&self) -> Option<CommittedShard> {
        self.rare().committed
    }

    pub(super) fn set_named(&self, named: Checkpoint) {
        self.rare().named = named;
    }

    pub(super) fn set_buffer_limit(&self, limit: ReplayBuffer) {
        self.rare().buffer_limit = Some(limit);
    }

    pub(super) fn set_omitted(&self, last: Checkpoint) {
        self.rare().omitted = last;
    }

    pub(super) fn note_loss(&self, loss: EventLoss) {
        self.rare().losses.insert(loss, Instant::now());
    }

    pub(super) fn set_alarm(&self, alarm: Option<ConnectionAlarm>) {
        self.rare().alarm = alarm;
    }

    pub(super) fn count_heartbeat(&self) {
        self.heartbeats.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn set(&self, sequence: Sequence) {
        self.sequence.store(sequence.0, Ordering::Relaxed);
    }

    fn rare(&self) -> MutexGuard<'_, RareNews> {
        self.rare.lock().unpoisoned()
    }
}

/// Publishes a shard's [`ConnectionStatus`] when the phase changes and when a heartbeat is acknowledged, but not for
/// each event.
#[derive(Debug)]
pub(super) struct StatusPublisher {
    status: watch::Sender<ConnectionStatus>,
    /// The session that the last READY started, until Discord drops it.
    begun: watch::Sender<Option<Session>>,
    pub(super) received: ReceivedSequence,
    pub(super) counters: EventCounters,
}

impl StatusPublisher {
    pub(super) fn new(session: Option<SessionNumber>) -> (Self, watch::Receiver<ConnectionStatus>) {
        let (status, seen) = watch::channel(ConnectionStatus {
            shard: ShardStatus::Spawning,
            phase: ConnectionPhase::Connecting,
            session,
            latency: None,
            connects: 0,
            last_disconnect: None,
            failed_identifies: 0,
        });
        let received = ReceivedSequence::default();
        let counters = EventCounters::new();
        (Self { status, begun: watch::Sender::default(), received, counters }, seen)
    }

    pub(super) fn begun(&self) -> watch::Receiver<Option<Session>> {
        self.begun.subscribe()
    }

    pub(super) fn phase(&self, phase: ConnectionPhase) {
        self.status.send_if_modified(|status| {
            let shard = match phase {
                ConnectionPhase::Connected | ConnectionPhase::Behind => ShardStatus::Ready,
                ConnectionPhase::Halted(_) => ShardStatus::Dead,
                ConnectionPhase::BackingOff { .. }
                | ConnectionPhase::Connecting
                | ConnectionPhase::WaitingForPermit
                | ConnectionPhase::Identifying
                | ConnectionPhase::Resuming
                | ConnectionPhase::Parked { .. } => match status.shard {
                    ShardStatus::Spawning => ShardStatus::Spawning,
                    ShardStatus::Ready | ShardStatus::Disconnected | ShardStatus::Dead => {
                        ShardStatus::Disconnected
                    }
                },
            };
            let changed = (status.phase, status.shard) != (phase, shard);
            status.phase = phase;
            status.shard = shard;
            changed
        });
    }

    pub(super) fn session(&self, session: Option<&Session>) {
        self.begun.send_replace(session.cloned());
        self.status.send_modify(|status| status.session = session.map(|session| session.number));
    }

    pub(super) fn latency(&self, latency: Option<Duration>) {
        self.status.send_modify(|status| status.latency = latency);
    }

    pub(super) fn connecting(&self) {
        self.status.send_modify(|status| {
            status.connects += 1;
            status.latency = None;
        });
        self.phase(ConnectionPhase::Connecting);
    }

    pub(super) fn failed_identifies(&self, count: u32) {
        self.status.send_if_modified(|status| {
            std::mem::replace(&mut status.failed_identifies, count) != count
        });
    }

    pub(super) fn ended(&self, reason: &str) {
        self.status.send_modify(|status| {
            status.last_disconnect = Some(reason.to_owned());
            status.latency = None;
        });
    }
}

/// Counters that are used for events. Rarer ones are looked up by name when they are needed.
#[derive(Clone)]
pub(super) struct EventCounters {
    pub(super) duplicates: Counter,
    pub(super) gaps: Counter,
    pub(super) dropped_behind: Counter,
}

impl EventCounters {
    fn new() -> Self {
        Self {
            duplicates: counter!("apolo_gateway_duplicates_total"),
            gaps: counter!("apolo_gateway_gaps_total"),
            dropped_behind: counter!("apolo_gateway_dropped_behind_total"),
        }
    }
}

impl std::fmt::Debug for EventCounters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventCounters").finish_non_exhaustive()
    }
}
