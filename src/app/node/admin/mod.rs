//! Answers the API of a node: what operators, scripts and probes ask, and what they change.
//!
//! `startup_status` answers from the first moment on, and soon also about Raft and the disk. Once the node runs, `view`
//! answers:
//!
//! - Status: `rows`, `bot_shards`, `findings`, `homes` and `gauges` describe the state. `peer_status` asks the other nodes.
//! - Data: `kv`, `jobs`, `backup` and `logs`.
//! - Changes: `changes`, `deploys`, `reshard` and `tokens`.

mod backup;
pub(super) mod bot_shards;
mod changes;
pub(super) mod copies;
mod deploys;
pub(super) mod findings;
mod gauges;
pub(super) mod homes;
pub(super) mod jobs;
pub(super) mod kv;
pub(super) mod logs;
pub(super) mod peer_status;
#[cfg_attr(
    not(feature = "simulation"),
    expect(unreachable_pub, reason = "the simulation calls it")
)]
pub(super) mod reshard;
mod rows;
pub(super) mod shipping;
pub(super) mod startup_status;
mod tokens;
pub(super) mod view;
