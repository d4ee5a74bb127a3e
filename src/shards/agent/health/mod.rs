//! Finds the shards that do not work.
//!
//! `suspects` acts on shards that only look healthy: `silence` finds those without events, and `flapping` those that keep
//! reconnecting. `halted` handles fatal close codes, and `token` tells whether only this node's token is wrong.

pub(super) mod flapping;
pub(super) mod halted;
pub(super) mod silence;
mod suspects;
pub(super) mod token;
