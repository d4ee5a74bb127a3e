//! Leases from a majority of the voters. They need no leader and no disk, so events flow while Raft is slow.
//!
//! ```text
//!  every node: renew ──▶ each Voter's PromiseBook ──promises of a quorum──▶ OwnLease
//!  the leader: watch_losses ──▶ each Voter's PromiseBook ──hearings──▶ Suspicion ──▶ Verdict
//! ```
//!
//! A lease belongs to one **life** of a node, which ends with its loss or its restart. A loss has three steps:
//!
//! 1. The leader commits `BeginLoss`. A voter that has applied it promises that life nothing more.
//! 2. A quorum of such voters says when its last promises end.
//! 3. After that, the leader commits `LoseNode`. Every quorum has a voter that refuses, so no lease is valid.
//!
//! The node names its life as its own state has it. So it gets its next lease only when it knows that its shards are gone.
//!
//! - **Restarts.** A voter promises nothing until it has applied its own start, and so all that it had applied before.
//!   It counts as having just promised.
//! - **Changes of the voters.** A promise counts only if both nodes have the same last membership in their logs. That one
//!   is then the last committed one or its successor, whose quorums overlap. The leader waits out older leases.
//!
//! `tests/model` explores these rules. This folder proposes nothing; `control` acts on the verdicts.

mod book;
mod loss_watch;
mod renewal;
mod suspicion;
#[cfg(test)]
mod tests;
mod voter;
mod wire;

pub use loss_watch::Verdicts;
pub use suspicion::Verdict;
pub use voter::Voter;
#[cfg(any(test, feature = "testing"))]
pub use wire::fuzz;
