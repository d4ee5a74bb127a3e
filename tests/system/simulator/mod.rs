//! Tests the simulator with a small client of its own.

#![expect(clippy::unwrap_used, reason = "a helper that fails fails its test")]

mod chat;
mod client;
mod commands;
mod faults;
mod guilds;
mod http;
mod rules;
mod session;
