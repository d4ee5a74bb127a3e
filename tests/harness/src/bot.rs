//! The stand-in for a Discord library, in tests, fault tests and benchmarks.
//!
//! A [`Connection`] reads only when it is asked to, so its user decides when a ping is answered and what an event costs.
//! A [`Session`] outlasts its connections, and identifies or resumes on each of them.

use std::{fmt, net::SocketAddr, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use socket2::SockRef;
use tokio::{
    io,
    net::TcpStream,
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};
use tokio_websockets::{
    ClientBuilder, CloseCode, Error, Limits, MaybeTlsStream, Message, WebSocketStream,
};

/// Close codes after which a session can't be resumed.
const SESSION_ENDED: [u16; 4] = [1000, 4003, 4007, 4009];

/// The code with which a connection has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Closed(pub u16);

impl fmt::Display for Closed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the connection has ended with code {}", self.0)
    }
}

impl std::error::Error for Closed {}

/// The end of a connection without a close frame.
pub const BROKEN: Closed = Closed(1006);

/// Dropping it has the effect of `kill -9`.
pub struct Connection {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    heartbeats: Option<Interval>,
    /// The sequence in the heartbeats.
    sequence: Option<u64>,
    is_acknowledged: bool,
    needs_acknowledgements: bool,
}

impl Connection {
    pub async fn open(url: &str) -> Result<Self, Error> {
        let builder = ClientBuilder::new().uri(url).expect("a URL").limits(Limits::unlimited());
        Ok(Self {
            socket: builder.connect().await?.0,
            heartbeats: None,
            sequence: None,
            is_acknowledged: true,
            needs_acknowledgements: false,
        })
    }

    /// Sends small frames at once, and gives up if a heartbeat is not acknowledged before the next one.
    pub fn like_discord_js(self) -> io::Result<Self> {
        if let MaybeTlsStream::Plain(stream) = self.socket.get_ref() {
            stream.set_nodelay(true)?;
        }
        Ok(Self { needs_acknowledgements: true, ..self })
    }

    /// Limits what the kernel receives ahead of the reader. Otherwise, that can grow to many megabytes.
    pub fn limit_receive_buffer(&self, bytes: usize) -> io::Result<()> {
        let MaybeTlsStream::Plain(stream) = self.socket.get_ref() else { return Ok(()) };
        SockRef::from(stream).set_recv_buffer_size(bytes)
    }

    /// Sends heartbeats from now on, while the connection is read.
    pub fn beat(&mut self, first: Duration, every: Duration) {
        let heartbeats = self.heartbeats.insert(interval_at(Instant::now() + first, every));
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    }

    /// The next payload or ping. A ping is answered by the next call.
    pub async fn frame(&mut self) -> Result<Message, Closed> {
        loop {
            let heartbeat = async { Some(self.heartbeats.as_mut()?.tick().await) };
            tokio::select! {
                frame = self.socket.next() => {
                    let Some(Ok(frame)) = frame else { return Err(BROKEN) };
                    let closed = frame.as_close().map(|(code, _)| Closed(code.into()));
                    return closed.map_or(Ok(frame), Err);
                }
                Some(_) = heartbeat => {
                    if !std::mem::take(&mut self.is_acknowledged) && self.needs_acknowledgements {
                        return Err(BROKEN);
                    }
                    // If this fails, a close frame may still wait to be read.
                    let _ = self.heartbeat().await;
                }
            }
        }
    }

    pub async fn say(&mut self, payload: &Value) -> Result<(), Closed> {
        self.socket.send(Message::text(payload.to_string())).await.map_err(|_| BROKEN)
    }

    /// Asks to end the session in an orderly way.
    pub async fn say_goodbye(&mut self) -> Result<(), Closed> {
        let close = Message::close(Some(CloseCode::NORMAL_CLOSURE), "");
        self.socket.send(close).await.map_err(|_| BROKEN)
    }

    /// Ends the session in an orderly way, and discards what still arrives.
    pub async fn close(mut self) -> Result<(), Closed> {
        self.say_goodbye().await?;
        while self.frame().await.is_ok() {}
        Ok(())
    }

    /// Answers the server's close frame, and waits for the end of the TCP connection.
    pub async fn linger(mut self) {
        let _ = self.socket.flush().await;
        let _ = io::copy(self.socket.get_mut(), &mut io::sink()).await;
    }

    async fn heartbeat(&mut self) -> Result<(), Closed> {
        self.say(&json!({ "op": 1, "d": self.sequence })).await
    }
}

/// The session of one bot shard.
pub struct Session {
    identify: Value,
    id: Option<String>,
    sequence: Option<u64>,
}

impl Session {
    /// Takes a payload from [`identify`].
    pub const fn new(identify: Value) -> Self {
        Self { identify, id: None, sequence: None }
    }

    /// Does what a library does with a payload, without parsing all of it. Returns the name of an event, or an error if
    /// the connection must end. A user that never resumes may leave out the events.
    pub async fn follow<'a>(
        &mut self,
        connection: &mut Connection,
        payload: &'a str,
    ) -> Result<Option<&'a str>, Closed> {
        let value = |key| first_value(payload, key).ok_or(BROKEN);
        let number = |key| value(key)?.parse::<u64>().map_err(|_| BROKEN);
        match value("\"op\":")? {
            "0" => {
                self.sequence = Some(number("\"s\":")?);
                connection.sequence = self.sequence;
                let name = value("\"t\":")?;
                if name == "READY" {
                    self.id = Some(value("\"session_id\":")?.to_owned());
                }
                return Ok(Some(name));
            }
            "1" => connection.heartbeat().await?,
            "7" => return Err(BROKEN),
            "9" => {
                self.id.take_if(|_| value("\"d\":") != Ok("true"));
                return Err(BROKEN);
            }
            "10" => {
                let every = Duration::from_millis(number("\"heartbeat_interval\":")?);
                connection.beat(every.mul_f64(rand::random()), every);
                connection.sequence = self.id.as_ref().and(self.sequence);
                connection.say(&self.login()).await?;
            }
            "11" => connection.is_acknowledged = true,
            _ => {}
        }
        Ok(None)
    }

    /// Forgets the session if this code ends it.
    pub fn closed(&mut self, Closed(code): Closed) {
        self.id.take_if(|_| SESSION_ENDED.contains(&code));
    }

    fn login(&self) -> Value {
        match (self.identify["d"]["token"].as_str(), &self.id, self.sequence) {
            (Some(token), Some(id), Some(sequence)) => resume(token, id, sequence),
            _ => self.identify.clone(),
        }
    }
}

/// It names its process as the scripts do, so that its events begin right after its guilds.
pub fn url(address: SocketAddr) -> String {
    format!("ws://{address}/?v=10&encoding=json&apolo_pid=1&apolo_thread=0&apolo_entry=1")
}

/// An IDENTIFY. `fields` add to the usual ones, or replace them.
pub fn identify(token: &str, intents: u64, fields: &Value) -> Value {
    let properties = json!({ "os": "linux", "browser": "test", "device": "test" });
    let mut data = json!({ "token": token, "intents": intents, "properties": properties });
    for (key, value) in fields.as_object().expect("an object") {
        data[key] = value.clone();
    }
    json!({ "op": 2, "d": data })
}

pub fn resume(token: &str, session: &str, sequence: u64) -> Value {
    json!({ "op": 6, "d": { "token": token, "session_id": session, "seq": sequence } })
}

/// The number or plain string after the first `key`. Parsing whole events would take processor time from the nodes.
pub fn first_value<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    Some(json.split_once(key)?.1.split_once([',', '}'])?.0.trim_matches('"'))
}
