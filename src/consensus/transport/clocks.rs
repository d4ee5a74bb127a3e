//! How far the clocks of other nodes differ from this node's, as of their last hello.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::time::Instant;

use apolo_base::model::{Ahead, NodeId, UnixMillis, Unpoisoned as _};

use super::{CertificateIdentity, CertificateRole};

/// A clock is forgotten after this time, unless its node is connected. A node that is refused because of its clock
/// tries again every second, so its entry stays.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// The clocks of other nodes, including those that were refused. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct Clocks(Arc<Mutex<BTreeMap<NodeId, HeardClock>>>);

#[derive(Clone, Copy, Debug)]
struct HeardClock {
    clock: PeerClock,
    at: Instant,
}

/// How another node's clock differs from this node's.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PeerClock {
    /// Its node.
    pub node: NodeId,
    /// The node's address.
    pub address: SocketAddr,
    /// Whether it belongs to a cluster.
    pub is_member: bool,
    /// How far its clock is ahead of this node's, in milliseconds; negative if it is behind.
    pub ahead_ms: i64,
}

impl Clocks {
    /// The known clocks, in the order of the nodes' ids.
    #[must_use]
    pub fn heard(&self) -> Vec<PeerClock> {
        let mut all = self.all();
        all.retain(|_, heard| heard.at.elapsed() < KEPT_FOR);
        all.values().map(|heard| heard.clock).collect()
    }

    /// Records that a node's clock shows `theirs` while this node's shows `now`.
    pub(super) fn note(
        &self,
        peer: CertificateIdentity,
        address: SocketAddr,
        theirs: UnixMillis,
        now: UnixMillis,
    ) {
        let node = peer.node;
        let is_member = peer.role == CertificateRole::Server;
        let Ahead(ahead_ms) = Ahead::between(theirs, now);
        let clock = PeerClock { node, address, is_member, ahead_ms };
        let mut all = self.all();
        all.retain(|_, heard| heard.at.elapsed() < KEPT_FOR);
        all.insert(node, HeardClock { clock, at: Instant::now() });
    }

    /// Keeps the node's entry, because the node is still connected.
    pub(super) fn keep(&self, node: NodeId) {
        if let Some(heard) = self.all().get_mut(&node) {
            heard.at = Instant::now();
        }
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<NodeId, HeardClock>> {
        self.0.lock().unpoisoned()
    }
}
