//! The connections of `apolo doctor`. Their errors are for the operator, and contain nothing that Discord has sent.

use std::{future::poll_fn, time::Duration};

use futures_util::{SinkExt as _, StreamExt as _};
use reqwest::Upgraded;
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_websockets::{ClientBuilder, CloseCode, Message, WebSocketStream};
use twilight_gateway::{API_VERSION, Intents, ShardId};
use url::Url;

use super::{
    Hosts, IdentifyProfile, Timers,
    connection::closed_reason,
    control::HEARTBEAT,
    dial,
    identify_gate::IdentifyGate,
    link::{GatewayLink, SocketRead},
};
use apolo_base::model::Token;

/// How long Discord may take to answer a close frame.
const CLOSED_WITHIN: Duration = Duration::from_secs(2);

/// Connects exactly as a shard does, as far as HELLO. It has no permit, so it sends no IDENTIFY.
pub async fn await_hello(hosts: &Hosts, url: &str, token: &Token) -> Result<(), String> {
    let profile = IdentifyProfile::new(token, Intents::empty());
    let config = profile.connection(&admitted(hosts, url)?, IdentifyGate::default());
    let mut link = GatewayLink::new(ShardId::ONE, config.build());
    let mut heartbeat = || HEARTBEAT.to_owned();
    let read = poll_fn(|cx| link.poll_read(cx, &mut heartbeat));
    let read = timeout(Timers::default().hello, read).await;
    link.close(Duration::ZERO, true, heartbeat).await;
    let is_hello =
        |payload: Value| payload["op"] == 10 && payload["d"]["heartbeat_interval"].is_u64();
    match read.map_err(|_| "connected, but no HELLO came")? {
        SocketRead::Text(json) if serde_json::from_str(&json).is_ok_and(is_hello) => Ok(()),
        SocketRead::NotConnected(cause) => Err(cause),
        SocketRead::Closed(code) => Err(format!("before HELLO: {}", closed_reason(code))),
        _ => Err("connected, but the first payload is no HELLO".to_owned()),
    }
}

/// A connection without twilight and compression, for steps that a shard never takes on purpose.
#[derive(Debug)]
pub struct BareSocket(WebSocketStream<Upgraded>);

impl BareSocket {
    /// Connects, if the URL is trusted with the token. A `proxy` takes the place of `HTTPS_PROXY`.
    pub async fn open(hosts: &Hosts, url: &str, proxy: Option<&str>) -> Result<Self, String> {
        let url = format!("{}/?v={API_VERSION}&encoding=json", admitted(hosts, url)?);
        let url = Url::parse(&url).map_err(|error| error.to_string())?;
        let stream = match proxy {
            Some(proxy) => dial::websocket_through(proxy, &url).await?,
            None => dial::websocket(&url).await?,
        };
        Ok(Self(ClientBuilder::new().take_over(stream)))
    }

    pub async fn send(&mut self, op: u8, data: Value) -> Result<(), String> {
        let payload = json!({ "op": op, "d": data }).to_string();
        self.0.send(Message::text(payload)).await.map_err(|_| closed_reason(None))
    }

    /// The next payload, or else the close code and the reason. Cancel safe.
    pub async fn read(&mut self) -> Result<String, (Option<u16>, String)> {
        let code = loop {
            let Some(Ok(message)) = self.0.next().await else { break None };
            if let Some(text) = message.as_text() {
                return Ok(text.to_owned());
            }
            if let Some((code, _)) = message.as_close() {
                break Some(code.into());
            }
        };
        Err((code, closed_reason(code)))
    }

    /// Sends a close frame, and waits for the end of the connection.
    pub async fn close(&mut self, code: u16) {
        let closes = async {
            let _ = self.0.send(Message::close(CloseCode::try_from(code).ok(), "")).await;
            while let Some(Ok(_)) = self.0.next().await {}
        };
        let _ = timeout(CLOSED_WITHIN, closes).await;
    }
}

fn admitted(hosts: &Hosts, url: &str) -> Result<String, String> {
    hosts.admit(url).map_err(|error| format!("the gateway's URL is refused: {error}"))
}
