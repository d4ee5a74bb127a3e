//! A model of leases from the voters. It checks that no node has a lease for a life whose `LoseNode` is committed.
//!
//! A node asks the voters of its membership, and names that membership and its own life. The promises of a quorum give
//! it a lease. A leader commits `BeginLoss`, asks the voters when their last promises end, and proposes `LoseNode`.
//! [`Rule`] has the conditions, `machine` the steps, and `tests` shows that each rule is needed.
//!
//! # What is abstract
//!
//! - There is one life, and one request. Further requests only make promises longer. A voter that knows only an
//!   earlier life acts like one that has not applied `BeginLoss`.
//! - The request may name any membership, and reaches each voter at any time or never. An answer counts at once,
//!   because a later one allows nothing more. The leader may use a confirmation of any age.
//! - Any node may be the leader that decides the loss, even long after it was replaced. Its proposal commits at any
//!   later time. It does not wait for a pending membership, so the model allows more than the product does.
//! - Raft is assumed to be correct. Only a membership is stored before it commits, and a new leader may drop it.
//! - All clocks run at the same rate. Lost disks and the endless lease of a sole member are not modelled.

mod machine;
mod tests;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Rule {
    /// A lease counts from the sending of its request.
    CountFromSending,
    /// A quorum of a joint membership is a majority of each half.
    BothHalves,
    /// A voter promises only after it has applied its own start. A restart can set its state back.
    OwnStartApplied,
    /// A voter promises only if the request names the last membership in its log.
    SameMembership,
    /// A voter promises only after it has applied the membership before that one, which must be committed.
    CommittedMembershipApplied,
    /// A voter promises nothing to a life that `BeginLoss` has marked.
    RefuseMarkedLife,
    /// A voter promises nothing to a life that has ended.
    RefuseEndedLife,
    /// A restarted voter counts as having just promised.
    RestartPromises,
    /// The leader decides only after it has applied `BeginLoss`.
    LeaderAppliedMark,
    /// The leader has known its membership as committed for as long as a lease lasts.
    OutwaitMembership,
    /// A voter confirms only after it has applied `BeginLoss`.
    VoterAppliedMark,
    /// The leader needs the confirmations of a quorum.
    QuorumConfirms,
    /// A confirmation counts when the voter's last promise has ended.
    OutwaitPromises,
}
