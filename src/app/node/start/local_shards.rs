//! Answers questions of `ipc` about this node.

use std::sync::Arc;

use tokio::sync::watch;

use super::member::ClusterMember;
use crate::base::model::{Epoch, NodeId, ShardId};
use crate::consensus::lease::OwnLease;
use crate::consensus::state::State;
use crate::services::ipc::{self, Handlers, Residents};
use crate::shards::agent::ShardRegistry;

/// The options for messages to this node's shards.
pub(super) fn ipc_options(
    member: &ClusterMember,
    registry: &ShardRegistry,
    handlers: Handlers,
) -> ipc::Options {
    ipc::Options {
        me: member.me,
        boot: member.boot,
        handlers,
        residents: Arc::new(LocalShards {
            me: member.me,
            registry: registry.clone(),
            lease: member.lease.clone(),
            states: member.raft.states(),
        }),
        states: member.raft.states(),
        transport: Some(member.transport.clone()),
    }
}

/// The shards that run on this node.
struct LocalShards {
    me: NodeId,
    registry: ShardRegistry,
    lease: OwnLease,
    /// Only the state, because Raft's handle would keep the port open. A bot may hold on to its IPC client after the
    /// node has stopped.
    states: watch::Receiver<Arc<State>>,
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
