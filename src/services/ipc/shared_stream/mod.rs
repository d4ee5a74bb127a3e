//! Streams that carry the requests of many callers.
//!
//! With thousands of requests in progress, a stream for each one would cost more than the request itself. So small
//! requests with one receiver share a few streams to each node, which stay open. Frames that are written at the same
//! moment are sent together.
//!
//! A shared stream only carries the first attempt. If there is no answer, `client/delivery.rs` takes over, and uses a
//! stream for this message alone. Both use the same deduplication window, so a handler still runs only once.
//!
//! ```text
//!  callers ──▶ client: batch ──▶ Request, Cancel, Confirm ──▶ server ──▶ local.rs
//!     ▲                                                          │
//!     └────────────────── Answered, Busy ◀── batch ◀─────────────┘
//! ```

mod client;
mod server;
mod wire;

#[cfg(any(test, feature = "testing"))]
pub(super) use wire::fuzz;

pub(super) use client::{Reply, SharedStreams};
pub(super) use server::serve;
pub(super) use wire::SharedRequest;

use std::time::Duration;

/// The most bytes of event name and data in a request on a shared stream. A larger request would delay those behind it.
pub(super) const REQUEST_MAX: usize = 16 * 1024;

/// How long QUIC may take to accept a batch. If it takes longer, the other node is not reading.
const WRITE_WITHIN: Duration = Duration::from_secs(10);

/// How long a stream may be silent: practically for ever. The connection below it notices if the other node is gone.
const FRAME_WITHIN: Duration = Duration::from_secs(365 * 24 * 60 * 60);
