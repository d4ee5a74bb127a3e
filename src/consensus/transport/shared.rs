//! The state that all tasks of one transport share.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{sync::Semaphore, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use apolo_base::model::{BootEpoch, NodeId, Profile, UnixMillis, Unpoisoned as _};
use apolo_base::vital::vital;

use super::{
    CertificateIdentity, Clocks, CloseCode, ConnectionEnded, Credentials, Timings,
    counters::TransportCounters,
    hello::{ConnectionPurpose, NodeHello, SharedLocal},
    limits::PEERS_MAX,
    network::Network,
    peer::PeerSlot,
    router::Router,
};

pub(super) struct Shared {
    pub(super) identity: CertificateIdentity,
    pub(super) boot: BootEpoch,
    /// See [`NodeHello::process`].
    pub(super) process: u64,
    pub(super) local: SharedLocal,
    pub(super) build: String,
    pub(super) profile: Profile,
    /// The clocks of other nodes.
    pub(super) clocks: Clocks,
    pub(super) timings: Timings,
    pub(super) network: Arc<dyn Network>,
    /// `None` in the simulated network, which has no certificates.
    pub(super) credentials: Option<Arc<Credentials>>,
    pub(super) router: Router,
    pub(super) counters: Arc<TransportCounters>,
    pub(super) meetings: Arc<Semaphore>,
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
    /// A seed that makes jitter repeatable in tests.
    pub(super) seed: Option<u64>,
    pub(super) peers: Mutex<BTreeMap<NodeId, Arc<PeerSlot>>>,
    /// When and from where another process with this node's identity has last connected.
    pub(super) twin: Mutex<Option<(Instant, SocketAddr)>>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("identity", &self.identity)
            .field("network", &self.network)
            .finish_non_exhaustive()
    }
}

impl Shared {
    /// The slot of `node`, created if there is none. `None` if the transport knows too many nodes.
    pub(super) fn slot(&self, node: NodeId) -> Option<Arc<PeerSlot>> {
        let mut peers = self.peers.lock().unpoisoned();
        if peers.len() >= PEERS_MAX && !peers.contains_key(&node) {
            return None;
        }
        Some(peers.entry(node).or_insert_with(|| Arc::new(PeerSlot::new(node, self.seed))).clone())
    }

    /// The slot of `node`, if it was ever added or seen.
    pub(super) fn known(&self, node: NodeId) -> Option<Arc<PeerSlot>> {
        self.peers.lock().unpoisoned().get(&node).cloned()
    }

    pub(super) fn hello(&self, purpose: ConnectionPurpose, serial: u64) -> NodeHello {
        let standing = self.local.standing();
        let hello = NodeHello::new(
            &self.identity,
            self.boot,
            purpose,
            serial,
            standing,
            &self.build,
            self.process,
        );
        let hello = hello.with_profile(self.profile).with_formats(self.local.formats());
        hello.with_clock(UnixMillis::now())
    }

    /// Tells the rest of the node if a peer has refused this node because its data directory is an old copy.
    pub(super) fn note_refusal(&self, ended: &ConnectionEnded) {
        if let ConnectionEnded::ByPeer { code, reason } = ended
            && *code == CloseCode::OldCopy as u64
        {
            self.local.refused(reason);
        }
    }

    /// The number of this node's present certificate, which a handshake that begins now will use.
    pub(super) fn certificate_number(&self) -> u64 {
        self.credentials.as_ref().map_or(0, |credentials| credentials.current().certificate_number)
    }

    /// Runs `task` until it ends or the transport stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(vital("the connection to a peer", task)).await;
        });
    }
}
