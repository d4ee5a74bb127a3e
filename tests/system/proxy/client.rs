//! A bot's process, as the gateway sees it.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use harness::{DEADLINE, until};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use tokio_websockets::{ClientBuilder, CloseCode, MaybeTlsStream, Message, WebSocketStream};

use super::{Beside, TOKEN};

/// If no payload comes within this time, a test takes it that none will.
const QUIET: Duration = Duration::from_millis(300);

/// A process with one connection. Dropping it has the effect of `kill -9`.
pub(super) struct Process {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// The `s` of the last dispatch.
    pub(super) sequence: u64,
    pub(super) session: String,
    pub(super) guilds: BTreeSet<String>,
    pub(super) messages: Vec<String>,
}

/// The close code with which a connection ended.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Closed(pub(super) u16);

impl Process {
    /// Connects, and checks the HELLO.
    pub(super) async fn connect(address: SocketAddr, query: &str) -> Self {
        Self::connect_with(address, query, 41_250).await
    }

    pub(super) async fn connect_with(address: SocketAddr, query: &str, heartbeat_ms: u64) -> Self {
        let url = format!("ws://{address}/?v=10&encoding=json{query}");
        let builder = ClientBuilder::new().uri(&url).expect("a URL");
        let connected = timeout(DEADLINE, builder.connect()).await.expect("an answer");
        let (socket, _) = connected.expect("it is let in");
        let (session, guilds, messages) = (String::new(), BTreeSet::new(), Vec::new());
        let mut process = Self { socket, sequence: 0, session, guilds, messages };
        if query.is_empty() {
            let hello = process.hear().await.expect("HELLO");
            assert_eq!(
                (&hello["op"], &hello["d"]["heartbeat_interval"]),
                (&json!(10), &json!(heartbeat_ms))
            );
        }
        process
    }

    pub(super) async fn say(&mut self, frame: &Value) {
        let said = self.socket.send(Message::text(frame.to_string()));
        timeout(DEADLINE, said).await.expect("it is read").expect("it is connected");
    }

    pub(super) async fn identify(&mut self) {
        self.say(&identify(TOKEN, 1)).await;
    }

    /// Identifies as one of several processes.
    pub(super) async fn identify_as(&mut self, index: u32, processes: u32) {
        let mut identify = identify(TOKEN, 1);
        identify["d"]["shard"] = json!([index, processes]);
        self.say(&identify).await;
    }

    /// Identifies as this library, with this presence.
    pub(super) async fn identify_with(&mut self, library: &str, presence: Value) {
        let mut identify = identify(TOKEN, 1);
        identify["d"]["properties"]["browser"] = library.into();
        identify["d"]["presence"] = presence;
        self.say(&identify).await;
    }

    /// Cuts the connection, and resumes the session once the node has noticed.
    pub(super) async fn resume(self, beside: &Beside) -> Self {
        let (session, sequence) = (self.session.clone(), self.sequence);
        drop(self);
        until("the bot has gone", async || beside.consumers.groups()[0].consumers == 0).await;
        let mut bot = Self { session, sequence, ..beside.connect().await };
        let resume = json!({ "token": TOKEN, "session_id": bot.session, "seq": sequence });
        bot.say(&json!({ "op": 6, "d": resume })).await;
        assert_eq!(bot.hear().await.expect("it is connected")["t"], "RESUMED");
        bot
    }

    /// Whether the next frame is a ping.
    pub(super) async fn is_pinged_next(&mut self) -> bool {
        let next = timeout(DEADLINE, self.socket.next()).await.expect("a frame");
        next.is_some_and(|frame| frame.is_ok_and(|frame| frame.is_ping()))
    }

    /// Identifies, and waits for READY and all guilds that it lists.
    pub(super) async fn start(&mut self) {
        self.identify().await;
        self.ready().await;
    }

    /// Waits for READY and all guilds that it lists.
    pub(super) async fn ready(&mut self) {
        let ready = self.until("READY", |heard| heard["t"] == "READY").await;
        self.session = ready["d"]["session_id"].as_str().expect("an id").to_owned();
        let named = ready["d"]["guilds"].as_array().expect("a list").len();
        self.guilds.clear();
        while self.guilds.len() < named {
            self.until("a guild", |heard| heard["t"] == "GUILD_CREATE").await;
        }
    }

    /// The next payload, or how the connection ended. Checks that the sequences of dispatches have no gap.
    pub(super) async fn hear(&mut self) -> Result<Value, Closed> {
        timeout(DEADLINE, self.next()).await.expect("a payload, or the end")
    }

    /// The next payload, or `None` if none comes within [`QUIET`].
    pub(super) async fn hear_soon(&mut self) -> Option<Result<Value, Closed>> {
        timeout(QUIET, self.next()).await.ok()
    }

    /// Waits for the first payload that `wanted` accepts. Earlier ones are recorded like any other.
    pub(super) async fn until(&mut self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let waited = async {
            loop {
                let heard = self.next().await;
                let heard = heard.unwrap_or_else(|end| panic!("{end:?} before {what}"));
                if wanted(&heard) {
                    return heard;
                }
            }
        };
        timeout(DEADLINE, waited).await.unwrap_or_else(|_| panic!("never came: {what}"))
    }

    /// Closes the connection normally, which ends the session.
    pub(super) async fn close(mut self) {
        let close = Message::close(Some(CloseCode::NORMAL_CLOSURE), "");
        self.socket.send(close).await.expect("it is connected");
        while let Some(Ok(_)) = self.socket.next().await {}
    }

    async fn next(&mut self) -> Result<Value, Closed> {
        loop {
            let Some(Ok(message)) = self.socket.next().await else { return Err(Closed(1006)) };
            if let Some((code, _)) = message.as_close() {
                return Err(Closed(code.into()));
            }
            let Some(text) = message.as_text() else { continue };
            let heard: Value = serde_json::from_str(text).expect("frames are JSON");
            self.take_in(&heard);
            return Ok(heard);
        }
    }

    fn take_in(&mut self, heard: &Value) {
        if heard["op"] != 0 {
            return;
        }
        assert_eq!(heard["s"], self.sequence + 1, "{heard}");
        self.sequence += 1;
        let id = || heard["d"]["id"].as_str().expect("an id").to_owned();
        match heard["t"].as_str().expect("a name") {
            "GUILD_CREATE" => drop(self.guilds.insert(id())),
            "MESSAGE_CREATE" => self.messages.push(id()),
            _ => {}
        }
    }
}

pub(super) fn identify(token: &str, intents: u64) -> Value {
    let properties = json!({ "os": "linux", "browser": "test", "device": "test" });
    json!({ "op": 2, "d": { "token": token, "intents": intents, "properties": properties, "shard": [0, 1] } })
}
