//! One gateway connection, from the upgrade to its end.

use std::{borrow::Cow, net::IpAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::SplitStream};
use tokio::{
    io::AsyncWriteExt as _,
    net::TcpStream,
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tokio_websockets::{CloseCode, Config, Limits, Message, ServerBuilder, WebSocketStream};

use super::{
    codec::Encoder,
    core::{ConnectionReach, SimulatorCore},
    fault::{Fault, Step, Url},
    login::{self, LoginAnswer},
    members, payload,
    protocol::{self, ProtocolState, Request, Resume},
    rules::{Rule, Violation},
    session::SessionTransport,
    shard::ShardState,
    strictness::SESSION_TIMED_OUT,
    truth::{ConnectionEnd, SessionEnd},
    voice,
    wire::{ThrottledStream, Valve},
    writer::{ConnectionWriter, Order},
};

/// An open connection, and the means to reach its writer.
#[derive(Debug)]
pub(super) struct ConnectionLine {
    pub core: Arc<SimulatorCore>,
    pub id: u64,
    pub url: Url,
    pub address: Option<IpAddr>,
    pub transport: SessionTransport,
    pub orders: mpsc::Sender<Order>,
    pub valve: Arc<Valve>,
    pub kill: CancellationToken,
}

/// Serves a gateway connection. The stream still contains the upgrade request, whose query is `query`.
pub(super) async fn serve(core: Arc<SimulatorCore>, stream: TcpStream, url: Url, query: String) {
    let address = stream.peer_addr().ok().map(|address| address.ip());
    let (wire, valve) = ThrottledStream::new(stream);
    let (sender, orders) = mpsc::channel(ORDERS_MAX);
    let kill = CancellationToken::new();
    let id = core.open(url, sender.clone(), valve.clone(), kill.clone());
    let end = tokio::select! {
        end = accept(&core, id, wire, (url, &query, address), (sender, orders), valve, &kill) => end,
        () = kill.cancelled() => ConnectionEnd::Cut,
        () = core.stopped() => ConnectionEnd::Cut,
    };
    core.closed(id, end);
}

async fn accept(
    core: &Arc<SimulatorCore>,
    id: u64,
    mut wire: ThrottledStream,
    (url, query, address): (Url, &str, Option<IpAddr>),
    (sender, orders): (mpsc::Sender<Order>, mpsc::Receiver<Order>),
    valve: Arc<Valve>,
    kill: &CancellationToken,
) -> ConnectionEnd {
    match core.strike(Step::Accept, None, Some(url)) {
        None => {}
        Some(Fault::Handshake { status }) => return refuse(&mut wire, status).await,
        Some(Fault::Reset { .. }) => {
            valve.reset();
            return ConnectionEnd::Cut;
        }
        Some(_) => return ConnectionEnd::Cut,
    }
    let transport = protocol::transport(query);
    if let Err(violation @ Violation { rule: Rule::Encoding, .. }) = &transport {
        core.violated(violation);
        return refuse(&mut wire, 400).await;
    }
    // Discord sends each payload as one frame.
    let frame_size = match core.strike(Step::Upgrade, None, Some(url)) {
        Some(Fault::Fragment { bytes }) => bytes.max(1),
        _ => usize::MAX,
    };
    let config = Config::default().frame_size(frame_size).flush_threshold(FLUSH_THRESHOLD);
    let limits = Limits::default().max_payload_len(Some(RECEIVED_MAX));
    let builder = ServerBuilder::new().config(config).limits(limits);
    let upgraded = timeout(UPGRADE_TIMEOUT, builder.accept(wire)).await;
    let Ok(Ok((_, socket))) = upgraded else { return ConnectionEnd::Refused { status: 400 } };
    let core = core.clone();
    let kill = kill.clone();
    let transport = match transport {
        Ok(transport) => transport,
        Err(violation) => {
            core.violated(&violation);
            let _ = sender.try_send(Order::Close(Some(violation.code)));
            protocol::FALLBACK
        }
    };
    let line = ConnectionLine { core, id, url, address, transport, orders: sender, valve, kill };
    Box::pin(line.converse(socket, orders)).await
}

async fn refuse(wire: &mut ThrottledStream, status: u16) -> ConnectionEnd {
    let response =
        format!("HTTP/1.1 {status} Simulated\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    let _ = timeout(CLOSE_WAIT, wire.write_all(response.as_bytes())).await;
    ConnectionEnd::Refused { status }
}

impl ConnectionLine {
    async fn converse(
        self,
        socket: WebSocketStream<ThrottledStream>,
        orders: mpsc::Receiver<Order>,
    ) -> ConnectionEnd {
        let Ok(encoder) = Encoder::new(self.transport.compression) else {
            return ConnectionEnd::Cut;
        };
        self.greet();
        let (sink, stream) = socket.split();
        let offset = self.core.options.sequence_offset();
        let writer = ConnectionWriter::new(self.id, sink, encoder, offset).run(orders);
        let mut listener = std::pin::pin!(self.listen(stream));
        tokio::select! {
            end = &mut listener => end,
            end = writer => {
                if matches!(end, ConnectionEnd::Server { .. }) {
                    // Gives the client the chance to answer the close frame.
                    let _ = timeout(CLOSE_WAIT, listener).await;
                }
                end
            }
        }
    }

    /// Sends HELLO, or what a fault sends instead.
    fn greet(&self) {
        if self.core.strike(Step::BeforeHello, None, Some(self.url)).is_some() {
            self.order(Order::Text(Cow::Borrowed(payload::RECONNECT)));
        }
        match self.core.strike(Step::Hello, None, Some(self.url)) {
            None => {
                let hello = payload::hello(self.core.options.heartbeat_interval);
                self.order(Order::Text(Cow::Owned(hello)));
            }
            Some(Fault::MalformedHello) => {
                self.order(Order::Text(Cow::Borrowed(r#"{"t":null,"s":null,"op":10,"d":{}}"#)));
            }
            Some(fault) => self.answer(LoginAnswer::of(&fault)),
        }
    }

    async fn listen(
        &self,
        mut stream: SplitStream<WebSocketStream<ThrottledStream>>,
    ) -> ConnectionEnd {
        // A heartbeat may be late by one interval. Discord does not document how long it waits.
        let patience = 2 * self.core.options.heartbeat_interval;
        let mut protocol = ProtocolState::default();
        let step = patience / PATIENCE_STEPS;
        let mut deadline = Instant::now() + step;
        let mut steps_left = PATIENCE_STEPS;
        let mut closing = false;
        let mut end = None;
        loop {
            let Ok(next) = timeout_at(deadline, stream.next()).await else {
                if closing {
                    return end.unwrap_or(ConnectionEnd::Cut);
                }
                steps_left -= 1;
                if steps_left > 0 {
                    deadline = Instant::now() + step;
                    continue;
                }
                let late = format!("no heartbeat for {patience:?}");
                self.punish(&Violation::new(Rule::Heartbeat, 4000, late));
                closing = true;
                deadline = Instant::now() + CLOSE_WAIT;
                continue;
            };
            let Some(Ok(message)) = next else { return end.unwrap_or(ConnectionEnd::Gone) };
            if let Some((code, _)) = message.as_close() {
                let code = (code != CloseCode::NO_STATUS_RECEIVED).then(|| code.into());
                // The stream continues until our answer is written, which a stall prevents. No heartbeat is due any more.
                end = Some(ConnectionEnd::Client { code });
                if !closing {
                    closing = true;
                    deadline = Instant::now() + CLOSE_WAIT;
                }
                continue;
            }
            if closing || message.is_ping() || message.is_pong() {
                continue;
            }
            match self.receive(&mut protocol, &message) {
                Ok(true) => {
                    deadline = Instant::now() + step;
                    steps_left = PATIENCE_STEPS;
                }
                Ok(false) => {}
                Err(violation) => {
                    self.punish(&violation);
                    closing = true;
                    deadline = Instant::now() + CLOSE_WAIT;
                }
            }
        }
    }

    /// Handles a payload. Returns whether it was a heartbeat.
    fn receive(&self, protocol: &mut ProtocolState, message: &Message) -> Result<bool, Violation> {
        let at_ms = self.core.now_ms();
        self.core.note(self.id, |truth| {
            truth.received += 1;
            truth.last_received_ms = Some(at_ms);
        });
        let request = protocol.receive(message.as_payload(), Instant::now())?;
        let own = |sequence: u64| sequence.saturating_add(self.core.options.sequence_offset());
        match request {
            Request::Heartbeat(sequence) => {
                self.beat(sequence.map(own));
                return Ok(true);
            }
            Request::Identify(identify) => self.log_in(protocol, login::identify(self, &identify)),
            Request::Resume(resume) => {
                let resume = Resume { seq: own(resume.seq), ..resume };
                self.log_in(protocol, login::resume(self, &resume));
            }
            Request::Members { query, presences } => members::answer(self, query, presences),
            Request::Sounds(guilds) => members::sounds(self, &guilds),
            Request::Voice(request) => voice::answer(self, &request),
            Request::Noted => super::core::lock(&self.core.log).presence_updates += 1,
        }
        Ok(false)
    }

    fn beat(&self, sequence: Option<u64>) {
        let reach = self.core.reach_one(self.id);
        let shard = reach.as_ref().and_then(|reach| reach.shard);
        if let Some(session) = reach.and_then(|reach| reach.session)
            && let Some(home) = self.core.session_shard(&session)
            && let Some(sequence) = sequence
        {
            self.take_heartbeat(&mut home.lock(), &session, sequence);
        }
        if self.core.strike(Step::Heartbeat, shard, Some(self.url)).is_none() {
            self.order(Order::Text(Cow::Borrowed(payload::HEARTBEAT_ACK)));
        }
    }

    fn take_heartbeat(&self, state: &mut ShardState, session: &str, sequence: u64) {
        let Some(own) =
            state.session(session).filter(|session| session.connection() == Some(self.id))
        else {
            return;
        };
        if own.is_old(sequence) && super::core::lock(&self.core.strictness).ends_old_heartbeats {
            self.core.end_session(state, session, SessionEnd::Invalidated);
            self.order(Order::Close(Some(SESSION_TIMED_OUT)));
        } else if !own.heard(sequence, self.core.options.trim_at_heartbeat) {
            let detail = format!("heartbeat with the sequence number {sequence}");
            self.core.broke(Rule::HeartbeatSequence, &detail);
        }
    }

    fn log_in(&self, protocol: &mut ProtocolState, answer: LoginAnswer) {
        if matches!(answer, LoginAnswer::Attach(_) | LoginAnswer::Silence) {
            protocol.authenticate();
        }
        self.answer(answer);
    }

    fn answer(&self, answer: LoginAnswer) {
        match answer {
            LoginAnswer::Attach(attached) => self.order(Order::Attach(attached)),
            LoginAnswer::InvalidSession(resumable) => {
                self.order(Order::Text(Cow::Borrowed(payload::invalid_session(resumable))));
            }
            LoginAnswer::Reconnect => self.order(Order::Text(Cow::Borrowed(payload::RECONNECT))),
            LoginAnswer::Close(code) => self.order(Order::Close(code)),
            LoginAnswer::Cut { reset } => {
                if reset {
                    self.valve.reset();
                }
                self.kill.cancel();
            }
            LoginAnswer::Silence => {}
        }
    }

    fn punish(&self, violation: &Violation) {
        self.core.violated(violation);
        self.order(Order::Close(Some(violation.code)));
    }

    /// Gives the writer an order. If its queue is full, the client does not read, and the connection is cut.
    pub(super) fn order(&self, order: Order) {
        if self.orders.try_send(order).is_err() {
            self.kill.cancel();
        }
    }
}

impl ConnectionReach {
    /// Closes the connection with a close frame. If the client does not read it in time, the connection is cut.
    pub(super) fn close(self, core: &SimulatorCore, code: Option<u16>) {
        let _ = self.orders.try_send(Order::Close(code));
        core.tasks.spawn(async move {
            tokio::time::sleep(2 * CLOSE_WAIT).await;
            self.kill.cancel();
        });
    }

    /// Ends the TCP connection, with RST if `reset` is set.
    pub(super) fn cut(&self, reset: bool) {
        if reset {
            self.valve.reset();
        }
        self.kill.cancel();
    }
}

/// The number of orders that can wait for a writer. A client sends at most 120 payloads a minute, so the queue is full
/// only if the client does not read.
const ORDERS_MAX: usize = 256;

/// The largest message that is read. Payloads above 4,096 bytes are answered with close code 4002, but they must be
/// read before they can be refused.
const RECEIVED_MAX: usize = 1 << 20;

/// How long a client may take for its WebSocket upgrade.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the answer to a close frame.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// The wait for a heartbeat has this many steps. If the whole machine stalls, the client is blamed for one step only.
const PATIENCE_STEPS: u32 = 10;

/// Written bytes are flushed at the latest when this many are buffered.
const FLUSH_THRESHOLD: usize = 32 << 10;
