//! The configuration that all nodes of a cluster share.

use std::fmt;

use serde::{Deserialize, Serialize};

use apolo_base::model::{ApplicationId, ShardTotal};

/// The settings of the bot that are the same on all nodes. After a change of any of them, no session can be resumed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterConfig {
    /// The bot. A data directory never serves another one.
    pub application: ApplicationId,
    /// The number of shards.
    pub total: ShardTotal,
    /// The intents with which the bot identifies, as Discord's bit set.
    pub intents: u64,
}

impl fmt::Display for ClusterConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { application, total, intents } = self;
        write!(f, "application {application}, {total} shards, intents {intents}")
    }
}
