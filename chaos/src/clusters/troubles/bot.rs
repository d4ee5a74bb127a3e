//! A bot that notes when each event arrives, and answers each command. It reconnects and resumes as libraries do.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use apolo::{http::Readiness, model::UnixMillis};
use futures_util::{SinkExt as _, StreamExt as _};
use harness::{http::read_json, nodes::TOKEN};
use serde_json::{Value, json};
use tokio::{
    io::{self, AsyncWriteExt as _},
    net::TcpStream,
    sync::RwLock,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval_at, sleep, timeout},
};
use tokio_websockets::{ClientBuilder, Message, WebSocketStream};

use super::tally::Arrivals;

/// discord.js waits this long before it connects again.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);

/// How long discord.js waits for a handshake, and for the end of the TCP connection after a close frame.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(30);

/// discord.js's time-out for a request.
const REQUEST_WITHIN: Duration = Duration::from_secs(15);

/// GUILDS and GUILD_MESSAGES.
const INTENTS: u64 = 1 | 1 << 9;

/// Close codes after which a session can't be resumed.
const SESSION_ENDED: [u16; 4] = [1000, 4003, 4007, 4009];

/// A node or the simulator.
#[derive(Clone, Copy)]
pub(super) struct Server {
    /// The address of the gateway and the REST API.
    pub(super) gateway: SocketAddr,
    /// The address for a load balancer's health check.
    pub(super) probe: Option<SocketAddr>,
}

/// Runs until it is dropped.
pub(super) struct Bot {
    shared: Arc<Shared>,
    total: u32,
    shards: JoinSet<()>,
}

struct Shared {
    servers: Vec<Server>,
    arrivals: Mutex<Arrivals>,
    /// Locked for writing while the bot is paused.
    running: RwLock<()>,
}

impl Bot {
    /// Connects to the first server, and later to any that is ready.
    pub(super) fn start(servers: Vec<Server>, total: u32) -> Self {
        let shared =
            Arc::new(Shared { servers, arrivals: Mutex::default(), running: RwLock::new(()) });
        let mut bot = Self { shared, total, shards: JoinSet::new() };
        bot.start_process();
        bot
    }

    /// Identifies anew, as a new process does. Returns the old process, which runs until it is dropped.
    pub(super) fn start_process(&mut self) -> JoinSet<()> {
        let mut shards = JoinSet::new();
        for shard in 0..self.total {
            let (shared, answers) = (Arc::clone(&self.shared), JoinSet::new());
            let shard = [shard, self.total];
            shards.spawn(
                BotShard { shared, shard, server: 0, session: None, sequence: 0, answers }.run(),
            );
        }
        std::mem::replace(&mut self.shards, shards)
    }

    pub(super) fn stop_process(&mut self) {
        self.shards.abort_all();
    }

    pub(super) fn arrivals(&self) -> MutexGuard<'_, Arrivals> {
        self.shared.arrivals()
    }

    /// Reads nothing for this time.
    pub(super) async fn pause(&self, span: Duration) {
        let _paused = self.shared.running.write().await;
        sleep(span).await;
    }
}

impl Shared {
    fn arrivals(&self) -> MutexGuard<'_, Arrivals> {
        self.arrivals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The positions of all servers, beginning with `first`.
    fn in_turn(&self, first: usize) -> impl Iterator<Item = usize> + use<> {
        (first..self.servers.len()).chain(0..first)
    }

    /// Chooses as a load balancer does: a server that is ready, or else the next one.
    async fn choose(&self, last: usize) -> usize {
        for nth in self.in_turn(last) {
            let Some(probe) = self.servers[nth].probe else { return nth };
            if read_json::<Readiness>(probe, "/ready?for=gateway").await.is_some_and(|it| it.ready)
            {
                return nth;
            }
        }
        (last + 1) % self.servers.len()
    }

    /// Sends the answer once, to the first server that accepts a connection. A library keeps its connections open, so a
    /// failed health check does not move its requests.
    async fn answer(self: Arc<Self>, server: usize, id: u64, token: String) -> io::Result<u64> {
        const DEFERRED: &str = r#"{"type":5}"#;
        for nth in self.in_turn(server) {
            let address = self.servers[nth].gateway;
            let Ok(mut stream) = TcpStream::connect(address).await else { continue };
            let request = format!(
                "POST /api/v10/interactions/{id}/{token}/callback HTTP/1.1\r\nHost: {address}\r\n\
                 Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{DEFERRED}",
                DEFERRED.len()
            );
            stream.write_all(request.as_bytes()).await?;
            return timeout(REQUEST_WITHIN, io::copy(&mut stream, &mut io::sink())).await?;
        }
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

type Socket<'a> = WebSocketStream<&'a mut TcpStream>;

struct BotShard {
    shared: Arc<Shared>,
    shard: [u32; 2],
    server: usize,
    session: Option<String>,
    sequence: u64,
    answers: JoinSet<io::Result<u64>>,
}

impl BotShard {
    async fn run(mut self) {
        loop {
            let address = self.shared.servers[self.server].gateway;
            if let Ok(mut stream) = TcpStream::connect(address).await
                && let Some(code) = self.serve(&mut stream).await
            {
                self.session.take_if(|_| SESSION_ENDED.contains(&code));
                let _ = timeout(HANDSHAKE_WITHIN, io::copy(&mut stream, &mut io::sink())).await;
            }
            sleep(RECONNECT_AFTER).await;
            self.server = self.shared.choose(self.server).await;
        }
    }

    /// Returns the server's close code, if the connection has ended with one.
    async fn serve(&mut self, stream: &mut TcpStream) -> Option<u16> {
        let (mut socket, every) = timeout(HANDSHAKE_WITHIN, open(stream)).await.ok()??;
        send(&mut socket, self.login()).await?;
        let mut heartbeats = interval_at(Instant::now() + every.mul_f64(rand::random()), every);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut acknowledged = true;
        loop {
            let message = tokio::select! {
                message = socket.next() => message?.ok()?,
                _ = heartbeats.tick() => {
                    if !std::mem::take(&mut acknowledged) {
                        return None;
                    }
                    send(&mut socket, json!({ "op": 1, "d": self.sequence })).await?;
                    continue;
                }
            };
            drop(self.shared.running.read().await);
            let Some(text) = message.as_text() else {
                // Sends the pong, or the answer to the close frame.
                let _ = socket.flush().await;
                match message.as_close() {
                    Some((code, _)) => return Some(code.into()),
                    None => continue,
                }
            };
            match first_value(text, "\"op\":")? {
                "0" => self.dispatch(text)?,
                "1" => send(&mut socket, json!({ "op": 1, "d": self.sequence })).await?,
                "7" => return None,
                "9" => {
                    self.session.take_if(|_| first_value(text, "\"d\":") != Some("true"));
                    return None;
                }
                "11" => acknowledged = true,
                _ => {}
            }
        }
    }

    fn login(&mut self) -> Value {
        let token = TOKEN;
        if let Some(id) = &self.session {
            return json!({ "op": 6, "d": { "token": token, "session_id": id, "seq": self.sequence } });
        }
        self.sequence = 0;
        let properties = json!({ "os": "linux", "browser": "chaos", "device": "chaos" });
        json!({ "op": 2, "d": { "token": token, "intents": INTENTS, "shard": self.shard, "properties": properties } })
    }

    fn dispatch(&mut self, text: &str) -> Option<()> {
        self.sequence = first_value(text, "\"s\":")?.parse().ok()?;
        match first_value(text, "\"t\":")? {
            "READY" => self.session = first_value(text, "\"session_id\":").map(str::to_owned),
            "GUILD_CREATE" => self.shared.arrivals().guilds += 1,
            "MESSAGE_CREATE" => self.shared.arrivals().note(event_id(text)?, UnixMillis::now()),
            "INTERACTION_CREATE" => {
                let (id, token) = (event_id(text)?, first_value(text, "\"token\":")?.to_owned());
                self.shared.arrivals().note(id, UnixMillis::now());
                while self.answers.try_join_next().is_some() {}
                self.answers.spawn(Arc::clone(&self.shared).answer(self.server, id, token));
            }
            _ => {}
        }
        Some(())
    }
}

/// Returns the WebSocket after HELLO, and the time between two heartbeats.
async fn open(stream: &mut TcpStream) -> Option<(Socket<'_>, Duration)> {
    stream.set_nodelay(true).ok()?;
    let url = format!("ws://{}/?v=10&encoding=json", stream.peer_addr().ok()?);
    let (mut socket, _) = ClientBuilder::new().uri(&url).ok()?.connect_on(stream).await.ok()?;
    let hello = socket.next().await?.ok()?;
    let every_ms = first_value(hello.as_text()?, "\"heartbeat_interval\":")?.parse().ok()?;
    Some((socket, Duration::from_millis(every_ms)))
}

async fn send(socket: &mut Socket<'_>, payload: Value) -> Option<()> {
    socket.send(Message::text(payload.to_string())).await.ok()
}

/// The id of a message or an interaction. The simulator writes it before all other ids.
pub(super) fn event_id(json: &str) -> Option<u64> {
    first_value(json, "\"id\":")?.parse().ok()
}

/// The number or plain string after the first `key`. Parsing whole events would take processor time from the nodes.
fn first_value<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    Some(json.split_once(key)?.1.split_once(is_end)?.0.trim_matches('"'))
}

const fn is_end(character: char) -> bool {
    matches!(character, ',' | '}')
}
