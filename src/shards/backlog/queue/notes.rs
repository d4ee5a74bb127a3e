//! A queue's part in the note for the shard's next owner.
//!
//! A queue is only in memory, so a move of the shard loses the events that Discord can't repeat. To keep that loss from
//! being silent, the owner commits a **note** of the queues that are behind. The next owner counts the lost events from
//! the note, and knows that their process has a gap.

use tokio::time::Instant;

use super::{DropReason, EventQueue, flow::STUCK_AFTER};
use apolo_base::model::{Checkpoint, Sequence, SessionNumber};

/// What this owner's note says about a queue, and what is left to settle from the last owner's note.
#[derive(Debug, Default)]
pub(super) struct NoteProgress {
    /// Whether the cluster knows that this queue is behind, so that the checkpoint may pass its unwritten events.
    is_committed: bool,
    /// Whether the note includes the written events, because their process is stuck and its entry node is this one.
    includes_written: bool,
    /// How many events of the last owner's note are not counted as dropped, because the replay should bring them.
    pub(super) expected_repeats: u64,
}

impl EventQueue {
    /// The event before the first unwritten event, where the checkpoint waits. `None` if no such event waits, or if a
    /// note has told the cluster that the events may be lost.
    pub(in crate::backlog) fn unnoted_after(&self, session: SessionNumber) -> Option<Sequence> {
        if self.note.is_committed {
            None
        } else {
            self.waits_at(session, self.left_to_entry_node())
        }
    }

    /// The number of events that are lost if the next owner resumes at `counted`, including the `held` commands.
    ///
    /// A note takes time to commit, so `far` looks ahead of the checkpoint. Returns `None` if the queue needs no note: its
    /// events up to `far` are written, no command is held, and no process that may resume needs its guilds anew.
    pub(in crate::backlog) fn note(
        &mut self,
        counted: Checkpoint,
        far: Checkpoint,
        held: usize,
    ) -> Option<usize> {
        let unwritten = self.after(self.left_to_entry_node());
        if held > 0 || unwritten < self.after(far) || self.claim.is_resumable && self.owes_guilds()
        {
            let lost = self.entries.range(unwritten..self.after(counted).max(unwritten));
            return Some(lost.filter(|entry| entry.is_open()).count() + held);
        }
        self.note.is_committed = false;
        None
    }

    /// An entry node counts the written events that a move loses, but can't if it is this node, and is lost with the
    /// shard. So if the entry node `is_here` and its process is stuck, the note includes the written events.
    pub(in crate::backlog) fn follow_entry_node(&mut self, is_here: bool, now: Instant) {
        let is_stuck = self.entries.front().is_some_and(|oldest| now >= oldest.at + STUCK_AFTER);
        self.note.includes_written = is_here && is_stuck;
    }

    /// The shard stops in an orderly way, so each entry node can count what it has written.
    pub(in crate::backlog) const fn leave_written_to_entry_node(&mut self) {
        self.note.includes_written = false;
    }

    /// The cluster has committed a note that names this queue.
    pub(in crate::backlog) const fn noted(&mut self) {
        self.note.is_committed = true;
    }

    /// The events up to `last` were lost with the shard's last owner.
    pub(in crate::backlog) const fn inherit_gap(&mut self, last: Checkpoint) {
        self.gap.until = Some(last);
    }

    /// Counts the last owner's `events`, except for those that the replay will probably bring again.
    pub(in crate::backlog) fn inherit_loss(&mut self, events: u64, repeated: u64) {
        self.note.expected_repeats += repeated.min(events);
        if events > repeated {
            self.count_dropped(DropReason::Moved, events - repeated);
        }
    }

    /// Counts the events that the replay has not brought again after all.
    pub(in crate::backlog) fn settle_loss(&mut self) {
        let missing = std::mem::take(&mut self.note.expected_repeats);
        self.inherit_loss(missing, 0);
    }

    /// The last event that needs no note, because the entry node counts it if it is lost.
    fn left_to_entry_node(&self) -> Checkpoint {
        if self.note.includes_written { Checkpoint::default() } else { self.written }
    }
}
