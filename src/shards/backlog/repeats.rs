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
    Needs, SentMarks, Subscribe, SubscribeRefusal,
    entry::{Entry, Stage},
    queue::{DropReason, EventQueue},
    shard::{Run, ShardBacklog},
};
use apolo_base::model::{Checkpoint, Epoch, Sequence};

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

/// How far a process may have got a queue's events from an earlier owner.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlierDelivery {
    /// The end of Discord's replay. Until that is known, it is the end of the session.
    pub(super) replayed: Checkpoint,
    /// The last event that was written to a process, if its entry node has said so.
    pub(super) written: Option<Checkpoint>,
}

impl ShardBacklog {
    /// Forbids repeats in a new backlog, which starts after `start`. Call [`Self::note_replay`] next.
    pub(super) fn forbid_repeats(&mut self, start: Checkpoint) {
        let replayed = Checkpoint { sequence: Sequence(u64::MAX), ..start };
        let earlier = Some(EarlierDelivery { replayed, written: None });
        self.queues.values_mut().for_each(|queue| queue.without_repeats = earlier);
    }

    /// No earlier owner has delivered an event after this one.
    pub(super) fn note_replay(&mut self, last: Checkpoint) {
        let all = self.queues.values_mut().filter_map(|queue| queue.without_repeats.as_mut());
        all.filter(|it| it.replayed.session == last.session).for_each(|it| it.replayed = last);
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
        Some(self.queues.values().next()?.without_repeats?.replayed)
    }
}

impl EventQueue {
    /// Drops the events that an earlier process may have read, unless the subscription continues a session with its guilds.
    pub(super) fn drop_repeats(&mut self, subscribe: Subscribe) -> Result<(), SubscribeRefusal> {
        let Some(earlier) = self.without_repeats else { return Ok(()) };
        let Subscribe { claim, needs, written, .. } = subscribe;
        if needs == Needs::Nothing || needs == Needs::List && written != Checkpoint::default() {
            self.note_written(claim, written);
            return Ok(());
        }
        if claim == self.last_claim {
            return Ok(());
        }
        let last = earlier.written.map_or(earlier.replayed, |it| it.min(earlier.replayed));
        let is_repeat = |it: &Entry| {
            it.is_open() && !it.is_lent() && (it.stage == Stage::Sent || it.position <= last)
        };
        // A process that resumes its session keeps its cache, which may or may not have these changes.
        if needs == Needs::List
            && self.entries.iter().any(|it| is_repeat(it) && it.kind.changes_guilds())
        {
            return Err(SubscribeRefusal::Gap);
        }
        for at in self.after(written)..self.entries.len() {
            if is_repeat(&self.entries[at]) {
                self.discard(at, DropReason::Repeat);
            }
        }
        Ok(())
    }

    /// Whether no process has got any of the later events that the next owner must deliver.
    fn is_unread_after(&self, checkpoint: Checkpoint) -> bool {
        let is_unread = |it: &Entry| it.stage == Stage::Waiting && it.may_be_held;
        self.unhandled().filter(|it| *it > checkpoint).all(|position| {
            let at = self.entries.binary_search_by_key(&position, |it| it.position);
            at.is_ok_and(|at| is_unread(&self.entries[at]))
        })
    }

    /// The entry node of a claim has written no event after this one. That says nothing of a later claim's process.
    pub(super) fn note_written(&mut self, claim: Epoch, written: Checkpoint) {
        if claim >= self.committed_claim {
            self.without_repeats.iter_mut().for_each(|it| it.written = Some(written));
        }
    }

    /// Takes back an event that an old process has not acknowledged. Call [`Self::pop_closed`] afterwards.
    pub(super) fn take_back_lent(&mut self, at: usize) {
        if self.without_repeats.is_some() {
            self.discard(at, DropReason::Repeat);
        } else {
            self.entries[at].stage = Stage::Waiting;
            self.entries[at].may_be_held = false;
        }
    }
}
