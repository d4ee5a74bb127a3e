//! A consumer client for the tests.

use std::{net::SocketAddr, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use harness::DEADLINE;
use http::{HeaderValue, header};
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tokio_websockets::{ClientBuilder, MaybeTlsStream, Message, WebSocketStream};

/// The token that the tests' nodes expect.
pub(super) const TOKEN: &str = "s3cret";

/// If no frame comes within this time, a test takes it that none will.
const QUIET: Duration = Duration::from_millis(300);

pub(super) struct Consumer(WebSocketStream<MaybeTlsStream<TcpStream>>);

impl Consumer {
    /// Connects and reads the greeting. `None` if the node refuses the connection.
    pub(super) async fn try_connect(address: SocketAddr, token: &str) -> Option<Self> {
        let url = format!("ws://{address}/bot/v1");
        let shown = HeaderValue::from_str(&format!("Bearer {token}")).expect("a header's value");
        let builder = ClientBuilder::new().uri(&url).expect("a URL");
        let builder = builder.add_header(header::AUTHORIZATION, shown).expect("it is allowed");
        let (socket, _) = timeout(DEADLINE, builder.connect()).await.expect("an answer").ok()?;
        let mut consumer = Self(socket);
        let hello = consumer.hear().await?;
        assert_eq!((&hello["type"], &hello["protocol"]), (&"hello".into(), &1.into()));
        Some(consumer)
    }

    pub(super) async fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address, TOKEN).await.expect("the token is right")
    }

    pub(super) async fn say(&mut self, frame: &Value) {
        self.say_raw(Message::text(frame.to_string())).await;
    }

    /// Sends a raw message. Errors are ignored, because some tests expect the node to have closed the connection.
    pub(super) async fn say_raw(&mut self, message: Message) {
        let _ = timeout(DEADLINE, self.0.send(message)).await.expect("it is read");
    }

    /// The next frame, or `None` if the connection has ended.
    pub(super) async fn hear(&mut self) -> Option<Value> {
        timeout(DEADLINE, self.next()).await.expect("a frame, or the end")
    }

    /// The next frame, or `None` if none comes within [`QUIET`].
    pub(super) async fn hear_soon(&mut self) -> Option<Value> {
        timeout(QUIET, self.next()).await.ok().flatten()
    }

    /// Sends a request with an id, and waits for its response.
    pub(super) async fn ask(&mut self, mut frame: Value) -> Value {
        frame["id"] = "ask".into();
        self.say(&frame).await;
        self.until("an answer", |told| told["id"] == "ask").await
    }

    /// Waits for the first frame that `wanted` accepts, and skips the others.
    pub(super) async fn until(&mut self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let waited = async {
            loop {
                match self.next().await {
                    Some(told) if wanted(&told) => return told,
                    Some(_) => {}
                    None => panic!("the connection ended before {what}"),
                }
            }
        };
        timeout(DEADLINE, waited).await.unwrap_or_else(|_| panic!("never came: {what}"))
    }

    /// Closes the connection. Returns whether the node answers the close frame.
    pub(super) async fn close(mut self) -> bool {
        self.say_raw(Message::close(None, "")).await;
        let answered = async {
            while let Some(Ok(message)) = self.0.next().await {
                if message.is_close() {
                    return true;
                }
            }
            false
        };
        timeout(DEADLINE, answered).await.expect("an end")
    }

    /// The next frame, however long it takes.
    pub(super) async fn next(&mut self) -> Option<Value> {
        loop {
            let message = self.0.next().await?.ok()?;
            if message.is_close() {
                return None;
            }
            if let Some(text) = message.as_text() {
                return Some(serde_json::from_str(text).expect("frames are JSON"));
            }
        }
    }
}
