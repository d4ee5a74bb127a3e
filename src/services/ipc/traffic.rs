//! The Prometheus metrics of messages.

use std::time::Duration;

use metrics::{counter, histogram};

use super::error::IpcError;

/// Counts a request that has ended.
pub(super) fn answered<A>(took: Duration, answer: &Result<A, IpcError>) {
    let outcome = answer.as_ref().map_or_else(IpcError::code, |_| "ok");
    counter!("apolo_ipc_requests_total", "outcome" => outcome).increment(1);
    histogram!("apolo_ipc_request_seconds").record(took.as_secs_f64());
}

/// Counts a broadcast, or a request with many receivers.
pub(super) fn broadcast(receivers: usize) {
    counter!("apolo_ipc_broadcasts_total").increment(1);
    counter!("apolo_ipc_broadcast_receivers_total").increment(receivers as u64);
}

/// Counts receivers that did not confirm a broadcast.
pub(super) fn broadcast_missed(receivers: usize) {
    counter!("apolo_ipc_broadcast_missed_total").increment(receivers as u64);
}

/// Counts a message whose handler runs.
pub(super) fn received() {
    counter!("apolo_ipc_handled_total").increment(1);
}
