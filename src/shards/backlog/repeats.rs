//! Under `--repeats off`, keeps from a process the events that an earlier one may have read. Pure.
//!
//! These are the unhandled events that this owner has sent, and those that Discord replays after a failover. If the entry
//! node has outlived the failover, it tells which of the replayed events it has written, and the others are kept.
//! So are those that came after the bot's end (`doubt`), and those after the mark of a single node (`marks`). A shard that
//! stops in an orderly way drops its events in doubt, and tells the next owner that no process has got the others.
//!
//! Changes of guilds are sent in order, so the dropped ones come before all that still wait. The guilds that the next
//! process gets therefore contain them.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use tokio::time::Instant;

use super::{
    SentMarks, ServedTimes,
    doubt::{DoubtEnd, made_at},
    queue::EventQueue,
    shard::{Run, ShardBacklog},
};
use apolo_base::model::{Checkpoint, Sequence, UnixMillis};

/// What a node's backlogs need under `--repeats off`.
#[derive(Debug)]
pub struct WithoutRepeats {
    pub marks: Arc<SentMarks>,
    pub served: Mutex<ServedTimes>,
}

/// Tells whether events may also have gone to consumers. For those, the next owner must mark its repeats.
pub struct ConsumerHistory(pub Box<dyn Fn() -> bool + Send + Sync>);

/// How far the doubt about a shard's replay reaches at most.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum DoubtLimit {
    /// Events may repeat.
    #[default]
    Unused,
    /// No event so far was made after this time.
    Time(UnixMillis),
    Event(Checkpoint),
}

impl fmt::Debug for ConsumerHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerHistory").finish_non_exhaustive()
    }
}

impl ShardBacklog {
    /// Forbids repeats in a new backlog. Call [`Self::note_replay`] next.
    pub(super) fn forbid_repeats(&mut self, end: DoubtEnd) {
        let start = self.taken;
        self.queues.values_mut().for_each(|queue| queue.forbid_repeats(start));
        match end {
            DoubtEnd::AtStart => self.end_doubt(),
            DoubtEnd::After(time) => self.doubt_limit = DoubtLimit::Time(time),
        }
    }

    /// Looks at the time of an event, before that is taken.
    pub(super) fn follow_doubt(&mut self, name: &str, payload: &str) {
        if let DoubtLimit::Time(limit) = self.doubt_limit
            && made_at(name, payload).is_some_and(|made| made > limit)
        {
            self.end_doubt();
        }
    }

    /// No event is in doubt that is not taken yet.
    fn end_doubt(&mut self) {
        self.doubt_limit = DoubtLimit::Event(self.taken);
        if let Some(replayed) = self.replayed() {
            self.note_replay(replayed);
        }
    }

    /// No earlier owner has delivered an event after this one.
    pub(super) fn note_replay(&mut self, mut last: Checkpoint) {
        if let DoubtLimit::Event(limit) = self.doubt_limit {
            last = last.min(limit);
        }
        self.queues.values_mut().for_each(|queue| queue.note_replay(last));
    }

    /// The next owner of a stopping shard could not tell the events in doubt from those that have only waited.
    pub(super) fn drop_doubted(&mut self) {
        if self.has_taken_doubted() && self.former.is_empty() {
            self.queues.values_mut().for_each(EventQueue::drop_doubted);
        }
    }

    fn has_taken_doubted(&self) -> bool {
        self.replayed().is_none_or(|last| last <= self.taken)
    }

    /// Ends the backlog. Returns the events after `checkpoint` that are done with, unless a process may have read another.
    pub(super) fn end_unread(
        &mut self,
        checkpoint: Sequence,
        now: Instant,
    ) -> Option<Vec<Sequence>> {
        self.end(now);
        let knows_all =
            self.is_serving && self.run != Run::Freed && *self.recent.front()? <= checkpoint;
        let after = Checkpoint { sequence: checkpoint, ..self.taken };
        let is_unread = self.queues.values().all(|queue| queue.is_unread_after(after));
        (knows_all && is_unread && self.has_taken_doubted()).then(|| self.handled_early(checkpoint))
    }

    /// The event that must have come before a new process can be shown its guilds. `None` if events may repeat.
    pub(super) fn replayed(&self) -> Option<Checkpoint> {
        self.queues.values().next()?.replayed()
    }
}
