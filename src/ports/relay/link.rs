//! Carries all channels between two nodes on one stream.
//!
//! The stream's frames form one sequence of bytes, so a message may be larger than a frame. Each message is its length
//! in four bytes, followed by its tag and its content in apolo's codec. The stream is always read.
//!
//! The entry node finishes a retired stream after its last channel has ended, so that no acknowledgement is cut off. The
//! transport closes a replaced connection after a minute at the latest.

use std::{
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    channel::{Inbox, Outlet, Tagged},
    message::{Request, ToEntry, ToOwner},
    owner::Owner,
};
use crate::paths::Paths;
use apolo_base::codec::{self, CodecError};
use apolo_base::log::debug;
use apolo_base::model::{NodeId, Unpoisoned as _};
use apolo_consensus::transport::{
    FrameBatch, Protocol, Stream, StreamError, StreamReceiver, StreamSender, Transport,
};

const VERSION: u8 = 1;

/// The size of a message's length field.
const LENGTH_BYTES: usize = 4;

/// The largest message: a batch of guilds, each as large as a payload of Discord is likely to be.
const MESSAGE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Larger messages are cut into frames of this size.
const FRAME_BYTES: usize = 64 * 1024;

/// Messages are collected until they have this size, so that the last one usually fits into the same frame.
const COLLECTED_BYTES: usize = FRAME_BYTES / 8 * 7;

/// How long opening a stream may wait for a connection, before it tries a detour. The session tries again.
const OPEN_WITHIN: Duration = Duration::from_millis(200);

/// How long the other node may take to read a frame. It always reads, so only a frozen node takes long.
const SEND_WITHIN: Duration = Duration::from_secs(10);

/// A stream may be quiet for as long as its connection lives, which is less than this.
const QUIET_MAX: Duration = Duration::from_hours(24);

/// How long channels go on after their connection was replaced, for example for a new certificate. A command whose answer
/// is cut off is sent again, and would reach Discord twice.
const RETIRED_FOR: Duration = Duration::from_millis(500);

/// The entry node's side of a stream.
#[derive(Debug)]
pub(super) struct Link {
    /// Weak, so that only channels keep a retired stream open.
    outgoing: mpsc::WeakUnboundedSender<Tagged<ToOwner>>,
    routes: Arc<Routes>,
    /// Cancelled when the stream's connection is replaced, or its detour is no longer needed. New channels then need a new link.
    retired: Arc<OnceLock<CancellationToken>>,
    tags: u64,
}

/// Where the answers of each channel go. `None` once the stream has ended.
#[derive(Debug)]
struct Routes(Mutex<Option<HashMap<u64, Route>>>);

#[derive(Debug)]
struct Route {
    replies: Outlet<ToEntry>,
    stage: RouteStage,
}

/// Decides how long a channel stays on a retired stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RouteStage {
    /// Another channel can take its place. It has been so since this time.
    Replaceable(Instant),
    /// Its process is getting its guilds. Before [`ToOwner::Start`], another channel would send them again, which the bot
    /// sees as an outage.
    Loading,
    /// Its process has handed over, and can't subscribe again. Its owner says when it moves to another stream.
    Assisting,
}

#[derive(Debug, Error)]
enum LinkError {
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("a message of {0} bytes is too large")]
    TooLarge(usize),
}

impl Link {
    /// Opens a stream to a node, in the background. If it fails or ends, so do all its channels.
    pub(super) fn open(
        transport: Transport,
        paths: Paths,
        node: NodeId,
        protocol: Protocol,
    ) -> Self {
        let (keeps_open, to_send) = mpsc::unbounded_channel();
        let outgoing = keeps_open.downgrade();
        let routes = Arc::new(Routes(Mutex::new(Some(HashMap::new()))));
        let retired = Arc::new(OnceLock::new());
        let known = Arc::clone(&routes);
        let opened = Arc::clone(&retired);
        tokio::spawn(async move {
            let (stream, is_detour) = match transport.open(node, protocol, OPEN_WITHIN).await {
                Ok(stream) => (Some(stream), false),
                Err(error) => {
                    debug!(%node, %error, "could not open the relay to a node");
                    (paths.detour_to_relay(node).await, true)
                }
            };
            if let Some(mut stream) = stream {
                stream.retired = stream.retired.child_token();
                let retired = opened.get_or_init(|| stream.retired.clone());
                let end_detour = async {
                    paths.link_is_steady(node).await;
                    retired.cancel();
                    pending().await
                };
                let retire = async {
                    retired.cancelled().await;
                    sleep(RETIRED_FOR).await;
                    drop(keeps_open);
                    loop {
                        known.end_replaceable(Instant::now());
                        sleep(RETIRED_FOR).await;
                    }
                };
                let note = |message: &_| known.note_sent(message, Instant::now());
                tokio::select! {
                    biased;
                    () = run(stream, to_send, note, |message| known.route(message)) => {}
                    () = end_detour, if is_detour => {}
                    () = retire => {}
                }
            }
            *known.lock() = None;
        });
        Self { outgoing, routes, retired, tags: 0 }
    }

    /// Opens a channel. If the stream has ended, so does `replies`.
    pub(super) fn channel(&mut self, replies: Outlet<ToEntry>) -> Outlet<ToOwner> {
        let Some(outgoing) = self.outgoing.upgrade() else { return Outlet::alone().0 };
        self.tags += 1;
        if let Some(routes) = self.routes.lock().as_mut() {
            let stage = RouteStage::Replaceable(Instant::now());
            routes.insert(self.tags, Route { replies, stage });
        }
        Outlet::new(&outgoing, self.tags)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.routes.lock().is_none()
            || self.retired.get().is_some_and(CancellationToken::is_cancelled)
    }
}

impl Routes {
    fn route(&self, (tag, message): Tagged<ToEntry>) {
        let mut routes = self.lock();
        let Some(routes) = routes.as_mut() else { return };
        match (routes.get_mut(&tag), message) {
            (Some(route), Some(message)) => {
                match message {
                    ToEntry::Listed(_) => route.stage = RouteStage::Loading,
                    // Only a predecessor's channel goes on after this.
                    ToEntry::Done => route.stage = RouteStage::Assisting,
                    _ => {}
                }
                route.replies.send(message);
            }
            _ => drop(routes.remove(&tag)),
        }
    }

    fn note_sent(&self, (tag, message): &Tagged<ToOwner>, now: Instant) {
        let stage = match message {
            Some(ToOwner::Start) => RouteStage::Replaceable(now),
            Some(ToOwner::Open(_, Request::Continue(..))) => RouteStage::Assisting,
            _ => return,
        };
        if let Some(route) = self.lock().as_mut().and_then(|routes| routes.get_mut(tag)) {
            route.stage = stage;
        }
    }

    /// A channel that has just been started stays, so that its successor does not overtake [`ToOwner::Start`].
    fn end_replaceable(&self, now: Instant) {
        if let Some(routes) = self.lock().as_mut() {
            routes.retain(|_, route| match route.stage {
                RouteStage::Replaceable(since) => now < since + RETIRED_FOR,
                RouteStage::Loading | RouteStage::Assisting => true,
            });
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<HashMap<u64, Route>>> {
        self.0.lock().unpoisoned()
    }
}

/// Serves the channels of a stream that another node has opened.
pub(super) async fn serve(owner: Arc<Owner>, stream: Stream) {
    let (replies, to_send) = mpsc::unbounded_channel();
    let mut channels: HashMap<u64, Outlet<ToOwner>> = HashMap::new();
    let retired = stream.retired.clone();
    let take = |(tag, message)| match message {
        Some(ToOwner::Open(shard, request)) => {
            channels.insert(
                tag,
                owner.serve(shard, request, Outlet::new(&replies, tag), retired.clone()),
            );
        }
        Some(message) => {
            if let Some(channel) = channels.get(&tag) {
                channel.send(message);
            }
        }
        None => drop(channels.remove(&tag)),
    };
    run(stream, to_send, |_| {}, take).await;
}

/// Sends and receives until the other node ends the stream. `note` sees each message before it is sent.
async fn run<S: Serialize, R: DeserializeOwned>(
    stream: Stream,
    to_send: Inbox<S>,
    note: impl FnMut(&Tagged<S>),
    take: impl FnMut(Tagged<R>),
) {
    let Stream { sender, receiver, .. } = stream;
    let ended = tokio::select! {
        ended = receive(receiver, take) => ended,
        Err(error) = send(sender, to_send, note) => Err(error),
    };
    if let Err(error) = ended {
        debug!(%error, "a stream of the relay has ended");
    }
}

async fn send<S: Serialize>(
    mut sender: StreamSender,
    mut to_send: Inbox<S>,
    mut note: impl FnMut(&Tagged<S>),
) -> Result<(), LinkError> {
    let mut bytes = Vec::new();
    while let Some(first) = to_send.recv().await {
        note(&first);
        bytes = append(bytes, &first);
        while bytes.len() < COLLECTED_BYTES
            && let Ok(next) = to_send.try_recv()
        {
            note(&next);
            bytes = append(bytes, &next);
        }
        let mut batch = FrameBatch::default();
        bytes.chunks(FRAME_BYTES).for_each(|frame| batch.push(frame));
        sender.send_batch(batch, SEND_WITHIN).await?;
        bytes.clear();
        bytes.shrink_to(2 * FRAME_BYTES);
    }
    sender.finish();
    Ok(())
}

async fn receive<R: DeserializeOwned>(
    mut receiver: StreamReceiver,
    mut take: impl FnMut(Tagged<R>),
) -> Result<(), LinkError> {
    receiver.read_ahead();
    let mut bytes = Vec::new();
    while let Some(frame) = receiver.receive(QUIET_MAX).await? {
        bytes.extend_from_slice(&frame);
        if split(&mut bytes, &mut take)? > 0 {
            bytes.shrink_to(4 * FRAME_BYTES);
        }
    }
    Ok(())
}

fn append(mut bytes: Vec<u8>, message: &impl Serialize) -> Vec<u8> {
    bytes.extend([0; LENGTH_BYTES]);
    let start = bytes.len();
    let mut bytes = codec::append(bytes, VERSION, message);
    let length = u32::try_from(bytes.len() - start).unwrap_or(u32::MAX);
    bytes[start - LENGTH_BYTES..start].copy_from_slice(&length.to_be_bytes());
    bytes
}

/// Takes all complete messages out of `bytes`. Returns how many bytes they had.
fn split<T: DeserializeOwned>(
    bytes: &mut Vec<u8>,
    mut take: impl FnMut(T),
) -> Result<usize, LinkError> {
    let mut rest = &bytes[..];
    while let Some((length, more)) = rest.split_first_chunk::<LENGTH_BYTES>() {
        let length = u32::from_be_bytes(*length) as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(LinkError::TooLarge(length));
        }
        let Some((message, more)) = more.split_at_checked(length) else { break };
        take(codec::decode(VERSION, message)?);
        rest = more;
    }
    let taken = bytes.len() - rest.len();
    bytes.drain(..taken);
    Ok(taken)
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<Tagged<ToOwner>>(bytes);
    codec::fuzz::<Tagged<ToEntry>>(bytes);
    let _ = split::<Tagged<ToOwner>>(&mut bytes.to_vec(), drop);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay::Listing;
    use apolo_base::model::Checkpoint;

    #[test]
    fn a_retired_stream_keeps_a_channel_until_its_start_has_had_time_to_arrive() {
        let opened = Instant::now();
        let (replies, _inbox) = Outlet::alone();
        let route = Route { replies, stage: RouteStage::Replaceable(opened) };
        let routes = Routes(Mutex::new(Some(HashMap::from([(1, route)]))));
        let stays_at = |now| {
            routes.end_replaceable(now);
            routes.lock().as_ref().unwrap().contains_key(&1)
        };
        let ready = String::new();
        let guilds = Vec::new();
        let after = Checkpoint::default();
        routes.route((1, Some(ToEntry::Listed(Listing { ready, guilds, after, is_whole: true }))));
        let started = opened + Duration::from_secs(30);
        assert!(stays_at(started));

        routes.note_sent(&(1, Some(ToOwner::Start)), started);

        assert!(stays_at(started + RETIRED_FOR / 2));
        assert!(!stays_at(started + RETIRED_FOR));
    }

    #[test]
    fn messages_of_any_size_arrive_whole_however_the_frames_cut_them() {
        let sent = [String::new(), "a".repeat(3 * 1024 * 1024), "b".to_owned()];
        let all = sent.iter().fold(Vec::new(), append);

        for frame_bytes in [3, 1_000, FRAME_BYTES] {
            let mut bytes = Vec::new();
            let mut got = Vec::<String>::new();
            for frame in all.chunks(frame_bytes) {
                bytes.extend_from_slice(frame);
                split(&mut bytes, |message| got.push(message)).unwrap();
            }

            assert!(got == sent && bytes.is_empty());
        }
    }

    #[test]
    fn a_length_beyond_the_limit_ends_the_stream() {
        let split = split(&mut u32::MAX.to_be_bytes().to_vec(), |(): ()| {});

        assert!(matches!(split, Err(LinkError::TooLarge(_))));
    }
}
