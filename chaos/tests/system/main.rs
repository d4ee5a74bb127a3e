//! apolo's fault tests.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod cluster;
mod durability;
mod flood;
mod kills;
mod linear;
mod simulate;
mod simulation;
mod troubles;
mod volume;
