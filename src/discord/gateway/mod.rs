//! Keeps one shard connected to Discord: connects, identifies or resumes, reads events, and reconnects.
//!
//! twilight-gateway speaks the protocol. A [`Connector`] adds what twilight 0.18 leaves to its caller:
//!
//! - a back-off after every close,
//! - deadlines for HELLO, READY, RESUMED and silence, which a busy shard bears for seconds only (`silence.rs`),
//! - the choice between resuming the session and starting a new one,
//! - limits on the size of what is read,
//! - proxies, the machine's root certificates, and all addresses of a name (`dial`, `bridge.rs`).
//!
//! It promises:
//!
//! - **Slow handlers never stop the heartbeats.** twilight sends them only while it is polled, so handlers run
//!   elsewhere, behind a bounded queue of [`GatewayItem`]s. While the queue is full, reading pauses for an eighth of
//!   the heartbeat interval at most. After that, events are dropped, and a later RESUME brings them again.
//! - **No heartbeat lets Discord forget an event after the committed checkpoint**, while that keeps up (`replay.rs`).
//! - **No event ends a connection.** Missing sequence numbers are skipped, because READY and RESUMED use up numbers that
//!   Discord may not send again. An event that can't be decoded is passed on as raw JSON. Events that Discord leaves out
//!   at the start of a replay are counted.
//! - **A shard reconnects only after its back-off**, or in its turn among the node's waiting shards (`turns.rs`).
//!
//! This folder knows nothing of bots, the cluster or the disk. Permission to IDENTIFY comes through [`Permits`], and
//! the deliverer (`agent/deliver`) knows which events have been handled.
//!
//! ```text
//! Discord ──▶ twilight Shard ──▶ Connector ──GatewayItem──▶ Feed (bounded queue) ──▶ deliverer
//!                                 ▲      │
//! Stop, ReplayRequests, Commands ─┘      ├──▶ ConnectionStatus (watch)
//!                                        └──▶ Permits
//! ```
//!
//! Order of calls: [`Connector::new`] returns the connector and its [`Handles`]; [`Connector::run`] then loops over
//! connections (`connector.rs`). Each connection has a loop of its own (`connection.rs`), which passes every payload
//! to `intake.rs`. When it ends, the reconnect policy (`reconnect`) says what to try next, and when.
//!
//! twilight accepts no socket from its caller, so a loopback bridge (`bridge.rs`) joins it to the TLS connection. The
//! bridge also puts the checkpoint into each heartbeat (`sent_frames.rs`).

mod batch;
mod between_connections;
mod bridge;
pub mod checkup;
mod clock;
mod connection;
mod connector;
mod control;
pub mod dial;
mod estimate;
mod feed;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod hosts;
mod identify_gate;
mod intake;
mod intents;
mod interactions;
mod link;
mod losses;
mod name;
mod numbering;
mod options;
mod payload;
mod port;
mod presence;
mod reconnect;
mod replay;
mod rest;
mod retry_after;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), expect(dead_code, reason = "other crates use only a part of it"))]
mod script;
mod sent_frames;
mod sequencer;
mod silence;
mod status_publisher;
mod stop;
#[cfg(test)]
mod tests;
mod turns;
#[cfg(feature = "simulation")]
mod twin;

pub use batch::BatchRefusal;
pub use clock::DiscordClock;
pub use connector::{Connector, Handles};
#[cfg(any(test, feature = "testing"))]
pub use control::test_commands;
pub use control::{
    COMMAND_BYTES_MAX, COMMANDS_WAITING_MAX, CommandError, Commands, ReplayRequests,
};
pub use feed::{Feed, FeedLimits};
pub use feed::{Intake, feed};
pub use hosts::{DISCORD_API, Hosts, RefusedUrl, api_origin};
pub use intents::intents_needed;
pub use interactions::{InteractionRow, InteractionStage, Interactions, StageAges};
pub use losses::EventLoss;
pub use name::EventName;
pub use options::{GatewayOptions, IdentifyProfile, ResumePoint, Timers};
pub use payload::PayloadLimits;
pub use port::{
    ConnectionPhase, ConnectionStatus, Dispatch, Exit, FatalClose, FeedMarker, GatewayItem,
    LostReason, Oddity, Permit, PermitError, Permits,
};
pub use reconnect::Backoff;
pub use replay::{CommittedShard, HARMLESS_HOLE_MAX, ReplayBuffer};
pub use rest::{
    ApplicationInfo, DiscordRest, GatewayInfo, RestError, RestLimits, SessionStartLimit,
};
#[cfg(any(test, feature = "testing"))]
pub use script::{Granted, ScriptedGateway};
pub use status_publisher::{ConnectionAlarm, ReceivedSequence};
pub use stop::Stop;
pub use turns::ReconnectTurns;
pub use twilight_gateway::{EventTypeFlags, Intents};
