//! The events that one shard has for one bot shard, until they are acknowledged or dropped.
//!
//! Discord goes on sending events while the bot restarts. So the shard's owner keeps each event in a queue until a
//! process has handled it. The process with the claim subscribes through its entry node, and is the queue's **reader**.
//!
//! In a deploy:
//!
//! 1. The old process releases its subscription, and assists as the **predecessor**: `send` lends it the events that
//!    change no guild. `missed` begins to keep the changes of guilds, in case the old process must return.
//! 2. The new process subscribes. `opening` finds the state in which each guild must be shown to that process.
//! 3. The new process starts. `send` relieves the predecessor, and sends the remaining events in order. If the deploy
//!    changes the number of bot shards, `former` does the lending instead.
//!
//! After a crash:
//!
//! 1. The subscription ends, and the events stay. `send` counts the crash against the written, unhandled events, and two
//!    crashes make them suspects. `held` offers waiting interactions to be held.
//! 2. The next process subscribes. `opening` lets unhandled events be sent again, but not interactions that were sent, or
//!    events on which three processes have crashed. Under `--repeats off`, `repeats` drops all that may have been read.
//! 3. `send` sends suspected events in small groups, so that another crash costs only one group.
//!
//! Throughout, `flow` follows the claim and judges whether the reader keeps up. `notes` counts what a move of the shard
//! would lose. `gap` is what a process lacks, `crashes` is what crashes have shown, and `drops` has the counts of losses.

mod crashes;
mod drops;
mod flow;
mod former;
mod gap;
mod held;
mod missed;
mod notes;
mod opening;
mod repeats;
mod send;

use std::collections::VecDeque;

use tokio::time::Instant;

use super::{
    Acknowledgement, Delivery,
    entry::{Entry, EntryKind, Stage},
    shard::RECENT_MAX,
};
use apolo_base::model::{BotShard, Checkpoint, Epoch, Sequence, SessionNumber};
use apolo_discord::gateway::Interactions;
use crashes::CrashHistory;
pub use drops::DropReason;
pub(super) use drops::UnreportedDrops;
use flow::KnownClaim;
pub(super) use former::FormerProcess;
use gap::Gap;
use missed::KeptChanges;
use notes::NoteProgress;
pub(crate) use opening::Opening;
pub use opening::SubscribeRefusal;
use repeats::EarlierDelivery;
pub(super) use send::ReaderId;
pub(crate) use send::Sink;
use send::{Predecessor, Reader};

/// The events that one shard has for one bot shard, and the processes that get them.
#[derive(Debug)]
pub(super) struct EventQueue {
    bot_shard: BotShard,

    // The events, and how far they have come.
    /// The events in order. An entry is open while it has its payload. The first entry is always open.
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Events up to this one have been written to a process that is still there.
    written: Checkpoint,
    /// Events up to this one are handled, even if Discord has not repeated them here yet.
    handled: Checkpoint,

    // The processes that get the events.
    claim: KnownClaim,
    /// The subscription of the process that has the claim.
    reader: Option<Reader>,
    predecessor: Option<Predecessor>,
    kept_changes: Option<KeptChanges>,
    /// The last subscription whose process was shown the guilds, here or by the shard's earlier owner. That process has them
    /// without the waiting changes, and still needs those. So acknowledgements of earlier subscriptions go to
    /// `acknowledge_late`.
    last_shown: ReaderId,
    /// When the reader last made progress, or had nothing to do.
    heard: Instant,
    /// When a process last got its events. This is known only under `--hold-commands`.
    served_at: Instant,

    // The limits on what is sent.
    /// Whether nothing is sent, because the node has no lease.
    is_paused: bool,
    crashes: CrashHistory,
    /// Set under `--repeats off`.
    without_repeats: Option<EarlierDelivery>,

    // The events that are lost, or may be lost.
    gap: Gap,
    note: NoteProgress,
    dropped: UnreportedDrops,
}

impl EventQueue {
    pub(super) fn new(bot_shard: BotShard, now: Instant) -> Self {
        Self {
            bot_shard,
            entries: VecDeque::new(),
            bytes: 0,
            written: Checkpoint::default(),
            handled: Checkpoint::default(),
            claim: KnownClaim::default(),
            reader: None,
            predecessor: None,
            kept_changes: None,
            last_shown: ReaderId(0),
            heard: now,
            served_at: now,
            is_paused: false,
            crashes: CrashHistory::default(),
            without_repeats: None,
            gap: Gap::default(),
            note: NoteProgress::default(),
            dropped: UnreportedDrops::default(),
        }
    }

    pub(super) const fn bot_shard(&self) -> BotShard {
        self.bot_shard
    }

    pub(super) fn events(&self) -> usize {
        self.entries.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The position of the oldest event, and when it has arrived.
    pub(super) fn oldest(&self) -> Option<(Checkpoint, Instant)> {
        self.entries.front().map(|entry| (entry.position, entry.at))
    }

    pub(super) const fn handled(&self) -> Checkpoint {
        self.handled
    }

    pub(super) const fn last_claim(&self) -> Epoch {
        self.claim.subscribed
    }

    /// Whether a process has its guilds, and gets the events.
    pub(super) fn has_begun(&self) -> bool {
        self.reader.as_ref().is_some_and(|reader| reader.is_started)
    }

    pub(super) fn tell_reader(&self, delivery: Delivery) {
        if let Some(reader) = &self.reader {
            (reader.sink)(delivery);
        }
    }

    pub(super) fn note_incomplete_guilds(&mut self, id: ReaderId) {
        self.gap.got_incomplete_guilds |=
            self.reader.as_ref().is_some_and(|reader| reader.id == id);
        self.kept_changes = None;
    }

    pub(super) fn take_dropped(&mut self) -> UnreportedDrops {
        std::mem::take(&mut self.dropped)
    }

    #[cfg(test)]
    pub(super) const fn dropped(&self) -> &UnreportedDrops {
        &self.dropped
    }

    #[cfg(test)]
    pub(super) const fn set_committed_claim(&mut self, claim: Epoch) {
        self.claim.committed = claim;
    }

    /// Ends the queue, and returns its events. `heir` takes over the counts of dropped events that are not reported yet.
    pub(super) fn dissolve(self, heir: Option<&mut Self>) -> VecDeque<Entry> {
        if let Some(heir) = heir {
            heir.dropped.counts.extend(self.dropped.counts);
            heir.dropped.maybe_answered.extend(self.dropped.maybe_answered);
        }
        self.entries
    }

    pub(super) fn free(&mut self) {
        self.entries = VecDeque::new();
        self.bytes = 0;
        self.kept_changes = None;
    }

    /// Whether the events are pinned: a process's cache depends on each event, so none may be dropped.
    pub(super) const fn is_pinned(&self) -> bool {
        self.reader.is_some() || self.claim.is_resumable && self.gap.until.is_none()
    }

    /// Whether the process lacks something that a RESUME would not bring.
    pub(super) const fn owes_guilds(&self) -> bool {
        self.gap.until.is_some() || self.gap.got_incomplete_guilds
    }

    /// Adds an event, and sends what may be sent.
    pub(super) fn push(&mut self, mut entry: Entry, now: Instant) {
        if !matches!(entry.kind, EntryKind::Ready | EntryKind::Whole) {
            self.note.expected_repeats = self.note.expected_repeats.saturating_sub(1);
        }
        self.keep_change(&entry);
        if entry.position <= self.handled {
            return;
        }
        if self.entries.is_empty() {
            self.heard = now;
        }
        if matches!(entry.kind, EntryKind::Ready | EntryKind::Whole) && !self.is_pinned() {
            // The next process gets these from the guild copy. The entry only marks earlier changes as superseded.
            entry.raw = None;
            self.gap.until = Some(entry.position);
        }
        let is_interaction = entry.kind == EntryKind::Interaction;
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
        self.pop_closed();
        self.send(now);
        if is_interaction {
            self.send_interactions(self.entries.len().saturating_sub(1), now);
        }
    }

    /// Removes the events that a process has handled.
    pub(super) fn acknowledge(&mut self, acknowledgement: &Acknowledgement) {
        self.handled = self.handled.max(acknowledgement.handled);
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.position <= self.handled) {
            self.bytes -= entry.bytes();
        }
        for single in &acknowledgement.singles {
            if let Ok(at) = self.entries.binary_search_by_key(single, |entry| entry.position) {
                self.close(at);
            }
        }
        self.pop_closed();
    }

    /// Takes the acknowledgement of a replaced process. Its successor has been shown the guilds without the waiting
    /// changes, and still needs those. So `handled` removes only the events that change no guild.
    pub(super) fn acknowledge_late(&mut self, acknowledgement: &Acknowledgement) {
        let handled = self.entries.range(..self.after(acknowledgement.handled));
        let mut singles: Vec<_> = handled
            .filter(|entry| !entry.kind.changes_guilds())
            .map(|entry| entry.position)
            .collect();
        singles.extend(&acknowledgement.singles);
        self.acknowledge(&Acknowledgement { singles, ..Acknowledgement::default() });
    }

    /// Drops the oldest event.
    pub(super) fn drop_oldest(&mut self, reason: DropReason) {
        let Some(oldest) = self.entries.front_mut() else { return };
        self.gap.until = self.gap.until.max(Some(oldest.position));
        // No process has handled the event, even if it was sent, so `pop_closed` must see it as waiting. `may_be_held` still
        // tells `repeats` whether a process may have read it.
        oldest.may_be_held &= oldest.stage == Stage::Waiting;
        oldest.stage = Stage::Waiting;
        self.discard(0, reason);
        self.pop_closed();
    }

    /// A process that reads nothing must not block the shard. Ends its subscription, so that its events may be dropped.
    pub(super) fn overrun(&mut self) {
        self.gap.until = self.gap.until.max(self.entries.back().map(|newest| newest.position));
        self.lose_reader(Delivery::Overrun);
    }

    /// Closes an entry that no process has handled, and counts it as dropped. READY, whole guilds and answers to requests
    /// are not counted. An interaction that may have an answer goes to `maybe_answered` instead.
    pub(super) fn discard(&mut self, at: usize, reason: DropReason) {
        let entry = &self.entries[at];
        let counts_as_loss =
            !matches!(entry.kind, EntryKind::Ready | EntryKind::Whole | EntryKind::Answer);
        let may_be_answered = entry.kind == EntryKind::Interaction
            && matches!(reason, DropReason::Interaction | DropReason::Repeat);
        if may_be_answered
            && let Some(raw) = &entry.raw
            && let Some(id) = Interactions::id_in(raw)
        {
            self.dropped.maybe_answered.push((reason, id));
        } else if entry.is_open() && counts_as_loss {
            self.count_dropped(reason, 1);
        }
        self.close(at);
    }

    /// Frees an entry's payload. Call [`Self::pop_closed`] afterwards.
    pub(super) fn close(&mut self, at: usize) {
        let entry = &mut self.entries[at];
        self.bytes -= entry.bytes();
        entry.raw = None;
    }

    /// Removes the closed entries at the front. During a gap, it remembers those that the shard's next owner must not skip:
    /// unsent events, and changes of guilds, which a process needs in order.
    pub(super) fn pop_closed(&mut self) {
        while let Some(entry) = self.entries.pop_front_if(|entry| !entry.is_open()) {
            let is_missed = entry.stage == Stage::Waiting || !entry.may_be_skipped();
            if self.gap.until.is_some() && is_missed && !self.must_not_repeat(&entry) {
                if self.gap.missed.len() == RECENT_MAX {
                    self.gap.missed.pop_front();
                }
                self.gap.missed.push_back(entry.position);
            }
        }
    }

    /// The events that the next owner must deliver, if Discord repeats them.
    pub(super) fn unhandled(&self) -> impl Iterator<Item = Checkpoint> {
        let waiting =
            self.entries.iter().filter(|entry| entry.is_open() || !entry.may_be_skipped());
        let missed = self.gap.missed.iter().copied().filter(|position| *position > self.handled);
        missed.chain(waiting.map(|entry| entry.position))
    }

    pub(super) fn count_dropped(&mut self, reason: DropReason, events: u64) {
        match self.dropped.counts.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, sum)) => *sum += events,
            None => self.dropped.counts.push((reason, events)),
        }
    }

    /// The index of the first entry after this position.
    pub(super) fn after(&self, position: Checkpoint) -> usize {
        // While events flow, the answer is at one end. A search would miss the processor's cache at each step.
        let entries = &self.entries;
        let is_passed = |entry: &Entry| entry.position <= position;
        if !entries.front().is_some_and(is_passed) {
            return 0;
        }
        match entries.iter().rev().take(2).position(is_passed) {
            Some(later) => entries.len() - later,
            None => entries.partition_point(is_passed),
        }
    }

    /// The sequence number at which the checkpoint must wait: that of the event before the first entry after `position`.
    /// Entries from before `session` are passed over. `None` if there is no such entry.
    pub(super) fn waits_at(
        &self,
        session: SessionNumber,
        position: Checkpoint,
    ) -> Option<Sequence> {
        let mut from = self.after(position);
        if self.entries.get(from)?.position.session < session {
            from = self.entries.partition_point(|entry| entry.position.session < session);
        }
        self.entries.get(from).map(|entry| entry.previous)
    }
}
