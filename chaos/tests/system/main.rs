//! apolo's fault tests.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod cluster;
mod durability;
mod flood;
mod kills;
mod linear;
#[cfg(any(debug_assertions, feature = "simulation"))]
mod simulate;
#[cfg(any(debug_assertions, feature = "simulation"))]
mod simulation;
mod troubles;
mod volume;
