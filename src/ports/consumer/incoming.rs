//! Parses and checks the frames that consumers send.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error as _},
};
use serde_json::{Value, value::RawValue};
use serde_path_to_error::Segment;

use crate::api::{JobToAdd, JobsRequest, KvAsk, KvRequest};
use crate::groups::{GROUP_DEFAULT, Group, WINDOW_DEFAULT, WINDOW_MAX, WantedEvents};
use apolo_base::model::{GuildId, ShardId};
use apolo_consensus::state::{
    jobs::{DELAY_MS_MAX, JobRefusal, JobStep, RunEnd, SLOTS_MAX},
    kv::KvOperation,
};
use apolo_services::ipc::{DATA_MAX, MessageId, TIMEOUT_MAX};
use apolo_services::jobs::{JobEnd, JobId, NewJob, RunToken, Worker};

/// The maximum size of a frame. It has room for the longest message.
pub(super) const FRAME_BYTES_MAX: usize = DATA_MAX + 16 * 1024;

/// The maximum length of a request's id, because it is sent back.
const ID_BYTES_MAX: usize = 256;

/// The maximum number of names in a list. Discord has fewer types of events.
const NAMES_MAX: usize = 512;

/// The maximum length of a name.
const NAME_BYTES_MAX: usize = 256;

/// How much of an error is kept, in bytes.
const ERROR_BYTES_MAX: usize = 4_096;

/// A frame with all fields of all types.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct IncomingFrame<'a> {
    #[serde(borrow)]
    r#type: Cow<'a, str>,
    #[serde(borrow)]
    id: Option<&'a RawValue>,
    event: Option<String>,
    #[serde(borrow)]
    events: Option<&'a RawValue>,
    #[serde(borrow)]
    sender: Option<&'a RawValue>,
    #[serde(borrow)]
    receiver: Option<&'a RawValue>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    /// Allowed, because consumers may send a message back with their answer.
    #[serde(rename = "timestamp")]
    _timestamp: Option<u64>,
    timeout: Option<u64>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
    group: Option<String>,
    notices: Option<bool>,
    guilds: Option<bool>,
    window: Option<usize>,
    delivery: Option<u64>,
    deliveries: Option<Vec<u64>>,
    idempotent: Option<bool>,
    shard: Option<ShardId>,
    #[serde(borrow)]
    command: Option<&'a RawValue>,
    namespace: Option<String>,
    #[serde(borrow)]
    ask: Option<&'a RawValue>,
    queue: Option<String>,
    slots: Option<u32>,
    #[serde(rename = "withinMs")]
    within_ms: Option<u64>,
    runs: Option<Vec<JobRun>>,
    job: Option<JobId>,
    run: Option<RunToken>,
    #[serde(borrow)]
    writes: Option<&'a RawValue>,
    #[serde(borrow)]
    jobs: Option<&'a RawValue>,
    #[serde(rename = "afterMs")]
    after_ms: Option<u64>,
    r#final: Option<bool>,
}

/// A run of a job.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JobRun {
    job: JobId,
    run: RunToken,
}

/// How a consumer works on a queue.
#[derive(Debug)]
pub(super) struct WorkRequest {
    pub(super) queue: Arc<str>,
    pub(super) worker: Worker,
    /// The jobs of this queue that its process still runs, from an earlier connection.
    pub(super) runs: Vec<(JobId, RunToken)>,
}

/// How a job has ended. An error means that the attempt has failed.
#[derive(Debug)]
pub(super) struct FinishedJob {
    pub(super) job: JobId,
    pub(super) run: RunToken,
    pub(super) end: Result<JobEnd, String>,
}

/// The sender or the receiver of a message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum MessageTarget {
    Shard(ShardId),
    /// A name or an id.
    Node(String),
    Guild(GuildId),
    /// Every shard.
    All,
    /// Every node.
    Nodes,
}

/// A request, with the id that its answer repeats.
#[derive(Debug)]
pub(super) struct ConsumerCall<'a> {
    pub(super) id: Option<&'a RawValue>,
    /// The request, or the reason why it is invalid.
    pub(super) ask: Result<ConsumerRequest<'a>, String>,
}

/// A request of a consumer.
#[derive(Debug)]
pub(super) enum ConsumerRequest<'a> {
    Subscribe {
        group: Group,
        wanted: WantedEvents,
        window: usize,
        notices: bool,
        guilds: bool,
    },
    Unsubscribe,
    Acknowledge {
        deliveries: Vec<u64>,
        error: Option<String>,
    },
    Register {
        events: BTreeSet<Box<str>>,
        idempotent: bool,
    },
    Unregister {
        events: BTreeSet<Box<str>>,
    },
    Request {
        message: ConsumerMessage<'a>,
        timeout: Option<Duration>,
    },
    Broadcast {
        message: ConsumerMessage<'a>,
    },
    /// The answer to a message for one of the consumer's handlers.
    Answer {
        id: MessageId,
        receiver: MessageTarget,
        answer: Result<&'a RawValue, String>,
    },
    Command {
        shard: ShardId,
        command: &'a RawValue,
    },
    Work(WorkRequest),
    /// `bytes` is the size of what comes with the end.
    Finish {
        finished: FinishedJob,
        bytes: usize,
    },
    /// `bytes` is the size of the request.
    Jobs {
        request: JobsRequest,
        bytes: usize,
    },
    /// `bytes` is the size of the request.
    Kv {
        namespace: String,
        ask: KvAsk,
        bytes: usize,
    },
    Health,
}

/// A message to other shards or nodes.
#[derive(Debug)]
pub(super) struct ConsumerMessage<'a> {
    pub(super) event: String,
    pub(super) sender: Option<ShardId>,
    pub(super) receiver: MessageTarget,
    pub(super) data: &'a RawValue,
}

/// What is wrong with a frame, or with a request. An invalid frame ends the connection.
pub(super) type Malformed = String;

impl<'a> ConsumerCall<'a> {
    /// Parses a frame.
    pub(super) fn read(text: &'a str) -> Result<Self, Malformed> {
        let frame: IncomingFrame<'a> = serde_json::from_str(text)
            .map_err(|error| format!("{}{error}", wrong_field::<IncomingFrame<'a>>(text)))?;
        let id = frame.id;
        if id.is_some_and(|id| id.get().len() > ID_BYTES_MAX) {
            let bytes = id.map_or(0, |id| id.get().len());
            return Err(format!("the id has {bytes} bytes; the maximum is {ID_BYTES_MAX}"));
        }
        Ok(Self { id, ask: frame.ask() })
    }
}

impl<'a> IncomingFrame<'a> {
    fn ask(self) -> Result<ConsumerRequest<'a>, Malformed> {
        Ok(match &*self.r#type {
            "subscribe" => self.subscribe()?,
            "unsubscribe" => ConsumerRequest::Unsubscribe,
            "ack" => {
                let one = self.delivery.into_iter();
                let deliveries: Vec<u64> =
                    one.chain(self.deliveries.into_iter().flatten()).collect();
                match deliveries.len() {
                    0 => return Err(missing("ack", "delivery")),
                    1..=WINDOW_MAX => {
                        ConsumerRequest::Acknowledge { deliveries, error: self.error.map(words) }
                    }
                    count => {
                        return Err(format!(
                            "the ack has {count} deliveries; the maximum is {WINDOW_MAX}"
                        ));
                    }
                }
            }
            "register" => {
                let idempotent = self.idempotent.unwrap_or(false);
                ConsumerRequest::Register { events: named("register", self.events)?, idempotent }
            }
            "unregister" => {
                ConsumerRequest::Unregister { events: named("unregister", self.events)? }
            }
            "request" => {
                let timeout = self.timeout.map(Duration::from_millis);
                if let Some(timeout) = timeout.filter(|timeout| *timeout > TIMEOUT_MAX) {
                    let asked = timeout.as_millis();
                    let most = TIMEOUT_MAX.as_millis();
                    return Err(format!("the timeout is {asked} ms; the maximum is {most} ms"));
                }
                ConsumerRequest::Request { message: self.message("request")?, timeout }
            }
            "broadcast" => ConsumerRequest::Broadcast { message: self.message("broadcast")? },
            "response" | "error" => self.answer()?,
            "command" => {
                let shard = self.shard.ok_or_else(|| missing("command", "shard"))?;
                let command = self.command.ok_or_else(|| missing("command", "command"))?;
                ConsumerRequest::Command { shard, command }
            }
            "kv" => {
                let namespace = self.namespace.ok_or_else(|| missing("kv", "namespace"))?;
                let ask = self.ask.ok_or_else(|| missing("kv", "ask"))?;
                ConsumerRequest::Kv { namespace, bytes: ask.get().len(), ask: part("ask", ask)? }
            }
            "work" => ConsumerRequest::Work(self.work()?),
            "done" | "failed" => self.finished()?,
            "jobs" => {
                let ask = self.ask.ok_or_else(|| missing("jobs", "ask"))?;
                ConsumerRequest::Jobs { bytes: ask.get().len(), request: part("ask", ask)? }
            }
            "health" => ConsumerRequest::Health,
            other => return Err(format!("unknown type {other:?}; {TYPES}")),
        })
    }

    fn subscribe(self) -> Result<ConsumerRequest<'a>, Malformed> {
        let group = self.group.as_deref().unwrap_or(GROUP_DEFAULT);
        let group = Group::new(group).map_err(|error| error.to_string())?;
        let wanted = self.events.map_or(Ok(WantedEvents::All), |events| part("events", events))?;
        let window = self.window.unwrap_or(WINDOW_DEFAULT);
        if !(1..=WINDOW_MAX).contains(&window) {
            return Err(format!("the window has {window} events; 1 to {WINDOW_MAX} are allowed"));
        }
        let notices = self.notices.unwrap_or(false);
        let guilds = self.guilds.unwrap_or(false);
        Ok(ConsumerRequest::Subscribe { group, wanted, window, notices, guilds })
    }

    fn work(self) -> Result<WorkRequest, Malformed> {
        let queue: Arc<str> = self.queue.ok_or_else(|| missing("work", "queue"))?.into();
        let slots = self.slots.ok_or_else(|| missing("work", "slots"))?;
        let serve = JobStep::Serve { queue: Arc::clone(&queue), slots };
        serve.check().map_err(|refusal| refusal.to_string())?;
        if slots > SLOTS_MAX {
            return Err(format!("there are {slots} slots; the maximum is {SLOTS_MAX}"));
        }
        let mut worker = Worker::at_once(slots);
        if let Some(within) = self.within_ms {
            if !(1..=DELAY_MS_MAX).contains(&within) {
                return Err(format!(
                    "`withinMs` is {within}; 1 to {DELAY_MS_MAX} (a year) are allowed"
                ));
            }
            worker = worker.within(Duration::from_millis(within));
        }
        let runs: Vec<_> =
            self.runs.into_iter().flatten().map(|JobRun { job, run }| (job, run)).collect();
        if runs.len() > SLOTS_MAX as usize {
            return Err(format!("there are {} runs; the maximum is {SLOTS_MAX}", runs.len()));
        }
        Ok(WorkRequest { queue, worker, runs })
    }

    fn finished(self) -> Result<ConsumerRequest<'a>, Malformed> {
        let kind = &*self.r#type;
        let job = self.job.ok_or_else(|| missing(kind, "job"))?;
        let run = self.run.ok_or_else(|| missing(kind, "run"))?;
        let error = self.error.map(words);
        let end = match (kind, self.after_ms, self.r#final.unwrap_or(false)) {
            ("done", ..) => {
                let jobs: Vec<JobToAdd> = list("jobs", self.jobs)?;
                let writes: Vec<KvRequest> = list("writes", self.writes)?;
                let jobs = jobs.into_iter().map(NewJob::try_from);
                let jobs =
                    jobs.collect::<Result<_, _>>().map_err(|why| format!("`jobs`: {why}"))?;
                let writes = writes.into_iter().map(KvOperation::try_from);
                let writes = writes.collect::<Result<_, _>>();
                let writes = writes.map_err(|why| format!("`writes`: {why}"))?;
                Ok(JobEnd::with(RunEnd::Done, jobs, writes))
            }
            _ if self.jobs.or(self.writes).is_some() => {
                return Err("only done can have `jobs` and `writes`".to_owned());
            }
            (_, Some(_), true) => {
                return Err("failed has `afterMs` and `final`; only one is allowed".to_owned());
            }
            (_, Some(after_ms), false) if after_ms > DELAY_MS_MAX => {
                return Err(JobRefusal::Delay(after_ms).to_string());
            }
            (_, Some(after_ms), false) => Ok(JobEnd::new(RunEnd::Again { after_ms, error: None })),
            (_, None, is_final) => {
                let error = error.ok_or_else(|| missing("failed", "error"))?;
                if is_final {
                    Ok(JobEnd::new(RunEnd::Failed { error: error.into() }))
                } else {
                    Err(error)
                }
            }
        };
        let bytes =
            [self.jobs, self.writes].into_iter().flatten().map(|json| json.get().len()).sum();
        Ok(ConsumerRequest::Finish { finished: FinishedJob { job, run, end }, bytes })
    }

    fn message(self, kind: &str) -> Result<ConsumerMessage<'a>, Malformed> {
        let receiver = self.receiver()?;
        let sender = match self.sender.map(|sender| part("sender", sender)).transpose()? {
            None => None,
            Some(MessageTarget::Shard(shard)) => Some(shard),
            Some(_) => return Err("the sender must be a shard: {\"shard\":0}".to_owned()),
        };
        let event = self.event.ok_or_else(|| missing(kind, "event"))?;
        if event.len() > NAME_BYTES_MAX {
            return Err(too_long(&event));
        }
        Ok(ConsumerMessage { event, sender, receiver, data: self.data.unwrap_or(RawValue::NULL) })
    }

    fn receiver(&self) -> Result<MessageTarget, Malformed> {
        part("receiver", self.receiver.ok_or_else(|| missing(&self.r#type, "receiver"))?)
    }

    fn answer(self) -> Result<ConsumerRequest<'a>, Malformed> {
        let kind = &*self.r#type;
        let id = self.id.ok_or_else(|| missing(kind, "id"))?;
        let id = part("id", id)?;
        let receiver = self.receiver()?;
        let answer = match kind {
            "response" => Ok(self.data.unwrap_or(RawValue::NULL)),
            _ => Err(self.error.map_or_else(|| "no reason is given".to_owned(), words)),
        };
        Ok(ConsumerRequest::Answer { id, receiver, answer })
    }
}

const TYPES: &str = "expected subscribe, unsubscribe, ack, register, unregister, request, broadcast, \
     response, error, command, kv, work, done, failed, jobs or health";

fn missing(kind: &str, field: &str) -> Malformed {
    format!("{kind} needs `{field}`")
}

fn too_long(name: &str) -> Malformed {
    format!("a name has {} bytes; the maximum is {NAME_BYTES_MAX}", name.len())
}

/// Parses the value of a field.
fn part<T: DeserializeOwned>(field: &str, value: &RawValue) -> Result<T, Malformed> {
    serde_json::from_str(value.get())
        .map_err(|error| format!("`{field}`: {}{error}", wrong_field::<T>(value.get())))
}

/// Names the field at which JSON can't be read, as in `add.jobs[0].attempts: `. Tracking the path takes time, so the text
/// is only read like this after an error.
fn wrong_field<'a, T: Deserialize<'a>>(text: &'a str) -> String {
    let read =
        serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_str(text));
    match read.as_ref().map_err(serde_path_to_error::Error::path) {
        Err(path) if matches!(path.iter().next_back(), Some(Segment::Map { .. })) => {
            format!("{path}: ")
        }
        _ => String::new(),
    }
}

/// Parses a list that may be missing.
fn list<T: DeserializeOwned>(field: &str, value: Option<&RawValue>) -> Result<Vec<T>, Malformed> {
    value.map_or_else(|| Ok(Vec::new()), |value| part(field, value))
}

fn named(kind: &str, events: Option<&RawValue>) -> Result<BTreeSet<Box<str>>, Malformed> {
    match events.map(|events| part("events", events)).transpose()? {
        Some(WantedEvents::Named(names)) if !names.is_empty() => Ok(names),
        _ => Err(format!("{kind} needs `events`, a list of names")),
    }
}

/// The consumer's error as text. If it is not text, it is kept as JSON. No content is refused, because the report must
/// count: a message that was cut in JavaScript can end with half a surrogate pair, which only bytes can hold.
fn words(error: &RawValue) -> String {
    let json = error.get();
    let mut said = match serde_json::from_str::<Bytes>(json) {
        Ok(text) if json.starts_with('"') => String::from_utf8_lossy(&text).into_owned(),
        _ => serde_json::from_str::<Value>(json)
            .map_or_else(|_| json.to_owned(), |value| value.to_string()),
    };
    said.truncate(said.floor_char_boundary(ERROR_BYTES_MAX));
    said
}

impl<'de> Deserialize<'de> for WantedEvents {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match Value::deserialize(from)? {
            Value::String(all) if all == "all" => Ok(Self::All),
            Value::Array(names) if names.len() <= NAMES_MAX => {
                let names = names.into_iter().map(|name| match name {
                    Value::String(name) if name.len() <= NAME_BYTES_MAX => Ok(name.into()),
                    Value::String(name) => Err(D::Error::custom(too_long(&name))),
                    _ => Err(D::Error::custom("a name must be a string")),
                });
                Ok(Self::Named(names.collect::<Result<_, _>>()?))
            }
            Value::Array(names) => {
                let why = format!("there are {} names; the maximum is {NAMES_MAX}", names.len());
                Err(D::Error::custom(why))
            }
            _ => Err(D::Error::custom("events must be \"all\" or a list of names")),
        }
    }
}

impl<'de> Deserialize<'de> for MessageTarget {
    /// Accepts a shard's number, `{"shard":0}`, `{"guild":"…"}`, `{"node":"…"}`, `"all"` or `"nodes"`.
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(from)?;
        let shard = |value: &Value| Some(ShardId(u32::try_from(value.as_u64()?).ok()?));
        let target = match &value {
            Value::String(all) if all == "all" => Some(Self::All),
            Value::String(all) if all == "nodes" => Some(Self::Nodes),
            Value::Object(map) if map.len() == 1 => match map.iter().next() {
                Some((key, value)) if key == "shard" => shard(value).map(Self::Shard),
                Some((key, Value::String(id))) if key == "guild" => {
                    id.parse().ok().map(GuildId).map(Self::Guild)
                }
                Some((key, Value::String(node))) if key == "node" => Some(Self::Node(node.clone())),
                _ => None,
            },
            other => shard(other).map(Self::Shard),
        };
        target.ok_or_else(|| {
            D::Error::custom(
                "the receiver must be a shard's number, {\"shard\":0}, {\"guild\":\"1\"}, {\"node\":\"name\"}, \"all\" or \"nodes\"",
            )
        })
    }
}

/// Reads any text as a frame, and checks the jobs and writes in it as a node does.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(text: &str) {
    match ConsumerCall::read(text).and_then(|call| call.ask) {
        Ok(ConsumerRequest::Kv { namespace, ask, .. }) => {
            let _ = KvOperation::try_from(KvRequest { namespace, ask })
                .map(|operation| operation.check());
        }
        Ok(ConsumerRequest::Jobs { request: JobsRequest::Add { jobs, .. }, .. }) => {
            let jobs = jobs.into_iter().filter_map(|job| NewJob::try_from(job).ok()).collect();
            let _ = JobStep::Add { jobs, writes: Vec::new() }.check();
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_with_any_error() {
        let deep = "[".repeat(2_000) + &"]".repeat(2_000);
        for (error, beginning) in
            [(r#""ab\ud83d""#, "ab\u{fffd}"), (&deep, "[["), ("[1, 2]", "[1,2]")]
        {
            let frame = format!(r#"{{"type":"ack","delivery":1,"error":{error}}}"#);

            let read = ConsumerCall::read(&frame).unwrap().ask.unwrap();

            let ConsumerRequest::Acknowledge { error: Some(said), .. } = read else {
                panic!("{read:?}");
            };
            assert!(said.starts_with(beginning), "{said}");
        }
    }

    #[test]
    fn a_wrong_value_is_refused_with_the_name_of_its_field() {
        let add =
            r#"{"type":"jobs","ask":{"add":{"jobs":[{"queue":"a","name":"b","attempts":-1}]}}}"#;
        let put = r#"{"type":"kv","namespace":"a","ask":{"increment":{"key":"b","by":1,"ttl":5}}}"#;
        let work = r#"{"type":"work","queue":"a","slots":1.5}"#;

        for (frame, name) in [(add, "add.jobs[0].attempts: "), (put, "`ttlMs`"), (work, "slots: ")]
        {
            let why = ConsumerCall::read(frame).and_then(|call| call.ask).unwrap_err();
            assert!(why.contains(name), "{why}");
        }
    }
}
