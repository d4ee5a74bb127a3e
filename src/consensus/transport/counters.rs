//! Counters of the transport, for metrics and tests.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::PeerRefusal;
use apolo_base::log::warn;

/// Counts since the transport was started. Prometheus gets the same numbers.
#[derive(Debug, Default)]
pub struct TransportCounters {
    refusals: [AtomicU64; PeerRefusal::ALL.len()],
    /// Handshakes that were asked to prove their address first (QUIC's stateless retry).
    retries: AtomicU64,
    /// Attempts to connect to a peer.
    dials: AtomicU64,
    /// Open connections whose hello is complete.
    connections: AtomicU64,
    /// Streams that were passed to a handler.
    served: AtomicU64,
    /// Streams that were refused.
    turned_away: AtomicU64,
}

impl TransportCounters {
    /// How many peers were refused for `reason`.
    #[must_use]
    pub fn refusals(&self, reason: PeerRefusal) -> u64 {
        self.refusals[reason as usize].load(Relaxed)
    }

    /// How many handshakes were asked to prove their address first.
    #[must_use]
    pub fn retries(&self) -> u64 {
        self.retries.load(Relaxed)
    }

    /// How many attempts to connect to a peer were made.
    #[must_use]
    pub fn dials(&self) -> u64 {
        self.dials.load(Relaxed)
    }

    /// How many connections are open, with their hello complete.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.connections.load(Relaxed)
    }

    /// How many streams were passed to a handler.
    #[must_use]
    pub fn served(&self) -> u64 {
        self.served.load(Relaxed)
    }

    /// How many streams were refused.
    #[must_use]
    pub fn turned_away(&self) -> u64 {
        self.turned_away.load(Relaxed)
    }

    /// Counts a refusal and logs it. The peer's address, if it is known, is in the caller's tracing span.
    pub(super) fn refuse(&self, reason: PeerRefusal) {
        let before = self.refusals[reason as usize].fetch_add(1, Relaxed);
        metrics::counter!("apolo_transport_refusals_total", "reason" => reason.as_str())
            .increment(1);
        // Only the 1st, 2nd, 4th, 8th … refusal of each kind is logged, so that a flood can't fill the log.
        if (before + 1).is_power_of_two() {
            warn!(reason = reason.as_str(), count = before + 1, "peer refused: {reason}");
        }
    }

    pub(super) fn retry(&self) {
        self.retries.fetch_add(1, Relaxed);
        metrics::counter!("apolo_transport_retries_total").increment(1);
    }

    pub(super) fn dial(&self) {
        self.dials.fetch_add(1, Relaxed);
        metrics::counter!("apolo_transport_dials_total").increment(1);
    }

    pub(super) fn connect(&self) {
        self.connections.fetch_add(1, Relaxed);
        metrics::gauge!("apolo_transport_connections").increment(1.0);
    }

    pub(super) fn disconnect(&self) {
        self.connections.fetch_sub(1, Relaxed);
        metrics::gauge!("apolo_transport_connections").decrement(1.0);
    }

    pub(super) fn serve(&self) {
        self.served.fetch_add(1, Relaxed);
    }

    pub(super) fn turn_away(&self, reason: &'static str) {
        self.turned_away.fetch_add(1, Relaxed);
        metrics::counter!("apolo_transport_streams_refused_total", "reason" => reason).increment(1);
    }
}
