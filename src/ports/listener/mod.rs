//! Accepts the connections of a port, for the servers in `http`, `consumer` and `proxy`. Each connection is served in a
//! task of its own, and their number is limited. A default port gives way to a bot that wants it.

mod accept;
mod open_port;
mod places;
mod upgrade;

pub(crate) use accept::accept_each;
pub use open_port::{OpenPort, PortAddress, free_port};
pub(crate) use places::{Busy, ConnectionPlaces};
pub(crate) use upgrade::{accept_upgrade, switch_to_websocket};
