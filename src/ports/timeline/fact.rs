//! The facts that the timeline reports.

use std::{fmt::Write as _, time::Duration};

use serde::{Deserialize, Serialize};

use apolo_base::model::{ShardId, UnixMillis, whole_millis};

/// How many shards a sentence lists. The others are only counted.
const SHARDS_NAMED_MAX: usize = 8;

/// What happened.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum FactKind {
    /// A node became a member.
    NodeJoined,
    /// A node is no longer a member.
    NodeLeft,
    /// A node's process has restarted.
    NodeStarted,
    /// A node has stopped renewing its lease.
    NodeLost,
    /// A lost node renews its lease again.
    NodeBack,
    /// A node is being drained.
    NodeDraining,
    /// A node accepts shards again.
    NodeUndrained,
    /// The cluster has a new leader.
    LeaderChanged,
    /// Shards are connected.
    ShardReady,
    /// Shards have lost their connection and are reconnecting.
    ShardDisconnected,
    /// Shards count as dead, because of `SHARD_TIMEOUT` or a fatal close code.
    ShardDead,
    /// Shards have a new owner.
    ShardMoved,
    /// All shards of a lost node are ready on other nodes.
    Failover,
    /// Shards that were handed off are ready on their new node.
    Handoff,
    /// No shard may identify until an operator allows it again.
    Halted,
    /// Shards may identify again.
    Unhalted,
    /// A resharding has begun or ended, or the bot has another number of shards.
    Resharded,
    /// The bot has no process at all.
    BotMissing,
    /// The bot has a process again. With a duration, it gets all its events again after an absence of that length.
    BotConnected,
    /// A node has been told to start a copy of the bot.
    CopyStarted,
    /// A copy of the bot has its guilds.
    CopyReady,
    /// A copy's process has crashed, or hung.
    CopyCrashed,
    /// A copy has been told to stop or was given up, or its process has exited with status 0.
    CopyStopped,
    /// A deploy has begun, ended or failed.
    Deploy,
}

impl FactKind {
    /// Every kind.
    pub const ALL: [Self; 24] = [
        Self::NodeJoined,
        Self::NodeLeft,
        Self::NodeStarted,
        Self::NodeLost,
        Self::NodeBack,
        Self::NodeDraining,
        Self::NodeUndrained,
        Self::LeaderChanged,
        Self::ShardReady,
        Self::ShardDisconnected,
        Self::ShardDead,
        Self::ShardMoved,
        Self::Failover,
        Self::Handoff,
        Self::Halted,
        Self::Unhalted,
        Self::Resharded,
        Self::BotMissing,
        Self::BotConnected,
        Self::CopyStarted,
        Self::CopyReady,
        Self::CopyCrashed,
        Self::CopyStopped,
        Self::Deploy,
    ];

    /// Its name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NodeJoined => "nodeJoined",
            Self::NodeLeft => "nodeLeft",
            Self::NodeStarted => "nodeStarted",
            Self::NodeLost => "nodeLost",
            Self::NodeBack => "nodeBack",
            Self::NodeDraining => "nodeDraining",
            Self::NodeUndrained => "nodeUndrained",
            Self::LeaderChanged => "leaderChanged",
            Self::ShardReady => "shardReady",
            Self::ShardDisconnected => "shardDisconnected",
            Self::ShardDead => "shardDead",
            Self::ShardMoved => "shardMoved",
            Self::Failover => "failover",
            Self::Handoff => "handoff",
            Self::Halted => "halted",
            Self::Unhalted => "unhalted",
            Self::Resharded => "resharded",
            Self::BotMissing => "botMissing",
            Self::BotConnected => "botConnected",
            Self::CopyStarted => "copyStarted",
            Self::CopyReady => "copyReady",
            Self::CopyCrashed => "copyCrashed",
            Self::CopyStopped => "copyStopped",
            Self::Deploy => "deploy",
        }
    }

    /// Whether an operator should look at this, even if nothing may need to be done.
    #[must_use]
    pub const fn is_grave(self) -> bool {
        matches!(self, Self::NodeLost | Self::ShardDead | Self::Halted | Self::BotMissing)
    }

    /// Whether it is worth a write to the disk. Shards reconnect and move all the time.
    pub const fn is_notable(self) -> bool {
        !matches!(
            self,
            Self::ShardReady | Self::ShardDisconnected | Self::ShardMoved | Self::Handoff
        )
    }

    /// Whether it is about the bot's copies.
    pub const fn is_of_a_copy(self) -> bool {
        matches!(
            self,
            Self::CopyStarted
                | Self::CopyReady
                | Self::CopyCrashed
                | Self::CopyStopped
                | Self::Deploy
        )
    }
}

/// One fact. If the same thing happens to several shards at once, they share a fact.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fact {
    /// What happened.
    pub kind: FactKind,
    /// The name of the node. For a move or a handoff, this is the new node.
    pub node: Option<String>,
    /// The old node of a move or a handoff.
    pub from: Option<String>,
    /// The shards, in order.
    pub shards: Vec<ShardId>,
    /// How long it took, for kinds that have a duration.
    pub took: Option<Duration>,
    /// For a failover: the time from the node's last sign of life until it was declared lost, where `took` begins.
    pub(super) silence: Duration,
    /// Additional text for the sentence.
    pub(super) more: String,
}

/// An event in the cluster with its id and time, as it is stored and sent.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Entry"))]
pub struct TimelineEntry {
    /// Increases by one with each entry of a process. The first id is derived from the start time of the process, in
    /// Unix milliseconds, so that two processes never use the same ids.
    pub id: u64,
    /// When this node learned of it, in milliseconds since 1970.
    pub at_ms: UnixMillis,
    /// What happened.
    pub kind: FactKind,
    /// The name of the node. For a move or a handoff, this is the new node.
    pub node: Option<String>,
    /// The old node of a move or a handoff.
    pub from: Option<String>,
    /// The shards, in order.
    pub shards: Vec<ShardId>,
    /// How long it took, in milliseconds, for kinds that have a duration. A failover counts from the node's last sign of
    /// life.
    pub took_ms: Option<u64>,
    /// The fact as a sentence.
    pub text: String,
}

impl Fact {
    pub(super) const fn new(kind: FactKind) -> Self {
        Self {
            kind,
            node: None,
            from: None,
            shards: Vec::new(),
            took: None,
            silence: Duration::ZERO,
            more: String::new(),
        }
    }

    /// The bot has got its first process, or has lost its last one.
    pub const fn of_the_bot(has_process: bool) -> Self {
        Self::new(if has_process { FactKind::BotConnected } else { FactKind::BotMissing })
    }

    /// The bot gets all its events again, this long after its last sign of life.
    pub fn of_the_bots_return(away_for: Duration) -> Self {
        Self { took: Some(away_for), ..Self::new(FactKind::BotConnected) }
    }

    pub(super) fn at(kind: FactKind, node: impl Into<String>) -> Self {
        Self { node: Some(node.into()), ..Self::new(kind) }
    }

    /// The fact as a sentence.
    #[must_use]
    pub fn text(&self) -> String {
        let node = self.node.as_deref().unwrap_or("no node");
        let from = self.from.as_deref().unwrap_or("no node");
        let shards = named(&self.shards);
        let (are, run) = if self.shards.len() == 1 { ("is", "runs") } else { ("are", "run") };
        let took = (self.took.unwrap_or_default() + self.silence).as_secs_f64();
        match self.kind {
            FactKind::NodeJoined => format!("{node} joined the cluster"),
            FactKind::NodeLeft => format!("{node} left the cluster"),
            FactKind::NodeStarted => format!("{node} has restarted{}", self.more),
            FactKind::NodeLost if self.shards.is_empty() => {
                format!("{node} is lost; it had no shards")
            }
            FactKind::NodeLost => format!("{node} is lost; other nodes take over {shards}"),
            FactKind::NodeBack => format!("{node} is back"),
            FactKind::NodeDraining => format!("{node} {}", self.more),
            FactKind::NodeUndrained => format!("{node} accepts shards again"),
            FactKind::LeaderChanged => format!("{node} is the leader of term {}", self.more),
            FactKind::ShardReady => format!("{shards} {are} ready on {node}"),
            FactKind::ShardDisconnected => {
                format!("{shards} {are} reconnecting on {node}")
            }
            FactKind::ShardDead => format!("{shards} {are} dead on {node}; see `apolo shards`"),
            FactKind::ShardMoved if self.from.is_none() => format!("{node} was assigned {shards}"),
            FactKind::ShardMoved => format!("{node} took over {shards} from {from}"),
            FactKind::Failover => {
                format!(
                    "{shards} of lost {node} {run} again, {took:.1} s after its last sign of life"
                )
            }
            FactKind::Handoff => {
                format!("{shards} of {from} {run} on {node} now, after {took:.1} s")
            }
            FactKind::BotMissing => "the bot has no process at all".to_owned(),
            FactKind::BotConnected if self.took.is_some() => {
                format!(
                    "the bot gets all its events again, {took:.0} s after its last sign of life"
                )
            }
            FactKind::BotConnected => "a process of the bot has connected".to_owned(),
            FactKind::Halted
            | FactKind::Unhalted
            | FactKind::Resharded
            | FactKind::CopyStarted
            | FactKind::CopyReady
            | FactKind::CopyCrashed
            | FactKind::CopyStopped
            | FactKind::Deploy => self.more.clone(),
        }
    }

    pub(super) fn entry(self, id: u64, at_ms: UnixMillis) -> TimelineEntry {
        let text = self.text();
        let Self { kind, node, from, shards, took, silence, .. } = self;
        let took_ms = took.map(|took| whole_millis(took + silence));
        TimelineEntry { id, at_ms, kind, node, from, shards, took_ms, text }
    }
}

/// Formats a list of shards: `shard 3`, or `3 shards (1, 2, 5)`. A long list is cut off.
fn named(shards: &[ShardId]) -> String {
    match shards {
        [] => "no shard".to_owned(),
        [one] => format!("shard {one}"),
        _ => {
            let shown = &shards[..SHARDS_NAMED_MAX.min(shards.len())];
            let mut words = format!("{} shards (", shards.len());
            for (nth, shard) in shown.iter().enumerate() {
                let comma = if nth == 0 { "" } else { ", " };
                let _ = write!(words, "{comma}{shard}");
            }
            words.push_str(if shards.len() > shown.len() { ", …)" } else { ")" });
            words
        }
    }
}
