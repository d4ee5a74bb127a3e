//! Keeps the changes of guilds for a process that has handed over, because it goes on if its successor fails.
//!
//! Guilds that come anew do not correct a library's members: discord.py keeps one who has left, and discord.js forgets
//! those that it has fetched. So the process gets the changes that its successor has handled, but no message or command.

use std::time::Duration;

use tokio::time::Instant;

use super::{EventQueue, send::Sink};
use crate::backlog::{
    Delivery, Needs, Subscribe,
    entry::{Entry, EntryKind},
};
use apolo_base::model::Checkpoint;
use apolo_consensus::state::claims::{ClaimRequest, Claims};

/// The memory for the changes of one queue, enough for about a thousand. All are sent at once, outside the window.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

/// How long the changes are kept. A deploy's trial ends sooner. The successor has handled each change already, so each
/// may cause a second welcome or goodbye.
const KEPT_FOR: Duration = Duration::from_mins(5);

/// All changes since a handover.
#[derive(Debug)]
pub(super) struct KeptChanges {
    /// The last event that the old process has handled.
    after: Checkpoint,
    since: Instant,
    entries: Vec<Entry>,
    bytes: usize,
}

impl KeptChanges {
    /// Keeps the entry if it is a change. Returns `false` if the kept changes can no longer replace loading the guilds
    /// anew.
    fn add(&mut self, entry: &Entry) -> bool {
        // Guilds that come anew would bring the presences too.
        let is_change = entry.kind.changes_guilds() || entry.name.as_str() == "PRESENCE_UPDATE";
        if !is_change || entry.position <= self.after {
            return true;
        }
        self.bytes += entry.bytes();
        self.entries.push(entry.clone());
        let is_whole = entry.is_open() || !entry.kind.changes_guilds();
        // A new session at Discord brings all guilds anyway.
        is_whole && entry.kind != EntryKind::Ready && self.bytes <= KEPT_BYTES_MAX
    }
}

impl EventQueue {
    /// Begins to keep the changes, because the process has handed over.
    pub(super) fn keep_changes(&mut self, now: Instant) {
        let mut kept =
            KeptChanges { after: self.handled, since: now, entries: Vec::new(), bytes: 0 };
        let may_keep = self.without_repeats.is_none() && !self.owes_guilds();
        self.kept_changes =
            (may_keep && self.entries.iter().all(|entry| kept.add(entry))).then_some(kept);
    }

    pub(super) fn keep_change(&mut self, entry: &Entry) {
        self.kept_changes.take_if(|kept| !kept.add(entry));
    }

    /// The changes are useful only while the old process may return. Frees them after `KEPT_FOR`, or once the successor
    /// gets events and no old process waits as its fallback.
    pub(super) fn expire_changes(&mut self, claims: &Claims, now: Instant) {
        let Some(kept) = &self.kept_changes else { return };
        let mut waiting =
            claims.waiting().iter().filter(|claim| claim.request == ClaimRequest::Fallback);
        let has_successor = self.has_begun() && self.claim.committed == self.claim.subscribed;
        let is_alone =
            has_successor && !waiting.any(|claim| claim.process.bot_shard == self.bot_shard);
        if is_alone || now >= kept.since + KEPT_FOR {
            self.kept_changes = None;
        }
    }

    /// An old process returns with a new claim, because its successor has failed. Sends the changes that have left the
    /// queue since the handover. Returns `false` if the process needs its guilds anew instead. The queue's first entry
    /// must be open.
    pub(super) fn send_missed(&mut self, subscribe: Subscribe, sink: &Sink, now: Instant) -> bool {
        let Subscribe { needs, written, .. } = subscribe;
        if needs != Needs::Guilds || written == Checkpoint::default() {
            return false;
        }
        let Some(kept) = self.kept_changes.take_if(|kept| kept.after <= written) else {
            return false;
        };
        // A closed change behind waiting events would have to be sent now, and would overtake those events.
        if self.entries.iter().any(|entry| entry.kind.changes_guilds() && !entry.is_open()) {
            return false;
        }
        let waiting = self.entries.front().map(|entry| entry.position);
        let is_missed = |entry: &&Entry| {
            entry.position > written && waiting.is_none_or(|first| entry.position < first)
        };
        for event in
            kept.entries.iter().filter(is_missed).filter_map(|entry| entry.event(true, now))
        {
            sink(Delivery::Event(event));
        }
        true
    }
}
