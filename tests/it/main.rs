//! The quick tests outside the library. They need only Rust, and pass however busy the machine is.

mod cli;
mod cluster;
mod docs;
mod intents;
mod metrics;
mod node;
mod release;
mod sharding;
mod tidy;
mod transport;
