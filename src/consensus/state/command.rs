//! The commands that the log can hold, and the outcomes of applying them.

use serde::{Deserialize, Serialize};

use apolo_base::model::{
    BootEpoch, Checkpoint, ClusterId, Epoch, Format, NodeId, Sequence, Session, SessionNumber,
    ShardHealth, ShardId, ShardTotal, TokenId, UnixMillis,
};

use super::resharding::{ReshardCommand, Switch};
use super::{
    ClusterConfig, GuildCountReport, IdentifyPurpose, NewToken, TokenUse,
    claims::ClaimCommand,
    copies::CopyCommand,
    jobs::{JobBatch, JobOutcome},
    kv::{KvBatch, KvOutcome, Restore, RestoreRefusal, Restored},
};

/// A change of the replicated state. New variants go to the end: their position is their number on disk.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Forms the cluster.
    Form {
        /// Its id.
        cluster: ClusterId,
    },
    /// A node's process started, or started again.
    StartNode {
        /// The node.
        node: NodeId,
        /// Its name for people: the pod's name, by default the host's.
        name: String,
        /// Which start of its data directory this is.
        boot: BootEpoch,
    },
    /// Fixes the cluster configuration. Refused if a different one is already fixed.
    FixClusterConfig(ClusterConfig),
    /// Changes the cluster configuration, and drops every session that the change invalidates.
    Reshard {
        /// The total that the operator saw when deciding.
        from: ShardTotal,
        /// The new configuration.
        cluster_config: ClusterConfig,
    },
    /// Gives orphans an owner. If any of them has got an owner in the meantime, none is assigned.
    Assign(Vec<ShardMove>),
    /// An owner releases shards, with its final report on each. A shard in a handoff goes to its next owner at once.
    Release(Vec<ShardReport>),
    /// READY came. Proposed before the session's first event is delivered.
    StartSession {
        /// The shard.
        shard: ShardId,
        /// The owner's epoch.
        epoch: Epoch,
        /// The session.
        session: Session,
    },
    /// Discord dropped a session.
    LoseSession {
        /// The shard.
        shard: ShardId,
        /// The owner's epoch.
        epoch: Epoch,
        /// The session that is gone.
        session: SessionNumber,
    },
    /// What changed on some shards since the last report: one entry for a node's or a cluster's whole tick.
    Report(Vec<ShardReport>),
    /// What `GET /gateway/bot` says.
    ObserveGateway(GatewayLimits),
    /// Grants one identify permit, which counts as spent from now on.
    Grant {
        /// The shard.
        shard: ShardId,
        /// The owner's epoch.
        epoch: Epoch,
        /// Whether it starts a shard or recovers one.
        purpose: IdentifyPurpose,
    },
    /// Reopens buckets whose waiting time after an IDENTIFY is over.
    ReopenBuckets(Vec<u32>),
    /// Discord sent a fatal close code. No shard may identify until [`Command::Unhalt`].
    Halt {
        /// The close code.
        code: u16,
        /// The shard that received it.
        shard: ShardId,
    },
    /// Allows identifies again, after the cause of a fatal close code has been fixed.
    Unhalt,
    /// A leader begins: it has applied all that was committed before its term, and acts from here on.
    Lead {
        /// The leader.
        node: NodeId,
        /// Its term.
        term: u64,
    },
    /// A node's lease has expired. Its shards become orphans, or go where `moves` says. This is proposed only in the
    /// term in which the expiry was measured, because another leader may have renewed the lease since.
    LoseNode {
        /// The node, as the leader saw it when it decided.
        loss: NodeLoss,
        /// The node's last reports that are not committed yet.
        reports: Vec<ShardReport>,
        /// The new owners of its shards. A move that is no longer valid is skipped, and its shard becomes an orphan.
        moves: Vec<ShardMove>,
    },
    /// A lost node renews its lease again. The loss count includes this loss.
    ReturnNode(NodeLoss),
    /// An operator starts or ends the drain of a node.
    DrainNode {
        /// The node.
        node: NodeId,
        /// Whether the node is to be drained.
        wanted: bool,
    },
    /// A node's process is about to end.
    StopNode {
        /// The node.
        node: NodeId,
        /// The node's boot epoch, so that a late command does not stop the next process.
        boot: BootEpoch,
    },
    /// A node is gone for good.
    RemoveNode {
        /// The node, which owns nothing.
        node: NodeId,
    },
    /// Starts handoffs of healthy shards: each owner stops its shard and releases it.
    HandOff(Vec<ShardMove>),
    /// A leader is about to transfer the leadership. Its shards may still run, so its successor waits a whole lease for
    /// it, as for any other node.
    YieldLead {
        /// The leader.
        node: NodeId,
        /// Its term.
        term: u64,
    },
    /// The cluster has lost its quorum for good, and an operator goes on with one node. A new generation begins.
    Recover {
        /// The node that goes on.
        node: NodeId,
        /// All others. Their shards are orphans, and they never come back.
        gone: Vec<NodeId>,
    },
    /// Creates a join token, with which a node without the CA's key may join.
    CreateToken(NewToken),
    /// A node joins with a token, which is used up by that.
    UseToken {
        /// The token.
        token: TokenId,
        /// The node's name.
        name: String,
        /// Who uses it; the time is the leader's.
        by: TokenUse,
    },
    /// Revokes a join token.
    RevokeToken {
        /// The token.
        token: TokenId,
    },
    /// Guild counts from the shards' owners. Each report is applied independently.
    CountGuilds(Vec<GuildCountReport>),
    /// A batch of key-value operations.
    Kv(KvBatch),
    /// A step of a restore of the key-value data.
    Restore(Restore),
    /// All members read this format, so it may be written from here on.
    RaiseFormat(Format),
    /// Changes of the job queue.
    Jobs(JobBatch),
    /// A change of which process has a bot shard.
    Claims(ClaimCommand),
    /// A step of a resharding while the bot runs.
    Resharding(ReshardCommand),
    /// The voters promise this node nothing more, so that it can be declared lost once their last promises have ended.
    BeginLoss(NodeLoss),
    /// A change of the copies of the bot that the nodes run. Not read before format 10.
    Copies(CopyCommand),
}

/// Identifies a period in a node's life, which ends when the node is lost or restarts.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct NodeLoss {
    /// The node.
    pub node: NodeId,
    /// The node's boot epoch.
    pub boot: BootEpoch,
    /// The node's loss count in that period.
    pub losses: u32,
}

/// One shard's new owner.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ShardMove {
    /// The shard.
    pub shard: ShardId,
    /// The epoch that the planner saw; `None` if the shard had no owner.
    pub from: Option<Epoch>,
    /// The new owner.
    pub to: NodeId,
}

/// An owner's report on one of its shards. `None` means unchanged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ShardReport {
    /// The shard.
    pub shard: ShardId,
    /// The owner's epoch.
    pub epoch: Epoch,
    /// How far its events are handled.
    pub checkpoint: Option<Checkpoint>,
    /// Its health.
    pub health: Option<ShardHealth>,
}

/// The answer of `GET /gateway/bot`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct GatewayLimits {
    /// Where to connect for a new session.
    pub url: String,
    /// How many shards Discord recommends.
    pub recommended: ShardTotal,
    /// How often the bot may identify.
    pub limits: IdentifyLimits,
}

/// Discord's session start limit.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(rename = "Limits"))]
pub struct IdentifyLimits {
    /// Identifies that may start at once, one a bucket.
    pub max_concurrency: u32,
    /// Identifies a day.
    pub total: u32,
    /// Identifies left until `resets_at`.
    pub remaining: u32,
    /// When `remaining` becomes `total` again, in milliseconds since 1970.
    pub resets_at: UnixMillis,
}

/// What applying a command did.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// The state changed, or already was as requested.
    Applied,
    /// The command came from a former owner, or was planned on an outdated state, and changed nothing. Reports and
    /// handoffs are applied one by one, so the current ones among them did take effect.
    Stale,
    /// The state forbids it. Nothing changed.
    Refused(CommandRefusal),
    /// The outcomes of a batch's key-value operations, in order.
    User(Vec<KvOutcome>),
    /// The result of a restore, after its last step.
    Restored(Restored),
    /// The outcomes of a batch's job steps, in order.
    Jobs(Vec<JobOutcome>),
}

/// The command does not fit the state any more, and has changed nothing. It becomes [`Outcome::Stale`].
#[derive(Debug)]
pub(super) struct Stale;

impl From<Result<(), Stale>> for Outcome {
    fn from(result: Result<(), Stale>) -> Self {
        match result {
            Ok(()) => Self::Applied,
            Err(Stale) => Self::Stale,
        }
    }
}

/// Why a command was refused.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum CommandRefusal {
    /// The state belongs to another cluster.
    #[error("this is cluster {0}")]
    OtherCluster(ClusterId),
    /// A command came before the one that it builds on.
    #[error("the cluster has not been formed yet")]
    NotFormed,
    /// A later process has already opened the node's data directory.
    #[error("this node has been started again since (boot epoch {0})")]
    OlderBoot(BootEpoch),
    /// A different cluster configuration is already fixed.
    #[error("this cluster is configured for {0}")]
    ClusterConfigDiffers(ClusterConfig),
    /// A shard or node that the state does not know.
    #[error("no such shard or node")]
    Unknown,
    /// Identifies are halted.
    #[error("identifies are halted after close code {0}")]
    Halted(u16),
    /// The bucket's last IDENTIFY is too recent.
    #[error("bucket {0} has just been used")]
    BucketTaken(u32),
    /// Until one READY has proven the token, identifies go one by one.
    #[error("the first IDENTIFY has not been answered yet")]
    Unproven,
    /// Discord's limits are not known yet.
    #[error("the session start limit is not known yet")]
    LimitsUnknown,
    /// Today's identifies are used up. A shard's first start may not use the reserve.
    #[error("{remaining} identifies are left until {resets_at:?}, {reserve} of them in reserve")]
    BudgetSpent {
        /// Left by Discord's count.
        remaining: u32,
        /// Kept for shards that lose their session.
        reserve: u32,
        /// When the day ends.
        resets_at: UnixMillis,
    },
    /// A plan that moves a shard twice.
    #[error("the plan moves shard {0} twice")]
    MovedTwice(ShardId),
    /// The node to be removed still owns shards.
    #[error("it owns {shards} shards; drain it first")]
    StillOwns {
        /// How many.
        shards: usize,
    },
    /// A token lives too long, or is bound to a name that no node can have.
    #[error("a join token is valid for at most 24 h, and its node's name has at most 63 bytes")]
    TokenMalformed,
    /// A token has the id of another one.
    #[error("a token with this id already exists; create another one")]
    TokenExists,
    /// Too many tokens are on record.
    #[error("there are already {0} tokens; revoke some, or wait until they expire")]
    TokensMany(usize),
    /// No such token is on record.
    #[error(
        "there is no such token: it was revoked, expired long ago, or belongs to another cluster"
    )]
    TokenUnknown,
    /// A token was used before.
    #[error("the token has already been used: each token admits one node")]
    TokenUsed,
    /// A token has expired.
    #[error("the token has expired")]
    TokenExpired {
        /// When.
        at: UnixMillis,
    },
    /// A token is for another node.
    #[error("the token is for a node named {0:?}")]
    TokenBound(String),
    /// A node has this id already.
    #[error(
        "a node with this id already exists, {0:?}: to admit it again, create a token for it with `apolo token create --name {0}`"
    )]
    NodeTaken(String),
    /// A step of a restore was refused.
    #[error("{0}")]
    Restore(#[from] RestoreRefusal),
    /// Too many processes of the bot wait for a bot shard.
    #[error("{0} processes of the bot are already waiting")]
    WaitingMany(usize),
}

impl Command {
    /// Sets the command's time, if it has one, to the leader's, so that applying it needs no clock.
    #[must_use]
    pub fn dated(mut self, now: UnixMillis) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others carry no date")]
        match &mut self {
            Self::CreateToken(NewToken { at, .. })
            | Self::UseToken { by: TokenUse { at, .. }, .. }
            | Self::Resharding(
                ReshardCommand::Begin { at, .. } | ReshardCommand::Switch(Switch { at, .. }),
            )
            | Self::Jobs(JobBatch { at, .. }) => *at = now,
            _ => {}
        }
        self
    }

    /// Whether it is about the bot's data: keys or jobs. Such a command carries the leader's logical time.
    #[must_use]
    pub const fn is_bot_data(&self) -> bool {
        matches!(self, Self::Kv(_) | Self::Restore(_) | Self::Jobs(_))
    }

    /// The command with the leader's logical time, in milliseconds, where it carries one.
    #[must_use]
    pub fn timed(mut self, at_ms: u64) -> Self {
        #[expect(clippy::wildcard_enum_match_arm, reason = "only the bot's data has that time")]
        match &mut self {
            Self::Kv(KvBatch { now_ms, .. })
            | Self::Restore(Restore { now_ms, .. })
            | Self::Jobs(JobBatch { now_ms, .. }) => {
                *now_ms = at_ms;
            }
            _ => {}
        }
        self
    }

    /// The command's kind, for logs and metrics.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Form { .. } => "form",
            Self::StartNode { .. } => "start_node",
            Self::FixClusterConfig(_) => "fix_facts",
            Self::Reshard { .. } => "reshard",
            Self::Assign(_) => "assign",
            Self::Release(_) => "release",
            Self::StartSession { .. } => "start_session",
            Self::LoseSession { .. } => "lose_session",
            Self::Report(_) => "report",
            Self::ObserveGateway(_) => "observe_gateway",
            Self::Grant { .. } => "grant",
            Self::ReopenBuckets(_) => "reopen_buckets",
            Self::Halt { .. } => "halt",
            Self::Unhalt => "unhalt",
            Self::Lead { .. } => "lead",
            Self::LoseNode { .. } => "lose_node",
            Self::ReturnNode(_) => "return_node",
            Self::DrainNode { .. } => "drain_node",
            Self::StopNode { .. } => "stop_node",
            Self::RemoveNode { .. } => "remove_node",
            Self::HandOff(_) => "hand_off",
            Self::YieldLead { .. } => "yield_lead",
            Self::Recover { .. } => "recover",
            Self::CreateToken(_) => "create_token",
            Self::UseToken { .. } => "use_token",
            Self::RevokeToken { .. } => "revoke_token",
            Self::CountGuilds(_) => "count_guilds",
            Self::Kv(_) => "user",
            Self::Restore(_) => "restore",
            Self::RaiseFormat(_) => "raise_format",
            Self::Jobs(_) => "jobs",
            Self::Claims(_) => "claims",
            Self::Resharding(_) => "resharding",
            Self::BeginLoss(_) => "begin_loss",
            Self::Copies(_) => "copies",
        }
    }
}

impl ShardReport {
    /// A report that says nothing yet.
    #[must_use]
    pub const fn new(shard: ShardId, epoch: Epoch) -> Self {
        Self { shard, epoch, checkpoint: None, health: None }
    }

    /// Adds the shard's checkpoint.
    #[must_use]
    pub const fn at(mut self, session: SessionNumber, sequence: Sequence) -> Self {
        self.checkpoint = Some(Checkpoint { session, sequence });
        self
    }
}
