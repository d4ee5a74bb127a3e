//! What a node shows and does for its API: [`Source`].

use std::{fmt, io};

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use serde::{Deserialize, Serialize};

use super::{
    JobsAnswer, JobsRequest, KvAnswer, KvRequest, RequestError, StatusView, TokenAnswer, TokenAsk,
    Unhalted,
};
use crate::model::{GuildId, ShardId, UnixMillis};
use crate::state::kv::{RestoreStep, Restored};
use crate::timeline::Timeline;

/// What the HTTP API shows, and does on request. The node implements it.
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

    /// Makes a change that an operator requests. The result and the error are sentences for the operator.
    fn change(&self, change: ChangeRequest) -> BoxFuture<'_, Result<ChangeResult, String>>;

    /// Creates, lists and revokes join tokens. The error is a sentence for the operator.
    fn tokens(&self, ask: TokenAsk) -> BoxFuture<'_, Result<TokenAnswer, String>> {
        let _ = ask;
        Box::pin(async { Err("this node has no join tokens".to_owned()) })
    }

    /// Reads or changes key-value data.
    fn kv(&self, request: KvRequest) -> BoxFuture<'_, Result<KvAnswer, RequestError>> {
        let _ = request;
        Box::pin(async {
            Err(RequestError::Unavailable("this node has no key-value data".to_owned()))
        })
    }

    /// Reads or changes the job queue.
    fn jobs(&self, request: JobsRequest) -> BoxFuture<'_, Result<JobsAnswer, RequestError>> {
        let _ = request;
        Box::pin(async { Err(RequestError::Unavailable("this node has no job queue".to_owned())) })
    }

    /// A guild of one of this node's shards, as JSON.
    fn guild(&self, guild: GuildId) -> BoxFuture<'_, Result<String, GuildProblem>> {
        let _ = guild;
        Box::pin(async {
            Err(GuildProblem::Unavailable("this node has no copies of guilds".to_owned()))
        })
    }

    /// A backup of all key-value data, taken at one moment.
    fn backup(&self) -> BoxFuture<'_, Result<BackupStream, RequestError>> {
        Box::pin(async {
            Err(RequestError::Unavailable("this node has no key-value data".to_owned()))
        })
    }

    /// Runs one step of a restore.
    fn restore(&self, step: RestoreStep) -> BoxFuture<'_, Result<Option<Restored>, RequestError>> {
        let _ = step;
        Box::pin(async {
            Err(RequestError::Unavailable("this node has no key-value data".to_owned()))
        })
    }

    /// Ends a halt, so that shards may identify again. The error is a sentence for the operator.
    fn unhalt(&self) -> BoxFuture<'_, Result<Unhalted, String>>;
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
    /// Removes a node that is lost for good.
    Remove {
        /// The node's name or id.
        node: String,
    },
    /// Lets this node leave the cluster.
    Leave,
}

/// The result of a change.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ChangeResult {
    /// The result as a sentence.
    pub done: String,
}

/// Why a node can't return a guild.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum GuildProblem {
    /// Another node runs the guild's shard.
    Elsewhere {
        /// The shard.
        shard: ShardId,
        /// The node's name. `None` if no node runs the shard.
        node: Option<String>,
    },
    /// The shard runs here, but the bot is not in the guild, or this node has no copy of it yet.
    Unknown(ShardId),
    /// This node keeps no copies of guilds.
    Unavailable(String),
}

/// The bytes of a backup. They are created while they are sent.
pub type BackupStream = BoxStream<'static, io::Result<Bytes>>;
