//! The types that the connector shares with the rest of the node.

use std::{fmt, time::Duration};

use futures_util::future::BoxFuture;
use thiserror::Error;
use tokio::{sync::oneshot, time::Instant};

use super::name::EventName;
use apolo_base::model::{Sequence, Session, SessionNumber, ShardId, ShardStatus};

/// An item in a shard's queue. The order is that in which things happened.
#[derive(Debug)]
pub enum GatewayItem {
    /// A dispatch of the current session.
    Dispatch(Dispatch),
    /// Something that happened to the connection or its session between two dispatches.
    Marker(FeedMarker),
}

/// Something that happened to the connection or its session.
#[derive(Debug)]
pub enum FeedMarker {
    /// READY has started a new session. The READY event itself follows. The deliverer must commit the session before it
    /// delivers any event of it, or the next owner could not resume the session.
    SessionStarted(Session),
    /// READY or RESUMED came on this connection.
    Connected {
        /// Whether an existing session was resumed, as opposed to a new one.
        resumed: bool,
    },
    /// A connection that had yielded [`FeedMarker::Connected`] ended.
    Disconnected {
        /// For the log and the bot, such as "closed with 4000".
        reason: String,
    },
    /// Discord has dropped the session. Events after the sequence `after` are lost.
    SessionLost {
        /// The session.
        session: SessionNumber,
        /// The highest sequence that was put into this queue.
        after: Sequence,
        /// The highest sequence that was received, even if there was no room for it in the queue.
        received: Sequence,
        /// Why Discord dropped it.
        reason: LostReason,
    },
    /// The answer to [`ReplayRequests::resume_from`](super::ReplayRequests::resume_from): the events after `after`
    /// follow again.
    Rewound {
        /// The session.
        session: SessionNumber,
        /// The requested sequence, or the highest one in this queue if that is lower.
        after: Sequence,
    },
}

/// An event as it came from the socket: decompressed, but not decoded.
#[derive(Debug)]
pub struct Dispatch {
    /// Its place in the session.
    pub sequence: Sequence,
    /// Discord's name of the event, such as `MESSAGE_CREATE`.
    pub name: EventName,
    /// The whole payload.
    pub json: String,
    /// Something unusual about it, if there is anything.
    pub oddity: Option<Oddity>,
}

/// What was unusual about an event that is delivered all the same.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Oddity {
    /// The sequence numbers before this one are missing, or their events had to be skipped. This alone does not mean
    /// that an event was lost: READY and RESUMED use up numbers that Discord may not send again.
    Gap {
        /// The last sequence before the gap.
        after: Sequence,
    },
    /// Its envelope or its content could not be decoded. It is passed on as raw JSON.
    Undecodable,
}

/// Why Discord no longer has a session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LostReason {
    /// Op 9 with `d: false`: the RESUME came too late, or Discord's buffer no longer reaches back to the sequence.
    InvalidSession,
    /// A close code that ends the session, such as 4009, or the 1000 of `apolo respawn --new-session`.
    Closed(u16),
}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidSession => f.write_str("op 9: the session is no longer valid"),
            Self::Closed(code) => write!(f, "close code {code}{}", meaning(*code)),
        }
    }
}

/// The meaning of a close code, to be put behind it (Gateway docs, "Gateway Close Event Codes").
pub(super) const fn meaning(code: u16) -> &'static str {
    match code {
        1001 => " (the server is going away)",
        4000 => " (unknown error)",
        4001 => " (unknown opcode)",
        4002 => " (invalid payload)",
        4003 => " (not authenticated)",
        4004 => " (wrong token)",
        4005 => " (already authenticated)",
        4007 => " (invalid sequence)",
        4008 => " (too many commands)",
        4009 => " (the session timed out)",
        4010 => " (invalid shard)",
        4011 => " (more shards are required)",
        4012 => " (invalid API version)",
        4013 => " (invalid intents)",
        4014 => " (intents are not allowed)",
        _ => "",
    }
}

/// Why a connector returned.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Exit {
    /// It was told to stop, or its queue has no reader any more. The session lives on, and can be resumed from the last
    /// checkpoint.
    Stopped,
    /// Discord closed the connection with a code after which reconnecting is useless.
    Halted(FatalClose),
}

/// A close code after which Discord forbids to reconnect (Gateway docs, "Gateway Close Event Codes").
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FatalClose(pub u16);

impl FatalClose {
    /// Returns the fatal close code, or `None` if `code` is not one.
    #[must_use]
    pub const fn from_code(code: u16) -> Option<Self> {
        match code {
            4004 | 4010..=4014 => Some(Self(code)),
            _ => None,
        }
    }

    /// Tells the operator what to do. A node that `learns_intents` from its bot ends a halt after 4014 by itself.
    #[must_use]
    pub const fn advice(self, learns_intents: bool) -> &'static str {
        match self.0 {
            4004 => {
                "Discord refused the token: put the bot's current token into DISCORD_TOKEN or .env, and start every node again, which ends the halt."
            }
            4010 => {
                "Discord refused the number of shards: unless apolo changes it by itself, run `apolo reshard N` with the one that `apolo doctor` names, which needs no `apolo unhalt`."
            }
            4011 => {
                "A shard would see more than 2,500 guilds: unless apolo adds shards by itself, run `apolo reshard N` with more, which needs no `apolo unhalt`."
            }
            4012 => {
                "Discord no longer supports this gateway version: update apolo on every node, then run `apolo unhalt`."
            }
            4013 => {
                "Discord does not know these intents: correct --intents, start every node again with --new-sessions, then run `apolo unhalt`."
            }
            4014 if learns_intents => {
                "A privileged intent is not enabled for this bot: enable it in the developer portal, or remove it from the bot's code. apolo tries again by itself."
            }
            4014 => {
                "A privileged intent is not enabled for this bot: enable it in the developer portal, or take it out of --intents and start every node again with --new-sessions; then run `apolo unhalt`."
            }
            _ => {
                "Discord closed the connection for good: see its close code, then run `apolo unhalt`."
            }
        }
    }
}

/// Where a shard asks for permission to identify.
pub trait Permits: Send + Sync + fmt::Debug {
    /// Waits until this shard may send one IDENTIFY. This may take hours if the daily limit is reached, and has no end
    /// during a halt. Dropping the future withdraws the request.
    fn acquire(&self, shard: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>>;
}

/// Permission to send one IDENTIFY. It counts as spent even if it is dropped unused.
#[derive(Debug)]
pub struct Permit {
    /// The permit must not be used after this time.
    pub expires: Instant,
    /// Reports that the IDENTIFY was sent. If it is dropped instead, the IDENTIFY was not sent.
    pub sent: Option<oneshot::Sender<()>>,
    /// Reports that READY has arrived, which proves that Discord has received the IDENTIFY. Dropping it reports
    /// nothing.
    pub answered: Option<oneshot::Sender<()>>,
}

/// No permit will be granted any more, because the node is stopping.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("no identify permits are granted any more, because the node is stopping")]
pub struct PermitError;

/// The state of a shard's connection, for status pages and metrics.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConnectionStatus {
    /// Ready, spawning, disconnected or dead.
    pub shard: ShardStatus,
    /// What it is doing.
    pub phase: ConnectionPhase,
    /// The current session.
    pub session: Option<SessionNumber>,
    /// Round-trip time of the last heartbeat.
    pub latency: Option<Duration>,
    /// Connections opened since the start.
    pub connects: u64,
    /// Why the last connection ended.
    pub last_disconnect: Option<String>,
    /// Consecutive identifies whose sessions did not last. Each makes the wait before the next one longer.
    pub failed_identifies: u32,
}

/// The steps of a connection's life.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ConnectionPhase {
    /// Waits before the next attempt.
    BackingOff {
        /// When the attempt starts.
        until: Instant,
    },
    /// Opens the connection: TCP, TLS, WebSocket, HELLO.
    Connecting,
    /// Waits for permission to identify.
    WaitingForPermit,
    /// Sent IDENTIFY, waits for READY.
    Identifying,
    /// Sent RESUME, waits for RESUMED.
    Resuming,
    /// The session is running, and events are queued.
    Connected,
    /// The queue is full, so events are dropped. Once the handlers have caught up, the shard resumes and gets them
    /// again.
    Behind,
    /// Waits for minutes before it identifies again, because its last sessions did not last.
    Parked {
        /// When it may identify again.
        until: Instant,
    },
    /// Stopped after a fatal close code.
    Halted(FatalClose),
}
