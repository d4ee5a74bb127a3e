//! The record of everything that happened, to check a client against.

use std::{collections::BTreeMap, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use super::{fault::Url, rules::Rule};
use apolo_base::model::UnixMillis;

/// Everything that has happened since the simulator started.
///
/// Events are stored as ranges and counters. Each list has only its newest [`RECORDS_MAX`] entries. Times are in
/// milliseconds since the start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Truth {
    /// When the simulator started.
    pub started_at: UnixMillis,
    /// When this record was taken.
    pub at_ms: u64,
    /// Whether more identifies were used than a day allows. Discord would have reset the token.
    pub token_reset: bool,
    /// Number of accepted IDENTIFYs.
    pub identifies_accepted: u64,
    /// Number of refused IDENTIFYs.
    pub identifies_refused: u64,
    /// Number of accepted RESUMEs.
    pub resumes_accepted: u64,
    /// Number of refused RESUMEs.
    pub resumes_refused: u64,
    /// Number of TCP connections to the gateway.
    pub connections_opened: u64,
    /// Number of requests for `GET /gateway/bot`.
    pub gateway_bot_requests: u64,
    /// Number of times that members were requested over the gateway.
    #[serde(default)]
    pub member_requests: u64,
    /// The times of requests for `GET /gateway/bot`.
    pub gateway_bot_at_ms: Vec<u64>,
    /// The rules that clients broke.
    pub broken: BTreeMap<Rule, Broken>,
    /// How often each fault happened.
    pub faults: BTreeMap<String, u64>,
    /// Sessions, the ended ones first.
    pub sessions: Vec<SessionTruth>,
    /// Connections, the ended ones first.
    pub connections: Vec<ConnectionTruth>,
    /// IDENTIFYs.
    pub identifies: Vec<IdentifyTruth>,
    /// RESUMEs.
    pub resumes: Vec<ResumeTruth>,
    /// Interaction callbacks.
    pub interactions: Vec<InteractionTruth>,
    /// The guilds of every shard that was used.
    #[serde(default)]
    pub shards: Vec<ShardTruth>,
}

/// A shard's current number of guilds and members.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ShardTruth {
    /// The shard.
    pub shard: u32,
    /// The bot's number of shards.
    pub total: u32,
    /// Number of guilds, including those in an outage.
    pub guilds: u32,
    /// Number of guilds in an outage.
    pub unavailable: u32,
    /// Number of members of all these guilds.
    pub members: u64,
    /// Guilds that the bot has joined. The end of an outage is no join.
    #[serde(default)]
    pub joins: u64,
    /// Guilds that the bot was removed from. An outage is no removal.
    #[serde(default)]
    pub leaves: u64,
}

/// How often a rule was broken, and the details of the last time.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Broken {
    /// How often.
    pub count: u64,
    /// The last time.
    pub last_ms: u64,
    /// Details of the last time.
    pub last: String,
}

/// A session.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SessionTruth {
    /// The id that Discord gives it.
    pub id: String,
    /// The shard.
    pub shard: u32,
    /// The bot's number of shards.
    pub total: u32,
    /// Its intents.
    pub intents: u64,
    /// When READY was sent.
    pub began_ms: u64,
    /// The last event's sequence number. The first one is 1, which is READY.
    pub last: u64,
    /// Sequence number of the last event that every new session begins with: READY and the guilds.
    #[serde(default)]
    pub opening: u64,
    /// The last sequence number when the shard's next session began. That session gets all later events. `None` if
    /// there is none, or if this session was resumed since.
    #[serde(default)]
    pub succeeded_at: Option<u64>,
    /// The highest sequence number that was sent to any connection.
    pub sent: u64,
    /// The highest sequence number that a heartbeat acknowledged.
    pub heartbeat: u64,
    /// Events up to this sequence number can no longer be replayed.
    pub trimmed: u64,
    /// Sequence numbers that were skipped on purpose.
    pub skipped: Vec<RangeInclusive<u64>>,
    /// Number of events that were replayed by a RESUME.
    pub replayed: u64,
    /// Whether a connection uses it.
    pub connected: bool,
    /// How it ended, if it has.
    pub end: Option<SessionEnd>,
    /// When it ended.
    pub ended_ms: Option<u64>,
}

impl Truth {
    /// The sessions that were a shard's own. Left out are those that began while another one went on: they have only
    /// fetched the shard's guilds.
    pub fn own_sessions(&self) -> impl Iterator<Item = &SessionTruth> {
        let is_own = |session: &&SessionTruth| {
            !self.sessions.iter().any(|other| other.goes_on_beside(session))
        };
        self.sessions.iter().filter(is_own)
    }
}

impl SessionTruth {
    /// Whether this session began before `later`, a session of the same shard, and was still used after that.
    fn goes_on_beside(&self, later: &Self) -> bool {
        (self.shard, self.total) == (later.shard, later.total)
            && self.began_ms < later.began_ms
            && self.ended_ms.is_none_or(|ended| ended > later.began_ms)
            && self.went_on()
    }

    /// Whether it was used after the shard's next session began, if there is one.
    #[must_use]
    pub fn went_on(&self) -> bool {
        self.succeeded_at.is_none_or(|last| self.sent > last)
    }

    /// The sequence numbers that exist.
    #[must_use]
    pub const fn dispatched(&self) -> RangeInclusive<u64> {
        1..=self.last
    }
}

/// How a session ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionEnd {
    /// The client closed with 1000 or 1001.
    ClosedByClient,
    /// It had no connection for longer than the session timeout.
    TimedOut,
    /// A RESUME came too late: its events were no longer stored.
    Outrun,
    /// It was ended by op 9 with `d: false`, or by a close code.
    Invalidated,
    /// The fault `expire` ended it.
    Expired,
    /// The daily limit of identifies was exceeded.
    TokenReset,
}

/// A connection to the gateway.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ConnectionTruth {
    /// Its number, counted from 1.
    pub id: u64,
    /// The URL that it used.
    pub url: Url,
    /// Its shard and the bot's number of shards, once it has sent IDENTIFY or RESUME.
    pub shard: Option<(u32, u32)>,
    /// Its session.
    pub session: Option<String>,
    /// When it was accepted.
    pub opened_ms: u64,
    /// When READY or RESUMED was sent.
    pub established_ms: Option<u64>,
    /// When the last payload arrived.
    pub last_received_ms: Option<u64>,
    /// Number of payloads received.
    pub received: u64,
    /// Number of bytes received, including the upgrade.
    pub received_bytes: u64,
    /// When it was closed.
    pub closed_ms: Option<u64>,
    /// How it ended.
    pub end: Option<ConnectionEnd>,
}

/// How a connection ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionEnd {
    /// The client sent a close frame.
    Client {
        /// Its code.
        code: Option<u16>,
    },
    /// The client closed it without a close frame.
    Gone,
    /// The simulator sent a close frame.
    Server {
        /// Its code.
        code: Option<u16>,
    },
    /// The simulator closed it without a close frame.
    Cut,
    /// The WebSocket upgrade was refused.
    Refused {
        /// The HTTP status.
        status: u16,
    },
}

/// An IDENTIFY.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct IdentifyTruth {
    /// When it arrived.
    pub at_ms: u64,
    /// The connection.
    pub connection: u64,
    /// The shard.
    pub shard: u32,
    /// The bot's number of shards.
    pub total: u32,
    /// Its identify bucket.
    pub bucket: u32,
    /// The id of the new session, or why it was refused.
    pub outcome: Result<String, String>,
}

/// A RESUME.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ResumeTruth {
    /// When it arrived.
    pub at_ms: u64,
    /// The connection.
    pub connection: u64,
    /// The session.
    pub session: String,
    /// The shard, if the session was known.
    pub shard: Option<u32>,
    /// The sequence number that it named.
    pub from: u64,
    /// Number of replayed events, or why it was refused.
    pub outcome: Result<u64, String>,
}

/// An answer to an interaction.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct InteractionTruth {
    /// When it arrived.
    pub at_ms: u64,
    /// The interaction.
    pub id: String,
    /// The callback's `type`.
    pub kind: u64,
    /// Its body, shortened to 512 characters.
    pub body: String,
}

impl Truth {
    /// The session with this id.
    #[must_use]
    pub fn session(&self, id: &str) -> Option<&SessionTruth> {
        self.sessions.iter().find(|session| session.id == id)
    }

    /// The sequence numbers that exist in a session.
    #[must_use]
    pub fn dispatched(&self, session: &str) -> Option<RangeInclusive<u64>> {
        self.session(session).map(SessionTruth::dispatched)
    }

    /// When connections of this shard were opened, in order.
    #[must_use]
    pub fn attempts(&self, shard: u32) -> Vec<u64> {
        let mut attempts: Vec<u64> = self
            .connections
            .iter()
            .filter(|connection| connection.shard.is_some_and(|(id, _)| id == shard))
            .map(|connection| connection.opened_ms)
            .collect();
        attempts.sort_unstable();
        attempts
    }

    /// Number of sessions with a connection, for this number of shards.
    #[must_use]
    pub fn connected(&self, total: u32) -> usize {
        self.sessions.iter().filter(|session| session.connected && session.total == total).count()
    }

    /// Pairs of connections that had the same shard at the same time, for more than `slack_ms`.
    #[must_use]
    pub fn overlaps(&self, slack_ms: u64) -> Vec<(u64, u64)> {
        /// When it began, when it ended, and the connection.
        type Span = (u64, u64, u64);
        let mut shards: BTreeMap<_, Vec<Span>> = BTreeMap::new();
        for connection in &self.connections {
            if let (Some(shard), Some(from)) = (connection.shard, connection.established_ms) {
                let until = connection.closed_ms.unwrap_or(self.at_ms);
                shards.entry(shard).or_default().push((from, until, connection.id));
            }
        }
        let mut overlaps = Vec::new();
        for spans in shards.values_mut() {
            spans.sort_unstable();
            for (index, &(_, until, first)) in spans.iter().enumerate() {
                let later = spans[index + 1..].iter().take_while(|span| span.0 < until);
                overlaps.extend(
                    later
                        .filter(|span| until.min(span.1) - span.0 > slack_ms)
                        .map(|span| (first, span.2)),
                );
            }
        }
        overlaps
    }
}

/// How many records of each kind are stored, at about 200 bytes each. That is enough for a day's identifies of the
/// largest bot.
pub const RECORDS_MAX: usize = 32_768;

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(id: u64, from: u64, until: u64) -> ConnectionTruth {
        ConnectionTruth {
            id,
            url: Url::Main,
            shard: Some((0, 1)),
            session: None,
            opened_ms: from,
            established_ms: Some(from),
            last_received_ms: None,
            received: 0,
            received_bytes: 0,
            closed_ms: Some(until),
            end: None,
        }
    }

    #[test]
    fn overlaps_are_found_for_the_same_shard_alone() {
        let other = ConnectionTruth { shard: Some((1, 1)), ..connection(4, 0, 99) };
        let connections =
            vec![connection(1, 0, 50), connection(2, 50, 80), connection(3, 70, 90), other];
        let truth = Truth { connections, ..Truth::default() };

        assert_eq!(truth.overlaps(0), [(2, 3)]);
        assert_eq!(truth.overlaps(10), []);
    }
}
