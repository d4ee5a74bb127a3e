//! Under `--repeats off`, keeps from a process the events that an earlier one may have read. Pure.
//!
//! These are the unhandled events that this owner has sent, and those that Discord replays after a failover. If the entry
//! node has outlived the failover, it tells which of the replayed events it has written, and the others are kept.
//! So are those after the mark of a single node (`marks`), and all after an orderly stop at which none was in doubt.
//!
//! Changes of guilds are sent in order, so the dropped ones come before all that still wait. The guilds that the next
//! process gets therefore contain them.

use std::{fmt, sync::Arc};

use tokio::time::Instant;

use super::{
    SentMarks,
    shard::{Run, ShardBacklog},
};
use apolo_base::model::{Checkpoint, Sequence};

/// What a node's backlogs need under `--repeats off`.
pub struct WithoutRepeats {
    pub marks: Arc<SentMarks>,
    /// Whether events may also have gone to processes beside the node. For those, the next owner must mark its repeats.
    pub had_consumers: Box<dyn Fn() -> bool + Send + Sync>,
}

impl fmt::Debug for WithoutRepeats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WithoutRepeats").finish_non_exhaustive()
    }
}

impl ShardBacklog {
    /// Forbids repeats in a new backlog, which starts after `start`. Call [`Self::note_replay`] next.
    pub(super) fn forbid_repeats(&mut self, start: Checkpoint) {
        self.queues.values_mut().for_each(|queue| queue.forbid_repeats(start));
    }

    /// No earlier owner has delivered an event after this one.
    pub(super) fn note_replay(&mut self, last: Checkpoint) {
        self.queues.values_mut().for_each(|queue| queue.note_replay(last));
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
        (knows_all && is_unread).then(|| self.handled_early(checkpoint))
    }

    /// The event that must have come before a new process can be shown its guilds. `None` if events may repeat.
    pub(super) fn replayed(&self) -> Option<Checkpoint> {
        self.queues.values().next()?.replayed()
    }
}
