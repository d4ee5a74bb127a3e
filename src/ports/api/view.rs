//! A node's view of itself and of the cluster, as plain data. The API returns it as JSON.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{CommandsView, GatewayView, PathProblem, QueuesView, ReshardView, RestView, Trouble};
use crate::timeline::TimelineEntry;
use apolo_base::model::{
    DiskSpace, Format, Sequence, SessionNumber, ShardId, ShardStatus, SystemHealth, UnixMillis,
    WrongClock,
};
use apolo_consensus::state::IdentifyLimits;

/// After this time, a write or a loop that has not finished counts as hanging. By then, three proposals in a row have
/// failed. Storage that fails over or works off a backlog is faster.
pub(super) const STALL_MAX: Duration = Duration::from_secs(15);

/// After this time, a hanging write or loop is reported, because new data is no longer durable in time.
pub(super) const STALL_TOLD: Duration = Duration::from_secs(2);

/// A node's view of itself and of the cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "View"))]
pub struct StatusView {
    /// The node that answers.
    pub node: NodeStatus,
    /// The health of all shards. `None` until the number of shards is known.
    pub health: Option<SystemHealth>,
    /// The bot's user name. `None` until a node has a copy of its guilds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bot_name: Option<String>,
    /// The id of the bot's application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
    /// How many commands are answered in time. `None` until an answer has passed through a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands: Option<CommandsView>,
    /// What is wrong anywhere in the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<Trouble>,
    /// For how long the bot has had no process, or too few shards have been ready, in milliseconds. It is measured once a
    /// second, and 0 otherwise. Left out until the node has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unserved_ms: Option<u64>,
    /// Whether the data directory is open.
    #[serde(default)]
    pub started: bool,
    /// What the node waits for before it is a member of a cluster.
    #[serde(default)]
    pub waiting: Option<String>,
    /// The leader's name, if one is known.
    pub leader: Option<String>,
    /// The term of the last leader that this node knows.
    #[serde(default)]
    pub term: u64,
    /// The data format that the cluster writes.
    #[serde(default)]
    pub format: Format,
    /// The ids of members that have joined and never started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub never_started: Vec<String>,
    /// Whether this node has a lease, and may run shards.
    #[serde(default)]
    pub lease: bool,
    /// Why the node has no lease or no leader: the voters that it can't reach, and the reasons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
    /// The nodes of the cluster.
    #[serde(default)]
    pub nodes: Vec<NodeRow>,
    /// Why the node no longer accepts writes: its store, Raft or one of its tasks has ended.
    pub store_failure: Option<String>,
    /// How long the current write to the disk has taken, in milliseconds.
    #[serde(default)]
    pub write_under_way_ms: Option<u64>,
    /// The free disk space. `None` until it was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskSpace>,
    /// The nodes whose clocks differ from those of most nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wrong_clocks: Vec<WrongClock>,
    /// The network paths of all nodes that are broken or slow.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathProblem>,
    /// The time since the node's own loops last ran, in milliseconds. Usually this is at most a second.
    #[serde(default)]
    pub silent_ms: u64,
    /// Whether the node hands off its shards and will stop.
    pub draining: bool,
    /// Why shards may not identify.
    pub halted: Option<HaltView>,
    /// The identifies that are left today.
    pub identifies: Option<IdentifyLimits>,
    /// The number of shards that a node should run, if an operator has set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<ShardTarget>,
    /// The size of the key-value data.
    #[serde(default)]
    pub kept: KvUsage,
    /// The consumers of this node. `None` if it accepts none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumers: Option<ConsumersView>,
    /// The cluster's gateway. `None` if the bot does not use it and this node has not opened its port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<GatewayView>,
    /// The bot's REST requests and their rate limit. `None` until the node has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<RestView>,
    /// The sets of shards, and the progress of a resharding. `None` until the number of shards is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resharding: Option<ReshardView>,
    /// The queues with their jobs, without the age of the oldest ones. `None` if there are no queues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs: Option<QueuesView>,
    /// All shards, in order.
    pub shards: Vec<ShardRow>,
}

/// The size of the key-value data.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Kept"))]
pub struct KvUsage {
    /// The size of all keys with their data, in bytes.
    pub bytes: u64,
    /// The maximum size, in bytes.
    pub limit: u64,
}

/// The consumers of a node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Consumers"))]
pub struct ConsumersView {
    /// The URL that consumers connect to.
    pub url: String,
    /// The consumer groups.
    pub groups: Vec<ConsumerGroup>,
}

/// A group of consumers, which share a node's events.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConsumerGroup {
    /// Its name.
    pub name: String,
    /// Whether every event waits for this group.
    pub required: bool,
    /// The number of connected consumers.
    pub consumers: usize,
    /// The number of events that are still to be sent.
    pub waiting: usize,
    /// The number of events that were sent and not acknowledged.
    pub unacknowledged: usize,
    /// How long the oldest of these events has been unacknowledged, in milliseconds.
    #[serde(default)]
    pub oldest_ms: Option<u64>,
    /// How long a consumer has acknowledged nothing although it has events, in milliseconds.
    #[serde(default)]
    pub stalled_ms: Option<u64>,
    /// How long events have waited for a consumer to connect, in milliseconds.
    #[serde(default)]
    pub absent_ms: Option<u64>,
    /// The number of events that consumers missed because they were too slow. Only groups that events don't wait for
    /// can miss events.
    #[serde(default)]
    pub missed: u64,
}

/// The number of shards that a node should run. This is not a limit: a node runs more shards if they would otherwise be
/// down.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Target"))]
pub struct ShardTarget {
    /// The number of shards.
    pub shards_per_node: u32,
    /// The nodes that run more shards.
    pub over: Vec<ExcessShards>,
}

/// A node that runs more shards than it should.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct ExcessShards {
    /// The node's name.
    pub node: String,
    /// The number of its shards.
    pub shards: usize,
}

impl StatusView {
    /// Whether events flow although the disk stalls. A probe that restarted or unrouted the node would stop them. Raft's
    /// loop may wait for the disk too, so the lease is the proof that the node's threads run.
    pub(super) fn delivers_without_disk(&self) -> bool {
        let under_way = self.write_under_way_ms.map(Duration::from_millis);
        self.lease && self.store_failure.is_none() && under_way >= Some(STALL_TOLD)
    }

    /// Describes a write or a loop that has been hanging for at least `span`.
    pub(super) fn stall(&self, span: Duration) -> Option<String> {
        let lasts = |ms: u64| Some(Duration::from_millis(ms)).filter(|taken| *taken >= span);
        let disk = self.write_under_way_ms.and_then(lasts);
        let disk = disk.map(|duration| {
            format!("the disk has not answered a write for {} s", duration.as_secs())
        });
        disk.or_else(|| {
            let silent = lasts(self.silent_ms)?;
            Some(format!("the node's own loops have not run for {} s", silent.as_secs()))
        })
    }
}

/// A node's process.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Node"))]
pub struct NodeStatus {
    /// The node's id, as in the log.
    pub id: String,
    /// The node's name.
    pub name: String,
    /// apolo's version.
    pub version: String,
    /// The commit that it was built from. Left out if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The time since the process started, in milliseconds.
    pub uptime_ms: u64,
}

/// A node of the cluster. Its version, uptime, lag, round trip and newest format are present if it has just answered.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeRow {
    /// The node's id.
    pub id: String,
    /// The node's name.
    pub name: String,
    /// The node's role in Raft.
    pub role: RaftRole,
    /// Whether the node's lease has expired.
    pub lost: bool,
    /// Whether the node is draining.
    pub drains: bool,
    /// Whether an operator has drained it. A node that only stops accepts shards again after its restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_drained: bool,
    /// The number of shards that it owns.
    pub shards: usize,
    /// Counts the node's starts.
    pub boot: u64,
    /// What the node reported about itself just now. `None` if it was not asked, or did not answer.
    #[serde(default, flatten)]
    pub said: Option<NodeSaid>,
}

/// What a node reports about its process.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeSaid {
    /// apolo's version.
    pub version: String,
    /// The commit that it was built from. Left out if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The time since the process started, in milliseconds.
    pub uptime_ms: u64,
    /// How many log entries the node has to apply to reach the most up-to-date node.
    pub lag: u64,
    /// How long its answer took, in microseconds. 0 for the node that was asked.
    pub round_trip_us: u64,
    /// The newest data format that the node can read and allows. `None` while it is not connected.
    #[serde(default)]
    pub format_max: Option<Format>,
}

/// A node's role in Raft.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum RaftRole {
    /// The leader.
    Leader,
    /// A voter that does not lead.
    Voter,
    /// A learner, which receives the log and does not vote.
    Learner,
    /// No role, as far as this node knows.
    None,
}

/// Why shards may not identify.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Halt"))]
pub struct HaltView {
    /// The close code from Discord's gateway.
    pub code: u16,
    /// The shard that got it.
    pub shard: ShardId,
    /// What the operator must do.
    pub advice: String,
}

/// A shard. The state of its connection is known if its owner has just answered.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardRow {
    /// Its id.
    pub shard: ShardId,
    /// Its status.
    pub status: ShardStatus,
    /// What its connection is doing.
    pub phase: ShardPhase,
    /// More about the phase: for how long and why, or what must be done.
    pub note: Option<String>,
    /// Whether it runs on the node that answers.
    pub here: bool,
    /// The name of the node that owns it.
    pub node: Option<String>,
    /// Its epoch, which grows with every new owner.
    pub epoch: Option<String>,
    /// Its session.
    pub session: Option<SessionNumber>,
    /// The sequence number of the last event received.
    pub sequence: Sequence,
    /// The committed checkpoint: all events up to this sequence number have been handled.
    pub checkpoint: Sequence,
    /// The number of its guilds.
    pub guilds: u32,
    /// The number of members in these guilds.
    pub members: u64,
    /// The round trip of the last heartbeat, in milliseconds.
    pub latency_ms: Option<u64>,
    /// How often it tried to connect since its owner started it.
    pub connects: u64,
    /// How often it connected in the last ten minutes. Only set if that is too often.
    #[serde(default)]
    pub connects_of_late: Option<usize>,
    /// Whether the copy of its guilds is incomplete. A bot that starts now misses some guilds.
    #[serde(default)]
    pub lacks_guilds: bool,
    /// Whether that copy is not kept up to date, because its node's disk is nearly full or can't be written. A bot that
    /// starts now gets outdated guilds.
    #[serde(default)]
    pub guilds_suspended: bool,
    /// When it will try to connect again, in milliseconds since 1970.
    #[serde(default)]
    pub waits_until_ms: Option<UnixMillis>,
    /// Why the last connection ended.
    pub last_disconnect: Option<String>,
}

impl ShardRow {
    /// A shard of which only the id is known.
    #[must_use]
    pub const fn new(shard: ShardId) -> Self {
        Self {
            shard,
            status: ShardStatus::Spawning,
            phase: ShardPhase::Unassigned,
            note: None,
            here: false,
            node: None,
            epoch: None,
            session: None,
            sequence: Sequence(0),
            checkpoint: Sequence(0),
            guilds: 0,
            members: 0,
            latency_ms: None,
            connects: 0,
            connects_of_late: None,
            lacks_guilds: false,
            guilds_suspended: false,
            waits_until_ms: None,
            last_disconnect: None,
        }
    }
}

/// A shard with its history.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardHistory {
    /// Its current state.
    #[serde(flatten)]
    pub row: ShardRow,
    /// Its events, oldest first. The node that answers knows those from the time in which it has run.
    pub history: Vec<Arc<TimelineEntry>>,
}

/// The phase of a shard's connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum ShardPhase {
    /// No node owns it.
    Unassigned,
    /// It runs on another node, and only that node knows its phase.
    Elsewhere,
    /// It waits before the next attempt.
    BackingOff,
    /// It connects: TCP, TLS, WebSocket and HELLO.
    Connecting,
    /// It waits for an identify permit.
    WaitingForPermit,
    /// It has sent IDENTIFY.
    Identifying,
    /// It has sent RESUME.
    Resuming,
    /// It receives events.
    Connected,
    /// It is connected, but receives no events until its handlers have caught up.
    Behind,
    /// Its last sessions were short, so it waits for minutes before it identifies again.
    Parked,
    /// A fatal close code has ended it.
    Halted,
}

impl ShardPhase {
    /// The phases that a shard can have on the node that runs it.
    pub const HERE: [Self; 9] = [
        Self::BackingOff,
        Self::Connecting,
        Self::WaitingForPermit,
        Self::Identifying,
        Self::Resuming,
        Self::Connected,
        Self::Behind,
        Self::Parked,
        Self::Halted,
    ];

    /// The phase in words.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unassigned => "unassigned",
            Self::Elsewhere => "elsewhere",
            Self::BackingOff => "backing off",
            Self::Connecting => "connecting",
            Self::WaitingForPermit => "waiting for permit",
            Self::Identifying => "identifying",
            Self::Resuming => "resuming",
            Self::Connected => "connected",
            Self::Behind => "behind",
            Self::Parked => "parked",
            Self::Halted => "halted",
        }
    }
}

/// The body of `/health`: the health of all shards, and the node that answers.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Health"))]
pub struct HealthBody {
    /// The health of all shards. Missing until the number of shards is known.
    #[serde(flatten)]
    pub health: Option<SystemHealth>,
    /// The node that answers.
    pub node: NodeStatus,
    /// Whether the node hands off its shards and will stop.
    pub draining: bool,
    /// Why shards may not identify.
    pub halted: Option<HaltView>,
    /// What is wrong, if the disk or the node hangs, or if a part of the node has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<String>,
}

impl From<StatusView> for HealthBody {
    fn from(view: StatusView) -> Self {
        let hang = || if view.delivers_without_disk() { None } else { view.stall(STALL_MAX) };
        let stall = view.store_failure.clone().or_else(hang);
        let StatusView { health, node, draining, halted, .. } = view;
        Self { health, node, draining, halted, stall }
    }
}

/// The result of ending a halt.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Unhalted {
    /// The halt that was ended. `None` if there was none.
    pub lifted: Option<HaltView>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::sample_view;

    #[test]
    fn the_body_of_health_is_the_seeds_with_more_beside_it() {
        let body = serde_json::to_value(HealthBody::from(sample_view(2))).unwrap();

        assert_eq!(body["status"], "healthy");
        assert_eq!(body["totalShards"], 2);
        assert_eq!(body["readyShards"], 2);
        assert_eq!(body["totalGuilds"], 10);
        assert_eq!(body["totalMembers"], 100);
        assert_eq!(body["node"]["name"], "apolo-0");
    }

    #[test]
    fn a_status_view_round_trips_through_json() {
        let sent = sample_view(3);

        let json = serde_json::to_string(&sent).unwrap();

        assert_eq!(serde_json::from_str::<StatusView>(&json).unwrap(), sent);
    }
}
