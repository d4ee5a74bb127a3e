//! The bot's message handlers, by event name.

use std::{
    collections::BTreeMap,
    error::Error,
    fmt,
    panic::AssertUnwindSafe,
    sync::{Arc, RwLock},
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use serde::{Serialize, de::DeserializeOwned};
use tokio_util::sync::CancellationToken;

use super::{
    message::{DATA_MAX, MessageId, MessageKind, Receiver, Sender},
    wire::Failure,
};
use apolo_base::log::error;
use apolo_base::model::{UnixMillis, Unpoisoned as _};

/// The longest error text of a handler, in bytes. It must fit into a frame.
const SAID_MAX: usize = 4_096;

/// What a handler knows about a message, besides its data.
#[derive(Clone, Debug)]
pub struct Call {
    /// The message's id. It stays the same if the message is sent again.
    pub id: MessageId,
    /// Whether the sender waits for an answer.
    pub kind: MessageKind,
    /// The event's name.
    pub event: Arc<str>,
    /// The sender. Its node is authenticated by certificate.
    pub sender: Sender,
    /// The shard or node that the handler runs for. A broadcast runs the handler once for each shard on this node.
    pub receiver: Receiver,
    /// When the message was sent, by the sender's clock.
    pub sent_at: UnixMillis,
    /// Is cancelled when the sender no longer waits for the answer. The handler is not interrupted.
    pub cancelled: CancellationToken,
}

/// A handler's answer as JSON, or why there is none.
#[doc(hidden)]
pub type Answer = Result<Bytes, Failure>;
type Run = dyn Fn(Call, Bytes) -> BoxFuture<'static, Answer> + Send + Sync;

/// The message handlers of a node, by event name. Clones share them.
#[derive(Clone, Default)]
pub struct Handlers(Arc<RwLock<BTreeMap<String, Registered>>>);

#[derive(Clone)]
struct Registered {
    run: Arc<Run>,
    idempotent: bool,
}

impl fmt::Debug for Handlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let handlers = self.0.read().unpoisoned();
        f.debug_set().entries(handlers.keys()).finish()
    }
}

impl Handlers {
    /// Handles messages of this event with `handler`, instead of an earlier one. Set `idempotent` if the handler may
    /// run twice for one message: then a request is sent to the receiver's next node if the first one was lost.
    pub fn register<Q, A, F, Fut>(&self, event: impl Into<String>, idempotent: bool, handler: F)
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + 'static,
        F: Fn(Call, Q) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<A, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let run = move |call: Call, data: Bytes| {
            let handler = Arc::clone(&handler);
            async move {
                let data = serde_json::from_slice(&data);
                let data = data.map_err(|error| Failure::Undecodable(clipped(error)))?;
                let answer = handler(call, data).await;
                let answer = answer.map_err(|error| Failure::Failed(clipped(error)))?;
                let bytes = serde_json::to_vec(&answer);
                bytes.map(Bytes::from).map_err(|error| Failure::Undecodable(clipped(error)))
            }
            .boxed()
        };
        self.route(event.into(), idempotent, run);
    }

    /// Handles messages of this event with `run`, which takes and returns JSON.
    #[doc(hidden)]
    pub fn route<F>(&self, event: String, idempotent: bool, run: F)
    where
        F: Fn(Call, Bytes) -> BoxFuture<'static, Answer> + Send + Sync + 'static,
    {
        let registered = Registered { run: Arc::new(run), idempotent };
        self.0.write().unpoisoned().insert(event, registered);
    }

    /// Removes the handler of this event.
    #[doc(hidden)]
    pub fn remove(&self, event: &str) {
        self.0.write().unpoisoned().remove(event);
    }

    fn of(&self, event: &str) -> Option<Registered> {
        self.0.read().unpoisoned().get(event).cloned()
    }

    pub(super) fn has(&self, event: &str) -> bool {
        self.of(event).is_some()
    }

    pub(super) fn is_idempotent(&self, event: &str) -> bool {
        self.of(event).is_some_and(|registered| registered.idempotent)
    }

    /// Runs the handler. Its errors and panics are answers too.
    pub(super) async fn run(&self, call: Call, data: Bytes) -> Answer {
        let Some(registered) = self.of(&call.event) else {
            return Err(Failure::NoHandler);
        };
        let event = Arc::clone(&call.event);
        let receiver = call.receiver;
        let ran = AssertUnwindSafe(async move { (registered.run)(call, data).await });
        let answer = ran.catch_unwind().await.unwrap_or_else(|_| {
            error!(%event, %receiver, "a message handler panicked");
            Err(Failure::Panicked)
        })?;
        let fits = answer.len() <= DATA_MAX;
        if fits { Ok(answer) } else { Err(Failure::TooLarge(answer.len() as u64)) }
    }
}

fn clipped(error: impl fmt::Display) -> String {
    let mut said = error.to_string();
    said.truncate(said.floor_char_boundary(SAID_MAX));
    said
}
