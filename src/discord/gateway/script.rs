//! A gateway for tests, which controls each connection step by step.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

use std::{
    fmt,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt, SinkExt, StreamExt, future::BoxFuture};
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::{Instant, timeout},
};
use tokio_websockets::{CloseCode, Message, ServerBuilder, WebSocketStream};
use url::Url;

use super::*;
use apolo_base::model::{
    Sequence, Session, SessionId, SessionNumber, ShardId, ShardTotal, Token, step_paused_clock,
};

/// Long enough that no heartbeat interferes with a test.
pub(super) const HEARTBEAT_MS: u64 = 60_000;

/// The longest that a test waits for anything.
const DEADLINE: Duration = Duration::from_secs(10);

pub(super) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    timeout(DEADLINE, future).await.unwrap_or_else(|_| panic!("waited too long for {what}"))
}

/// Grants every permit at once, and counts them. The first ones may already have expired.
#[derive(Debug, Default)]
pub struct Granted(pub(super) AtomicUsize, usize);

impl Granted {
    /// The first `count` permits have expired when they are granted.
    pub(super) fn expired(count: usize) -> Self {
        Self(AtomicUsize::new(0), count)
    }
}

impl Permits for Granted {
    fn acquire(&self, _shard: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>> {
        let late = self.0.fetch_add(1, Ordering::SeqCst) < self.1;
        let span = if late { Duration::ZERO } else { DEADLINE };
        async move { Ok(Permit { expires: Instant::now() + span, sent: None, answered: None }) }
            .boxed()
    }
}

/// The listening socket.
#[derive(Debug)]
pub struct ScriptedGateway {
    listener: TcpListener,
}

impl ScriptedGateway {
    /// The test should pause its clock, which then goes on in steps.
    pub async fn start() -> Self {
        step_paused_clock();
        Self::at("127.0.0.1").await
    }

    /// Listens on another loopback address, which is another host to a client.
    pub(super) async fn at(address: &str) -> Self {
        Self { listener: TcpListener::bind((address, 0)).await.unwrap() }
    }

    pub(super) fn url(&self) -> String {
        format!("ws://{}", self.listener.local_addr().unwrap())
    }

    /// Options for a shard that starts a new session on this gateway, with waits that are short enough for a test.
    pub fn options(&self) -> GatewayOptions {
        let token = Token::parse("secret").unwrap();
        apolo_base::crypto::install_provider();
        let mut options = GatewayOptions::new(
            ShardId(0),
            ShardTotal::ONE,
            IdentifyProfile::new(&token, Intents::GUILDS),
            self.url(),
        );
        options.hosts = Hosts::of_api(&Url::parse("http://127.0.0.1/api").unwrap());
        options.backoff = Backoff {
            fast: (Duration::from_millis(5), Duration::from_millis(10)),
            base: Duration::from_millis(40),
            cap: Duration::from_millis(200),
            healthy_after: Duration::from_secs(5),
            invalid_session: (Duration::from_millis(20), Duration::from_millis(30)),
            behind_identify: Duration::from_millis(600),
        };
        options
    }

    /// The same, for a shard that resumes a session after the sequence `after`.
    pub(super) fn resuming(&self, after: u64) -> GatewayOptions {
        let mut options = self.options();
        options.resume = Some(ResumePoint {
            session: Session {
                number: SessionNumber(3),
                id: SessionId("old".into()),
                resume_url: format!("{}/resume", self.url()),
            },
            after: Sequence(after),
        });
        options
    }

    /// The next TCP connection, before any handshake.
    pub(super) async fn socket(&self) -> TcpStream {
        within("a connection", self.listener.accept()).await.unwrap().0
    }

    /// Accepts the next connection. Sockets that are dropped before the handshake don't count.
    pub(super) async fn accept(&self) -> ScriptedPeer {
        loop {
            let socket = self.socket().await;
            let shaken = within("a handshake", ServerBuilder::new().accept(socket)).await;
            if let Ok((request, stream)) = shaken {
                return ScriptedPeer { path: request.uri().path().to_owned(), stream };
            }
        }
    }

    /// Accepts the next connection, and answers its IDENTIFY with READY for session `id`.
    pub async fn ready(&self, id: &str) -> ScriptedPeer {
        self.ready_every(id, HEARTBEAT_MS).await
    }

    /// The same, with this heartbeat interval in milliseconds.
    pub(super) async fn ready_every(&self, id: &str, interval_ms: u64) -> ScriptedPeer {
        let mut peer = self.accept().await;
        peer.hello_every(interval_ms).await;
        peer.expect(2).await;
        peer.send_ready(id, &format!("{}/resume", self.url())).await;
        peer
    }

    /// Accepts the next connection and its RESUME. Returns the sequence of the RESUME too.
    pub(super) async fn resume(&self) -> (ScriptedPeer, u64) {
        let mut peer = self.accept().await;
        peer.hello().await;
        let resume = peer.expect(6).await;
        (peer, resume["d"]["seq"].as_u64().unwrap())
    }

    /// Asserts that no shard connects within `span`.
    pub(super) async fn stays_alone(&self, span: Duration) {
        assert!(timeout(span, self.accept()).await.is_err(), "somebody connected");
    }
}

/// The gateway's side of a connection.
#[derive(Debug)]
pub struct ScriptedPeer {
    pub(super) path: String,
    stream: WebSocketStream<TcpStream>,
}

/// A message from the client.
#[derive(Debug)]
pub(super) enum ClientMessage {
    Payload(Value),
    Closed(Option<u16>),
}

impl ScriptedPeer {
    pub(super) async fn text(&mut self, text: impl Into<String>) {
        // An error means that the client is gone. The test notices this by what it expects next.
        drop(self.stream.send(Message::text(text.into())).await);
    }

    pub(super) async fn binary(&mut self, bytes: Vec<u8>) {
        drop(self.stream.send(Message::binary(bytes)).await);
    }

    pub(super) async fn payload(&mut self, payload: Value) {
        self.text(payload.to_string()).await;
    }

    pub(super) async fn hello(&mut self) {
        self.hello_every(HEARTBEAT_MS).await;
    }

    pub(super) async fn hello_every(&mut self, interval_ms: u64) {
        self.payload(json!({"op": 10, "d": {"heartbeat_interval": interval_ms}})).await;
    }

    pub(super) async fn dispatch(&mut self, sequence: u64, name: &str) {
        let text = format!(r#"{{"t":"{name}","s":{sequence},"op":0,"d":{{}}}}"#);
        self.text(text).await;
    }

    pub(super) async fn send_ready(&mut self, id: &str, resume_url: &str) {
        let data = json!({"session_id": id, "resume_gateway_url": resume_url});
        self.text(format!(r#"{{"t":"READY","s":1,"op":0,"d":{data}}}"#)).await;
    }

    pub(super) async fn close(&mut self, code: u16) {
        let code = CloseCode::try_from(code).unwrap();
        drop(self.stream.send(Message::close(Some(code), "")).await);
    }

    /// Returns the client's next message other than a heartbeat.
    pub(super) async fn receive(&mut self) -> ClientMessage {
        loop {
            let Some(Ok(message)) = within("a payload", self.stream.next()).await else {
                return ClientMessage::Closed(None);
            };
            if let Some((code, _)) = message.as_close() {
                return ClientMessage::Closed(Some(code.into()));
            }
            let Some(text) = message.as_text() else { continue };
            let payload: Value = serde_json::from_str(text).unwrap();
            if payload["op"] != 1 {
                return ClientMessage::Payload(payload);
            }
        }
    }

    /// Expects a payload with this opcode.
    pub(super) async fn expect(&mut self, opcode: u8) -> Value {
        let received = self.receive().await;
        match received {
            ClientMessage::Payload(payload) if payload["op"] == opcode => payload,
            ClientMessage::Payload(_) | ClientMessage::Closed(_) => {
                panic!("expected opcode {opcode}, got {received:?}")
            }
        }
    }

    /// Expects a heartbeat, and returns its sequence.
    pub(super) async fn heartbeat(&mut self) -> Option<u64> {
        let message = within("a heartbeat", self.stream.next()).await.unwrap().unwrap();
        let payload: Value = serde_json::from_str(message.as_text().unwrap()).unwrap();
        assert_eq!(payload["op"], 1, "{payload}");
        payload["d"].as_u64()
    }

    /// Expects the connection to end, and returns the close code.
    pub(super) async fn expect_close(&mut self) -> Option<u16> {
        match self.receive().await {
            ClientMessage::Closed(code) => code,
            ClientMessage::Payload(payload) => panic!("expected a close, got {payload}"),
        }
    }
}

/// A running connector.
pub(super) struct RunningConnector {
    pub(super) handles: Handles,
    pub(super) stop: Stop,
    pub(super) permits: Arc<Granted>,
    task: JoinHandle<Exit>,
}

impl fmt::Debug for RunningConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunningConnector").finish_non_exhaustive()
    }
}

impl RunningConnector {
    pub(super) fn start(options: GatewayOptions) -> Self {
        Self::start_with(options, Granted::default())
    }

    pub(super) fn start_with(options: GatewayOptions, permits: Granted) -> Self {
        Self::start_under(options, permits, Stop::new())
    }

    pub(super) fn start_under(options: GatewayOptions, permits: Granted, stop: Stop) -> Self {
        let permits = Arc::new(permits);
        let (connector, handles) = Connector::new(options, Arc::clone(&permits) as _).unwrap();
        let task = tokio::spawn(connector.run(stop.clone()));
        Self { handles, stop, permits, task }
    }

    pub(super) async fn item(&mut self) -> GatewayItem {
        within("an item", self.handles.feed.recv()).await.expect("the connector runs")
    }

    /// Returns the items up to and including the first one that matches `last`.
    pub(super) async fn until(&mut self, last: impl Fn(&GatewayItem) -> bool) -> Vec<GatewayItem> {
        let mut items = Vec::new();
        loop {
            items.push(self.item().await);
            if items.last().is_some_and(&last) {
                return items;
            }
        }
    }

    /// Returns the sequences of the events up to and including `last`.
    pub(super) async fn sequences(&mut self, last: u64) -> Vec<u64> {
        let items = self
            .until(|item| matches!(item, GatewayItem::Dispatch(it) if it.sequence.0 == last))
            .await;
        items
            .iter()
            .filter_map(|item| {
                if let GatewayItem::Dispatch(dispatch) = item {
                    Some(dispatch.sequence.0)
                } else {
                    None
                }
            })
            .collect()
    }

    /// Waits until the connection is in a phase that matches `wanted`.
    pub(super) async fn phase(&mut self, wanted: impl Fn(ConnectionPhase) -> bool) {
        let seen = self.handles.status.wait_for(|status| wanted(status.phase));
        drop(within("a phase", seen).await.unwrap());
    }

    pub(super) async fn exit(self) -> Exit {
        within("the exit", self.task).await.unwrap()
    }
}
