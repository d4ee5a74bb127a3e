//! The queue of work for the writer's thread.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Condvar, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::{
    OpenSets,
    change::table::{DispatchEffect, VolatileChange},
    lend::{GuildRecords, StandbyRequest},
    members::{ListRequest, MemberWork},
    stall::StepTimer,
};
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId, Unpoisoned as _};

/// How long events are collected before they are written together. Checkpoints wait for this, and are reported four
/// times a second.
pub(super) const GATHERED_FOR: Duration = Duration::from_millis(50);

/// The same while the bot is on the cluster's gateway, where an event counts as handled only after a second. That leaves
/// time for this twice: for the write, and for the standby's answer. Each round wakes threads on two nodes.
const GATHERED_CALMLY_FOR: Duration = Duration::from_millis(250);

/// After any work besides events, such as a handoff's last write, the following steps get the short time for this long.
const HURRIED_FOR: Duration = Duration::from_secs(2);

/// With more than this many bytes, the thread starts at once.
const GATHERED_MAX: usize = 1024 * 1024;

/// This many items are written at once. When events come that fast, shards would otherwise get too far ahead of their
/// checkpoints, and have to wait.
pub(super) const GATHERED_ITEMS_MAX: usize = 256;

/// With more than this many bytes, the thread is behind, and the node begins no new sessions. That leaves room for the
/// guilds of the sessions that have begun.
const BEHIND_BYTES: usize = 32 * 1024 * 1024;

/// The most bytes of waiting payloads. This is only reached if the disk hangs while all shards of a large node start.
/// Then the copies lose events, but the node does not run out of memory.
const WAITING_MAX: usize = 512 * 1024 * 1024;

/// The most bytes of waiting messages and presences, which is a second of the busiest node. Beyond it they are not
/// noted, because the guilds need the thread more.
const NOTED_WAITING_MAX: usize = 16 * 1024 * 1024;

/// With this many waiting items, those without a payload are merged. So the limits on payloads bound the whole queue.
const UNMERGED_ITEMS_MAX: usize = 4_096;

/// Distinguishes successive copies of the same shard.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct GuildCopyId(u64);

/// How far a copy is written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum WriteProgress {
    /// All events up to `sequence` of the current session. `sessions` is the number of sessions since the copy was
    /// opened.
    UpTo { sessions: u64, sequence: Sequence },
    /// The node has suspended its copies.
    GivenUp,
}

/// The condition of a copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum GuildCopyCondition {
    /// Its file has not been read yet.
    Opening,
    /// It has all guilds, or Discord is still sending them.
    Whole {
        /// How often guilds have been added from elsewhere.
        fills: u32,
    },
    /// Some guilds may be missing or outdated, and Discord will not send them again in this session.
    Lacking,
    /// The node has suspended its copies.
    GivenUp,
}

/// Guilds from another session of the shard (a survey) or from another node.
pub(super) enum Fill {
    /// The payload of the survey's READY.
    Ready(String),
    /// The payload of a GUILD_CREATE.
    Guild(String),
    /// Another node's copy of the same session starts. It contains all changes up to `position`.
    Copy { own: Option<u64>, position: Sequence, guilds: Vec<GuildId> },
    /// One guild of that copy.
    Records(GuildId, GuildRecords),
    /// There are no more guilds. The answer says whether the copy is complete now.
    Finish(oneshot::Sender<bool>),
    /// The source is gone, so no more guilds will come.
    Stop,
}

/// Work for the thread, mostly on one copy.
pub(super) enum GuildCopyWork {
    Open {
        shard: ShardId,
        session: Option<SessionId>,
        checkpoint: Sequence,
        written: watch::Sender<WriteProgress>,
        standing: watch::Sender<GuildCopyCondition>,
        /// Whether the shard runs on another node.
        is_standby: bool,
    },
    /// The shard has just come here with this checkpoint.
    AwaitStandby {
        checkpoint: Sequence,
        events_max: u64,
    },
    Begin(SessionId),
    Take {
        effect: DispatchEffect,
        sequence: Sequence,
        payload: Arc<String>,
    },
    /// An event that changes nothing in the file.
    Note {
        change: VolatileChange,
        sequence: Sequence,
        payload: Arc<String>,
    },
    /// An event whose name the table does not know.
    Unknown {
        name: Box<str>,
        payload: Arc<String>,
    },
    /// All events up to this one have arrived, and the last ones changed nothing.
    Pass(Sequence),
    /// An event was dropped because too much was waiting.
    Miss(Sequence),
    /// Discord has left out events up to this one. A copy that has them from an earlier owner stays complete.
    Omit(Sequence),
    Commit(Sequence),
    Fill(Fill),
    /// A request of another node about a shard's copy.
    Lend(ShardId, StandbyRequest),
    /// The same about its lists of members.
    LendLists(ShardId, ListRequest),
    /// Deletes the files of sets of shards that have been closed.
    NoteSets(OpenSets),
    Flush(oneshot::Sender<()>),
    Guild {
        id: GuildId,
        before: Sequence,
        has_presences: bool,
        answer: oneshot::Sender<Option<String>>,
    },
    /// Sets the presences of a guild to which members were added.
    Presences {
        id: GuildId,
        guild: String,
        answer: oneshot::Sender<String>,
    },
    Ids {
        before: Sequence,
        answer: oneshot::Sender<Vec<GuildId>>,
    },
    HasGuild(GuildId, oneshot::Sender<bool>),
    Members(MemberWork),
    Close,
}

/// The thread's work, in order.
#[derive(Default)]
pub(super) struct WorkQueue {
    waiting: Mutex<QueuedWork>,
    bell: Condvar,
    /// Changed only while `waiting` is locked.
    pub(super) behind_since: watch::Sender<Option<Instant>>,
    /// Whether the shards' sessions have the intent for presences.
    pub(super) has_presences: AtomicBool,
    /// Whether checkpoints follow their events only after a second.
    pub(super) has_late_checkpoints: AtomicBool,
    pub(super) steps: StepTimer,
}

#[derive(Default)]
struct QueuedWork {
    work: Vec<(GuildCopyId, GuildCopyWork)>,
    /// For each copy, what follows its last item in `work`.
    merged: BTreeMap<GuildCopyId, MergedWork>,
    /// The size of the waiting payloads.
    bytes: usize,
    /// The same for [`GuildCopyWork::Note`] and [`GuildCopyWork::Unknown`].
    noted_bytes: usize,
    is_urgent: bool,
    /// When the last work came that was no [routine](GuildCopyWork::is_routine), unless that is long ago.
    hurried_at: Option<Instant>,
    is_closed: bool,
    copies: u64,
}

/// Successive items of one copy that have no payload.
#[derive(Default)]
struct MergedWork {
    missed: Option<Sequence>,
    passed: Option<Sequence>,
    committed: Option<Sequence>,
}

impl QueuedWork {
    fn add(&mut self, copy: GuildCopyId, work: GuildCopyWork) {
        if self.work.len() >= UNMERGED_ITEMS_MAX {
            let merged = self.merged.entry(copy).or_default();
            match work {
                GuildCopyWork::Miss(sequence) => {
                    return merged.missed = merged.missed.max(Some(sequence));
                }
                GuildCopyWork::Pass(sequence) => {
                    return merged.passed = merged.passed.max(Some(sequence));
                }
                GuildCopyWork::Commit(sequence) => return merged.committed = Some(sequence),
                _ => self.unmerge(copy),
            }
        }
        self.work.push((copy, work));
    }

    fn unmerge(&mut self, copy: GuildCopyId) {
        let MergedWork { missed, passed, committed } =
            self.merged.remove(&copy).unwrap_or_default();
        let items = [
            missed.map(GuildCopyWork::Miss),
            passed.map(GuildCopyWork::Pass),
            committed.map(GuildCopyWork::Commit),
        ];
        self.work.extend(items.into_iter().flatten().map(|work| (copy, work)));
    }
}

impl fmt::Debug for WorkQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkQueue").finish_non_exhaustive()
    }
}

impl GuildCopyWork {
    /// Whether it only follows the events of a running shard.
    const fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Take { .. }
                | Self::Note { .. }
                | Self::Unknown { .. }
                | Self::Pass(_)
                | Self::Commit(_)
                | Self::Lend(_, StandbyRequest::Acknowledged(_))
        )
    }

    /// Whether a caller waits for the result.
    const fn is_urgent(&self) -> bool {
        matches!(
            self,
            Self::Flush(_)
                | Self::Guild { .. }
                | Self::Presences { .. }
                | Self::Ids { .. }
                | Self::HasGuild(..)
                | Self::Members(_)
                | Self::LendLists(..)
                | Self::Lend(
                    _,
                    StandbyRequest::Position(_)
                        | StandbyRequest::Snapshot { .. }
                        | StandbyRequest::Records(..)
                )
                | Self::Fill(Fill::Finish(_))
        )
    }
}

impl GuildCopyId {
    /// For work that names a shard instead of a copy.
    pub(super) const NONE: Self = Self(0);
}

impl WorkQueue {
    pub(super) fn new_copy(&self) -> GuildCopyId {
        let mut waiting = self.lock();
        waiting.copies += 1;
        GuildCopyId(waiting.copies)
    }

    /// Adds work. It is dropped if the thread has ended.
    pub(super) fn push(&self, copy: GuildCopyId, mut work: GuildCopyWork) {
        let mut waiting = self.lock();
        if waiting.is_closed {
            return;
        }
        if let GuildCopyWork::Take { sequence, payload, .. } = &work {
            if waiting.bytes + payload.len() > WAITING_MAX {
                work = GuildCopyWork::Miss(*sequence);
            } else {
                waiting.bytes += payload.len();
            }
        }
        if let GuildCopyWork::Note { sequence, payload, .. } = &work {
            if waiting.noted_bytes + payload.len() > NOTED_WAITING_MAX {
                let sequence = *sequence;
                drop(waiting);
                return self.pass(copy, sequence);
            }
            waiting.noted_bytes += payload.len();
        }
        if let GuildCopyWork::Unknown { payload, .. } = &work {
            if waiting.noted_bytes + payload.len() > NOTED_WAITING_MAX {
                return;
            }
            waiting.noted_bytes += payload.len();
        }
        if let GuildCopyWork::Fill(Fill::Ready(payload) | Fill::Guild(payload)) = &work {
            if waiting.bytes + payload.len() > WAITING_MAX {
                work = GuildCopyWork::Fill(Fill::Stop);
            } else {
                waiting.bytes += payload.len();
            }
        }
        if waiting.bytes > BEHIND_BYTES && self.behind_since.borrow().is_none() {
            self.behind_since.send_replace(Some(Instant::now()));
        }
        let ends_calm = !work.is_routine()
            && waiting.hurried_at.replace(Instant::now()).is_none()
            && self.has_late_checkpoints.load(Relaxed);
        let is_urgent = work.is_urgent()
            || ends_calm
            || waiting.bytes > GATHERED_MAX
            || waiting.work.len() >= GATHERED_ITEMS_MAX;
        let rings = waiting.work.is_empty() || is_urgent && !waiting.is_urgent;
        waiting.is_urgent |= is_urgent;
        waiting.add(copy, work);
        drop(waiting);
        if rings {
            self.bell.notify_one();
        }
    }

    /// Notes an event that changes nothing. This must be cheap, because many events are like that.
    pub(super) fn pass(&self, copy: GuildCopyId, sequence: Sequence) {
        let mut waiting = self.lock();
        if waiting.merged.is_empty()
            && let Some((last, GuildCopyWork::Pass(passed))) = waiting.work.last_mut()
            && *last == copy
        {
            *passed = sequence;
            return;
        }
        drop(waiting);
        self.push(copy, GuildCopyWork::Pass(sequence));
    }

    /// Returns the waiting work. Waits up to `patience` for the first item, and then a moment for more. Returns `None`
    /// once the queue is closed and empty.
    pub(super) fn next(&self, patience: Duration) -> Option<Vec<(GuildCopyId, GuildCopyWork)>> {
        let mut waiting = self.lock();
        // All earlier work is done by now.
        if waiting.bytes <= BEHIND_BYTES {
            self.behind_since.send_if_modified(|since| since.take().is_some());
        }
        if !patience.is_zero() {
            waiting = self.wait(waiting, patience, |waiting| waiting.work.is_empty());
            if !waiting.work.is_empty() {
                let time = self.gathering_time(&mut waiting, Instant::now());
                waiting = self.wait(waiting, time, |waiting| !waiting.is_urgent);
            }
        }
        if waiting.is_closed && waiting.work.is_empty() {
            return None;
        }
        while let Some(copy) = waiting.merged.keys().next().copied() {
            waiting.unmerge(copy);
        }
        waiting.is_urgent = false;
        waiting.bytes = 0;
        waiting.noted_bytes = 0;
        Some(std::mem::take(&mut waiting.work))
    }

    fn gathering_time(&self, waiting: &mut QueuedWork, now: Instant) -> Duration {
        waiting.hurried_at.take_if(|at| now >= *at + HURRIED_FOR);
        let is_calm = waiting.hurried_at.is_none() && self.has_late_checkpoints.load(Relaxed);
        if is_calm { GATHERED_CALMLY_FOR } else { GATHERED_FOR }
    }

    fn wait<'q>(
        &self,
        waiting: MutexGuard<'q, QueuedWork>,
        patience: Duration,
        goes_on: impl Fn(&QueuedWork) -> bool,
    ) -> MutexGuard<'q, QueuedWork> {
        let goes_on = |waiting: &mut QueuedWork| !waiting.is_closed && goes_on(waiting);
        let waited = self.bell.wait_timeout_while(waiting, patience, goes_on);
        waited.unpoisoned().0
    }

    /// Whether the waiting work must not wait for more.
    #[cfg(feature = "simulation")]
    pub(super) fn is_urgent(&self) -> bool {
        let waiting = self.lock();
        waiting.is_urgent || waiting.is_closed
    }

    #[cfg(feature = "simulation")]
    pub(super) fn is_empty(&self) -> bool {
        self.lock().work.is_empty()
    }

    /// Lets the thread end after it has finished the waiting work.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.bell.notify_one();
    }

    /// Called when the thread has ended. Drops the waiting work, so that callers don't wait for an answer.
    pub(super) fn abandon(&self) {
        let mut waiting = self.lock();
        waiting.is_closed = true;
        waiting.work.clear();
    }

    /// Whether the thread has ended, or is about to.
    pub(super) fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    fn lock(&self) -> MutexGuard<'_, QueuedWork> {
        self.waiting.lock().unpoisoned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_items_are_written_without_a_wait() {
        let queue = WorkQueue::default();
        let add = || queue.pass(queue.new_copy(), Sequence(1));

        (0..GATHERED_ITEMS_MAX).for_each(|_| add());
        assert!(!queue.lock().is_urgent);
        add();
        assert!(queue.lock().is_urgent);
    }

    #[test]
    fn events_are_gathered_longer_only_while_checkpoints_are_late_and_nothing_else_happens() {
        let queue = WorkQueue::default();
        let time_after = |pause| queue.gathering_time(&mut queue.lock(), Instant::now() + pause);
        assert_eq!(time_after(Duration::ZERO), GATHERED_FOR);

        queue.has_late_checkpoints.store(true, Relaxed);
        queue.pass(GuildCopyId::NONE, Sequence(1));
        assert_eq!(time_after(Duration::ZERO), GATHERED_CALMLY_FOR);

        queue.push(GuildCopyId::NONE, GuildCopyWork::Close);
        assert!(queue.lock().is_urgent, "it must not wait behind the events");
        assert_eq!(
            [Duration::ZERO, HURRIED_FOR].map(time_after),
            [GATHERED_FOR, GATHERED_CALMLY_FOR]
        );
    }

    #[test]
    fn the_thread_is_behind_until_it_has_written_a_large_backlog() {
        let queue = WorkQueue::default();
        let is_behind = || queue.behind_since.borrow().is_some();
        let add = |bytes| {
            queue.push(GuildCopyId::NONE, GuildCopyWork::Fill(Fill::Guild("x".repeat(bytes))))
        };

        add(BEHIND_BYTES);
        assert!(!is_behind());
        add(1);
        queue.next(Duration::ZERO);
        assert!(is_behind(), "the work is only taken");
        queue.next(Duration::ZERO);
        assert!(!is_behind());
    }

    #[test]
    fn items_without_a_payload_do_not_pile_up_and_stay_in_their_session() {
        let queue = WorkQueue::default();
        let copies = [queue.new_copy(), queue.new_copy()];

        for sequence in (1..=10_000).map(Sequence) {
            queue.pass(copies[0], sequence);
            queue.push(copies[1], GuildCopyWork::Miss(sequence));
        }
        queue.push(copies[0], GuildCopyWork::Begin(SessionId("next".to_owned())));
        queue.pass(copies[0], Sequence(1));

        assert!(matches!(
            queue.next(Duration::ZERO).unwrap()[UNMERGED_ITEMS_MAX..],
            [
                (_, GuildCopyWork::Pass(Sequence(10_000))),
                (_, GuildCopyWork::Begin(_)),
                (_, GuildCopyWork::Pass(Sequence(1))),
                (_, GuildCopyWork::Miss(Sequence(10_000))),
            ]
        ));
    }
}
