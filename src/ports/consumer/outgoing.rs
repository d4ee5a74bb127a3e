//! Creates the frames that are sent to consumers. Each function creates one frame.

use serde::Serialize;
use serde_json::value::RawValue;

use super::incoming::MessageTarget;
use crate::api;
use crate::groups::{DeliverableEvent, Handed, Missed};
use apolo_base::model::{ClusterId, GuildId, ShardId, ShardTotal, UnixMillis};
use apolo_services::ipc::{Call, IpcError, MessageKind, Receiver};
use apolo_services::jobs::{JobId, JobRecord, JobSpec, RunToken, nonce};
use apolo_shards::bot::{Context, Notice};

/// The longest text of an error. It has room for a handler's own.
const PROBLEM_BYTES_MAX: usize = 8 * 1024;

/// The version of the protocol. A change that would break existing consumers needs a new path instead.
const PROTOCOL: u32 = 1;

/// Why a request failed: a code for programs and a sentence for people.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RequestProblem {
    pub(super) code: &'static str,
    pub(super) message: String,
    /// Whether the request may have been carried out nevertheless.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) may_have_run: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ConsumerHello<'a> {
    r#type: &'static str,
    protocol: u32,
    node: HelloNode<'a>,
    total_shards: Option<ShardTotal>,
    /// Whether the node knows the frames about jobs. An older one ends the connection when it gets one.
    jobs: bool,
}

#[derive(Serialize)]
struct HelloNode<'a> {
    id: &'a str,
    name: &'a str,
    version: &'a str,
}

#[derive(Serialize)]
struct RequestAnswer<'a, D> {
    r#type: &'static str,
    id: &'a RawValue,
    data: D,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<serde_json::Value>,
}

#[derive(Serialize)]
struct RequestRefusal<'a> {
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a RawValue>,
    error: &'a RequestProblem,
}

#[derive(Serialize)]
struct DeliveredMessage<'a> {
    r#type: &'static str,
    id: String,
    event: &'a str,
    sender: MessageTarget,
    receiver: MessageTarget,
    data: &'a RawValue,
    timestamp: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StartedJob<'a> {
    r#type: &'static str,
    job: JobId,
    run: RunToken,
    queue: &'a str,
    name: &'a str,
    attempt: u16,
    added_at: UnixMillis,
    nonce: String,
    data: &'a RawValue,
}

impl RequestProblem {
    pub(super) fn new(code: &'static str, message: impl Into<String>) -> Self {
        // It may quote the request, and waits in a queue that counts only frames.
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(PROBLEM_BYTES_MAX));
        Self { code, message, may_have_run: false }
    }
}

impl From<IpcError> for RequestProblem {
    fn from(error: IpcError) -> Self {
        let code = error.code();
        let may_have_run = error.may_have_run();
        Self { code, message: error.to_string(), may_have_run }
    }
}

/// The first frame of a connection, which describes the node.
pub(super) fn hello(node: &api::NodeStatus, total_shards: Option<ShardTotal>) -> String {
    let node = HelloNode { id: &node.id, name: &node.name, version: &node.version };
    json(&ConsumerHello { r#type: "hello", protocol: PROTOCOL, node, total_shards, jobs: true })
}

/// The successful answer to the request with this id.
pub(super) fn answer(id: &RawValue, data: impl Serialize) -> String {
    json(&RequestAnswer { r#type: "response", id, data, next: None })
}

/// The answer to a request for key-value data. If a list is incomplete, `next` has the value for `after`.
pub(super) fn kv_answer(id: &RawValue, data: &api::KvAnswer) -> String {
    json(&RequestAnswer { r#type: "response", id, data, next: data.next() })
}

/// The answer to a request about the job queue.
pub(super) fn jobs_answer(id: &RawValue, data: &api::JobsAnswer) -> String {
    let next = data.next().map(|next| next.0.into());
    json(&RequestAnswer { r#type: "response", id, data, next })
}

/// The error for a request.
pub(super) fn refusal(id: Option<&RawValue>, problem: &RequestProblem) -> String {
    json(&RequestRefusal { r#type: "error", id, error: problem })
}

/// A message for one of the consumer's handlers.
pub(super) fn call(call: &Call, data: &RawValue) -> String {
    let kind = if call.kind == MessageKind::Broadcast { "broadcast" } else { "request" };
    let sender = match call.sender.shard {
        Some(shard) => MessageTarget::Shard(shard),
        None => MessageTarget::Node(call.sender.node.to_string()),
    };
    json(&DeliveredMessage {
        r#type: kind,
        id: call.id.to_string(),
        event: &call.event,
        sender,
        receiver: receiver(call.receiver),
        data,
        timestamp: call.sent_at.0,
    })
}

/// The answer to this message is no longer needed.
pub(super) fn call_cancelled(call: &Call) -> String {
    json(&serde_json::json!({
        "type": "cancelled",
        "id": call.id.to_string(),
        "receiver": receiver(call.receiver),
    }))
}

/// An event. Its data is exactly as Discord has sent it.
pub(super) fn event(handed: &Handed) -> String {
    let DeliverableEvent { event, shard, session, sequence, epoch, redelivered, .. } =
        &handed.offer.deliverable;
    let number = handed.offer.number;
    let name = json(&event.name());
    let redelivered = *redelivered || handed.again;
    let data = event.data().unwrap_or("null");
    format!(
        r#"{{"type":"event","delivery":{number},"name":{name},"shard":{shard},"session":{session},"sequence":{sequence},"epoch":"{epoch}","redelivered":{redelivered},"data":{data}}}"#
    )
}

/// A job that the consumer is to run.
pub(super) fn job(cluster: Option<ClusterId>, id: JobId, run: RunToken, job: &JobRecord) -> String {
    let JobSpec { queue, name, data, .. } = &*job.spec;
    json(&StartedJob {
        r#type: "job",
        job: id,
        run,
        queue,
        name,
        attempt: job.attempts.saturating_add(1),
        added_at: job.added_at,
        nonce: nonce(cluster, id),
        data: serde_json::from_slice(data).unwrap_or(RawValue::NULL),
    })
}

/// This run of a job is over, although the consumer has not ended it.
pub(super) fn job_cancelled(job: JobId, run: RunToken) -> String {
    json(&serde_json::json!({ "type": "cancelled", "job": job, "run": run }))
}

/// The ids of all guilds of a shard that the consumer now has. The guilds follow one by one.
pub(super) fn guilds(shard: ShardId, ids: &[GuildId]) -> String {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    json(&serde_json::json!({ "type": "guilds", "shard": shard, "ids": ids }))
}

/// A guild that the consumer does not have yet. `data` is that of a GUILD_CREATE.
pub(super) fn guild(shard: ShardId, data: &str) -> String {
    format!(r#"{{"type":"guild","shard":{shard},"data":{data}}}"#)
}

/// The consumer should no longer handle this event, because its shard runs elsewhere or has stopped.
pub(super) fn event_cancelled(number: u64) -> String {
    json(&serde_json::json!({ "type": "cancelled", "delivery": number }))
}

/// The frame that reports how many events and notices a slow consumer has missed.
pub(super) fn missed(missed: Missed) -> String {
    let Missed { events, notices } = missed;
    json(&serde_json::json!({ "type": "missed", "events": events, "notices": notices }))
}

/// The events of these shards now go to a new consumer of the group.
pub(super) fn shards_gone(shards: &[ShardId]) -> String {
    json(&serde_json::json!({ "type": "cancelled", "shards": shards }))
}

/// A notice about a shard.
pub(super) fn notice(context: &Context, notice: &Notice) -> String {
    let shard = context.shard();
    let session = context.session();
    let mut told = serde_json::json!({ "type": "notice", "shard": shard, "session": session });
    if let (Some(told), serde_json::Value::Object(more)) = (told.as_object_mut(), notice.to_json())
    {
        told.extend(more);
    }
    json(&told)
}

fn receiver(receiver: Receiver) -> MessageTarget {
    match receiver {
        Receiver::Shard(shard) => MessageTarget::Shard(shard),
        Receiver::Node(node) => MessageTarget::Node(node.to_string()),
    }
}

pub(super) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers are JSON")
}

impl Serialize for MessageTarget {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap as _;
        let mut map = serializer.serialize_map(Some(1))?;
        match self {
            Self::Shard(shard) => map.serialize_entry("shard", shard)?,
            Self::Node(node) => map.serialize_entry("node", node)?,
            Self::Guild(GuildId(guild)) => map.serialize_entry("guild", &guild.to_string())?,
            Self::All => map.serialize_entry("all", "shards")?,
            Self::Nodes => map.serialize_entry("all", "nodes")?,
        }
        map.end()
    }
}
