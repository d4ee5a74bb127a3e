//! The identify rate limiter: lets shards identify one after another, as Discord's rules and the day's budget allow.
//!
//! ```text
//!  shard ─▶ ClusterPermits ─┬─ this node leads ────────────▶ LocalPermits ─▶ PermitIssuer ─▶ limiter
//!                           └─ QUIC ─▶ PermitServer ────────────▲               └─▶ Command::Grant ─▶ permit
//! ```
//!
//! It promises that no IDENTIFY exceeds a bucket, the daily limit or a halt, whichever node leads: a grant is committed
//! before its permit is given out, and counts as spent even if the permit is not used.
//!
//! 1. A shard asks the [`ClusterPermits`] of its node (`client.rs`), which know who leads.
//! 2. On the leader, `server.rs` takes the requests of other nodes (`wire.rs`). They and those of the leader's own
//!    shards go into one queue, [`LocalPermits`] (`local.rs`).
//! 3. The leader's loop in `control` hands them to the issuer (`issuer.rs`), which commits the grants.
//! 4. The [`limiter`] says which shards are next. It is pure.
//!
//! The replicated `IdentifyLedger` contains everything that must survive a change of
//! the leader. Connections ask for permits through a trait in `gateway`, which knows nothing of clusters.
//!
//! A permit is valid until 3 s after its grant was proposed. A bucket reopens about 5 s after READY, or 7 s after the
//! IDENTIFY if no READY comes. Until the first READY has proven the token, shards identify one at a time. A fatal close
//! code is not retried: it commits a `Halt`, which blocks identifies until `apolo unhalt`.

mod client;
mod issuer;
pub mod limiter;
mod local;
mod server;
mod wire;

#[cfg(any(test, feature = "testing"))]
pub use wire::fuzz;

pub use client::ClusterPermits;
pub(crate) use issuer::{PermitIssuer, PermitNews};
pub use local::LocalPermits;
pub(crate) use server::PermitServer;
