//! What the plan of the copies needs to know about the past.

use std::{collections::BTreeMap, time::Duration};

use super::fails;
use crate::base::model::NodeId;
use crate::consensus::placement::COOL_DOWN;
use crate::consensus::state::State;

/// How long a node that has just started may take to offer. A lost node is waited for about as long.
const OFFERS_WITHIN: Duration = Duration::from_secs(2);

/// How long a host is avoided after a copy has failed to start there.
const AVOIDED_FOR: Duration = Duration::from_mins(5);

/// Every node keeps this, so that a new leader can plan at once.
#[derive(Debug, Default)]
pub struct HostMemory {
    now: Duration,
    /// Whether each member is a host, and since when that is so.
    members: BTreeMap<NodeId, (bool, Duration)>,
    /// When a copy was last seen to fail on a host.
    failed: BTreeMap<NodeId, Duration>,
}

impl HostMemory {
    /// Looks at the state. `now` counts from any fixed moment.
    pub fn observe(&mut self, state: &State, members: impl Iterator<Item = NodeId>, now: Duration) {
        let seen = members.map(|id| {
            let is_host = state.is_host(id);
            let same = self.members.get(&id).filter(|(was_host, _)| *was_host == is_host);
            (id, same.copied().unwrap_or((is_host, now)))
        });
        self.members = seen.collect();
        let failing = state.copies().placed.values().filter(|copy| fails(copy));
        self.failed.extend(failing.map(|copy| (copy.node, now)));
        // A restart may have mended the host.
        self.failed.retain(|id, at| now < *at + AVOIDED_FOR && state.is_host(*id));
        self.now = now;
    }

    /// Whether the node is no host, but may be about to offer.
    pub(super) fn is_awaited(&self, node: NodeId) -> bool {
        matches!(self.members.get(&node), Some(&(false, since)) if self.now < since + OFFERS_WITHIN)
    }

    pub(super) fn awaits_any(&self) -> bool {
        self.members.keys().any(|id| self.is_awaited(*id))
    }

    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        self.failed.contains_key(&node)
    }

    /// Whether the host has been well for long enough that a healthy copy may move there.
    pub(super) fn is_steady(&self, node: NodeId) -> bool {
        !self.has_failed(node)
            && matches!(self.members.get(&node), Some(&(true, since)) if self.now >= since + COOL_DOWN)
    }
}
