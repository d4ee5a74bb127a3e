//! The HTTP server for people, probes and Prometheus: `/health`, `/ready`, `/startup`, `/metrics` and `/api/v1`.
//!
//! It promises:
//!
//! - No caller can keep others from getting an answer. The size of headers and bodies, the number of connections and
//!   their duration are limited.
//! - Only the owner of the data directory can make changes, through its socket, and callers with the API's token.
//! - Every requested change is logged (`audit`).
//!
//! Everything that it shows comes from the node as plain data, such as [`StatusView`] and
//! [`Timeline`](crate::timeline::Timeline). It has no access to shards or to the log.
//!
//! ```text
//!  kubelet, Prometheus ──TCP──▶ ┐
//!  dashboard, its streams ─────▶ ├─▶ routes ──▶ Source::view, survey, timeline, metrics, change
//!  apolo status ──apolo.sock──▶ ┘
//! ```

mod access;
mod audit;
mod backup;
mod bind;
mod dashboard;
mod deploy;
mod guilds;
mod jobs;
mod kv;
mod openapi;
mod reshard;
mod routes;
mod server;
mod shared;
mod socket;
mod status;
mod status_cache;
mod streams;
#[cfg(test)]
mod tests;
mod tokens;

pub use bind::{BindError, Port, bind, bind_free};
pub use routes::NO_SUCH_PATH;
pub use server::{HttpOptions, HttpServer};
pub use socket::{SOCKET_FILE, SocketPath};
pub use streams::FORGOTTEN;

// The data types of this API. Programs use them under these paths.
pub use crate::api::{
    BacklogView, BackupStream, BotShardRow, BotShardStatus, ChangeRequest, ChangeResult,
    ConsumerGroup, ConsumersView, ExcessShards, Expected, GatewayView, GuildProblem, HaltView,
    HealthBody, JobAdded, JobRow, JobSelection, JobState, JobToAdd, JobsAnswer, JobsChanged,
    JobsRequest, KvAnswer, KvAsk, KvChange, KvChanges, KvDone, KvPage, KvRequest, KvRow, KvScore,
    KvText, KvUsage, NodeRow, NodeSaid, NodeStatus, Operations, ProcessView, QueueRow, QueuesView,
    RaftRole, Readiness, ReadinessCondition, RequestError, ScoreChange, ShardHistory, ShardPhase,
    ShardRow, ShardTarget, Source, StatusView, TokenAnswer, TokenAsk, TokenCreated, TokenRequest,
    TokenRow, Unhalted, WaitReason, WaitingProcess, readiness,
};
