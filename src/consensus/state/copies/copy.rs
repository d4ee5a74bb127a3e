//! The records of the copies of the bot, and of the nodes that can run one.

use serde::{Deserialize, Serialize};

use apolo_base::model::{BootEpoch, BotShard, NodeId, ShardTotal};

/// Identifies a copy. Later copies have higher numbers.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct CopyId(pub u64);

/// A node's offer to run copies. It ends with the node's process.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct HostOffer {
    /// The node's boot epoch.
    pub boot: BootEpoch,
    /// Its `--bot-shards`.
    pub bot_shards: Option<ShardTotal>,
    /// Whether its copies must end before their successors start.
    pub stops_first: bool,
}

/// The committed fact that a node runs the bot's command, and starts it again when it ends.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct BotCopy {
    /// The node.
    pub node: NodeId,
    /// Its bot shard. `None` if it is the whole bot, which then chooses its shards itself.
    pub bot_shard: Option<BotShard>,
    /// Why it was started.
    pub reason: StartReason,
    /// Whether it has been told to stop.
    pub is_stopping: bool,
    /// The number of the last deploy that need not replace it.
    pub deployed: u32,
    /// What its node has said about it.
    pub report: CopyReport,
}

/// Why a copy was started.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum StartReason {
    /// There was none, or its predecessor is late.
    Missing,
    /// The node of its predecessor is lost.
    Loss,
    /// That node is drained, or stops.
    Drain,
    /// That node has too many copies.
    Balance,
    /// Its own node has a release that has not passed yet. Needs format 12.
    Trial,
}

/// What a node says about its copy.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct CopyReport {
    /// Whether its process has its claims and its guilds, and has passed the trial that it may need.
    pub is_ready: bool,
    /// How often its process has ended by itself.
    pub restarts: u32,
    /// How many of these ends came in a row, since a process has proved itself. 0 once the next process is ready.
    pub ends_since_ready: u32,
    /// How the last process has ended.
    pub last_end: Option<String>,
}

/// What the end of a copy's process means.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum EndKind {
    /// Exit status 0, which is no crash.
    Success,
    /// Exit status 127, which shells and apolo give for a command that does not exist.
    CommandNotFound,
    /// Any other status, a signal, a hang, or an exit before the login.
    Crash,
}

impl EndKind {
    /// What an end means. Released nodes store an end only in words, so these words are data.
    #[must_use]
    pub fn of(end: &str) -> Self {
        match end {
            "exit status: 0" => Self::Success,
            "exit status: 127" => Self::CommandNotFound,
            _ => Self::Crash,
        }
    }
}

impl CopyReport {
    /// What the last end means.
    #[must_use]
    pub fn end_kind(&self) -> Option<EndKind> {
        self.last_end.as_deref().map(EndKind::of)
    }
}

impl BotCopy {
    /// The `--bot-shards` that it was started for.
    #[must_use]
    pub fn total(&self) -> Option<ShardTotal> {
        self.bot_shard.map(|bot_shard| bot_shard.total)
    }

    /// Whether it may have guilds of this bot shard.
    #[must_use]
    pub fn overlaps(&self, bot_shard: Option<BotShard>) -> bool {
        self.bot_shard.zip(bot_shard).is_none_or(|(own, other)| own.excludes(other))
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::ExitStatusExt as _, process::ExitStatus};

    use super::*;

    fn kind_of(words: &str) -> Option<EndKind> {
        CopyReport { last_end: Some(words.to_owned()), ..CopyReport::default() }.end_kind()
    }

    #[test]
    fn the_released_words_of_an_end_are_understood() {
        for (words, kind) in [
            ("exit status: 0", EndKind::Success),
            ("exit status: 127", EndKind::CommandNotFound),
            ("exit status: 1", EndKind::Crash),
            ("exit status: 0, before its login", EndKind::Crash),
            ("signal: 9 (SIGKILL)", EndKind::Crash),
            ("it hung", EndKind::Crash),
        ] {
            assert_eq!(kind_of(words), Some(kind), "{words}");
        }
        assert_eq!(CopyReport::default().end_kind(), None);
    }

    #[test]
    fn the_standard_library_still_writes_these_words() {
        let kinds = [0, 127].map(|status| kind_of(&ExitStatus::from_raw(status << 8).to_string()));

        assert_eq!(kinds, [Some(EndKind::Success), Some(EndKind::CommandNotFound)]);
    }
}
