//! The identify ledger: which buckets are in use, and how many identifies are left today.
//!
//! Discord allows one IDENTIFY for each bucket (`shard_id % max_concurrency`) in 5 seconds, and `total` in 24 hours. A
//! bot that exceeds the daily limit loses every session and its token (Gateway docs, "Session Start Limit"). The ledger
//! holds what must survive a change of the leader. How long a bucket stays in use is measured by the leader's own
//! clock, in `identify`, so that a jump of a wall clock can't open it early.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use apolo_base::model::{ShardId, UnixMillis};

use super::{CommandRefusal, IdentifyLimits};

/// The daily limit is divided by this to get the reserve. Only shards that have lost their session may use the reserve,
/// so a crash loop that keeps starting shards can't use up all identifies.
const RESERVE_DIVISOR: u32 = 10;

/// What an IDENTIFY is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum IdentifyPurpose {
    /// The shard never had a session, or lost it through a change of the shard total. This may not use the reserve.
    Start,
    /// Discord dropped the shard's session.
    Recover,
}

/// The limits on identifies, and how much of them is used.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct IdentifyLedger {
    limits: Option<IdentifyLimits>,
    taken: BTreeSet<u32>,
    granted: u64,
    proven: bool,
    halted: Option<IdentifyHalt>,
}

/// Why identifies are halted.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct IdentifyHalt {
    /// The fatal close code.
    pub code: u16,
    /// The shard that met it.
    pub shard: ShardId,
}

impl IdentifyLedger {
    /// Discord's limits. Each grant since then has reduced the remaining number.
    #[must_use]
    pub const fn limits(&self) -> Option<IdentifyLimits> {
        self.limits
    }

    /// The buckets in use. Their last grant may be too recent for another one.
    pub fn taken(&self) -> impl Iterator<Item = u32> {
        self.taken.iter().copied()
    }

    /// The number of grants since the cluster was formed.
    #[must_use]
    pub const fn granted(&self) -> u64 {
        self.granted
    }

    /// Whether a READY has shown that Discord accepts the token, the intents and the shard total.
    #[must_use]
    pub const fn is_proven(&self) -> bool {
        self.proven
    }

    /// Why all identifies are halted, if they are.
    #[must_use]
    pub const fn halted(&self) -> Option<IdentifyHalt> {
        self.halted
    }

    /// The bucket of a shard.
    #[must_use]
    pub fn bucket(&self, shard: ShardId) -> Option<u32> {
        self.limits.map(|limits| shard.number().0 % limits.max_concurrency.max(1))
    }

    /// The number of identifies that are reserved for shards that have lost their session.
    #[must_use]
    pub fn reserve(&self) -> u32 {
        self.limits.map_or(0, |limits| limits.total / RESERVE_DIVISOR)
    }

    /// Whether `shard` could be granted an IDENTIFY now.
    ///
    /// # Errors
    ///
    /// The reason why not. [`CommandRefusal::BucketTaken`] and [`CommandRefusal::Unproven`] end on their own within
    /// seconds, and [`CommandRefusal::BudgetSpent`] within a day. [`CommandRefusal::Halted`] lasts until an operator
    /// ends it.
    pub fn check(&self, shard: ShardId, purpose: IdentifyPurpose) -> Result<u32, CommandRefusal> {
        if let Some(IdentifyHalt { code, .. }) = self.halted {
            return Err(CommandRefusal::Halted(code));
        }
        let (Some(limits), Some(bucket)) = (self.limits, self.bucket(shard)) else {
            return Err(CommandRefusal::LimitsUnknown);
        };
        let reserve = self.reserve();
        let floor = if purpose == IdentifyPurpose::Start { reserve } else { 0 };
        if limits.remaining <= floor {
            let IdentifyLimits { remaining, resets_at, .. } = limits;
            return Err(CommandRefusal::BudgetSpent { remaining, reserve, resets_at });
        }
        if self.taken.contains(&bucket) {
            return Err(CommandRefusal::BucketTaken(bucket));
        }
        if !self.proven && !self.taken.is_empty() {
            return Err(CommandRefusal::Unproven);
        }
        Ok(bucket)
    }

    pub fn grant(
        &mut self,
        shard: ShardId,
        purpose: IdentifyPurpose,
    ) -> Result<(), CommandRefusal> {
        let bucket = self.check(shard, purpose)?;
        self.taken.insert(bucket);
        self.granted += 1;
        if let Some(limits) = &mut self.limits {
            limits.remaining -= 1;
        }
        Ok(())
    }

    /// Whether the known limits belong to the day that ends at `ends`.
    #[must_use]
    pub fn is_of_day(&self, ends: UnixMillis) -> bool {
        self.limits.is_some_and(|known| same_day(known.resets_at, ends))
    }

    /// Updates the limits with an answer from Discord. Within the same day, the lower `remaining` wins, because Discord
    /// may not have counted the latest grants yet. This rule must not change, because nodes of other versions apply the
    /// same entries. Any other interpretation of an answer has to happen before it is proposed.
    pub fn observe(&mut self, mut seen: IdentifyLimits) {
        if let Some(known) = self.limits
            && self.is_of_day(seen.resets_at)
        {
            seen.remaining = seen.remaining.min(known.remaining);
        }
        if self.limits.is_some_and(|known| known.max_concurrency != seen.max_concurrency) {
            // The buckets have changed, so it is unknown when each was last used. All of them count as in use until the
            // leader has waited long enough.
            self.taken = (0..seen.max_concurrency.min(apolo_base::model::SHARDS_MAX)).collect();
        }
        self.limits = Some(seen);
    }

    pub fn reopen(&mut self, buckets: &[u32]) {
        for bucket in buckets {
            self.taken.remove(bucket);
        }
    }

    pub const fn prove(&mut self) {
        self.proven = true;
    }

    pub(super) const fn halt(&mut self, halted: IdentifyHalt) {
        if self.halted.is_none() {
            self.halted = Some(halted);
        }
    }

    /// Allows identifies again after an operator has changed something. The first IDENTIFY has to prove that the change
    /// works.
    pub(super) const fn unhalt(&mut self) {
        self.halted = None;
        self.proven = false;
    }
}

/// Whether two reset times belong to the same day. If they do, they differ only by the time that the answers took.
fn same_day(known: UnixMillis, seen: UnixMillis) -> bool {
    const ANSWER_TIME_MAX_MS: u64 = 60_000;
    known.0.abs_diff(seen.0) <= ANSWER_TIME_MAX_MS
}
