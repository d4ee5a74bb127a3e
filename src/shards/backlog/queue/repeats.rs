//! Drops the events that an earlier process may have read, under `--repeats off`.
//!
//! An unhandled event usually comes again, so a bot may answer it twice. With repeats off, the bot would rather lose the
//! event. This includes Discord's replay after a move of the shard, which the earlier owner may have delivered.

use super::{DropReason, EventQueue};
use crate::backlog::{
    Needs, Subscribe, SubscribeRefusal,
    entry::{Entry, EntryKind, Stage},
};
use apolo_base::model::{Checkpoint, Epoch, Sequence};

/// How far a process may have got a queue's events from an earlier owner.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlierDelivery {
    /// The end of Discord's replay. Until that is known, it is the end of the session.
    replayed: Checkpoint,
    /// The last event that was written to a process, if its entry node has said so.
    written: Option<Checkpoint>,
}

impl EarlierDelivery {
    /// The last event that a process may have got.
    fn last(self) -> Checkpoint {
        self.written.map_or(self.replayed, |written| written.min(self.replayed))
    }

    /// Whether an event still waits, although a process may have read it.
    fn doubts(self, entry: &Entry) -> bool {
        let may_be_read = entry.stage == Stage::Sent || entry.position <= self.last();
        entry.is_open() && !entry.is_lent() && may_be_read
    }
}

impl EventQueue {
    /// An earlier owner may have delivered any event of this session.
    pub(in crate::backlog) const fn forbid_repeats(&mut self, start: Checkpoint) {
        let replayed = Checkpoint { sequence: Sequence(u64::MAX), ..start };
        self.without_repeats = Some(EarlierDelivery { replayed, written: None });
    }

    /// No earlier owner has delivered an event after this one.
    pub(in crate::backlog) fn note_replay(&mut self, last: Checkpoint) {
        if let Some(earlier) = &mut self.without_repeats
            && earlier.replayed.session == last.session
        {
            earlier.replayed = last;
        }
    }

    pub(in crate::backlog) fn replayed(&self) -> Option<Checkpoint> {
        Some(self.without_repeats?.replayed)
    }

    /// Drops the events that an earlier process may have read. Nothing is dropped for the same claim, or for a process
    /// that keeps its guilds and whose entry node knows what was written. Refuses a resuming process that would lose a
    /// change.
    pub(in crate::backlog) fn drop_repeats(
        &mut self,
        subscribe: Subscribe,
    ) -> Result<(), SubscribeRefusal> {
        let Some(earlier) = self.without_repeats else { return Ok(()) };
        let Subscribe { claim, needs, written, .. } = subscribe;
        if needs == Needs::Nothing || needs == Needs::List && written != Checkpoint::default() {
            self.note_written(claim, written);
            return Ok(());
        }
        if claim == self.claim.subscribed {
            return Ok(());
        }
        // A process that resumes its session keeps its cache, which may or may not have these changes.
        if needs == Needs::List
            && self.entries.iter().any(|entry| earlier.doubts(entry) && entry.kind.changes_guilds())
        {
            return Err(SubscribeRefusal::Gap);
        }
        for at in self.after(written)..self.entries.len() {
            if earlier.doubts(&self.entries[at]) {
                self.discard(at, DropReason::Repeat);
            }
        }
        Ok(())
    }

    /// Drops the events in doubt without waiting for the next process, unless one may still continue with them.
    pub(in crate::backlog) fn drop_doubted(&mut self) {
        let Some(earlier) = self.without_repeats else { return };
        if self.claim.may_continue || self.reader.is_some() || self.predecessor.is_some() {
            return;
        }
        for at in 0..self.entries.len() {
            let entry = &self.entries[at];
            if earlier.doubts(entry) {
                if entry.kind.changes_guilds() {
                    self.gap.until = self.gap.until.max(Some(entry.position));
                }
                self.discard(at, DropReason::Repeat);
            }
        }
        self.pop_closed();
    }

    /// Whether the shard's next owner must skip this event, even if it was not handled.
    pub(super) fn must_not_repeat(&self, entry: &Entry) -> bool {
        self.without_repeats.is_some() && !self.is_unread(entry)
    }

    fn is_unread(&self, entry: &Entry) -> bool {
        let is_inherited =
            self.without_repeats.is_some_and(|earlier| entry.position <= earlier.last());
        entry.stage == Stage::Waiting && entry.may_be_held && !is_inherited
    }

    /// Whether no process has got any of the later events that the next owner must deliver.
    pub(in crate::backlog) fn is_unread_after(&self, checkpoint: Checkpoint) -> bool {
        self.unhandled().filter(|position| *position > checkpoint).all(|position| {
            match self.entries.binary_search_by_key(&position, |entry| entry.position) {
                Ok(at) => self.is_unread(&self.entries[at]),
                // Without repeats, only unread events are kept as missed.
                Err(_) => self.without_repeats.is_some(),
            }
        })
    }

    /// Records that the entry node of `claim` has written no event after `written`. The report of an outdated claim is
    /// ignored, because a later claim's process may have got more.
    pub(in crate::backlog) fn note_written(&mut self, claim: Epoch, written: Checkpoint) {
        if claim >= self.claim.committed
            && let Some(earlier) = &mut self.without_repeats
        {
            earlier.written = Some(written);
        }
    }

    /// Takes back an event that an old process has not acknowledged. Call [`Self::pop_closed`] afterwards.
    pub(in crate::backlog) fn take_back_lent(&mut self, at: usize) {
        if self.without_repeats.is_some() {
            self.discard(at, DropReason::Repeat);
        } else if self.entries[at].kind == EntryKind::Interaction {
            // The old process may have run its handler.
            self.discard(at, DropReason::Interaction);
        } else {
            self.entries[at].stage = Stage::Waiting;
            self.entries[at].may_be_held = false;
        }
    }
}
