//! A model of a shard's owners and checkpoints, over losses, restarts and handoffs among three nodes.
//!
//! It checks that no two nodes deliver at once, no older checkpoint wins, no unhandled event is skipped, and the shard
//! is owned again. [`Rule`] has the conditions, `machine` the steps, and `tests` shows that each rule is needed.
//!
//! # What is abstract
//!
//! - A lease is what `voters` proves of it: a life has none once its `LoseNode` is committed. Until then it always has
//!   one, so there is no clock. A node whose lease lapses, or that is paused or cut off, only takes no steps.
//! - Checking the lease and delivering an event are one step. The model does not cover an event that passes the check
//!   just before the lease ends.
//! - Raft is assumed to be correct, and has no leader here. A proposal commits at any later time, repeatedly or never,
//!   and each node applies the log at its own pace.
//! - There is one shard, because shards share only their node's lease. It may move to any node at any time, also to a
//!   lost one, which counts as being back at once.
//! - The checkpoints that `LoseNode` carries are reports that commit just before it. Identify limits are not modelled.
//! - "Owned again" is checked on one fair run from each state: see `properties`. Another fair run might not settle.

mod discord;
mod log;
mod machine;
mod node;
mod properties;
mod tests;

const NODES: usize = 3;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Rule {
    /// A life whose `LoseNode` is committed has no lease. This is the assumption.
    LostLifeHasNoLease,
    /// A lease covers only a state that shows its life. So a lost node knows that its shard is gone before it delivers.
    LeaseNamesKnownLife,
    /// A process has a lease only after it has applied its own start.
    LeaseNamesOwnBoot,
    /// A loss counts only for the life that it names.
    LossNamesItsLife,
    /// When a node starts, its shard gets a new epoch. This fences what its last process has proposed.
    StartRaisesEpoch,
    /// A release counts only for the epoch that it names.
    ReleaseNamesItsEpoch,
    /// An owner stops a shard before it releases it.
    StopsBeforeRelease,
    /// An owner that has stopped a shard repeats its release.
    ReleaseIsRepeated,
    /// Handlers finish before the release, so that every event up to its sequence is handled.
    HandlersFinishBeforeRelease,
    /// A checkpoint is accepted only if (epoch, session, sequence) grows.
    CheckpointsOnlyGrow,
    /// A checkpoint is the highest sequence up to which every event is handled.
    CheckpointIsContiguous,
    /// A session is committed before its first event is delivered.
    SessionBeforeItsEvents,
}
