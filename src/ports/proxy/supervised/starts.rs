//! Tells the connections of one start of the bot's command from those of another.
//!
//! In a deploy two starts run at once, and the old start's connection must not pass for the new start's. So the scripts
//! put their start's id into the gateway's URL. A connection without a known id may belong to any start that is older
//! than the connection's session.

use std::{
    collections::HashSet,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::{KnownConnection, SupervisedConnections, clients::StartClients};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{BotShard, SessionId, Unpoisoned as _};
use apolo_consensus::state::claims::{BotProcess, ClaimRequest, Claims};

/// An event counts as handled a little over a second after it was written. A later crash has another cause, which may be
/// the machine.
const REPEAT_CRASHES_WITHIN: Duration = Duration::from_millis(1_200);

/// How long this node reports to the leader that a process has got repeated events. The next child of a sharding manager
/// has usually started by then.
const REPEATS_TOLD_FOR: Duration = Duration::from_secs(60);

/// Names a start. It is random, because a process may outlive the node that has started it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct StartId(pub u64);

/// One start of the bot's command, with its children. The gateway knows it until it is dropped.
#[derive(Debug)]
pub struct BotStart {
    pub id: StartId,
    /// `None` stands for all bot shards.
    pub shard: Option<BotShard>,
    pub(super) began: Instant,
    /// The sessions of other processes. Some are added only while a deploy runs two starts.
    foreign: Mutex<HashSet<SessionId>>,
    has_crashed_on_repeats: AtomicBool,
    /// Whether the start has been replaced, and runs on because of `--stop-delay`.
    is_in_stop_delay: AtomicBool,
    /// Whether its crash would fail a trial while no other process answers.
    is_on_trial_alone: AtomicBool,
    /// When one of its processes has last got an event that an earlier process has had.
    repeat_at: Mutex<Option<Instant>>,
    /// When one of its processes has last got a waiting command.
    pub(super) waiting_command_at: Mutex<Option<Instant>>,
    pub(super) clients: Arc<StartClients>,
}

impl BotStart {
    pub fn new(shard: Option<BotShard>) -> Arc<Self> {
        let id = StartId(rand::random());
        let (foreign, has_crashed_on_repeats, clients) = Default::default();
        Arc::new(Self {
            id,
            shard,
            began: Instant::now(),
            foreign,
            has_crashed_on_repeats,
            is_in_stop_delay: AtomicBool::new(false),
            is_on_trial_alone: AtomicBool::new(false),
            repeat_at: Mutex::default(),
            waiting_command_at: Mutex::default(),
            clients,
        })
    }

    /// Whether one of the start's processes has crashed with unhandled events that an earlier process has had too. Without
    /// apolo, the process would not have got these events.
    pub fn has_crashed_on_repeats(&self) -> bool {
        self.has_crashed_on_repeats.load(Relaxed)
    }

    /// Records that the start has a trial without an old process.
    pub fn begin_trial_alone(&self) {
        self.is_on_trial_alone.store(true, Relaxed);
    }

    /// Records that the start's processes stay connected on purpose, although others have replaced them.
    pub fn begin_stop_delay(&self) {
        self.is_in_stop_delay.store(true, Relaxed);
    }

    /// Whether a repeated event may be the cause if this start ends now. The supervisor may see that end before the
    /// session does, so it can't wait for [`Self::has_crashed_on_repeats`].
    pub fn has_repeated_event(&self, now: Instant) -> bool {
        self.repeat_at.lock().unpoisoned().is_some_and(|at| now <= at + REPEAT_CRASHES_WITHIN)
    }

    /// Whether a process at this node counts as one of this start.
    pub fn has(&self, process: &BotProcess) -> bool {
        self.may_have(process.bot_shard)
            && !self.foreign.lock().unpoisoned().contains(&process.session)
    }

    pub(super) fn has_connection(&self, connection: &KnownConnection) -> bool {
        self.may_have(connection.bot_shard)
            && connection.start.map_or(connection.began >= self.began, |id| id == self.id)
    }

    fn may_have(&self, bot_shard: BotShard) -> bool {
        self.shard.is_none_or(|own| own == bot_shard)
    }
}

impl SupervisedConnections {
    /// Registers a start. Call this before its process runs, because all sessions that exist now count as those of other
    /// starts.
    pub fn add_start(&self, start: &Arc<BotStart>, claims: &Claims) {
        let waiting = claims.waiting().iter().map(|claim| &claim.process);
        let processes = claims.granted().map(|claim| &claim.process).chain(waiting);
        let mut older: HashSet<_> = processes.map(|process| process.session.clone()).collect();
        // These may not be committed yet.
        older.extend(
            self.known.lock().unpoisoned().iter().map(|connection| connection.session.clone()),
        );
        *start.foreign.lock().unpoisoned() = older;
        // A new process does not wait to repeat the requests of an earlier one.
        *self.retries_at.lock().unpoisoned() = None;
        let mut starts = self.starts.lock().unpoisoned();
        starts.retain(|start| start.strong_count() > 0);
        starts.push(Arc::downgrade(start));
    }

    /// Whether a process here has lately got an event that an earlier process has had.
    pub fn has_repeats(&self, now: Instant) -> bool {
        self.starts().iter().any(|start| {
            start.repeat_at.lock().unpoisoned().is_some_and(|at| now <= at + REPEATS_TOLD_FOR)
        })
    }

    /// Whether a connection of this start has asked for a bot shard.
    pub fn has_identified(&self, start: &BotStart) -> bool {
        self.known.lock().unpoisoned().iter().any(|connection| start.has_connection(connection))
    }

    pub(in crate::proxy) fn knows(&self, id: StartId) -> bool {
        self.starts().iter().any(|start| start.id == id)
            && !is_planted(PlantedFault::UnnamedProcess)
    }

    /// A connection has named its start, so its session counts as foreign for every other start.
    pub(in crate::proxy) fn name(&self, process: &BotProcess, start: Option<StartId>) {
        for other in self.starts() {
            if start.is_some_and(|id| id != other.id) && other.may_have(process.bot_shard) {
                other.foreign.lock().unpoisoned().insert(process.session.clone());
            }
        }
    }

    pub(in crate::proxy) fn note_repeated_event(&self, process: &BotProcess, now: Instant) {
        for start in self.starts().iter().filter(|start| start.has(process)) {
            *start.repeat_at.lock().unpoisoned() = Some(now);
        }
    }

    pub(in crate::proxy) fn note_crash_on_repeats(&self, process: &BotProcess) {
        for start in self.starts().iter().filter(|start| start.has(process)) {
            start.has_crashed_on_repeats.store(true, Relaxed);
            // `repeat_at` is when the event was written, but a slow process may have read it much later. So the time
            // begins anew at the crash, for `has_repeated_event`.
            *start.repeat_at.lock().unpoisoned() = Some(Instant::now());
        }
    }

    /// Whether the process belongs to a start that is barred.
    pub(in crate::proxy) fn has_to_end(&self, process: &BotProcess) -> bool {
        let starts = self.starts();
        let bars = self.bars.lock().unpoisoned();
        let mut barred = bars.iter().filter_map(Weak::upgrade).filter_map(|bar| bar.start);
        barred.any(|id| starts.iter().any(|start| start.id == id && start.has(process)))
    }

    pub(in crate::proxy) fn is_on_trial_alone(&self, process: &BotProcess) -> bool {
        self.starts()
            .iter()
            .any(|start| start.has(process) && start.is_on_trial_alone.load(Relaxed))
    }

    pub(in crate::proxy) fn is_in_stop_delay(&self, process: &BotProcess) -> bool {
        self.starts().iter().any(|start| start.has(process) && start.is_in_stop_delay.load(Relaxed))
    }

    /// Whether a later start has this bot shard, or is about to take it.
    pub(in crate::proxy) fn is_superseded(
        &self,
        start: Option<StartId>,
        wanted: BotShard,
        claims: &Claims,
    ) -> bool {
        let later =
            self.starts().into_iter().map(|start| Some(start.id)).skip_while(|id| *id != start);
        let later: Vec<_> = later.skip(1).filter(|id| !self.is_barred(wanted, *id)).collect();
        let taking =
            claims.waiting().iter().filter(|claim| claim.request == ClaimRequest::Takeover);
        let taking =
            taking.map(|claim| &claim.process).filter(|process| process.bot_shard.excludes(wanted));
        let known = self.known.lock().unpoisoned();
        claims.rivals(wanted).map(|claim| &claim.process).chain(taking).any(|rival| {
            known.iter().any(|connection| {
                later.contains(&connection.start) && connection.session == rival.session
            })
        })
    }

    /// The starts that still exist. The oldest comes first.
    pub(super) fn starts(&self) -> Vec<Arc<BotStart>> {
        self.starts.lock().unpoisoned().iter().filter_map(Weak::upgrade).collect()
    }
}
