//! Routes the streams that peers open to the handler of their protocol.

use std::{fmt, future::Future, sync::Arc};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};

use apolo_base::log::debug;
use apolo_base::model::NodeId;

use super::{
    CloseCode, Peer, Protocol, Stream, StreamError, StreamRefused, allowed,
    frame::{FrameReader, FrameWriter},
    hello::ConnectionPurpose,
    limits::{ANSWER_IO, FIRST_BYTE, FRAME_MAX, MISCONDUCT_MAX},
    link::PeerLink,
    network::Pipe,
};

/// Serves the streams of one protocol.
pub trait ProtocolHandler: Send + Sync + 'static {
    /// Serves a stream that `peer` has opened. The peer's role allows the protocol, but the handler must still check
    /// that the peer may send what it sends.
    fn serve(&self, peer: Peer, protocol: Protocol, stream: Stream) -> BoxFuture<'static, ()>;
}

impl<F, Fut> ProtocolHandler for F
where
    F: Fn(Peer, Protocol, Stream) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    fn serve(&self, peer: Peer, protocol: Protocol, stream: Stream) -> BoxFuture<'static, ()> {
        self(peer, protocol, stream).boxed()
    }
}

/// Turns a function into a handler that reads one request frame and sends one answer frame.
pub fn answer<F, Fut>(function: F) -> impl ProtocolHandler
where
    F: Fn(Peer, Bytes) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Bytes, StreamRefused>> + Send + 'static,
{
    let function = Arc::new(function);
    move |peer: Peer, _: Protocol, mut stream: Stream| {
        let function = function.clone();
        async move {
            let request = match stream.receive(ANSWER_IO).await {
                Ok(Some(request)) => request,
                Ok(None) => return,
                Err(error) => return debug!(%error, node = %peer.node, "no request arrived"),
            };
            match function(peer, request).await {
                Ok(answer) => {
                    let sent = stream.send(&answer, ANSWER_IO).await;
                    stream.finish();
                    // The end of the stream has usually arrived with the frame. Reading it here saves telling the peer
                    // to stop sending.
                    let _end = stream.receive(ANSWER_IO).now_or_never();
                    if let Err(error) = sent {
                        debug!(%error, "the answer was not sent");
                    }
                }
                Err(refused) => stream.refuse(refused),
            }
        }
    }
}

/// The registered handlers, by protocol.
#[derive(Default)]
pub(super) struct Router {
    handlers:
        [ArcSwapOption<Box<dyn ProtocolHandler>>; Protocol::ALL[Protocol::ALL.len() - 1] as usize],
    bar: ArcSwapOption<StreamFilter>,
}

/// Decides whether a node's streams of a protocol are refused.
pub(super) type StreamFilter = Box<dyn Fn(NodeId, Protocol) -> bool + Send + Sync>;

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let served = Protocol::ALL.iter().filter(|protocol| self.handler(**protocol).is_some());
        f.debug_set().entries(served).finish()
    }
}

impl Router {
    pub(super) fn register(&self, protocol: Protocol, handler: Box<dyn ProtocolHandler>) {
        self.handlers[protocol as usize - 1].store(Some(Arc::new(handler)));
    }

    /// Drops all handlers. A handler may hold the transport, which holds this router; the cycle would keep the port
    /// open.
    pub(super) fn clear(&self) {
        for handler in &self.handlers {
            handler.store(None);
        }
    }

    pub(super) fn bar(&self, bar: StreamFilter) {
        self.bar.store(Some(Arc::new(bar)));
    }

    fn bars(&self, node: NodeId, protocol: Protocol) -> bool {
        self.bar.load().as_ref().is_some_and(|bar| bar(node, protocol))
    }

    fn handler(&self, protocol: Protocol) -> Option<Arc<Box<dyn ProtocolHandler>>> {
        self.handlers[protocol as usize - 1].load_full()
    }
}

/// Serves the streams that the peer opens, until the connection ends.
pub(super) async fn accept(link: Arc<PeerLink>) {
    while let Ok(pipe) = link.connection.accept().await {
        let serving = link.clone();
        let stop = link.shared.stop.clone();
        link.shared.tasks.spawn(async move {
            stop.run_until_cancelled(serve(serving, pipe)).await;
        });
    }
}

async fn serve(link: Arc<PeerLink>, (send, receive): Pipe) {
    let mut reader = FrameReader::new(receive, FRAME_MAX);
    let mut writer = FrameWriter::new(send, None, FRAME_MAX, 0);
    let accepted = match reader.byte(FIRST_BYTE).await {
        Ok(Some(byte)) => admit(&link, byte),
        Ok(None) | Err(StreamError::Late) => Err(StreamRefused::Late),
        Err(_) => return,
    };
    match accepted {
        Ok((protocol, handler, place)) => {
            reader.set_max(protocol.frame_max());
            writer.set(protocol.frame_max(), protocol.priority());
            link.shared.counters.serve();
            let stream = Stream::new(protocol, writer, reader, place, link.retired.clone());
            handler.serve(link.peer.clone(), protocol, stream).await;
        }
        Err(why) => {
            writer.reset(why);
            reader.stop(why);
            turned_away(&link, why);
        }
    }
}

type Accepted = (Protocol, Arc<Box<dyn ProtocolHandler>>, super::places::StreamPlace);

fn admit(link: &Arc<PeerLink>, byte: u8) -> Result<Accepted, StreamRefused> {
    let protocol = Protocol::from_byte(byte).ok_or(StreamRefused::NotServed)?;
    let met = link.purpose == ConnectionPurpose::Meet && protocol != Protocol::Join;
    if met || !allowed(link.peer.role, protocol) {
        return Err(StreamRefused::NotAllowed);
    }
    if link.shared.router.bars(link.peer.node, protocol) {
        return Err(StreamRefused::NotAllowed);
    }
    let handler = link.shared.router.handler(protocol).ok_or(StreamRefused::NotServed)?;
    let place = link.serve_place(protocol).ok_or(StreamRefused::Busy)?;
    Ok((protocol, handler, place))
}

/// Counts a refused stream. A peer that keeps opening forbidden streams is disconnected, because each costs some work.
fn turned_away(link: &PeerLink, why: StreamRefused) {
    link.shared.counters.turn_away(why.as_str());
    debug!(node = %link.peer.node, %why, "refused a stream");
    // These two are not the peer's fault. `Busy` can happen when a peer opens a stream just after it has closed
    // another, and this node has not seen the end of the other yet.
    let blameless = matches!(why, StreamRefused::NotServed | StreamRefused::Busy);
    if !blameless && link.misconduct() >= MISCONDUCT_MAX {
        link.connection.close(CloseCode::Misconduct, "too many forbidden or invalid streams");
    }
}
