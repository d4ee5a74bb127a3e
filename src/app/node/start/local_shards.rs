//! Answers questions of `ipc` about this node.

use std::sync::Arc;

use tokio::sync::watch;

use crate::agent::ShardRegistry;
use crate::ipc::Residents;
use crate::lease::OwnLease;
use crate::model::{Epoch, NodeId, ShardId};
use crate::state::State;

/// The shards that run on this node.
pub(super) struct LocalShards {
    pub(in crate::app::node) me: NodeId,
    pub(in crate::app::node) registry: ShardRegistry,
    pub(in crate::app::node) lease: OwnLease,
    /// Only the state, because Raft's handle would keep the port open. A bot may hold on to its IPC client after the
    /// node has stopped.
    pub(in crate::app::node) states: watch::Receiver<Arc<State>>,
}

impl Residents for LocalShards {
    fn runs(&self, shard: ShardId) -> Option<Epoch> {
        let epoch = self.registry.epoch(shard)?;
        let held = self.states.borrow().shards().get(&shard)?.assignment()?;
        ((held.node, held.epoch) == (self.me, epoch) && self.lease.holds()).then_some(epoch)
    }

    fn has_quorum(&self) -> bool {
        self.lease.holds()
    }
}
