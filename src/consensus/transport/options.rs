//! The options with which a transport is started.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use apolo_base::model::{BootEpoch, Profile};

use super::{
    CertificateIdentity, Clocks, Credentials, LocalHello, SimulatedSocket, TransportCounters,
    TransportStartError, endpoint::QuicNetwork, limits, network::Network,
};

/// The timings of a transport. The defaults are for nodes in one region.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Timings {
    /// A connection ends after this long without a packet. If the two sides differ, the lower value counts.
    pub idle: Duration,
    /// How often a packet is sent on a quiet connection. Must be well below `idle`.
    pub keep_alive: Duration,
    /// How long an attempt to connect may take.
    pub connect: Duration,
    /// The time from the first packet to the end of the hello.
    pub handshake: Duration,
    /// The wait after the first failed attempt. It doubles with each further failure.
    pub backoff_min: Duration,
    /// The longest wait between attempts.
    pub backoff_max: Duration,
    /// The age at which a connection is replaced by a new one.
    pub age_max: Duration,
    /// When many connections have to be replaced for the same reason, the replacements are spread over this time.
    pub refresh_spread: Duration,
    /// How long a replaced connection must have had no streams before it is closed.
    pub retire_quiet: Duration,
    /// When a replaced connection is closed even if it still has open streams.
    pub retire_max: Duration,
}

impl Timings {
    /// The timings of a profile. Between regions, a handshake takes several times as long.
    #[must_use]
    pub fn of(profile: Profile) -> Self {
        match profile {
            Profile::Lan | Profile::Fast => Self::default(),
            Profile::Wan => Self {
                idle: 3 * limits::IDLE,
                keep_alive: 3 * limits::KEEP_ALIVE,
                connect: 4 * limits::CONNECT,
                ..Self::default()
            },
        }
    }
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            idle: limits::IDLE,
            keep_alive: limits::KEEP_ALIVE,
            connect: limits::CONNECT,
            handshake: limits::HANDSHAKE,
            backoff_min: limits::BACKOFF_MIN,
            backoff_max: limits::BACKOFF_MAX,
            age_max: limits::AGE_MAX,
            refresh_spread: limits::REFRESH_SPREAD,
            retire_quiet: limits::RETIRE_QUIET,
            retire_max: limits::RETIRE_MAX,
        }
    }
}

/// The options with which a transport is started.
pub struct TransportOptions {
    pub(super) medium: Medium,
    pub(super) boot: BootEpoch,
    /// What the rest of the node adds to the hello, and its checks of other nodes' hellos.
    pub local: Arc<dyn LocalHello>,
    /// This node's build, which peers show to their operators.
    pub build: String,
    /// The cluster's timing profile. Nodes with another profile are refused.
    pub profile: Profile,
    /// Where the clocks of other nodes are recorded.
    pub clocks: Clocks,
    /// The transport's timings.
    pub timings: Timings,
    /// A seed that makes jitter repeatable in tests.
    pub seed: Option<u64>,
}

impl fmt::Debug for TransportOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransportOptions")
            .field("medium", &self.medium)
            .field("boot", &self.boot)
            .field("timings", &self.timings)
            .finish_non_exhaustive()
    }
}

impl TransportOptions {
    /// QUIC on the UDP port of `address`, as the node that `credentials` name.
    #[must_use]
    pub fn quic(address: SocketAddr, credentials: Arc<Credentials>, boot: BootEpoch) -> Self {
        let medium = Medium::Quic { address, credentials, segmentation_offload: true };
        Self::new(medium, boot)
    }

    /// Uses a simulated network.
    #[must_use]
    pub fn simulated(socket: SimulatedSocket, boot: BootEpoch) -> Self {
        Self::new(Medium::Simulated(socket), boot)
    }

    fn new(medium: Medium, boot: BootEpoch) -> Self {
        Self {
            medium,
            boot,
            local: Arc::new(()),
            build: concat!("apolo ", env!("CARGO_PKG_VERSION")).to_owned(),
            profile: Profile::default(),
            clocks: Clocks::default(),
            timings: Timings::default(),
            seed: None,
        }
    }

    /// Sets what the rest of the node adds to the hello.
    #[must_use]
    pub fn with_local(mut self, local: Arc<dyn LocalHello>) -> Self {
        self.local = local;
        self
    }

    /// Sets where the clocks of other nodes are recorded.
    #[must_use]
    pub fn with_clocks(mut self, clocks: Clocks) -> Self {
        self.clocks = clocks;
        self
    }

    /// Uses the timings of `profile`, and accepts only nodes with the same profile.
    #[must_use]
    pub fn with_profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self.timings = Timings::of(profile);
        self
    }

    /// Whether the kernel may be given several packets at once (`APOLO_QUIC_GSO`). Some network drivers fail on this
    /// with EIO or EINVAL.
    #[must_use]
    pub fn with_segmentation_offload(mut self, on: bool) -> Self {
        if let Medium::Quic { segmentation_offload, .. } = &mut self.medium {
            *segmentation_offload = on;
        }
        self
    }
}

#[derive(Debug)]
pub(super) enum Medium {
    Quic { address: SocketAddr, credentials: Arc<Credentials>, segmentation_offload: bool },
    Simulated(SimulatedSocket),
}

pub(super) struct OpenedMedium {
    pub(super) identity: CertificateIdentity,
    pub(super) network: Arc<dyn Network>,
    pub(super) credentials: Option<Arc<Credentials>>,
}

impl Medium {
    pub(super) fn open(
        self,
        counters: &Arc<TransportCounters>,
        timings: &Timings,
    ) -> Result<OpenedMedium, TransportStartError> {
        match self {
            Self::Quic { address, credentials, segmentation_offload } => {
                let network = QuicNetwork::start(
                    address,
                    &credentials,
                    counters,
                    timings,
                    segmentation_offload,
                )?;
                Ok(OpenedMedium {
                    identity: *credentials.identity(),
                    network: Arc::new(network),
                    credentials: Some(credentials),
                })
            }
            Self::Simulated(socket) => Ok(OpenedMedium {
                identity: *socket.identity(),
                network: Arc::new(socket.with_idle(timings.idle)),
                credentials: None,
            }),
        }
    }
}
