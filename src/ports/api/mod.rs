//! The data types of the API. The HTTP API, consumers, the node and the command line share them.
//!
//! - [`StatusView`] is one node's view of itself and of the cluster. [`readiness`] derives from it whether the node is
//!   ready, and [`causes()`] what a person has to know. [`bot_readiness`] is for outside monitors, and [`Notifier`]
//!   decides when the owner gets a message.
//! - [`KvRequest`], [`JobsRequest`], [`TokenAsk`] and [`ChangeRequest`] are requests to a node.
//! - The node implements [`Source`], which answers them.
//!
//! `http/openapi.json` describes their JSON, with their comments. A new field needs a default, because nodes and
//! commands of different versions talk to each other.

mod causes;
mod check;
mod commands;
mod consumer_wait;
mod copies;
mod gateway;
mod held;
mod job_errors;
mod jobs;
mod kv;
mod logs;
mod notes;
mod notify;
mod paths;
mod ready;
mod replacement;
mod reshard;
mod rest;
#[cfg(any(test, feature = "testing"))]
mod samples;
mod source;
mod tokens;
mod troubles;
mod view;

pub use causes::{Cause, causes, effects, list_names};
pub use check::{bot_readiness, overall_verdict};
pub use commands::{BotShardFigures, CommandTimes, CommandsView};
pub use copies::{CopiesView, CopyRow, CopyStatus, CrashLoop};
pub(crate) use copies::{copy_readiness, update_readiness};
pub use gateway::{
    BacklogView, BotShardRow, BotShardStatus, GatewayView, LastDrop, ProcessView, WaitReason,
    WaitingProcess,
};
pub use held::HeldView;
pub use jobs::{
    JobAdded, JobEvent, JobRow, JobSelection, JobState, JobToAdd, JobsAnswer, JobsChanged,
    JobsRequest, QueueRow, QueuesView, ScheduleRow, bytes_of,
};
pub use kv::{
    Expected, KvAnswer, KvAsk, KvChange, KvChanges, KvDone, KvPage, KvRequest, KvRow, KvScore,
    KvText, RequestError, ScoreChange,
};
pub use logs::{LogLine, LogsRequest, LogsView};
pub use notify::{Notification, Notifier, WebhookMessage, is_speaker};
pub use paths::{PathProblem, PathProblemKind};
pub use ready::{Readiness, ReadinessCondition, gateway_readiness, readiness};
pub use replacement::{DeployOptions, ReplacementRequest, ReplacementView};
pub use reshard::{
    FullestShard, ReshardEnd, ReshardPlan, ReshardRequest, ReshardStage, ReshardView, SideSetView,
    SideShardRow,
};
pub(crate) use rest::INVALID_NEAR;
pub use rest::{INVALID_BANNED, RestRouteRow, RestStatusCount, RestView};
#[cfg(any(test, feature = "testing"))]
pub use samples::{sample_gateway, sample_rest, sample_view};
pub use source::{
    BackupStream, ChangeRequest, ChangeResult, GuildProblem, NotStarted, Operations, Source,
};
pub use tokens::{TokenAnswer, TokenAsk, TokenCreated, TokenRequest, TokenRow};
pub use troubles::{Diagnosis, NodeDiagnosis, Trouble, TroubleKind};
pub use view::{
    ConsumerGroup, ConsumersView, ExcessShards, HaltView, HealthBody, KvUsage, NodeRow, NodeSaid,
    NodeStatus, RaftRole, ShardHistory, ShardPhase, ShardRow, ShardTarget, StatusView, Unhalted,
};
