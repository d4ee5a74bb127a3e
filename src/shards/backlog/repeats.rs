//! Under `--repeats off`, keeps from a process the events that an earlier one may have read. Pure.
//!
//! These are the unhandled events that this owner has sent, and those that Discord replays after a failover. If the entry
//! node has outlived the failover, it tells which of the replayed events it has written, and the others are kept.
//!
//! Changes of guilds are sent in order, so the dropped ones come before all that still wait. The guilds that the next
//! process gets therefore contain them.

use super::{
    Needs, Subscribe, SubscribeRefusal,
    entry::{Entry, Stage},
    queue::{DropReason, EventQueue},
    shard::ShardBacklog,
};
use crate::base::model::{Checkpoint, Sequence};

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

    /// The event that must have come before a new process can be shown its guilds. `None` if events may repeat.
    pub(super) fn replayed(&self) -> Option<Checkpoint> {
        Some(self.queues.values().next()?.without_repeats?.replayed)
    }
}

impl EventQueue {
    /// Drops the events that an earlier process may have read, unless the subscription continues a session.
    pub(super) fn drop_repeats(&mut self, subscribe: Subscribe) -> Result<(), SubscribeRefusal> {
        let Some(earlier) = self.without_repeats else { return Ok(()) };
        let Subscribe { claim, needs, written, .. } = subscribe;
        if needs == Needs::Nothing || written != Checkpoint::default() {
            self.note_written(written);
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
        for at in 0..self.entries.len() {
            if is_repeat(&self.entries[at]) {
                self.discard(at, DropReason::Repeat);
            }
        }
        Ok(())
    }

    /// An entry node has written no event after this one.
    pub(super) fn note_written(&mut self, written: Checkpoint) {
        self.without_repeats.iter_mut().for_each(|it| it.written = Some(written));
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
