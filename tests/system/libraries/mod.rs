//! Tests bots as people write them, in the most common Discord libraries. Their code is in `tests/libraries`.
//!
//! `.ci/run` installs the libraries. Without them, these tests skip themselves.

pub(crate) mod bot;
mod cluster;
mod crashes;
mod guilds;
mod hello;
mod members;
mod moves;
mod placement;
mod presences;
mod processes;
mod rest;
mod restarts;
mod stage;
mod trial;
mod voice;
