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
    /// The first format with a job queue.
    pub const JOBS: Self = Self(7);
    /// The first format with claims, which the cluster's gateway needs.
    pub const CLAIMS: Self = Self(8);
    /// The first format in which jobs that may have killed their worker run apart from each other.
    pub const JOBS_APART: Self = Self(8);
    /// The first format in which a job's delay also has a date, and in which jobs can be restored from a backup.
    pub const JOB_EXTENSIONS: Self = Self(8);

    /// The first format in which the shards can be changed while the bot runs.
    pub const RESHARDING: Self = Self(9);
    /// The first format with the fields of the bot's IDENTIFY.
    #[doc(hidden)]
    pub const IDENTIFY_FIELDS: Self = Self(10);
    /// The first format whose owners go on lending events to a process after the number of bot shards has changed.
    #[doc(hidden)]
    pub const FORMER_PROCESSES: Self = Self(10);
    /// The first format in which a majority of the voters grants leases, instead of the leader.
    pub const VOTER_LEASES: Self = Self(10);
    /// A node that can read this format keeps its bot's output, and tells it to other nodes.
    #[doc(hidden)]
    pub const BOT_OUTPUT: Self = Self(11);
    /// The first format with messages between bot shards.
    #[doc(hidden)]
    pub const MAILBOXES: Self = Self(10);
    /// The first format in which nodes ask each other about guilds.
    #[doc(hidden)]
    pub const LOOKUPS: Self = Self(10);
    /// The first format in which nodes hold commands for each other.
    #[doc(hidden)]
    pub const HELD_COMMANDS: Self = Self(11);
    /// The first format in which a guild's node says that a user is not a member.
    #[doc(hidden)]
    pub const KNOWN_NON_MEMBERS: Self = Self(11);
    /// The first format in which the nodes run copies of the bot.
    #[doc(hidden)]
    pub const COPIES: Self = Self(10);
    /// The first format in which the shards change by themselves, and a switch tolerates events without a pair.
    #[doc(hidden)]
    pub const AUTO_RESHARDING: Self = Self(10);
    /// The first format in which an old process keeps its events when a connection between nodes is replaced.
    #[doc(hidden)]
    pub const MOVING_CHANNELS: Self = Self(11);
    /// The first format in which hosts say what they know about the bot, and can keep it from moving.
    #[doc(hidden)]
    pub const HOST_FINDINGS: Self = Self(11);
    /// The first format with the releases of the bot's code, and with `apolo stop`.
    #[doc(hidden)]
    pub const BOT_CONTROL: Self = Self(12);
    /// The first format in which an entry node understands that an old process has got some of the waiting events.
    #[doc(hidden)]
    pub const LENT_EVENTS: Self = Self(12);
    /// The first format with the bot's data files, `apolo start --on`, and the notes of a deploy.
    #[doc(hidden)]
    pub const BOT_DATA: Self = Self(13);
    /// The first format in which an owner gives members as they were before an event.
    #[doc(hidden)]
    pub const OLD_LISTS: Self = Self(13);
    /// The first format in which each copy of the bot has a home.
    #[doc(hidden)]
    pub const HOMES: Self = Self(14);
    /// A node that can read this format records an orderly end of its backlogs, and when the bot has last got events.
    #[doc(hidden)]
    pub const SERVED_TIMES: Self = Self(14);

    /// The first format in which the shards are replaced after close code 4010.
    #[doc(hidden)]
    pub const REFUSED_TOTALS: Self = Self(11);
    /// The first format in which an intent can be removed without new sessions. Nodes that learn intents then also add
    /// quiet ones, and learn a new cluster's total.
    #[doc(hidden)]
    pub const NARROWED_INTENTS: Self = Self(11);
    /// The first format in which the files of guilds have compressed changes (their version 2).
    #[doc(hidden)]
    pub const PACKED_CHANGES: Self = Self(11);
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
