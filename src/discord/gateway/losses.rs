//! What a shard's connection could not get from Discord, for the status.

use serde::{Deserialize, Serialize};

/// Why events never reached a shard's queue. Nodes tell each other of it as JSON.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EventLoss {
    /// Discord has refused the first RESUME after a move or a restart.
    RefusedResume,
    /// Discord has left events out of a replay.
    Omitted,
    /// A payload was too large, or nested too deep, or could not be decompressed.
    Skipped,
    /// Discord has ended a live session, perhaps because its buffer is smaller than assumed.
    SmallBuffer,
    /// A cause that a later version knows.
    #[serde(other)]
    Other,
}
