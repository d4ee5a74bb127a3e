//! Backup files of a bot's key-value data, jobs and schedules. A file contains them as they were at one moment, and can
//! be restored into any cluster.
//!
//! Reading a file promises:
//!
//! - A file that is incomplete, damaged, from another program or from a newer version of apolo is recognised. Each case
//!   has its own error, which says what to do.
//! - No length in a file makes the reader use more memory than the file's own size.
//!
//! A backup does not contain the cluster's own state: assignments, sessions and checkpoints, used identifies, members,
//! certificates, join tokens and held locks. Elsewhere or later, these would be useless or even harmful. For example,
//! Discord may have continued a session elsewhere, or an identify that was already used could be granted again.
//!
//! ```text
//!  magic 8 · version u32 · crc32 of both            the same in all versions
//!  frame: Header                                    origin and size of the data
//!  frame: Chunk …                                   items, in the same encoding as the log entries of a restore
//!  frame: JobsHeader                                version 2: how many jobs and schedules follow
//!  frame: Jobs …                                    version 2: queues, jobs and schedules
//!  frame: End                                       number of chunks, and a digest of all frames before
//!
//!  frame = kind u8 · length u32 · crc32 of the payload · crc32 of those three · payload        (little-endian)
//! ```
//!
//! A backup is one linearizable read. The state is immutable, so a thread of its own encodes it. A restore sends its
//! chunks as separate log entries, which become visible together with the last one, if the digest matches.

#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod jobs;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use jobs::{BackupJobs, JobCounts, JobsHeader, decode_jobs};
pub use read::{Backup, BackupError, read};
pub use write::frames;

use serde::{Deserialize, Serialize};

use apolo_base::model::{ClusterId, UnixMillis};

/// The newest version of the format.
pub const VERSION: u32 = 2;

/// The version of a file without jobs, schedules and settings of queues.
pub const VERSION_WITHOUT_JOBS: u32 = 1;

/// Follows apolo's version in the header of a file in which an earlier release has left out the jobs.
const JOBS_LEFT_OUT: &str = "+without-jobs";

/// The longest file, in bytes. All data that a cluster can store fits, because an entry or a job is smaller in a file
/// than it counts in the cluster.
pub const FILE_BYTES_MAX: usize = 160 * 1024 * 1024;

/// The first bytes of a file. A program that copies the file as text changes its first byte or its line ending, which
/// is then noticed.
const MAGIC: &[u8; 8] = b"\x89APOLO\r\n";

/// The size of magic, version and checksum.
const PREAMBLE: usize = 16;

/// The size of a frame without its payload: kind, length and two checksums.
const FRAME: usize = 13;

/// The longest payload of a header or an end. It only has some numbers, an id and a version.
const SHORT_BYTES_MAX: usize = 1_024;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
enum FrameKind {
    Header = 1,
    Chunk = 2,
    End = 3,
    JobsHeader = 4,
    Jobs = 5,
}

/// A description of the backup.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupHeader {
    /// The cluster that the data comes from.
    pub cluster: ClusterId,
    /// When the backup was made, by the clock of the node that made it.
    pub made_at: UnixMillis,
    /// The version of apolo on that node.
    pub apolo: String,
    /// The revision of the last change in the backup.
    pub revision: u64,
    /// How many entries the backup has.
    pub counts: BackupCounts,
    /// How much the data counts against the limit of a cluster, in bytes.
    pub bytes: u64,
    /// How many locks were held. They are not part of the backup.
    pub locks: u64,
}

impl BackupHeader {
    /// Whether the cluster had jobs, schedules or settings of queues that the file does not hold.
    #[must_use]
    pub fn lacks_jobs(&self) -> bool {
        self.apolo.ends_with(JOBS_LEFT_OUT)
    }
}

/// The number of entries of each kind.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupCounts {
    /// Number of values.
    pub values: u64,
    /// Number of counters.
    pub counters: u64,
    /// Number of leaderboards.
    pub leaderboards: u64,
    /// Number of members of all leaderboards.
    pub members: u64,
}

impl BackupCounts {
    /// Number of keys.
    #[must_use]
    pub const fn keys(&self) -> u64 {
        self.values + self.counters + self.leaderboards
    }
}

/// The last part of a file, which shows that it is complete.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
struct BackupTrailer {
    chunks: u32,
    digest: [u8; 32],
}

/// The digest of a file without chunks. The chunks are added to it.
fn seed(header: &[u8]) -> [u8; 32] {
    apolo_consensus::state::kv::chained(&[0; 32], header)
}
