//! Tests the simulator with a small client of its own.

mod chat;
mod client;
mod commands;
mod faults;
mod guilds;
mod http;
mod rules;
mod session;
