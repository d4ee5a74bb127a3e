//! The protocol's rules. Each can be taken out, and the checker must then find the violation that the rule prevents.

/// A rule of the protocol.
///
/// The first two groups are the lease protocol. This model showed that the first group alone is not safe, and that the
/// second group completes it. The last group is about ownership, handoffs and checkpoints.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(super) enum Rule {
    /// A lease is valid only once the node has applied the log up to the index in the leader's answer.
    LeaseWaitsForItsIndex,
    /// A leader grants no lease before it has applied its own first entry.
    NoGrantBeforeFirstEntry,
    /// A leader grants no lease to a node whose loss it has proposed, until it has applied that entry.
    NoGrantToTheLosing,
    /// A loss may be proposed only in the term in which the node's silence was measured.
    LossOfItsTerm,
    /// A lease counts from the moment at which the renewal was sent.
    RenewalCountsFromSend,
    /// When a node becomes leader, what is left of its lease is cut to the time for which a leader may own shards.
    LeaderHoldsNoNodeLease,
    /// The time for which a leader may own shards counts from the moment at which it sent its last acknowledged
    /// heartbeat.
    LeaderCountsFromSend,
    /// After that time, a leader may not own shards, even if it believes that it still leads.
    LeaderRightEnds,
    /// A leader renews leases only shortly after a heartbeat that a quorum acknowledged.
    RenewsOthersBriefly,
    /// A leader renews no lease after it has asked for a transfer.
    NoGrantAfterTransfer,
    /// A leader that owns shards writes to the log that it yields before it asks for a transfer, so that its successor
    /// waits for it as long as for any other node.
    YieldsBeforeTransfer,
    /// A restarted voter neither votes nor becomes a candidate until the longest election timeout has passed.
    RestartedVoterWaits,
    /// A new leader waits before it takes the dead leader's shards.
    DeadLeaderIsWaitedFor,
    /// A new leader waits for a whole TTL before it takes any other node's shards.
    OthersAreWaitedFor,
    /// Only a higher boot epoch of the same node ends its lease early.
    HigherBootFreesLease,

    /// A leader owns no shards before it has applied its own first entry.
    LeaderOwnsFromFirstEntry,
    /// A leader asks for a transfer only once it has applied its whole log. An entry that it has not applied yet could
    /// give it shards.
    NothingInFlightAtTransfer,
    /// When a node becomes leader, grants for its earlier renewals become worthless.
    LeadingVoidsOldRenewals,
    /// A lease is granted only to the committed boot epoch, so that the next process's epoch is known to be higher.
    GrantNamesCommittedBoot,
    /// When a node starts, its shards get a new epoch. This fences reports of its last process that are still on their
    /// way.
    StartRaisesEpoch,
    /// A leader has at most one unapplied entry that takes a node's shards. With two, applying the first would let it
    /// grant leases to the node again, although the second still forbids that.
    OneTakingAtATime,
    /// A leader whose transfer has failed asks for it again.
    TransferIsAskedAgain,

    /// A release counts only for the epoch that it names.
    ReleaseNamesItsEpoch,
    /// An owner stops a shard before it releases it.
    StopsBeforeRelease,
    /// Handlers finish before the release, so that every event up to its sequence is handled.
    HandlersFinishBeforeRelease,
    /// A checkpoint is accepted only if (epoch, session, sequence) grows.
    CheckpointsOnlyGrow,
    /// A checkpoint is the highest sequence up to which every event is handled.
    CheckpointIsContiguous,
    /// A session is committed before its first event is delivered.
    SessionBeforeItsEvents,
}

/// The rules in force: all but those that were taken out.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    out: u32,
}

impl Rules {
    pub(super) const fn without(rule: Rule) -> Self {
        Self { out: 1 << rule as u8 }
    }

    pub(super) const fn hold(self, rule: Rule) -> bool {
        self.out & (1 << rule as u8) == 0
    }
}
