//! What nodes tell each other about the cluster's health. It is JSON, like the other messages of `peer_status`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{crashes::RestartCounts, losses::RecentLoss};
use apolo_base::model::{BotShard, CopyUsage, FolderSigns, NodeId, SkippedEvent, whole_millis};
use apolo_consensus::store::Pulse;
use apolo_discord::gateway::InteractionRow;
use apolo_ports::proxy::{BotShardCounts, WithheldCommands};

/// How far a node's interactions have been read.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::app::node) struct HealthCursor {
    /// Revisions begin anew with each start.
    pub(super) boot: u64,
    pub(super) revision: u64,
}

/// All that a node knows, including what it has heard from others.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::app::node) struct HealthReport {
    pub(super) cursor: HealthCursor,
    pub(super) interactions: Vec<InteractionRow>,
    /// Each node's last signs, with their age in milliseconds.
    pub(super) nodes: Vec<(NodeId, u64, NodeSigns)>,
    pub(super) bot_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restarts: Option<RestartCounts>,
    /// The bot's last absence that this node has measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) absence: Option<EndedAbsence>,
}

/// An absence of the bot that is over.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct EndedAbsence {
    pub(super) lasted_ms: u64,
    pub(super) back_for_ms: u64,
}

/// What only a node itself can measure.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeSigns {
    pub(super) write_under_way_ms: Option<u64>,
    pub(super) slow_write_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_disk_full: bool,
    pub(super) paused_ms: Option<u64>,
    pub(super) starved_percent: Option<u64>,
    /// Whether the bot runs in this node or beside it. Processes on the cluster's gateway are in the state.
    pub(super) has_bot: bool,
    /// Whether events wait for a bot there.
    pub(super) awaits_bot: bool,
    /// Whether it was started with `--new-sessions`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) renews_sessions: bool,
    /// For how long a process of the bot that is connected there has answered nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bot_silent_ms: Option<u64>,
    /// Whether the library of such a process answers no WebSocket ping.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) bot_ignores_pings: bool,
    /// The bot shards of the processes that are silent in one of these two ways. An older node names none.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) silent_bot_shards: BTreeSet<u32>,
    /// What it has written to the bot shards whose entry node it is.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) counts: Vec<(BotShard, BotShardCounts)>,
    /// Whether a process that is starting there waits for Discord.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) bot_awaits_discord: bool,
    /// Whether a process there has lately got events that an earlier one has had.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) bot_has_repeats: bool,
    /// Whether a process there gets no READY, because no node reaches Discord.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) withholds_ready: bool,
    /// Whether a connection there has stayed open for a minute after another has displaced it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_displaced_bot: bool,
    /// Whether an extra client there has lately lost events that it had not read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_slow_client: bool,
    /// Which waiting commands its processes do not get, after crashes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) withheld_commands: Option<WithheldCommands>,
    /// Whether a process there gets no held commands, because its REST requests go elsewhere.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) bot_bypasses_api: bool,
    /// Whether a process there sends its REST requests through that node, so that its answers to commands would be seen.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) bot_uses_api: bool,
    /// How long the bot's last start took, as far as the node knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bot_start_ms: Option<u64>,
    /// Its copies of the bot, each with its bot shard.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) copies: Vec<(Option<u32>, CopyUsage)>,
    /// The bot shards whose process it replaces on request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) replacing: Vec<Option<u32>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) folder: Option<FolderSigns>,
    /// What its shards have lately not got from Discord.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) losses: Vec<RecentLoss>,
    /// Whether the old process was killed beside the new one, in its last deploy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) killed_in_deploy: bool,
    /// Whether the last process that it has asked to end has outlasted `--stop-timeout`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) bot_ended_late: bool,
    /// Why its shards keep failing to connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shard_failure: Option<String>,
    /// The events that it has just dropped, because the bot has crashed on them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) skipped: Vec<SkippedEvent>,
    /// Set if it can tell the owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) webhook: Option<WebhookSign>,
}

/// The state of a node's webhook.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::app::node) struct WebhookSign {
    /// Why its last request has failed.
    pub(crate) failure: Option<String>,
}

impl NodeSigns {
    pub(super) fn of_the_disk(pulse: &Pulse) -> Self {
        Self {
            write_under_way_ms: pulse.under_way().map(whole_millis),
            slow_write_ms: pulse.slow_writes().map(whole_millis),
            is_disk_full: pulse.is_full(),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_version_1_is_read_whole() {
        let recorded = include_str!("../../../../../tests/data/node/health-v1.txt");

        let report: HealthReport = serde_json::from_str(recorded).unwrap();

        assert_eq!(serde_json::to_string(&report).unwrap(), recorded.trim_end());
    }
}
