//! What a node shows and does for its API: [`Source`] and [`Operations`].

use std::{fmt, io};

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use serde::{Deserialize, Serialize};

use super::{
    DeployOptions, JobsAnswer, JobsRequest, KvAnswer, KvRequest, LogsRequest, LogsView,
    ReplacementRequest, ReplacementView, RequestError, ReshardEnd, ReshardPlan, ReshardRequest,
    StatusView, TokenAnswer, TokenAsk, Unhalted,
};
use crate::timeline::Timeline;
use apolo_base::model::{GuildId, ShardId, UnixMillis};
use apolo_consensus::state::kv::{RestoreStep, Restored};

/// What the HTTP API shows. The node implements it.
pub trait Source: Send + Sync + fmt::Debug + 'static {
    /// The node's view of itself and of the cluster. It must return at once.
    fn view(&self) -> StatusView;

    /// Like [`Self::view`], with what the other nodes report about their own shards. It may wait for them for a short
    /// time.
    fn survey(&self) -> BoxFuture<'_, StatusView> {
        Box::pin(async { self.view() })
    }

    /// The events since the process started.
    fn timeline(&self) -> Timeline {
        Timeline::new(UnixMillis(0))
    }

    /// The metrics in Prometheus' text form.
    fn metrics(&self) -> String;

    /// What the node does on request.
    fn operations(&self) -> &dyn Operations {
        &NotStarted
    }
}

/// What the API does on request. By default, each operation fails because the node has not started.
pub trait Operations: Send + Sync {
    /// Makes a change that an operator requests. The result and the error are sentences for the operator.
    fn change(&self, _change: ChangeRequest) -> BoxFuture<'_, Result<ChangeResult, String>> {
        not_yet(String::from)
    }

    /// Replaces the process of one bot shard, or says how far that has come. The error is a sentence for the operator.
    fn replacement(
        &self,
        _bot_shard: u32,
        _request: ReplacementRequest,
    ) -> BoxFuture<'_, Result<ReplacementView, String>> {
        not_yet(String::from)
    }

    /// Creates, lists and revokes join tokens. The error is a sentence for the operator.
    fn tokens(&self, _ask: TokenAsk) -> BoxFuture<'_, Result<TokenAnswer, String>> {
        not_yet(String::from)
    }

    /// Reads or changes key-value data.
    fn kv(&self, _request: KvRequest) -> BoxFuture<'_, Result<KvAnswer, RequestError>> {
        not_yet(RequestError::Unavailable)
    }

    /// Reads or changes the job queue.
    fn jobs(&self, _request: JobsRequest) -> BoxFuture<'_, Result<JobsAnswer, RequestError>> {
        not_yet(RequestError::Unavailable)
    }

    /// A guild of one of this node's shards, as JSON.
    fn guild(&self, _guild: GuildId) -> BoxFuture<'_, Result<String, GuildProblem>> {
        not_yet(GuildProblem::Unavailable)
    }

    /// Adds the names of the bot's files to the warnings, for a caller who may read its output.
    fn name_files(&self, _view: &mut StatusView) {}

    /// The recent output of the bot's processes on all nodes. The error is a sentence for the operator.
    fn logs(&self, _request: LogsRequest) -> BoxFuture<'_, Result<LogsView, String>> {
        not_yet(String::from)
    }

    /// A backup taken at one moment.
    fn backup(&self) -> BoxFuture<'_, Result<BackupStream, RequestError>> {
        not_yet(RequestError::Unavailable)
    }

    /// Runs one step of a restore.
    fn restore(&self, _step: RestoreStep) -> BoxFuture<'_, Result<Option<Restored>, RequestError>> {
        not_yet(RequestError::Unavailable)
    }

    /// Plans a change of the shards, and begins it.
    fn reshard(
        &self,
        _request: ReshardRequest,
    ) -> BoxFuture<'_, Result<ReshardPlan, RequestError>> {
        not_yet(RequestError::Unavailable)
    }

    /// Closes the side set of a resharding.
    fn end_resharding(
        &self,
        _end: ReshardEnd,
    ) -> BoxFuture<'_, Result<ChangeResult, RequestError>> {
        not_yet(RequestError::Unavailable)
    }

    /// Ends a halt, so that shards may identify again. The error is a sentence for the operator.
    fn unhalt(&self) -> BoxFuture<'_, Result<Unhalted, String>> {
        not_yet(String::from)
    }
}

/// The operations of a node that has not started.
#[derive(Debug)]
pub struct NotStarted;

impl Operations for NotStarted {}

fn not_yet<T, E: 'static>(error: fn(String) -> E) -> BoxFuture<'static, Result<T, E>> {
    const NOT_YET: &str = "this node has not started yet; `apolo status` says what it waits for";
    Box::pin(async move { Err(error(NOT_YET.to_owned())) })
}

/// A change of the cluster that an operator requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ChangeRequest {
    /// Drains a node, or ends its drain.
    Drain {
        /// The node's name or id.
        node: String,
        /// `true` to drain the node.
        wanted: bool,
    },
    /// Moves a shard to another node.
    Move {
        /// The shard.
        shard: ShardId,
        /// The new node's name or id.
        to: String,
    },
    /// Makes another node the leader.
    TransferLeader {
        /// The new leader's name or id. By default, it is the most up-to-date voter.
        to: Option<String>,
    },
    /// Restarts the connections and the handlers of shards. They resume their sessions.
    Respawn {
        /// The shard. By default, all shards.
        shard: Option<ShardId>,
    },
    /// Ends the sessions of shards, which then identify anew.
    NewSession {
        /// The shard. By default, all shards.
        shard: Option<ShardId>,
    },
    /// Removes a node that is lost for good.
    Remove {
        /// The node's name or id.
        node: String,
    },
    /// Lets this node leave the cluster.
    Leave,
    /// Replaces the processes of the bot's copies, one by one.
    Deploy(DeployOptions),
    /// Ends the warnings about failed deploys, and replaces no process.
    KeepProcesses,
    /// Ends the bot's processes, while the shards stay connected.
    Stop,
    /// Starts them again.
    Start {
        /// How long a process may take to log in. By default, its last good start decides.
        timeout_ms: Option<u64>,
    },
    /// Starts a copy on this node, which is then its home.
    StartOn {
        /// The node's name or id.
        node: String,
        /// Which of several copies.
        bot_shard: Option<u32>,
    },
}

/// The result of a change.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Changed"))]
pub struct ChangeResult {
    /// The result as a sentence.
    pub done: String,
}

/// Why a node can't return a guild.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum GuildProblem {
    /// The bot is not in the guild.
    Unknown(ShardId),
    /// The guild can't be reached.
    Unavailable(String),
}

/// The bytes of a backup. They are created while they are sent.
pub type BackupStream = BoxStream<'static, io::Result<Bytes>>;
