//! Follows a queue's claim and pauses, and judges whether its process keeps up.

use std::time::Duration;

use tokio::time::Instant;

use super::EventQueue;
use crate::backlog::{BacklogFlow, Delivery, entry::Entry};
use apolo_base::model::Epoch;
use apolo_consensus::state::claims::{ClaimStatus, Claims};

/// How long a process that reads nothing may keep a full backlog waiting.
const BLOCKS_FOR: Duration = Duration::from_secs(10);

/// A process acknowledges an event within some two seconds. If the oldest event has waited this long, the process is
/// behind.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(5);

/// What a queue knows about the claim on its bot shard. A subscription and the replicated state each bring news of a
/// claim, and either may come first.
#[derive(Debug, Default)]
pub(super) struct KnownClaim {
    /// The claim of the last subscription.
    pub(super) subscribed: Epoch,
    /// The latest claim that the state has shown.
    pub(super) committed: Epoch,
    /// Whether a process has a claim, and may still resume its session.
    pub(super) is_resumable: bool,
    /// Whether that process's entry node also knows what it has written.
    pub(super) may_continue: bool,
}

impl EventQueue {
    /// Ends the subscription if its claim is lost, or a later claim is committed. This node's state may lag behind the
    /// subscription, so an earlier claim ends nothing.
    pub(in crate::backlog) fn follow(&mut self, claims: &Claims, now: Instant) {
        let claim = claims.of(self.bot_shard);
        self.claim.is_resumable = claim.is_some_and(|claim| claim.is_resumable);
        self.claim.may_continue =
            claim.is_some_and(|claim| claim.is_resumable && claim.is_at_its_node());
        self.claim.committed = claim.map_or(self.claim.committed, |claim| claim.epoch);
        let is_over = claim.is_some_and(|claim| {
            claim.epoch > self.claim.subscribed
                || claim.epoch == self.claim.subscribed && claim.status == ClaimStatus::Lost
        });
        if is_over {
            self.lose_reader(Delivery::Ended);
        }
        self.expire_changes(claims, now);
        self.send(now);
    }

    /// Sends nothing until [`Self::resume`].
    pub(in crate::backlog) const fn pause(&mut self) {
        self.is_paused = true;
    }

    pub(in crate::backlog) fn resume(&mut self, now: Instant) {
        self.is_paused = false;
        self.heard = now;
        self.send(now);
        self.send_interactions(0, now);
    }

    /// Whether the queue's process has read nothing for so long that a full backlog should stop waiting for that process.
    pub(in crate::backlog) fn blocks(&self, now: Instant) -> bool {
        self.is_pinned() && self.bytes > 0 && now >= self.heard + BLOCKS_FOR
    }

    pub(in crate::backlog) fn flow(&self, now: Instant) -> BacklogFlow {
        let is_reading = self.reader.as_ref().map(|reader| reader.is_started);
        let lacks_guilds =
            is_reading == Some(false) || self.claim.is_resumable && self.gap.until.is_some();
        match self.entries.front() {
            _ if lacks_guilds || self.predecessor.is_some() => BacklogFlow::Stuck,
            None => BacklogFlow::Empty,
            Some(oldest) if is_reading.is_none() || now >= oldest.at + STUCK_AFTER => {
                BacklogFlow::Stuck
            }
            Some(_) => BacklogFlow::Flowing,
        }
    }

    /// When a process that still has to acknowledge events last made progress. A shard that stops waits for such a
    /// process. `None` if no process owes an acknowledgement.
    pub(in crate::backlog) fn owes_since(&self) -> Option<Instant> {
        let read = (!self.entries.is_empty() && self.has_begun()).then_some(self.heard);
        if let Some(predecessor) = &self.predecessor
            && self.entries.iter().any(Entry::is_lent)
        {
            return read.max(Some(predecessor.heard));
        }
        read
    }
}
