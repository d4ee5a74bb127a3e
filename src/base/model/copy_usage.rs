//! What a copy of the bot uses, as its node measures it and tells the others.

use serde::{Deserialize, Serialize};

/// A copy's present process, with its descendants.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CopyUsage {
    /// Its id on its machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// How long it has run, in milliseconds.
    pub uptime_ms: u64,
    /// Its memory. Only Linux shows this, and the processor time.
    pub memory_bytes: Option<u64>,
    /// Its node's `--bot-memory`.
    pub memory_limit_bytes: Option<u64>,
    /// Its processor time since its start, in milliseconds.
    pub processor_ms: Option<u64>,
    /// The percentage of one core that it has used in the last seconds.
    pub processor_percent: Option<u64>,
    /// How often the copy was replaced because of its memory.
    pub renewals: u32,
    /// Why the limit has no effect, or what else apolo does not do for this process.
    pub warning: Option<String>,
    /// The git commit that the bot's folder had when the process started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Whether `apolo start` has started it, and its trial is not over.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub on_trial: bool,
    /// Why it has failed that trial. It runs nevertheless.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trial_failure: Option<String>,
    /// Why the last deploy of only this bot shard has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deploy_failure: Option<String>,
}
