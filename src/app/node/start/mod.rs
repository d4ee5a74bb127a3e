//! Starts a node. `steps` opens the ports and serves HTTP, which shows from then on what the node waits for. Then:
//!
//! 1. `entry` opens the data directory, and joins or forms a cluster. `identity` and `enrol` provide its certificate.
//!    The result is a `member`, whose cluster has a data format that this version runs in.
//! 2. `discord` asks Discord about the bot. `cluster_config` and `budget` decide on shards, intents and identifies, and
//!    `commit` commits that.
//! 3. `assemble` starts everything else, with the help of `presence`, `queries` and `resharder`.
//!
//! `preview` predicts whether the data directory would be refused.

pub(super) mod assemble;
mod bot_links;
mod budget;
pub(super) mod cluster_config;
mod commit;
pub(super) mod discord;
mod enrol;
pub(super) mod entry;
pub(super) mod identity;
pub(super) mod member;
mod paths;
mod presence;
pub(super) mod preview;
mod queries;
mod resharder;
mod steps;

pub(super) use steps::start;
