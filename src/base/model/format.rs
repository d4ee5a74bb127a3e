//! The versions of the data that the nodes of a cluster write for each other.

use serde::{Deserialize, Serialize};

/// The version of commands and states, as they are stored and sent.
///
/// A cluster writes the newest format that all its members can read (`State::format`).
/// So nodes of two versions can run side by side, and the older ones can be replaced one by one. The format never goes
/// down again, because the log already contains entries in the newer one.
///
/// Format 5 includes everything up to the restore of a backup. Format 6 adds the format itself, and
/// `Command::RaiseFormat`. Format 7 adds the job queue, format 8 the claims of the bot's processes, format 9
/// resharding, format 10 leases from the voters, and format 11 what hosts know about the bot, its output, and held
/// commands. Format 12 adds the bot's releases, and its stop, format 13 its data files, and format 14 its homes.
///
/// Only the state knows the formats below [`Format::MIN`], because stored logs and snapshots have them.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub struct Format(pub u8);

impl Format {
    /// The format in which every log begins.
    pub const FIRST: Self = Self(5);
    /// The oldest format in which a node runs, that of the release before. An older one is raised first.
    pub const MIN: Self = Self(13);
    /// The newest format that this version can read.
    pub const MAX: Self = Self(14);
    /// The first format in which each copy of the bot has a home.
    #[doc(hidden)]
    pub const HOMES: Self = Self(14);
    /// A node that can read this format records an orderly end of its backlogs, and when the bot has last got events.
    #[doc(hidden)]
    pub const SERVED_TIMES: Self = Self(14);
}

impl Default for Format {
    fn default() -> Self {
        Self::FIRST
    }
}

/// The formats that a node can read, and that it writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Formats {
    /// The newest format that it can read.
    pub reads: Format,
    /// The newest format that its operator lets the cluster write. Never newer than `reads`.
    pub allows: Format,
    /// The format that its cluster writes, as far as it knows.
    pub writes: Format,
}

impl Formats {
    /// The formats of this version, before it knows its cluster's.
    #[must_use]
    pub fn allowing(format_max: Format) -> Self {
        Self { reads: Format::MAX, allows: format_max.min(Format::MAX), writes: Format::FIRST }
    }
}

super::display_as_number!(Format);
