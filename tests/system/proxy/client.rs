//! A bot's process that reads only when the test says so.

use harness::{
    DEADLINE,
    bot::{self, Closed, Connection},
    process::Got,
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::TOKEN;

/// The intents `GUILDS` and `DIRECT_MESSAGE_TYPING`.
const INTENTS: u64 = 1 | 1 << 14;

/// Dropping it has the effect of `kill -9`.
pub(super) struct Client {
    pub(super) connection: Connection,
    pub(super) got: Got,
}

impl Client {
    /// Connects, and checks the HELLO.
    pub(super) async fn connect(url: &str) -> Self {
        let connection = timeout(DEADLINE, Connection::open(url)).await.expect("an answer");
        let mut bot = Self { connection: connection.expect("it is let in"), got: Got::default() };
        let hello = bot.hear().await.expect("HELLO");
        assert_eq!((&hello["op"], &hello["d"]["heartbeat_interval"]), (&json!(10), &json!(10_000)));
        bot
    }

    pub(super) async fn say(&mut self, payload: &Value) {
        let said = timeout(DEADLINE, self.connection.say(payload)).await;
        said.expect("it is read").expect("it is connected");
    }

    /// Identifies with these fields, besides the usual ones.
    pub(super) async fn identify(&mut self, fields: Value) {
        let mut identify = bot::identify(TOKEN, INTENTS, &fields);
        identify["d"]["shard"] = fields.get("shard").cloned().unwrap_or_else(|| json!([0, 1]));
        self.got.sequence = 0;
        self.say(&identify).await;
    }

    /// Identifies, and waits for READY and all guilds that it names.
    pub(super) async fn start(&mut self) {
        self.identify(json!({})).await;
        self.ready().await;
    }

    pub(super) async fn ready(&mut self) {
        self.event("READY").await;
        self.load().await;
    }

    /// Waits for the guilds that READY has named.
    pub(super) async fn load(&mut self) {
        while !self.got.is_ready() {
            self.event("GUILD_CREATE").await;
        }
    }

    /// The next payload, or `None` if the next frame is a ping.
    pub(super) async fn frame(&mut self) -> Result<Option<Value>, Closed> {
        let frame = timeout(DEADLINE, self.connection.frame()).await.expect("a frame")?;
        Ok((!frame.is_ping()).then(|| self.got.take(frame.as_text().expect("a text"))))
    }

    /// The next payload, or how the connection ended.
    pub(super) async fn hear(&mut self) -> Result<Value, Closed> {
        let heard = async {
            loop {
                if let Some(heard) = self.frame().await? {
                    return Ok(heard);
                }
            }
        };
        timeout(DEADLINE, heard).await.expect("a payload, or the end")
    }

    /// Reads until the connection ends.
    pub(super) async fn closed(&mut self) -> Closed {
        loop {
            if let Err(closed) = self.hear().await {
                return closed;
            }
        }
    }

    /// Reads while `work` runs. The connection must not end.
    pub(super) async fn while_reading<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            done = work => done,
            closed = self.closed() => panic!("{closed:?}"),
        }
    }

    /// Waits for the next event with this name, and returns its data.
    pub(super) async fn event(&mut self, name: &str) -> Value {
        self.until(name, |heard| heard["t"] == name).await["d"].take()
    }

    /// Waits for the first payload that `wanted` accepts. Earlier ones are recorded like any other.
    pub(super) async fn until(&mut self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let waited = async {
            loop {
                let heard = self.hear().await.unwrap_or_else(|end| panic!("{end:?} before {what}"));
                if wanted(&heard) {
                    return heard;
                }
            }
        };
        timeout(DEADLINE, waited).await.unwrap_or_else(|_| panic!("never came: {what}"))
    }

    /// Ends the session in an orderly way.
    pub(super) async fn close(self) {
        self.connection.close().await.expect("it is connected");
    }
}
