//! A bot that notes when each event arrives, and answers each command. It reconnects and resumes as libraries do.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use apolo::{http::Readiness, model::UnixMillis};
use harness::{
    bot::{self, BROKEN, Closed, Connection, Session, first_value},
    http::read_json,
    nodes::TOKEN,
};
use serde_json::json;
use tokio::{
    io::{self, AsyncWriteExt as _},
    net::TcpStream,
    sync::RwLock,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::tally::Arrivals;

/// discord.js waits this long before it connects again.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);

/// How long discord.js waits for a handshake, and for the end of the TCP connection after a close frame.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(30);

/// discord.js's time-out for a request.
const REQUEST_WITHIN: Duration = Duration::from_secs(15);

/// GUILDS and GUILD_MESSAGES.
const INTENTS: u64 = 1 | 1 << 9;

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
            let shared = Arc::clone(&self.shared);
            let answers = JoinSet::new();
            let identify = bot::identify(TOKEN, INTENTS, &json!({ "shard": [shard, self.total] }));
            shards.spawn(
                BotShard { shared, server: 0, session: Session::new(identify), answers }.run(),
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
            if read_json::<Readiness>(probe, "/ready?for=gateway")
                .await
                .is_some_and(|readiness| readiness.ready)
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

struct BotShard {
    shared: Arc<Shared>,
    server: usize,
    session: Session,
    answers: JoinSet<io::Result<u64>>,
}

impl BotShard {
    async fn run(mut self) {
        loop {
            if let Ok(Some(mut connection)) = timeout(HANDSHAKE_WITHIN, self.log_in()).await {
                let Err(closed) = self.serve(&mut connection).await;
                self.session.closed(closed);
                if closed != BROKEN {
                    let _ = timeout(HANDSHAKE_WITHIN, connection.linger()).await;
                }
            }
            sleep(RECONNECT_AFTER).await;
            self.server = self.shared.choose(self.server).await;
        }
    }

    /// Connects, and answers HELLO.
    async fn log_in(&mut self) -> Option<Connection> {
        let url = bot::url(self.shared.servers[self.server].gateway);
        let mut connection = Connection::open(&url).await.ok()?.like_discord_js().ok()?;
        let hello = connection.frame().await.ok()?;
        self.session.follow(&mut connection, hello.as_text()?).await.ok()?;
        Some(connection)
    }

    async fn serve(&mut self, connection: &mut Connection) -> Result<!, Closed> {
        loop {
            let frame = connection.frame().await;
            drop(self.shared.running.read().await);
            if let Some(text) = frame?.as_text()
                && let Some(name) = self.session.follow(connection, text).await?
            {
                self.dispatch(name, text).ok_or(BROKEN)?;
            }
        }
    }

    fn dispatch(&mut self, name: &str, text: &str) -> Option<()> {
        match name {
            "GUILD_CREATE" => self.shared.arrivals().guilds += 1,
            "MESSAGE_CREATE" => self.shared.arrivals().note(event_id(text)?, UnixMillis::now()),
            "INTERACTION_CREATE" => {
                let id = event_id(text)?;
                let token = first_value(text, "\"token\":")?.to_owned();
                self.shared.arrivals().note(id, UnixMillis::now());
                while self.answers.try_join_next().is_some() {}
                self.answers.spawn(Arc::clone(&self.shared).answer(self.server, id, token));
            }
            _ => {}
        }
        Some(())
    }
}

/// The id of a message or an interaction. The simulator writes it before all other ids.
pub(super) fn event_id(json: &str) -> Option<u64> {
    first_value(json, "\"id\":")?.parse().ok()
}
