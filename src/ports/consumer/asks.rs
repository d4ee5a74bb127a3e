//! Handles the requests of consumers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::FutureExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::{
    connection::ConsumerConnection,
    incoming::{ConsumerCall, ConsumerMessage, ConsumerRequest, MessageTarget},
    memory::ReservedMemory,
    outgoing::{self, RequestProblem},
    server::ConsumerHub,
    traffic,
};
use crate::api::{KvRequest, RequestError};
use crate::groups::{DeliverableEvent, Group, NotJoined, WantedEvents};
use apolo_base::log::error;
use apolo_base::model::{NodeId, ShardId};
use apolo_consensus::state::NodePresence;
use apolo_services::ipc::{
    Answers, Everyone, Failure, Ipc, IpcError, MessageId, Receiver, RequestOptions, TIMEOUT, Target,
};

/// How many acknowledgements are handled under one lock, in less than a millisecond. Meanwhile, the other consumers
/// wait.
const ACKS_A_LOCK: usize = 256;

/// Opcodes that begin, keep or resume a connection (Gateway opcodes). apolo sends these itself.
const RESERVED_OPCODES: [u64; 3] = [1, 2, 6];

impl ConsumerConnection<'_> {
    /// Handles a request. If it takes time, it runs in a task, and the next frame is handled meanwhile.
    pub(super) async fn carry_out(&mut self, call: ConsumerCall<'_>) {
        let ConsumerCall { id, ask } = call;
        let ask = match ask {
            Ok(ask) => ask,
            Err(why) => {
                return self.reply(id, Err::<(), _>(RequestProblem::new("malformed", why))).await;
            }
        };
        let done = match ask {
            ConsumerRequest::Acknowledge { deliveries, error } => {
                self.acknowledge(&deliveries, error.as_deref());
                Ok(Value::Null)
            }
            ConsumerRequest::Answer { id: message, receiver, answer } => {
                self.pass_answer(message, &receiver, answer);
                // `id` is the id of the message here. An answer is not answered.
                return;
            }
            ConsumerRequest::Subscribe { group, wanted, window, notices, guilds } => {
                self.hub.consumers.all_groups().ask_back(&group).await;
                let subscribed = self.subscribe(group, wanted, window, guilds);
                if subscribed.is_ok() {
                    self.tell_notices(notices);
                }
                subscribed
            }
            ConsumerRequest::Unsubscribe => {
                self.hub.consumers.pool().drain(self.id, Instant::now());
                self.hub.consumers.introduce_again();
                self.tell_notices(false);
                Ok(Value::Null)
            }
            ConsumerRequest::Register { events, idempotent } => {
                let registered = self.calls.register(self.id, events, idempotent);
                registered.map(|()| Value::Null).map_err(|_| {
                    RequestProblem::new(
                        "overloaded",
                        "this node already has handlers for 4,096 events, which is the maximum",
                    )
                })
            }
            ConsumerRequest::Unregister { events } => {
                self.calls.unregister(self.id, Some(&events));
                Ok(Value::Null)
            }
            ConsumerRequest::Broadcast { message } => self.broadcast(&message),
            ConsumerRequest::Command { shard, command } => self.command(shard, command),
            ConsumerRequest::Health => Ok(json!(self.hub.source.view().health)),
            ConsumerRequest::Work(request) => self.work(&request),
            ConsumerRequest::Finish { finished, bytes } => {
                return self.finish_job(id, finished, bytes).await;
            }
            ConsumerRequest::Jobs { request, bytes } => {
                let source = Arc::clone(&self.hub.source);
                let asked = async move { source.operations().jobs(request).await };
                return self.answer_later(id, bytes, asked, outgoing::jobs_answer).await;
            }
            ConsumerRequest::Request { message, timeout } => {
                return self.request(id, &message, timeout).await;
            }
            ConsumerRequest::Kv { namespace, ask, bytes } => {
                let source = Arc::clone(&self.hub.source);
                let asked =
                    async move { source.operations().kv(KvRequest { namespace, ask }).await };
                return self.answer_later(id, bytes, asked, outgoing::kv_answer).await;
            }
        };
        self.reply(id, done).await;
    }

    /// Passes on a handler's answer to the message `id`.
    fn pass_answer(
        &self,
        id: MessageId,
        receiver: &MessageTarget,
        answer: Result<&RawValue, String>,
    ) {
        let answer = answer.map(|data| Bytes::copy_from_slice(data.get().as_bytes()));
        let answer = answer.map_err(Failure::Failed);
        let known = self
            .receiver(receiver)
            .is_some_and(|receiver| self.calls.answer(self.id, (id, receiver), answer));
        if !known {
            traffic::unexpected("answer");
        }
    }

    /// Answers a request that has an id. Errors are always sent.
    pub(super) async fn reply(
        &self,
        id: Option<&RawValue>,
        done: Result<impl Serialize, RequestProblem>,
    ) {
        let frame = match (id, &done) {
            (Some(id), Ok(data)) => outgoing::answer(id, data),
            (None, Ok(_)) => return,
            (id, Err(problem)) => outgoing::refusal(id, problem),
        };
        let _ = self.outbox.send(frame.into()).await;
    }

    fn acknowledge(&self, deliveries: &[u64], error: Option<&str>) {
        let now = Instant::now();
        let mut failed = Vec::new();
        for some in deliveries.chunks(ACKS_A_LOCK) {
            let mut pool = self.hub.consumers.pool();
            for delivery in some {
                match pool.acknowledge(self.id, *delivery, error, now) {
                    // For other events, the deliverer logs the failure.
                    Some(handed) if handed.is_copy() && error.is_some() => failed.push(handed),
                    Some(_) => {}
                    None => traffic::unexpected("ack"),
                }
            }
        }
        for handed in failed {
            traffic::copy_failed();
            let DeliverableEvent { shard, sequence, .. } = &handed.offer.deliverable;
            error!(shard = shard.0, %sequence, failure = ?error.unwrap_or_default(), "a handler failed");
        }
    }

    fn subscribe(
        &self,
        group: Group,
        wanted: WantedEvents,
        window: usize,
        guilds: bool,
    ) -> Result<Value, RequestProblem> {
        let name = group.to_string();
        let joined = {
            let mut pool = self.hub.consumers.pool();
            let joined =
                pool.join(self.id, group, wanted, window, Arc::clone(&self.wake), Instant::now());
            // This must be set before the first event is sent.
            if joined.is_ok() {
                self.known.want(guilds);
            }
            joined
        };
        let moved = joined.map_err(|why| match why {
            NotJoined::TooMany => {
                RequestProblem::new("overloaded", "this node already has consumers of 16 groups, which is the maximum")
            }
            NotJoined::Ceded => RequestProblem::new(
                "conflict",
                format!(
                    "group {name} belongs to a bot that is connected to --gateway-addr: use another group, or stop that bot; if it has crashed, wait a minute"
                ),
            ),
            NotJoined::OtherEvents => RequestProblem::new(
                "conflict",
                format!(
                    "the consumers of group {name} have subscribed to other events: subscribe to the same events, use \
                     another group, or try again when they have disconnected"
                ),
            ),
        })?;
        for (before, shards) in &moved.from {
            if let Some(line) = self.hub.consumers.line(*before) {
                let _ = line.outbox.try_send(outgoing::shards_gone(shards).into());
            }
        }
        self.hub.consumers.introduce_again();
        Ok(json!({ "group": name, "shards": moved.shards }))
    }

    fn tell_notices(&self, wanted: bool) {
        if let Some(line) = self.hub.consumers.lines().get_mut(&self.id) {
            line.wants_notices = wanted;
        }
    }

    fn broadcast(&self, message: &ConsumerMessage<'_>) -> Result<Value, RequestProblem> {
        let ipc = self.ipc(message.sender)?;
        let RequestTarget::Many(everyone) = self.whom(&message.receiver)? else {
            let why = "the receiver of a broadcast must be \"all\" or \"nodes\"; to reach one receiver, send a request";
            return Err(RequestProblem::new("malformed", why));
        };
        ipc.broadcast_to(everyone, &message.event, &message.data)?;
        Ok(Value::Null)
    }

    fn command(&self, shard: ShardId, command: &RawValue) -> Result<Value, RequestProblem> {
        #[derive(Deserialize)]
        struct Command {
            op: u64,
        }
        let Ok(Command { op }) = serde_json::from_str(command.get()) else {
            return Err(RequestProblem::new(
                "malformed",
                "a command must have the form {\"op\":…,\"d\":{…}}",
            ));
        };
        if RESERVED_OPCODES.contains(&op) {
            return Err(RequestProblem::new(
                "refused",
                format!("opcode {op} is reserved for apolo"),
            ));
        }
        let Some(commands) = self.hub.registry.commands(shard) else {
            return Err(not_here(shard));
        };
        let sent = commands.try_send(command.get().to_owned());
        sent.map(|()| Value::Null)
            .map_err(|error| RequestProblem::new("refused", error.to_string()))
    }

    async fn request(
        &mut self,
        id: Option<&RawValue>,
        message: &ConsumerMessage<'_>,
        timeout: Option<Duration>,
    ) {
        let Some(id) = id else {
            let why = "a request needs an `id`, which the response repeats";
            return self.reply(None, Err::<(), _>(RequestProblem::new("malformed", why))).await;
        };
        let may = self.whom(&message.receiver).and_then(|whom| {
            let ipc = self.ipc(message.sender)?;
            Ok((whom, ipc, self.reserve_memory(message.data.get().len())?))
        });
        let (whom, ipc, place) = match may {
            Ok(may) => may,
            Err(problem) => return self.reply(Some(id), Err::<(), _>(problem)).await,
        };
        let options = RequestOptions { timeout: timeout.unwrap_or(TIMEOUT) };
        let id = id.to_owned();
        let event = message.event.clone();
        let data = message.data.to_owned();
        let me = self.id;
        let outbox = self.outbox.clone();
        let consumers = self.hub.consumers.clone();
        self.begin(async move {
            let _place = place;
            let text = match whom {
                RequestTarget::One(target) => {
                    let answer = ipc.request_with::<Box<RawValue>>(options, target, &event, &data);
                    framed(&id, answer.await)
                }
                RequestTarget::Many(everyone) => {
                    let answers = ipc.broadcast_request_to(everyone, options, &event, &data).await;
                    framed(&id, answers.map(gathered))
                }
            };
            let _ = outbox.send(consumers.answer(me, text, || unread(Some(&id)))).await;
        });
    }

    /// Answers a request to the node's API, which can take time. `frame` turns the answer into a frame.
    async fn answer_later<T: Send + 'static>(
        &mut self,
        id: Option<&RawValue>,
        bytes: usize,
        asked: impl Future<Output = Result<T, RequestError>> + Send + 'static,
        frame: fn(&RawValue, &T) -> String,
    ) {
        let place = match self.reserve_memory(bytes) {
            Ok(place) => place,
            Err(problem) => return self.reply(id, Err::<(), _>(problem)).await,
        };
        let me = self.id;
        let outbox = self.outbox.clone();
        let consumers = self.hub.consumers.clone();
        let id = id.map(RawValue::to_owned);
        self.begin(async move {
            let _place = place;
            let done = asked.await.map_err(RequestProblem::from);
            let text = match (&id, done) {
                (Some(id), Ok(data)) => frame(id, &data),
                (None, Ok(_)) => return,
                (id, Err(problem)) => outgoing::refusal(id.as_deref(), &problem),
            };
            let _ = outbox.send(consumers.answer(me, text, || unread(id.as_deref()))).await;
        });
    }

    /// Starts a request that can take time. If it finishes at once, no task is needed.
    fn begin(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        let mut work = work.boxed();
        // This polls without a waker. If the work is not done, its task polls it again at once.
        if (&mut work).now_or_never().is_none() {
            self.asked.spawn(work);
        }
    }

    /// Reserves a place for a request that can take time. The error is `overloaded` if there is none.
    pub(super) fn reserve_memory(
        &self,
        bytes: usize,
    ) -> Result<(OwnedSemaphorePermit, ReservedMemory), RequestProblem> {
        let place = Arc::clone(&self.asks).try_acquire_owned().ok();
        let reserved_memory = place.zip(self.hub.consumers.reserve_memory(self.id, bytes));
        reserved_memory.ok_or_else(|| RequestProblem::from(IpcError::Overloaded))
    }

    /// The sender of messages, as the shard `sender`, which must run here, or as the node.
    fn ipc(&self, sender: Option<ShardId>) -> Result<Ipc, RequestProblem> {
        let ConsumerHub { ipc, registry, .. } = self.hub;
        match sender {
            None => Ok(ipc.clone()),
            Some(shard) if registry.epoch(shard).is_some() => Ok(ipc.of_shard(shard)),
            Some(shard) => Err(not_here(shard)),
        }
    }

    fn whom(&self, receiver: &MessageTarget) -> Result<RequestTarget, RequestProblem> {
        Ok(match receiver {
            MessageTarget::Shard(shard) => RequestTarget::One(Target::Shard(*shard)),
            MessageTarget::Guild(guild) => RequestTarget::One(Target::Guild(*guild)),
            MessageTarget::Node(node) => RequestTarget::One(Target::Node(self.node(node)?)),
            MessageTarget::All => RequestTarget::Many(Everyone::Shards),
            MessageTarget::Nodes => RequestTarget::Many(Everyone::Nodes),
        })
    }

    fn node(&self, called: &str) -> Result<NodeId, RequestProblem> {
        let state = self.hub.states.borrow();
        let found = state.node_called(called, NodePresence::Present).map(|(id, _)| id);
        found.ok_or_else(|| {
            RequestProblem::new("unknownNode", format!("there is no node {called:?}"))
        })
    }

    /// The receiver for which a handler has run.
    fn receiver(&self, target: &MessageTarget) -> Option<Receiver> {
        match target {
            MessageTarget::Shard(shard) => Some(Receiver::Shard(*shard)),
            MessageTarget::Node(node) => self.node(node).ok().map(Receiver::Node),
            MessageTarget::Guild(_) | MessageTarget::All | MessageTarget::Nodes => None,
        }
    }
}

/// The receivers of a request.
enum RequestTarget {
    One(Target),
    Many(Everyone),
}

fn not_here(shard: ShardId) -> RequestProblem {
    RequestProblem::new("notHere", format!("shard {shard} does not run on this node"))
}

/// The error if there is no room for an answer.
fn unread(id: Option<&RawValue>) -> String {
    let why = "the request may have been carried out, but too many responses wait to be read; read them first";
    outgoing::refusal(
        id,
        &RequestProblem { may_have_run: true, ..RequestProblem::new("overloaded", why) },
    )
}

fn framed(id: &RawValue, answered: Result<impl Serialize, IpcError>) -> String {
    match answered {
        Ok(data) => outgoing::answer(id, data),
        Err(error) => outgoing::refusal(Some(id), &RequestProblem::from(error)),
    }
}

/// The answers and failures by receiver, which is a shard's number or a node's id.
fn gathered(all: Answers<Box<RawValue>>) -> impl Serialize {
    #[derive(Serialize)]
    struct Gathered {
        answers: BTreeMap<String, Box<RawValue>>,
        failed: BTreeMap<String, RequestProblem>,
    }
    let key = |receiver: Receiver| match receiver {
        Receiver::Shard(shard) => shard.to_string(),
        Receiver::Node(node) => node.to_string(),
    };
    Gathered {
        answers: all.answers.into_iter().map(|(whose, answer)| (key(whose), answer)).collect(),
        failed: all.failed.into_iter().map(|(whose, why)| (key(whose), why.into())).collect(),
    }
}

impl From<RequestError> for RequestProblem {
    fn from(problem: RequestError) -> Self {
        match problem {
            RequestError::Malformed(why) => Self::new("malformed", why),
            RequestError::Conflict(why) => Self::new("conflict", why),
            RequestError::Unavailable(why) => Self::new("unavailable", why),
            RequestError::InDoubt(why) => Self::new("inDoubt", why),
        }
    }
}
