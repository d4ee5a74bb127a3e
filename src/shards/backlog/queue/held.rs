//! Finds the interactions that may be held for the next process.
//!
//! An interaction expires after three seconds, and a restart often takes longer. Under `--hold-commands`, the queue
//! offers such interactions to be held. An interaction that a process may have got is never offered, as it may have an
//! answer.

use tokio::time::Instant;

use super::{EventQueue, send::ReaderId};
use crate::backlog::entry::{Entry, EntryKind, Stage};
use crate::held::{HELD_BEFORE, Offer, WaitingCommand};
use apolo_base::model::Checkpoint;

impl EventQueue {
    /// Offers `take` each interaction that no process has had, and that was younger than `HELD_BEFORE` at `since`. Discord
    /// would refuse to defer an older one. If `take` returns `None`, a later call may offer that interaction again.
    pub(in crate::backlog) fn offer(
        &mut self,
        since: Instant,
        mut take: impl FnMut(WaitingCommand) -> Option<Offer>,
    ) {
        let from = self.entries.partition_point(|entry| since >= entry.at + HELD_BEFORE);
        for index in from..self.entries.len() {
            let entry = &mut self.entries[index];
            let Entry { position, guild, at, kind, stage, .. } = *entry;
            let is_unsent = (kind, stage) == (EntryKind::Interaction, Stage::Waiting);
            let raw = if is_unsent && entry.may_be_held { entry.raw.clone() } else { None };
            match raw.and_then(|raw| take(WaitingCommand { position, guild, raw, at })) {
                Some(Offer::Taken) => {
                    // Counts as sent, so that the shard's next owner skips the interaction.
                    entry.stage = Stage::Sent;
                    self.close(index);
                }
                Some(Offer::Declined) => entry.may_be_held = false,
                None => {}
            }
        }
        self.pop_closed();
    }

    /// Records whether a process is connected. Returns since when no process has got events, or `None` if one gets them.
    pub(in crate::backlog) fn unserved_since(
        &mut self,
        is_connected: bool,
        now: Instant,
    ) -> Option<Instant> {
        // A hung process counts as served until it is given up. Otherwise it would seem to be away for so long that no
        // command would be held during its restart.
        if is_connected && (self.has_begun() || self.claim.is_resumable) {
            self.served_at = now;
        }
        (!is_connected || !self.has_begun()).then_some(self.served_at)
    }

    /// The process is ending or stalled, so its entry node returns these unwritten interactions. They wait again, and the
    /// reader gets no more events. Returns `false` if the subscription has ended.
    pub(in crate::backlog) fn give_back(&mut self, id: ReaderId, events: &[Checkpoint]) -> bool {
        let Some(reader) = self.reader.as_mut().filter(|reader| reader.id == id) else {
            return false;
        };
        reader.is_started = false;
        for position in events {
            let at = self.entries.binary_search_by_key(position, |entry| entry.position);
            if let Some(at) = at.ok().filter(|at| self.entries[*at].stage == Stage::Sent) {
                self.entries[at].stage = Stage::Waiting;
            }
        }
        true
    }
}
