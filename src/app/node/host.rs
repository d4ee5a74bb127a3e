//! What a node gets from its machine. The deterministic simulation (`chaos/simulation`) provides another one.

use std::{fmt, net::SocketAddr, path::Path, sync::Arc};

use tokio::runtime::Handle;

use apolo_base::model::BootEpoch;
use apolo_consensus::lease::{Clock, OwnLease, Timing};
use apolo_consensus::store::{self, Backend, OpenError, OpenStore, StoreOptions};
use apolo_consensus::transport::{Credentials, TransportOptions};

/// A node's threads, disk, network and clock.
pub trait Host: fmt::Debug + Send + Sync {
    /// The runtime for the node's core. With `None`, the node starts threads of its own.
    fn core_runtime(&self) -> Option<Handle>;

    /// Opens the data directory. This may block.
    ///
    /// # Errors
    ///
    /// [`OpenError`].
    fn open_store(
        &self,
        directory: &Path,
        options: &StoreOptions,
    ) -> Result<OpenStore<Arc<dyn Backend>>, OpenError>;

    /// How the node reaches the others.
    fn transport(
        &self,
        address: SocketAddr,
        credentials: Arc<Credentials>,
        boot: BootEpoch,
    ) -> TransportOptions;

    /// A lease that has not begun. The host sees to it that its fences come down when it ends.
    fn lease(&self, timing: Timing) -> OwnLease;

    /// Whether the node saves its history, which takes real files and threads.
    fn saves_history(&self) -> bool {
        false
    }
}

/// The machine that this process runs on.
#[derive(Debug)]
pub(super) struct RealHost;

impl Host for RealHost {
    fn core_runtime(&self) -> Option<Handle> {
        None
    }

    fn open_store(
        &self,
        directory: &Path,
        options: &StoreOptions,
    ) -> Result<OpenStore<Arc<dyn Backend>>, OpenError> {
        let OpenStore { store, identity, recovered, repairs } = store::open(directory, options)?;
        Ok(OpenStore { store: Arc::new(store), identity, recovered, repairs })
    }

    fn transport(
        &self,
        address: SocketAddr,
        credentials: Arc<Credentials>,
        boot: BootEpoch,
    ) -> TransportOptions {
        TransportOptions::quic(address, credentials, boot)
    }

    fn lease(&self, timing: Timing) -> OwnLease {
        OwnLease::new(Clock::Boottime, timing)
    }

    fn saves_history(&self) -> bool {
        true
    }
}
