//! Finds the node that a message goes to, in the replicated state. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{error::IpcError, message::Receiver, plane::Plane};
use apolo_base::model::{BootEpoch, Epoch, GuildId, NodeId, ShardId, shard_for_guild};
use apolo_consensus::state::{NodePresence, State};

/// The receiver of a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Target {
    /// A shard, wherever it runs.
    Shard(ShardId),
    /// The shard that a guild belongs to.
    Guild(GuildId),
    /// A node.
    Node(NodeId),
}

/// The receivers of a broadcast.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Everyone {
    /// Every shard.
    Shards,
    /// Every node that is present.
    Nodes,
}

/// Where a receiver runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Location {
    pub(super) node: NodeId,
    /// The start of that node.
    pub(super) boot: BootEpoch,
    pub(super) epoch: ReceiverEpoch,
}

/// A number that changes whenever a receiver moves or its node restarts. It distinguishes a message for the old owner
/// from one for the new owner.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum ReceiverEpoch {
    Shard(Epoch),
    Node(BootEpoch),
}

impl Target {
    /// The receiver.
    pub(super) fn receiver(self, plane: Plane, state: &State) -> Result<Receiver, IpcError> {
        match self {
            Self::Shard(shard) => Ok(Receiver::Shard(shard)),
            Self::Node(node) => Ok(Receiver::Node(node)),
            Self::Guild(guild) => {
                let total = plane.total(state).ok_or(IpcError::Unsharded)?;
                Ok(Receiver::Shard(shard_for_guild(guild, total)))
            }
        }
    }
}

impl Everyone {
    /// The receivers as of now.
    pub(super) fn receivers(
        self,
        plane: Plane,
        state: &State,
    ) -> Result<BTreeSet<Receiver>, IpcError> {
        Ok(match self {
            Self::Shards => {
                let total = plane.total(state).ok_or(IpcError::Unsharded)?;
                total.shards().map(Receiver::Shard).collect()
            }
            Self::Nodes => {
                let present = state.nodes().iter();
                let present = present.filter(|(_, node)| node.presence == NodePresence::Present);
                present.map(|(id, _)| Receiver::Node(*id)).collect()
            }
        })
    }
}

/// Where the receiver runs, or `None` if no node currently runs it.
pub(super) fn locate(
    plane: Plane,
    state: &State,
    receiver: Receiver,
) -> Result<Option<Location>, IpcError> {
    match receiver {
        Receiver::Shard(_) if plane.total(state).is_none() => Err(IpcError::Unsharded),
        Receiver::Shard(shard) if plane == Plane::BotShards => {
            if plane.total(state).is_some_and(|total| shard.0 >= total.get()) {
                return Err(IpcError::UnknownShard(shard));
            }
            Ok(state.mailbox(shard.0).and_then(|(mailbox, epoch)| {
                let boot = state.nodes().get(&mailbox.node)?.boot;
                Some(Location { node: mailbox.node, boot, epoch: ReceiverEpoch::Shard(epoch) })
            }))
        }
        Receiver::Shard(shard) => {
            let known = state.shards().get(&shard).ok_or(IpcError::UnknownShard(shard))?;
            Ok(known.assignment().and_then(|assigned| {
                let boot = state.nodes().get(&assigned.node)?.boot;
                Some(Location {
                    node: assigned.node,
                    boot,
                    epoch: ReceiverEpoch::Shard(assigned.epoch),
                })
            }))
        }
        Receiver::Node(node) => {
            let known = state.nodes().get(&node).ok_or(IpcError::UnknownNode(node))?;
            let present = known.presence == NodePresence::Present;
            let boot = known.boot;
            Ok(present.then_some(Location { node, boot, epoch: ReceiverEpoch::Node(boot) }))
        }
    }
}

/// Whether the node at this location is present and has not restarted since. It may have lost the receiver.
pub(super) fn is_running(state: &State, location: Location) -> bool {
    state
        .nodes()
        .get(&location.node)
        .is_some_and(|node| node.presence == NodePresence::Present && node.boot == location.boot)
}

/// Whether this start of the node counts as lost. It may still be running.
pub(super) fn is_lost(state: &State, location: Location) -> bool {
    let node = state.nodes().get(&location.node);
    node.is_some_and(|node| node.presence == NodePresence::Lost && node.boot == location.boot)
}
