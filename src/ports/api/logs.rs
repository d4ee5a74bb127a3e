//! The output of the bot's processes, as the API shows it.

use serde::{Deserialize, Serialize};

use apolo_base::model::UnixMillis;

/// Which lines a caller wants.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogsRequest {
    /// The cursor of an earlier answer. Only later lines are returned.
    pub after: String,
    /// Only the lines of the copies with this bot shard.
    pub bot_shard: Option<u32>,
}

/// The recent output of the bot's processes on all nodes.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Logs"))]
pub struct LogsView {
    /// The lines, oldest first.
    pub lines: Vec<LogLine>,
    /// Send this as `after` to get the lines that follow.
    pub cursor: String,
    /// Which output is missing, and why.
    pub notes: Vec<String>,
}

/// A line that a process of the bot has written to its standard output or error.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogLine {
    /// When it was written by its node's clock, in milliseconds since 1970.
    pub at_ms: UnixMillis,
    /// The name of the node.
    pub node: String,
    /// The copy's bot shard. `None` without `--bot-shards`.
    pub bot_shard: Option<u32>,
    /// The id of the process that apolo has started. Lines of its children have it too.
    pub pid: u32,
    /// Counts the lines of that process from 1, also those that are no longer kept.
    pub number: u64,
    /// The text, without colours and tokens.
    pub text: String,
}
