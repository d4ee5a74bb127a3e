//! Streams that lead around a broken path, through another node.
//!
//! The first frame names the destination. The node that serves it answers with a frame, and then the stream belongs to
//! the relay or to one REST request. A detour passes through one node at most, so it can't run in a circle.

use std::{fmt, sync::OnceLock, time::Duration};

use futures_util::future::try_join;
use metrics::counter;
use rand::seq::IteratorRandom as _;
use serde::{Deserialize, Serialize};
use tokio::{
    runtime,
    time::{sleep, timeout},
};

use super::{PathReport, Paths, Reach, VERSION, report::LinkFault};
use apolo_base::codec;
use apolo_base::model::NodeId;
use apolo_consensus::transport::{Protocol, Stream, StreamError, StreamReceiver, StreamSender};

/// How long each step of opening a detour may take: two long round trips, and a lost packet.
const OPEN_WITHIN: Duration = Duration::from_secs(1);

/// The node in the middle leaves time limits to both ends. No connection lives this long.
const PASS_WITHIN: Duration = Duration::from_hours(24);

/// How long a link must be up again before the relay returns to it.
pub(super) const STEADY_AFTER: Duration = Duration::from_secs(10);

/// The first frame of a detour. New variants are added at the end.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) enum Destination {
    /// The receiver's own relay.
    Relay,
    /// The relay of another node.
    RelayOf(NodeId),
    /// Discord's API.
    Api,
}

type StreamServer = OnceLock<Box<dyn Fn(Stream) + Send + Sync>>;

/// The parts of this node where detours end.
#[derive(Default)]
pub(super) struct DetourServers {
    relay: StreamServer,
    api: StreamServer,
}

impl fmt::Debug for DetourServers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DetourServers").finish_non_exhaustive()
    }
}

impl Paths {
    /// Passes the detours that end at this node's relay to `serve`.
    pub(crate) fn serve_relay(&self, serve: impl Fn(Stream) + Send + Sync + 'static) {
        self.servers.relay.get_or_init(|| Box::new(serve));
    }

    /// Passes the REST requests of other nodes to `serve`.
    pub(crate) fn serve_api(&self, serve: impl Fn(Stream) + Send + Sync + 'static) {
        self.servers.api.get_or_init(|| Box::new(serve));
    }

    /// Opens a stream to the relay of `node`, through a node that reaches it.
    pub(crate) async fn detour_to_relay(&self, node: NodeId) -> Option<Stream> {
        let down = (node, LinkFault::Down);
        let through = self.choose(|id, report| id != node && !report.links.contains(&down))?;
        let stream = self.open(through, Destination::RelayOf(node)).await?;
        counter!("apolo_detours_total", "to" => "relay").increment(1);
        Some(stream)
    }

    /// Opens a stream for one REST request, to a node that reaches Discord's API.
    pub(crate) async fn detour_to_api(&self) -> Option<Stream> {
        let stream = self.open(self.node_with_api()?, Destination::Api).await?;
        counter!("apolo_detours_total", "to" => "api").increment(1);
        Some(stream)
    }

    /// Another node that reaches Discord's API, as far as it knows.
    pub(crate) fn node_with_api(&self) -> Option<NodeId> {
        let confirmed = self.choose(|_, report| report.api == Reach::Confirmed);
        confirmed.or_else(|| self.choose(|_, report| !report.api.is_failing()))
    }

    /// Completes when one connection to `node` has lasted for [`STEADY_AFTER`].
    pub(crate) async fn link_is_steady(&self, node: NodeId) {
        let Some(mut peer) = self.transport.watch(node) else { return sleep(STEADY_AFTER).await };
        while peer.wait_for(Option::is_some).await.is_ok() {
            if !matches!(timeout(STEADY_AFTER, peer.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// A random one, so that a node whose report is outdated does not get every attempt.
    fn choose(&self, suits: impl Fn(NodeId, &PathReport) -> bool) -> Option<NodeId> {
        let known = self.known();
        let suited = known.direct.iter().filter(|(node, (_, report))| suits(**node, report));
        suited
            .map(|(node, _)| *node)
            .filter(|node| self.is_connected(*node))
            .choose(&mut rand::rng())
    }

    async fn open(&self, node: NodeId, destination: Destination) -> Option<Stream> {
        if !self.is_connected(node) {
            return None;
        }
        let mut stream = self.transport.open(node, Protocol::Detour, OPEN_WITHIN).await.ok()?;
        stream.send(&codec::encode(VERSION, &destination), OPEN_WITHIN).await.ok()?;
        stream.receive(OPEN_WITHIN).await.ok()??;
        Some(stream)
    }

    pub(super) fn serve_detours(&self) {
        // The transport's own threads also renew the lease, so events must not pass through them.
        let paths = self.clone();
        let bots = runtime::Handle::current();
        self.transport.register(Protocol::Detour, move |_, _, stream| {
            bots.spawn(paths.clone().accept(stream));
            async {}
        });
    }

    /// Dropping the stream resets it, which tells the other node that there is no way.
    async fn accept(self, mut stream: Stream) -> Option<()> {
        let first = stream.receive(OPEN_WITHIN).await.ok()??;
        let serve = match codec::decode(VERSION, &first).ok()? {
            Destination::Relay => self.servers.relay.get()?,
            Destination::Api => self.servers.api.get()?,
            Destination::RelayOf(node) => {
                let onward = self.open(node, Destination::Relay).await?;
                stream.send(&[VERSION], OPEN_WITHIN).await.ok()?;
                let there = pass(stream.receiver, onward.sender);
                return try_join(there, pass(onward.receiver, stream.sender)).await.ok().map(drop);
            }
        };
        stream.send(&[VERSION], OPEN_WITHIN).await.ok()?;
        serve(stream);
        Some(())
    }
}

async fn pass(mut from: StreamReceiver, mut to: StreamSender) -> Result<(), StreamError> {
    while let Some(frame) = from.receive(PASS_WITHIN).await? {
        to.send(&frame, PASS_WITHIN).await?;
    }
    to.finish();
    Ok(())
}
