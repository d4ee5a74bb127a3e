//! The frames between a client package and the node. Pure. Each is one line of JSON, and a WebSocket message has one or
//! more lines. `clients/PROTOCOL.md` lists them.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::guilds::{GuildRoute, id};
use apolo_base::model::{BOT_SHARDS_MAX, GuildId, SessionId, ShardId};
use apolo_services::ipc::{Answer, Failure, RequestOptions, TIMEOUT, TIMEOUT_MAX, Target};

/// The longest name of a message, as between shards.
const EVENT_BYTES_MAX: usize = 256;

/// The longest session id that may get into Raft's log.
const SESSION_BYTES_MAX: usize = 64;

/// How much of a handler's error is passed on.
const ERROR_BYTES_MAX: usize = 4_096;

/// A frame with the fields of all types. Unknown ones are ignored, so that a newer package works with this node.
#[derive(Debug, Deserialize)]
pub(super) struct ProcessFrame<'a> {
    r#type: &'a str,
    pub(super) id: Option<u64>,
    event: Option<String>,
    sender: Option<u32>,
    shard: Option<u32>,
    guild: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    timeout: Option<u64>,
    idempotent: Option<bool>,
    error: Option<String>,
    path: Option<String>,
    sessions: Option<Vec<(u32, String)>>,
    connection: Option<u64>,
}

#[derive(Debug)]
pub(super) enum ProcessRequest {
    /// The process has these bot shards with these sessions, and no others.
    Hold {
        sessions: Vec<(u32, SessionId)>,
        connection: u64,
    },
    Send(Receivers, OutgoingMessage),
    Get(GuildRoute),
    /// The answer of a handler.
    Answer(Answer),
    /// After the node's `leaving`: no more requests follow.
    Left,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Receivers {
    One(Target),
    All,
    /// All, without answers.
    Broadcast,
}

/// A message. As JSON it travels between nodes, and its fields become the last ones of the receiver's frame.
#[derive(Debug, Serialize)]
pub(super) struct OutgoingMessage {
    pub(super) event: String,
    sender: Option<u32>,
    data: Box<RawValue>,
    #[serde(skip)]
    pub(super) options: RequestOptions,
    #[serde(skip)]
    pub(super) is_idempotent: bool,
}

/// Why a request failed: a code for programs and a sentence for people.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Problem {
    code: &'static str,
    message: String,
    pub(super) may_have_run: bool,
}

impl Problem {
    pub(super) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), may_have_run: false }
    }
}

impl<'a> ProcessFrame<'a> {
    pub(super) fn read(line: &'a str) -> Result<Self, String> {
        serde_json::from_str(line).map_err(|error| format!("a frame can't be read: {error}"))
    }

    pub(super) fn request(self) -> Result<ProcessRequest, String> {
        Ok(match self.r#type {
            "request" => {
                let target = match (self.shard, &self.guild) {
                    (Some(shard), None) => Target::Shard(ShardId(shard)),
                    (None, Some(guild)) => Target::Guild(GuildId(id("guild", guild)?)),
                    _ => return Err("a request needs either `shard` or `guild`".to_owned()),
                };
                ProcessRequest::Send(Receivers::One(target), self.message()?)
            }
            "requestAll" => ProcessRequest::Send(Receivers::All, self.message()?),
            "broadcast" => ProcessRequest::Send(Receivers::Broadcast, self.message()?),
            "get" => ProcessRequest::Get(GuildRoute::read(&self.path.ok_or("get needs `path`")?)?),
            "response" => {
                let data = self.data.unwrap_or(RawValue::NULL).get();
                ProcessRequest::Answer(Ok(Bytes::copy_from_slice(data.as_bytes())))
            }
            "error" => {
                let mut error = self.error.unwrap_or_default();
                error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
                ProcessRequest::Answer(Err(Failure::Failed(error)))
            }
            "noHandler" => ProcessRequest::Answer(Err(Failure::NoHandler)),
            "hold" => {
                let sessions = self.sessions.ok_or("hold needs `sessions`")?;
                if sessions.len() > BOT_SHARDS_MAX as usize
                    || sessions.iter().any(|(_, id)| id.len() > SESSION_BYTES_MAX)
                {
                    return Err("these are not sessions of this gateway".to_owned());
                }
                let sessions =
                    sessions.into_iter().map(|(index, id)| (index, SessionId(id))).collect();
                ProcessRequest::Hold { sessions, connection: self.connection.unwrap_or_default() }
            }
            "left" => ProcessRequest::Left,
            other => return Err(format!("this node does not know the type `{other:.40}`")),
        })
    }

    fn message(self) -> Result<OutgoingMessage, String> {
        let event = self.event.filter(|event| event.len() <= EVENT_BYTES_MAX);
        let event = event
            .ok_or_else(|| format!("`event` must be a name of at most {EVENT_BYTES_MAX} bytes"))?;
        let timeout = self.timeout.map_or(TIMEOUT, Duration::from_millis);
        if timeout > TIMEOUT_MAX {
            return Err(format!("the timeout is {timeout:?}; the maximum is {TIMEOUT_MAX:?}"));
        }
        Ok(OutgoingMessage {
            event,
            sender: self.sender,
            data: self.data.unwrap_or(RawValue::NULL).to_owned(),
            options: RequestOptions { timeout },
            is_idempotent: self.idempotent.unwrap_or_default(),
        })
    }
}

pub(super) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers are JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_keeps_its_bytes_between_nodes() {
        let line =
            r#"{"type":"broadcast","id":1,"data":[1e+21, 1.50],"event":"e","sender":3,"new":1}"#;

        let request = ProcessFrame::read(line).unwrap().request();

        let Ok(ProcessRequest::Send(_, message)) = request else { panic!("{request:?}") };
        assert_eq!(json(&message), r#"{"event":"e","sender":3,"data":[1e+21, 1.50]}"#);
    }
}
