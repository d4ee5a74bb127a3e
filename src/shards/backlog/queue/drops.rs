//! Why events are dropped, and the counts that a queue has not reported yet.
//!
//! Every dropped event must be counted, but a queue knows neither the metrics nor the log. So the queue keeps the counts
//! until `Backlogs` takes them.

use apolo_base::model::SkippedEvent;

/// Why events were dropped.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum DropReason {
    /// The backlog had no room for them.
    Size,
    /// They had waited too long for a process.
    Age,
    /// The shard has moved or restarted, and Discord could not repeat them.
    Moved,
    /// Discord has sent their guilds anew, which contain their changes.
    Superseded,
    /// A process has begun them, and has then hung.
    Hang,
    /// Three processes have crashed on them.
    Crashes,
    /// They are interactions that can't be answered any more, or that another process may have answered.
    Interaction,
    /// An earlier process may have read them, and repeats are off.
    Repeat,
    /// The process has got them without their guilds, so most libraries ignore them.
    NoGuild,
}

impl DropReason {
    /// Its label in metrics and log lines.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Size => "size",
            Self::Age => "age",
            Self::Moved => "moved",
            Self::Superseded => "superseded",
            Self::Hang => "hang",
            Self::Crashes => "crashes",
            Self::Interaction => "interaction",
            Self::Repeat => "repeat",
            Self::NoGuild => "no_guild",
        }
    }

    /// The reason for the status. It reads after "because".
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Size => "the backlog was full (--backlog-size)",
            Self::Age => "the bot was away for too long (--backlog-time)",
            Self::Moved => "its shard moved or restarted before the bot had handled it",
            Self::Superseded => "Discord had sent its guild anew",
            Self::Hang => "the bot hung after it had got it",
            Self::Crashes => "the bot had crashed on it three times",
            Self::Interaction => "it was a command that could no longer be answered",
            Self::Repeat => "a lost process may have read it (--repeats off)",
            Self::NoGuild => "the bot lacked its guild",
        }
    }
}

/// Dropped events that are not reported yet.
#[derive(Debug, Default)]
pub(in crate::backlog) struct UnreportedDrops {
    pub(in crate::backlog) counts: Vec<(DropReason, u64)>,
    /// The ids of further dropped interactions. They are no loss if a process has answered them.
    pub(in crate::backlog) maybe_answered: Vec<(DropReason, u64)>,
    /// Those of the counted events on which the bot has crashed.
    pub(in crate::backlog) skipped: Vec<SkippedEvent>,
}
