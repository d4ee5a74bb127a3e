//! What a shard reports to the leader of a resharding: a fingerprint of each event, and whether it is ready to switch.
//!
//! The leader may stop asking, so the waiting fingerprints are bounded. Those that are dropped still count in
//! `TappedEvents::before`, from which the leader sees the gap.

use std::sync::MutexGuard;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ShardTap;
use apolo_base::model::{Checkpoint, LogIndex, Sequence, Unpoisoned as _};
use apolo_discord::gateway::EventName;

/// How many fingerprints wait for the leader, which asks ten times a second. If more come, the leader begins its
/// comparison again.
const FINGERPRINTS_MAX: usize = 16_384;

/// An event with its fingerprint, a hash of the parts that are the same for an old shard and a new one.
#[derive(Clone, Debug)]
pub(crate) struct TappedEvent {
    pub(crate) name: EventName,
    pub(crate) fingerprint: u64,
    pub(crate) sequence: Sequence,
    pub(crate) at: Instant,
}

/// The events that a shard has taken since the leader last asked.
#[derive(Debug, Default)]
pub(crate) struct TappedEvents {
    /// How many came before these.
    pub(crate) before: u64,
    pub(crate) events: Vec<TappedEvent>,
    /// The last event that the shard has taken, even if it is not compared.
    pub(crate) taken: Checkpoint,
    pub(crate) activity: ShardActivity,
}

/// Whether a shard is ready for the switch. New variants go to the end.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) enum ShardActivity {
    #[default]
    Unconnected,
    /// The node's copy of its guilds is incomplete, or not kept up to date.
    LacksGuilds,
    /// A process on the cluster's gateway is missing, behind, or still getting its guilds.
    WaitsForProcess,
    Flowing,
    /// It takes no more events in this pause, and all that it has taken are handled.
    Settled(LogIndex),
}

/// A hash of an event's type, in the highest 16 bits of its fingerprint.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct EventTag(u16);

impl EventTag {
    pub(crate) fn of_name(name: &str) -> Self {
        Self(
            name.bytes().fold(0, |hash: u16, byte| hash.wrapping_mul(31).wrapping_add(byte.into())),
        )
    }

    pub(crate) const fn of_fingerprint(fingerprint: u64) -> Self {
        Self((fingerprint >> 48) as u16)
    }

    pub(crate) fn put_into(self, hash: u64) -> u64 {
        u64::from(self.0) << 48 | hash >> 16
    }
}

/// The leader's last probe of a shard. A dead connection can look alive, so before the switch the shard sends
/// heartbeats that Discord must acknowledge.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentProbe {
    pub(crate) number: u64,
    /// The count of acknowledged heartbeats that answers it.
    pub(crate) needed: u64,
    /// Once it is answered: the last event that had arrived by then.
    pub(crate) received: Option<Sequence>,
}

impl ShardTap {
    /// Moves `events` to those that wait for the leader, and records how far the shard is.
    pub(in crate::agent) fn publish(
        &self,
        events: &mut Vec<TappedEvent>,
        taken: Checkpoint,
        activity: ShardActivity,
    ) {
        let mut seen = self.seen();
        seen.events.append(events);
        if seen.events.len() > FINGERPRINTS_MAX {
            seen.before += std::mem::take(&mut seen.events).len() as u64;
        }
        seen.taken = taken;
        seen.activity = activity;
    }

    /// Takes the events that the leader has not got yet.
    pub(crate) fn take(&self) -> TappedEvents {
        let mut seen = self.seen();
        let taken = TappedEvents { events: std::mem::take(&mut seen.events), ..*seen };
        seen.before += taken.events.len() as u64;
        taken
    }

    fn seen(&self) -> MutexGuard<'_, TappedEvents> {
        self.seen.lock().unpoisoned()
    }
}
