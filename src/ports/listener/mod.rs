//! Accepts the connections of a port, for the servers in `http`, `consumer` and `proxy`. Each connection is served in a
//! task of its own, and their number is limited.

mod accept;
mod places;
mod upgrade;

pub(crate) use accept::accept_each;
pub(crate) use places::{Busy, ConnectionPlaces};
pub(crate) use upgrade::{accept_upgrade, switch_to_websocket};
