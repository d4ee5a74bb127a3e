//! What is known about one peer, and the connection to it that is in use.

use std::{
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt as _, ready};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::sync::watch;

use apolo_base::log::{debug, info};
use apolo_base::model::{BootEpoch, NodeId, Unpoisoned as _};

use super::{
    CloseCode, ConnectionEnded, Peer, hello::Mismatch, link::PeerLink, ordered_watch::OrderedWatch,
};

/// Finds a peer's addresses. It is asked before every attempt, so that a pod that comes back with a new address is
/// found. An empty answer counts as a failed attempt.
#[derive(Clone)]
pub struct Addresses(Arc<dyn Fn() -> BoxFuture<'static, Vec<SocketAddr>> + Send + Sync>);

impl Addresses {
    /// Calls `resolve` each time.
    pub fn resolved_by<F, Fut>(resolve: F) -> Self
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Vec<SocketAddr>> + Send + 'static,
    {
        Self(Arc::new(move || resolve().boxed()))
    }

    pub(super) fn resolve(&self) -> BoxFuture<'static, Vec<SocketAddr>> {
        (self.0)()
    }
}

impl From<Vec<SocketAddr>> for Addresses {
    fn from(fixed: Vec<SocketAddr>) -> Self {
        Self(Arc::new(move || ready(fixed.clone()).boxed()))
    }
}

impl From<SocketAddr> for Addresses {
    fn from(fixed: SocketAddr) -> Self {
        vec![fixed].into()
    }
}

impl fmt::Debug for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Addresses").finish_non_exhaustive()
    }
}

pub(super) struct PeerSlot {
    pub(super) node: NodeId,
    /// The connection in use.
    link: OrderedWatch<Option<Arc<PeerLink>>>,
    /// Publishes the connected peer to users of the transport.
    peer: watch::Sender<Option<Peer>>,
    state: Mutex<PeerState>,
}

impl fmt::Debug for PeerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerSlot").field("node", &self.node).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct PeerState {
    /// Each peer has its own generator, so that events at other peers do not change its random numbers.
    random: StdRng,
    addresses: Option<Addresses>,
    /// The highest boot epoch of the node that was seen.
    boot: BootEpoch,
    /// The highest serial of a connection between the two nodes.
    serial: u64,
    last_failure: Option<String>,
    /// A task keeps the node connected.
    kept: bool,
    forgotten: bool,
}

impl PeerSlot {
    pub(super) fn new(node: NodeId, seed: Option<u64>) -> Self {
        let state = PeerState {
            random: seed.map_or_else(rand::make_rng, |seed| StdRng::seed_from_u64(seed ^ node.0)),
            addresses: None,
            boot: BootEpoch::default(),
            serial: 0,
            last_failure: None,
            kept: false,
            forgotten: false,
        };
        Self {
            node,
            link: OrderedWatch::default(),
            peer: watch::Sender::new(None),
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, PeerState> {
        self.state.lock().unpoisoned()
    }

    /// Sets the node's addresses. Returns true if no task keeps it connected yet; the caller must then start one.
    pub(super) fn locate(&self, addresses: Addresses) -> bool {
        let mut state = self.state();
        state.addresses = Some(addresses);
        state.forgotten = false;
        !std::mem::replace(&mut state.kept, true)
    }

    /// Stops dialling the node, and retires its connection.
    pub(super) fn forget(&self) {
        let mut state = self.state();
        state.addresses = None;
        state.forgotten = true;
        drop(state);
        if let Some(link) = self.replace(None) {
            link.retired.cancel();
        }
    }

    /// Whether to keep the node connected. If not, the task ends, and a later [`locate`](Self::locate) asks for a new
    /// one.
    pub(super) fn is_kept(&self) -> bool {
        let mut state = self.state();
        if state.forgotten {
            state.kept = false;
        }
        !state.forgotten
    }

    pub(super) fn addresses(&self) -> Option<Addresses> {
        self.state().addresses.clone()
    }

    /// Returns a serial above all that were seen.
    pub(super) fn next_serial(&self) -> u64 {
        let mut state = self.state();
        state.serial += 1;
        state.serial
    }

    pub(super) fn note_failure(&self, failure: String) {
        let mut state = self.state();
        if state.last_failure.as_ref() != Some(&failure) {
            info!(node = %self.node, reason = %failure, "could not reach the peer");
            state.last_failure = Some(failure);
        }
    }

    pub(super) fn last_failure(&self) -> String {
        let failure = self.state().last_failure.clone();
        failure.unwrap_or_else(|| "no attempt has ended yet".to_owned())
    }

    /// The connection in use.
    pub(super) fn link(&self) -> Option<Arc<PeerLink>> {
        self.link.get()
    }

    /// Waits until the connection in use satisfies `wanted`, and returns it.
    pub(super) async fn wait_for(
        &self,
        wanted: impl Fn(Option<&Arc<PeerLink>>) -> bool,
    ) -> Option<Arc<PeerLink>> {
        self.link.wait_for(|link| wanted(link.as_ref())).await
    }

    /// A random duration between `from` × `span` and `span`.
    pub(super) fn jitter(&self, span: Duration, from: f64) -> Duration {
        span.mul_f64(self.state().random.random_range(from..=1.0))
    }

    pub(super) fn peers(&self) -> watch::Receiver<Option<Peer>> {
        self.peer.subscribe()
    }

    fn replace(&self, link: Option<Arc<PeerLink>>) -> Option<Arc<PeerLink>> {
        let peer = link.as_ref().map(|link| link.peer.clone());
        let old = self.link.replace(link);
        self.peer.send_replace(peer);
        old
    }

    /// Refuses a hello from an earlier process of the node than the newest that was seen.
    pub(super) fn check_boot(&self, boot: BootEpoch) -> Result<(), Mismatch> {
        let known = self.state().boot;
        if boot >= known {
            return Ok(());
        }
        let text = format!("node {} has been started again since (boot epoch {known})", self.node);
        Err(Mismatch::new(CloseCode::StaleBoot, text))
    }

    /// Accepts a new connection, and keeps either it or the present one: the one with the greater
    /// [`ConnectionRank`](super::link::ConnectionRank). The other one may finish its open streams, unless its process
    /// is known to be dead.
    pub(super) fn install(&self, link: &Arc<PeerLink>) -> Result<(), Mismatch> {
        self.check_boot(link.peer.boot)?;
        let mut state = self.state();
        state.boot = state.boot.max(link.peer.boot);
        state.serial = state.serial.max(link.rank.serial);
        state.last_failure = None;
        let present = self.link.get();
        match present.filter(|present| present.connection.has_ended().is_none()) {
            Some(present) if present.peer.boot < link.peer.boot => {
                info!(node = %self.node, boot = %link.peer.boot, "the peer has restarted");
                present.connection.close(CloseCode::StaleBoot, "the node has been started again");
                self.replace(Some(link.clone()));
            }
            Some(present) if present.rank > link.rank => {
                debug!(node = %self.node, "closed a second connection to the peer");
                link.retired.cancel();
            }
            Some(present) => {
                debug!(node = %self.node, "connection replaced");
                self.replace(Some(link.clone()));
                present.retired.cancel();
            }
            None => {
                info!(
                    node = %self.node, boot = %link.peer.boot, address = %link.peer.address,
                    dialled = link.dialled, build = %link.peer.build, "peer connected"
                );
                self.replace(Some(link.clone()));
            }
        }
        Ok(())
    }

    /// Called when a connection has ended.
    pub(super) fn ended(&self, link: &Arc<PeerLink>, ended: &ConnectionEnded) {
        link.shared.note_refusal(ended);
        let state = self.state();
        let present = self.link.get();
        if present.is_some_and(|present| Arc::ptr_eq(&present, link)) {
            info!(node = %self.node, reason = %ended, "peer disconnected");
            self.replace(None);
        }
        drop(state);
    }

    /// Drops the connection when the transport stops.
    pub(super) fn clear(&self) {
        self.replace(None);
    }
}
