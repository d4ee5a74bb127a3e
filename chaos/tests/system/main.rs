//! apolo's fault tests.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on panics")]

/// Locked by tests that use the whole machine, because they would slow each other down too much.
static MACHINE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

mod cluster;
mod durability;
mod flood;
mod kills;
mod kubelet;
mod linear;
#[cfg(any(debug_assertions, feature = "simulation"))]
mod simulate;
#[cfg(any(debug_assertions, feature = "simulation"))]
mod simulation;
mod troubles;
mod volume;
