//! A queue's part in the note for the shard's next owner.

use super::{DropReason, EventQueue};
use apolo_base::model::{Checkpoint, Sequence, SessionNumber};

impl EventQueue {
    /// The event before the first unwritten one, unless the cluster knows that it may be lost.
    pub(in crate::backlog) fn unnoted_after(&self, session: SessionNumber) -> Option<Sequence> {
        if self.is_noted { None } else { self.waits_at(session, self.written) }
    }

    /// The number of events that a move at `counted` would lose, with the `held` commands. `None` if the queue has
    /// written its events up to `far`, and so needs no note any more.
    pub(in crate::backlog) fn note(
        &mut self,
        counted: Checkpoint,
        far: Checkpoint,
        held: usize,
    ) -> Option<usize> {
        let unwritten = self.after(self.written);
        if held > 0 || unwritten < self.after(far) || self.is_claimed && self.owes_guilds() {
            let lost = self.entries.range(unwritten..self.after(counted).max(unwritten));
            return Some(lost.filter(|entry| entry.is_open()).count() + held);
        }
        self.is_noted = false;
        None
    }

    /// The cluster has committed a note that names this queue.
    pub(in crate::backlog) const fn noted(&mut self) {
        self.is_noted = true;
    }

    /// The last owner has taken events up to this one with it.
    pub(in crate::backlog) const fn inherit_gap(&mut self, last: Checkpoint) {
        self.gap = Some(last);
    }

    /// Counts the last owner's `events`, except for those that the replay will probably bring again.
    pub(in crate::backlog) fn inherit_loss(&mut self, events: u64, repeated: u64) {
        self.expected_repeats += repeated.min(events);
        if events > repeated {
            self.count_dropped(DropReason::Moved, events - repeated);
        }
    }

    /// Counts the events that the replay has not brought again after all.
    pub(in crate::backlog) fn settle_loss(&mut self) {
        let missing = std::mem::take(&mut self.expected_repeats);
        self.inherit_loss(missing, 0);
    }
}
