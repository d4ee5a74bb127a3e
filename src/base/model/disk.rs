//! The free space on a node's disk.

use serde::{Deserialize, Serialize};

/// The free space for a data directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub struct DiskSpace {
    /// How many bytes can still be written.
    pub free_bytes: u64,
    /// Whether the reserved space was released because the disk was full.
    pub reserve_in_use: bool,
}

impl DiskSpace {
    /// With less free space than this, the disk counts as full. A small bot writes as much in a few hours.
    pub const FREE_BYTES_MIN: u64 = 16 * 1024 * 1024;

    /// Whether the operator must free some space.
    #[must_use]
    pub const fn is_full(self) -> bool {
        self.reserve_in_use || self.free_bytes < Self::FREE_BYTES_MIN
    }
}
