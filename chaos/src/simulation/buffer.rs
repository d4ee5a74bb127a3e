//! The events that Discord keeps for a RESUME, and the check of what heartbeats let it forget.
//!
//! Discord documents none of this, so each seed draws one of the plausible behaviours.

use std::time::Duration;

use super::checks::{Condition, check};

pub(crate) const SHORTENED_REPLAYS: &str = "a replay lacks its oldest events";
pub(crate) const OUTRUN_RESUMES: &str = "a RESUME is older than the buffer";
pub(crate) const FULL_BUFFERS: &str = "a full buffer asks for a heartbeat, or ends its session";

/// The smallest buffer that a shard can learn.
const LEARNED_SIZE_MIN: usize = 75;

/// How Discord treats the buffers of its sessions. Heartbeats and RESUMEs always free the events that they name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BufferRules {
    /// Whether a RESUME from before the buffer gets the rest. Otherwise it ends the session.
    pub(crate) shortens: bool,
    pub(crate) when_full: WhenFull,
    pub(crate) heartbeat_every: Duration,
    /// The most events that a session keeps, if that is fewer than the nodes assume.
    pub(crate) size_max: Option<usize>,
}

/// What a connected session's full buffer does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WhenFull {
    Evicts,
    /// It evicts too, and sends op 1.
    Asks,
    EndsSession,
    /// It sends op 1 at three quarters, and ends the session when it is full.
    AsksAndEnds,
}

impl Default for BufferRules {
    fn default() -> Self {
        let heartbeat_every = Duration::from_millis(41_250);
        Self { shortens: false, when_full: WhenFull::EndsSession, heartbeat_every, size_max: None }
    }
}

/// A session's buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Buffer {
    pub(crate) size: usize,
    /// The last event that a heartbeat or a RESUME has freed.
    pub(crate) freed: usize,
}

impl Buffer {
    /// As in discord-api-docs #24.
    pub(crate) fn of(guilds: usize, rules: BufferRules) -> Self {
        Self {
            size: (guilds * 75).clamp(100, 3_500).min(rules.size_max.unwrap_or(usize::MAX)),
            freed: 0,
        }
    }

    /// The event before the oldest one that is kept, if `last` is the newest.
    pub(crate) fn begins_after(self, last: usize) -> usize {
        self.freed.max(last.saturating_sub(self.size))
    }

    pub(crate) const fn overflows(self, last: usize) -> bool {
        last > self.freed + self.size
    }

    pub(crate) const fn is_nearly_full(self, last: usize) -> bool {
        last >= self.freed + self.size * 3 / 4
    }
}

/// What a shard has named on one connection, by the time at which it sent it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Named {
    pub(crate) last: usize,
    /// The number before the first one of the replay.
    pub(crate) replay_after: usize,
    /// Whether Discord has sent op 1 on it.
    pub(crate) is_asked: bool,
}

impl Named {
    /// Checks a heartbeat against the checkpoint in its node's state, which is at least the one that the shard knows.
    /// After op 1 or a lost session, a shard may assume the smallest buffer.
    pub(crate) fn check(
        &mut self,
        number: usize,
        checkpoint: usize,
        buffer: Buffer,
        may_have_learned: bool,
    ) {
        let before = self.last.max(self.replay_after);
        let size = if may_have_learned { LEARNED_SIZE_MIN } else { buffer.size };
        let stuck_from = if self.is_asked { size / 4 } else { size * 3 / 4 };
        let is_harmless = number <= checkpoint.max(before);
        let is_right = number >= self.last && (is_harmless || number >= before + stuck_from);
        check(Condition::HeartbeatsKeepEvents, is_right, || {
            format!(
                "a heartbeat names {number} after {self:?}; the checkpoint is {checkpoint}, in {buffer:?}"
            )
        });
        self.last = number;
    }
}
