//! Sends messages and collects their answers: the [`Ipc`] that bots use.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    error::IpcError,
    handlers::{Call, Handlers},
    local::{Local, Residents},
    message::{DATA_MAX, MessageId, MessageKind, Receiver, Sender},
    plane::Plane,
    route::{Everyone, Location, Target, locate},
    server,
    shared_stream::{self, SharedStreams},
    traffic,
    wire::EVENT_MAX,
};
use apolo_base::log::warn;
use apolo_base::model::{BootEpoch, NodeId, ShardId, ShardTotal, UnixMillis, Unpoisoned as _};
use apolo_consensus::state::State;
use apolo_consensus::transport::Transport;

mod attempt;
mod delivery;
mod progress;
mod slots;

use attempt::Header;
use delivery::Delivery;
use progress::{Outcome, Results};
use slots::ReceiverSlots;

/// How long a request waits for its answer by default.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The longest possible timeout of a request.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// How many requests of this node may be in progress at once. Further ones are refused, so that a bot notices that it
/// sends faster than it gets answers.
const REQUESTS_MAX: usize = 16_384;

/// How many receivers all broadcasts in progress may have together. Each takes some hundred bytes.
const RECEIVERS_MAX: usize = 1_048_576;

/// A broadcast counts as at least this many receivers, so that at most 1,024 broadcasts are in progress.
const RECEIVERS_MIN: usize = 1_024;

/// How many bytes the requests in progress may have, and also the broadcasts. A large message counts as several.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// How many bytes of answers may wait for the other receivers of their requests: those of 512 receivers at full size.
const GATHERED_BYTES_MAX: usize = 512 * DATA_MAX;

/// What an [`Ipc`] needs.
pub struct Options {
    /// This node.
    pub me: NodeId,
    /// The start of this node.
    pub boot: BootEpoch,
    /// The message handlers.
    pub handlers: Handlers,
    /// The shards that run on this node.
    pub residents: Arc<dyn Residents>,
    /// The replicated state, which says who owns which shard.
    pub states: watch::Receiver<Arc<State>>,
    /// The connections to other nodes. A single node needs none.
    pub transport: Option<Transport>,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Options of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestOptions {
    /// How long to wait for the answer, at most [`TIMEOUT_MAX`].
    pub timeout: Duration,
}

impl Default for RequestOptions {
    fn default() -> Self {
        Self { timeout: TIMEOUT }
    }
}

/// The answers to a request with many receivers.
#[derive(Clone, Debug)]
pub struct Answers<A> {
    /// The answers, by receiver.
    pub answers: BTreeMap<Receiver, A>,
    /// The receivers that did not answer, and why.
    pub failed: BTreeMap<Receiver, IpcError>,
}

/// Requests and broadcasts between shards, and the handlers for them. Cheap to clone.
///
/// ```no_run
/// # mod apolo { pub use {apolo_base::model::*, apolo_services::*}; }
/// # async fn run(ipc: apolo::ipc::Ipc) -> Result<(), apolo::ipc::IpcError> {
/// use apolo::{GuildId, ipc::Target};
///
/// ipc.register_handler("double", |_call, n: u64| async move { Ok(2 * n) });
/// let target = Target::Guild(GuildId(197_038_439_483_310_086));
/// let doubled: u64 = ipc.request(target, "double", &21).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Ipc {
    shared: Arc<ClientState>,
    shard: Option<ShardId>,
}

struct ClientState {
    local: Arc<Local>,
    states: watch::Receiver<Arc<State>>,
    /// `None` after the node has stopped, so that a bot that keeps its [`Ipc`] does not keep the port open.
    transport: Mutex<Option<Transport>>,
    requests: Arc<Semaphore>,
    broadcasts: Arc<Semaphore>,
    gathered: Arc<Semaphore>,
    slots: Arc<ReceiverSlots>,
    streams: SharedStreams,
    closed: CancellationToken,
}

impl fmt::Debug for Ipc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ipc")
            .field("shard", &self.shard)
            .field("handlers", &self.shared.local.handlers)
            .finish_non_exhaustive()
    }
}

impl Ipc {
    /// Starts messaging for a node. With a transport, it also serves the messages of other nodes.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self::on(Plane::Shards, options)
    }

    /// The same for any plane.
    #[doc(hidden)]
    pub fn on(plane: Plane, options: Options) -> Self {
        let Options { me, boot, handlers, residents, states, transport } = options;
        let local = Arc::new(Local::new(plane, me, boot, handlers, residents));
        if let Some(transport) = &transport {
            server::serve(transport, &local);
            shared_stream::serve(transport, &local);
        }
        let shared = ClientState {
            local,
            states,
            transport: Mutex::new(transport),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            broadcasts: Arc::new(Semaphore::new(RECEIVERS_MAX)),
            gathered: Arc::new(Semaphore::new(GATHERED_BYTES_MAX)),
            slots: Arc::default(),
            streams: SharedStreams::on_this_runtime(plane.shared_protocol()),
            closed: CancellationToken::new(),
        };
        Self { shared: Arc::new(shared), shard: None }
    }

    /// The same, with this shard as the sender.
    #[must_use]
    pub fn of_shard(&self, shard: ShardId) -> Self {
        Self { shared: Arc::clone(&self.shared), shard: Some(shard) }
    }

    /// Handles messages of this event, for every shard on this node. Register the same handlers on all nodes. If the
    /// receiver's node is lost, the message is not sent to the next one; for that, see
    /// [`register_idempotent_handler`](Self::register_idempotent_handler).
    pub fn register_handler<Q, A, F, Fut>(&self, event: impl Into<String>, handler: F)
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + 'static,
        F: Fn(Call, Q) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<A, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        self.shared.local.handlers.register(event, false, handler);
    }

    /// Like [`register_handler`](Self::register_handler), for a handler that may run twice for one message. If the
    /// receiver's node is lost or can't be reached, the message is sent to the receiver's next node.
    pub fn register_idempotent_handler<Q, A, F, Fut>(&self, event: impl Into<String>, handler: F)
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + 'static,
        F: Fn(Call, Q) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<A, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        self.shared.local.handlers.register(event, true, handler);
    }

    /// Sends a request to one receiver, and waits up to [`TIMEOUT`] for the answer.
    ///
    /// # Errors
    ///
    /// [`IpcError`].
    pub async fn request<A: DeserializeOwned>(
        &self,
        target: Target,
        event: &str,
        data: &impl Serialize,
    ) -> Result<A, IpcError> {
        self.request_with(RequestOptions::default(), target, event, data).await
    }

    /// Sends a request to one receiver, with options. If you drop the future, the request is cancelled as far as
    /// possible, and its handler is told.
    ///
    /// # Errors
    ///
    /// [`IpcError`].
    pub async fn request_with<A: DeserializeOwned>(
        &self,
        options: RequestOptions,
        target: Target,
        event: &str,
        data: &impl Serialize,
    ) -> Result<A, IpcError> {
        let began = Instant::now();
        let header = self.header(MessageKind::Request, options, event, json(data));
        let answer = self.send_request(target, header).await.and_then(|bytes| read(&bytes));
        traffic::answered(began.elapsed(), &answer);
        answer
    }

    /// A request whose data and answer need not be JSON. The caller counts it.
    #[doc(hidden)]
    pub async fn request_bytes(
        &self,
        options: RequestOptions,
        target: Target,
        event: &str,
        data: Vec<u8>,
    ) -> Result<Bytes, IpcError> {
        self.send_request(target, self.header(MessageKind::Request, options, event, Ok(data))).await
    }

    async fn send_request(
        &self,
        target: Target,
        header: Result<Header, IpcError>,
    ) -> Result<Bytes, IpcError> {
        let plane = self.shared.local.plane;
        loop {
            let (receiver, location, total) = {
                let state = self.shared.states.borrow();
                let receiver = target.receiver(plane, &state)?;
                (receiver, locate(plane, &state, receiver)?, plane.total(&state))
            };
            let header = header.as_ref().map_err(Clone::clone)?;
            match self.send_to(header, receiver, location, total).await {
                // The guild has another shard now. This repeats only once for each resharding.
                Err(IpcError::OwnerLost { may_have_run: false })
                    if matches!(target, Target::Guild(_))
                        && total != plane.total(&self.shared.states.borrow()) => {}
                answer => return answer,
            }
        }
    }

    async fn send_to(
        &self,
        header: &Header,
        receiver: Receiver,
        location: Option<Location>,
        total: Option<ShardTotal>,
    ) -> Result<Bytes, IpcError> {
        let count = header.data.len().div_ceil(BYTES_MAX / REQUESTS_MAX).max(1);
        let _room = reserve(&self.shared.requests, count)?;
        let first = match location {
            Some(location) => self.shared.first_attempt(header, receiver, location).await,
            None => None,
        };
        if let Some(Outcome::Finished(answer)) = first {
            return answer;
        }
        let earlier = if matches!(first, Some(Outcome::InDoubt)) { location } else { None };
        // Boxed, because this future is large, and few requests need it.
        let further_attempts = Box::pin(async {
            let mut delivery = self.delivery(header.clone()).keep_to(total);
            delivery.wait_for_slot(receiver, earlier).await?;
            let mut answers = delivery.run([receiver].into()).await;
            answers.remove(&receiver).unwrap_or(Err(IpcError::TimedOut { may_have_run: true }))
        });
        further_attempts.await
    }

    /// Sends a request to every shard, and waits up to [`TIMEOUT`] for all answers.
    ///
    /// # Errors
    ///
    /// [`IpcError`] if the request was not sent at all. [`Answers::failed`] has the receivers that did not answer.
    pub async fn broadcast_request<A: DeserializeOwned>(
        &self,
        event: &str,
        data: &impl Serialize,
    ) -> Result<Answers<A>, IpcError> {
        self.broadcast_request_to(Everyone::Shards, RequestOptions::default(), event, data).await
    }

    /// Sends a request to all shards or all nodes, with options.
    ///
    /// # Errors
    ///
    /// See [`broadcast_request`](Self::broadcast_request).
    pub async fn broadcast_request_to<A: DeserializeOwned>(
        &self,
        everyone: Everyone,
        options: RequestOptions,
        event: &str,
        data: &impl Serialize,
    ) -> Result<Answers<A>, IpcError> {
        let (receivers, total) = self.receivers(everyone)?;
        let header = self.header(MessageKind::Request, options, event, json(data))?;
        let _room = self.reserve_broadcast(&header, &receivers)?;
        let delivery = self.delivery(header).keep_to(total).gather_in(&self.shared.gathered);
        traffic::broadcast(receivers.len());
        let mut all = Answers { answers: BTreeMap::new(), failed: BTreeMap::new() };
        for (receiver, answer) in delivery.run(receivers).await {
            match answer.and_then(|bytes| read(&bytes)) {
                Ok(answer) => drop(all.answers.insert(receiver, answer)),
                Err(error) => drop(all.failed.insert(receiver, error)),
            }
        }
        Ok(all)
    }

    /// Sends a message to every shard, and returns at once. Shards that are moving between nodes get it too, within
    /// [`TIMEOUT`].
    ///
    /// # Errors
    ///
    /// [`IpcError::TooLarge`]; [`IpcError::Overloaded`] if 1,024 broadcasts of this node are still in progress (fewer
    /// for bots with more than 1,024 shards), or 64 MiB of them. Wait a moment, and try again.
    pub fn broadcast(&self, event: &str, data: &impl Serialize) -> Result<(), IpcError> {
        self.broadcast_to(Everyone::Shards, event, data)
    }

    /// Sends a message to all shards or all nodes, and returns at once.
    ///
    /// # Errors
    ///
    /// See [`broadcast`](Self::broadcast).
    pub fn broadcast_to(
        &self,
        everyone: Everyone,
        event: &str,
        data: &impl Serialize,
    ) -> Result<(), IpcError> {
        let (receivers, total) = self.receivers(everyone)?;
        let options = RequestOptions::default();
        let header = self.header(MessageKind::Broadcast, options, event, json(data))?;
        let room = self.reserve_broadcast(&header, &receivers)?;
        let delivery = self.delivery(header).keep_to(total);
        traffic::broadcast(receivers.len());
        let event = event.to_owned();
        tokio::spawn(async move {
            let _room = room;
            report_missed(&event, &delivery.run(receivers).await);
        });
        Ok(())
    }

    /// Ends all requests in progress, accepts no more messages, and waits until no handler is running.
    pub async fn close(&self) {
        self.shared.closed.cancel();
        // This must happen before the wait, because a handler that never ends must not keep the port open.
        *self.shared.transport() = None;
        self.shared.streams.close();
        self.shared.local.close().await;
    }

    /// Waits until every answer that was given on this node is confirmed or has expired.
    pub async fn answered(&self) {
        self.shared.local.answered().await;
    }

    /// Whether it still holds the transport, which keeps the port open.
    #[cfg(test)]
    pub(super) fn holds_transport(&self) -> bool {
        self.shared.transport().is_some()
    }

    /// The message handlers of this node.
    #[cfg(test)]
    pub(super) fn handlers(&self) -> &Handlers {
        &self.shared.local.handlers
    }

    /// The messages in the deduplication window.
    #[cfg(test)]
    pub(super) fn remembered(&self) -> usize {
        self.shared.local.remembered()
    }

    fn receivers(&self, everyone: Everyone) -> Result<(Receivers, Option<ShardTotal>), IpcError> {
        let plane = self.shared.local.plane;
        let state = self.shared.states.borrow();
        Ok((everyone.receivers(plane, &state)?, plane.total(&state)))
    }

    fn reserve_broadcast(
        &self,
        header: &Header,
        receivers: &Receivers,
    ) -> Result<OwnedSemaphorePermit, IpcError> {
        let count = header.data.len().div_ceil(BYTES_MAX / RECEIVERS_MAX).max(receivers.len());
        reserve(&self.shared.broadcasts, count.clamp(RECEIVERS_MIN, RECEIVERS_MAX))
    }

    fn header(
        &self,
        kind: MessageKind,
        options: RequestOptions,
        event: &str,
        data: Result<Vec<u8>, IpcError>,
    ) -> Result<Header, IpcError> {
        let data = data?;
        if data.len() > DATA_MAX {
            return Err(IpcError::TooLarge { bytes: data.len() });
        }
        if event.len() > EVENT_MAX {
            return Err(IpcError::NoHandler { event: event.chars().take(EVENT_MAX).collect() });
        }
        Ok(Header {
            plane: self.shared.local.plane,
            id: MessageId::random(),
            kind,
            event: event.into(),
            sender: Sender { node: self.shared.local.me, shard: self.shard },
            sent_at: UnixMillis::now(),
            deadline: Instant::now() + options.timeout.min(TIMEOUT_MAX),
            data: Bytes::from(data),
        })
    }

    fn delivery(&self, header: Header) -> Delivery {
        let ClientState { local, states, slots, closed, .. } = &*self.shared;
        let transport = self.shared.transport().clone();
        let slots = Arc::clone(slots);
        let closed = closed.clone();
        Delivery::new(header, Arc::clone(local), states.clone(), transport, slots, closed)
    }
}

impl ClientState {
    fn transport(&self) -> MutexGuard<'_, Option<Transport>> {
        self.transport.lock().unpoisoned()
    }
}

/// Logs and counts the receivers that a broadcast has not reached, because its sender is not told.
fn report_missed(event: &str, results: &Results) {
    // A receiver without a handler does not want the message, and a handler's failure is logged where it runs.
    let is_missed = |error: &&IpcError| {
        matches!(
            error,
            IpcError::TimedOut { .. } | IpcError::OwnerLost { .. } | IpcError::Overloaded
        )
    };
    let mut missed = results
        .iter()
        .filter_map(|(to, result)| Some((to, result.as_ref().err().filter(is_missed)?)));
    if let Some((first, error)) = missed.next() {
        let receivers = 1 + missed.count();
        traffic::broadcast_missed(receivers);
        warn!(event, receivers, %first, %error, "a broadcast may not have reached all of its receivers");
    }
}

/// Reserves room for `count` more messages or receivers.
fn reserve(under_way: &Arc<Semaphore>, count: usize) -> Result<OwnedSemaphorePermit, IpcError> {
    let count = u32::try_from(count).map_err(|_| IpcError::Overloaded)?;
    Arc::clone(under_way).try_acquire_many_owned(count).map_err(|_| IpcError::Overloaded)
}

fn json(data: &impl Serialize) -> Result<Vec<u8>, IpcError> {
    serde_json::to_vec(data).map_err(|error| IpcError::Undecodable(error.to_string()))
}

fn read<A: DeserializeOwned>(bytes: &[u8]) -> Result<A, IpcError> {
    serde_json::from_slice(bytes).map_err(|error| IpcError::Undecodable(error.to_string()))
}

/// The receivers of one message.
type Receivers = BTreeSet<Receiver>;
