//! The background tasks that watch a node and its cluster. None of them changes the replicated state.
//!
//! - This node: `ticks` notices threads that hang, `space` a full disk, `directory` a lost data directory, and `target`
//!   too many shards.
//! - The cluster: `clocks` finds wrong clocks, `cluster_time` agrees on the time of day, `groups` collects the consumer
//!   groups of all nodes, and `story` records the timeline.
//! - Both: `health` counts the answered commands, and names the nodes that are slow. `paths` finds broken network paths.
//! - `notify` tells the owner of lasting troubles.

pub(super) mod clocks;
pub(super) mod cluster_time;
pub(super) mod directory;
pub(super) mod groups;
pub(super) mod health;
pub(super) mod notify;
pub(super) mod paths;
pub(super) mod space;
pub(super) mod story;
pub(super) mod target;
pub(super) mod ticks;
