//! Passes messages from other shards on to the consumers that have registered a handler for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use futures_util::future::FutureExt as _;
use serde_json::value::RawValue;
use tokio::sync::{mpsc::error::TrySendError, oneshot};

use super::{
    Consumers,
    bot::{ConsumerLine, OutgoingFrame},
    outgoing,
};
use crate::groups::ConsumerId;
use apolo_base::model::Unpoisoned as _;
use apolo_services::ipc::{Answer, Call, Failure, Handlers, MessageId, Receiver};

/// The maximum number of message names that a node's consumers can have handlers for.
const EVENTS_MAX: usize = 4_096;

/// The registered handlers, and the messages that consumers have not answered yet.
#[derive(Debug)]
pub(super) struct Calls {
    consumers: Consumers,
    handlers: Handlers,
    known: Mutex<KnownCalls>,
}

#[derive(Debug, Default)]
struct KnownCalls {
    events: BTreeMap<Box<str>, RegisteredHandler>,
    pending: BTreeMap<(MessageId, Receiver), PendingCall>,
}

#[derive(Debug, Default)]
struct RegisteredHandler {
    /// The consumers, and whether each may run a message twice.
    consumers: BTreeMap<ConsumerId, bool>,
}

impl RegisteredHandler {
    /// Whether all consumers allow that a message runs twice.
    fn is_idempotent(&self) -> bool {
        self.consumers.values().all(|idempotent| *idempotent)
    }
}

#[derive(Debug)]
struct PendingCall {
    consumer: ConsumerId,
    told: oneshot::Sender<Answer>,
}

/// No more handlers can be registered.
#[derive(Debug)]
pub(super) struct TooManyHandlers;

/// Removes a call when its answer is no longer needed.
struct WaitingCall<'a> {
    calls: &'a Calls,
    key: (MessageId, Receiver),
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        self.calls.known().pending.remove(&self.key);
    }
}

impl Calls {
    pub(super) fn new(consumers: Consumers, handlers: Handlers) -> Self {
        Self { consumers, handlers, known: Mutex::default() }
    }

    /// Registers a consumer's handlers for these messages. If several consumers register the same name, one of them
    /// gets each message.
    pub(super) fn register(
        self: &Arc<Self>,
        id: ConsumerId,
        events: BTreeSet<Box<str>>,
        idempotent: bool,
    ) -> Result<(), TooManyHandlers> {
        let mut known = self.known();
        let new = events.iter().filter(|event| !known.events.contains_key(*event)).count();
        if known.events.len() + new > EVENTS_MAX {
            return Err(TooManyHandlers);
        }
        for event in events {
            known.events.entry(event.clone()).or_default().consumers.insert(id, idempotent);
            self.route(&event, &known);
        }
        Ok(())
    }

    /// Routes messages with this name to the consumers, or removes the route if there is no handler left.
    fn route(self: &Arc<Self>, event: &str, known: &KnownCalls) {
        let Some(registered) = known.events.get(event) else { return self.handlers.remove(event) };
        // A weak reference, because the routes can outlive the consumers' port.
        let calls = Arc::downgrade(self);
        self.handlers.route(event.to_owned(), registered.is_idempotent(), move |call, data| {
            let calls = calls.upgrade();
            async move {
                let Some(calls) = calls else { return Err(Failure::NoHandler) };
                calls.run(call, data).await
            }
            .boxed()
        });
    }

    /// Removes a consumer's handlers for these messages, or all of them. The consumer may still answer the messages
    /// that it has.
    pub(super) fn unregister(
        self: &Arc<Self>,
        id: ConsumerId,
        events: Option<&BTreeSet<Box<str>>>,
    ) {
        let mut known = self.known();
        let mut changed = Vec::new();
        for (event, registered) in &mut known.events {
            let is_meant = events.is_none_or(|events| events.contains(event));
            if is_meant && registered.consumers.remove(&id).is_some() {
                changed.push(event.clone());
            }
        }
        known.events.retain(|_, registered| !registered.consumers.is_empty());
        for event in changed {
            self.route(&event, &known);
        }
    }

    /// Removes a consumer and the messages that it has.
    pub(super) fn leave(self: &Arc<Self>, id: ConsumerId) {
        self.unregister(id, None);
        self.known().pending.retain(|_, pending| pending.consumer != id);
    }

    /// Passes a consumer's answer on. Returns `false` if the consumer did not have this message.
    pub(super) fn answer(
        &self,
        id: ConsumerId,
        key: (MessageId, Receiver),
        answer: Answer,
    ) -> bool {
        let mut known = self.known();
        if known.pending.get(&key).is_none_or(|pending| pending.consumer != id) {
            return false;
        }
        known.pending.remove(&key).is_some_and(|pending| pending.told.send(answer).is_ok())
    }

    /// Sends a message to one consumer. If the consumer disconnects before it has answered, another one gets the
    /// message, but only if the message may run twice.
    async fn run(self: &Arc<Self>, call: Call, data: Bytes) -> Answer {
        let data: &RawValue = serde_json::from_slice(&data)
            .map_err(|error| Failure::Undecodable(error.to_string()))?;
        let mut nobody = Failure::NoHandler;
        loop {
            let Some((id, line, idempotent)) = self.choose(&call) else { return Err(nobody) };
            let (told, answered) = oneshot::channel();
            let key = (call.id, call.receiver);
            self.known().pending.insert(key, PendingCall { consumer: id, told });
            let _waiting = WaitingCall { calls: self, key };
            // The frame outlasts a message that is given up.
            let reserved = self.consumers.reserve_memory(id, data.get().len());
            let reserved_memory = Some(reserved.ok_or(Failure::Overloaded)?);
            let frame = OutgoingFrame::from(outgoing::call(&call, data));
            match line.outbox.try_send(OutgoingFrame { reserved_memory, ..frame }) {
                Ok(()) => {}
                Err(TrySendError::Full(_)) => return Err(Failure::Overloaded),
                // The consumer is disconnecting.
                Err(TrySendError::Closed(_)) => {
                    self.leave(id);
                    continue;
                }
            }
            tokio::select! {
                answer = answered => match answer {
                    Ok(answer) => return answer,
                    // The consumer has disconnected, and may have handled the message.
                    Err(_) if idempotent => nobody = Failure::Forgotten,
                    Err(_) => return Err(Failure::Forgotten),
                },
                () = call.cancelled.cancelled() => {
                    let _ = line.outbox.try_send(outgoing::call_cancelled(&call).into());
                    return Err(Failure::Late);
                }
            }
        }
    }

    /// Chooses a consumer with a handler for the message. If the receiver is a shard, the consumer that gets the
    /// shard's events is preferred.
    fn choose(&self, call: &Call) -> Option<(ConsumerId, ConsumerLine, bool)> {
        let (among, idempotent) = {
            let known = self.known();
            let registered = known.events.get(&*call.event)?;
            let among = registered.consumers.keys().copied().collect::<BTreeSet<_>>();
            (among, registered.is_idempotent())
        };
        let among = among.into_iter().filter(|id| self.consumers.line(*id).is_some()).collect();
        let id = match call.receiver {
            Receiver::Shard(shard) => self.consumers.pool().holder(shard, &among),
            Receiver::Node(_) => self.least_busy(&among),
        }?;
        Some((id, self.consumers.line(id)?, idempotent))
    }

    /// The consumer with the fewest unanswered messages. So a consumer that hangs gets few messages that others could
    /// handle.
    fn least_busy(&self, among: &BTreeSet<ConsumerId>) -> Option<ConsumerId> {
        let known = self.known();
        let owes =
            |id: &ConsumerId| known.pending.values().filter(|call| call.consumer == *id).count();
        among.iter().copied().min_by_key(owes)
    }

    fn known(&self) -> MutexGuard<'_, KnownCalls> {
        self.known.lock().unpoisoned()
    }
}
