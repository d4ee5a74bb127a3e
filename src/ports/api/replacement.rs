//! The deploy of a single bot shard, as the API shows it.

use serde::{Deserialize, Serialize};

/// What the caller of a deploy asks for.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeployOptions {
    /// Whether the old process is harmful, so that nothing waits for its work.
    pub is_urgent: bool,
    /// How long a new process may take to log in. By default, its last good start decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// What a caller wants to know or to have done about a bot shard's process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReplacementRequest {
    /// Begins to replace the process.
    Begin(DeployOptions),
    /// Asks how far the last replacement has come.
    Show,
}

/// The last time that the process of one copy was replaced on request.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Replacement"))]
pub struct ReplacementView {
    /// The copy's bot shard. `None` without `--bot-shards`.
    pub bot_shard: Option<u32>,
    /// The name of its node.
    pub node: String,
    /// The copy's id, which changes when it moves.
    pub copy: u64,
    /// Counts the copy's replacements since its node has started it. 0 if there was none.
    pub number: u32,
    /// Whether it has ended.
    pub is_over: bool,
    /// Why it has failed.
    pub failure: Option<String>,
    /// The id of the process that has failed.
    pub failed_pid: Option<u32>,
    /// Why the old process was stopped first.
    pub notes: Vec<String>,
}
