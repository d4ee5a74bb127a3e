//! A gateway for one shard that sends exactly what a test says, and records the commands that it gets. The simulator
//! answers the REST requests.

use std::sync::{Arc, Mutex};

use apolo::{
    config::Config,
    simulator::{Fault, GatewayBot, Simulator},
};
use futures_util::{SinkExt as _, StreamExt as _};
use harness::until;
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::mpsc};
use tokio_util::task::AbortOnDropHandle;
use tokio_websockets::{Message, ServerBuilder};

use super::{Beside, discord};

pub(super) struct Scripted {
    rest: Simulator,
    url: String,
    frames: mpsc::UnboundedSender<Value>,
    heard: Arc<Mutex<Vec<Value>>>,
    sessions: usize,
    _task: AbortOnDropHandle<()>,
}

impl Scripted {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("ws://{}", listener.local_addr().expect("it listens"));
        let rest = discord(1, 0.0).await;
        let elsewhere = Fault::GatewayBot { answer: GatewayBot::Url(url.clone()) };
        rest.inject(elsewhere).expect("it can strike");
        let (frames, script) = mpsc::unbounded_channel();
        let heard = Arc::default();
        let task = tokio::spawn(serve(listener, script, Arc::clone(&heard)));
        Self { rest, url, frames, heard, sessions: 0, _task: AbortOnDropHandle::new(task) }
    }

    /// Starts a node with these settings.
    pub(super) async fn node(&self, config: Config) -> Beside {
        Beside::start_with(&self.rest, config).await
    }

    /// Waits for the next IDENTIFY, and answers with a READY that names these guilds.
    pub(super) async fn ready(&mut self, guilds: &[u64]) {
        self.sessions += 1;
        until("an IDENTIFY", async || self.heard(2).len() >= self.sessions).await;
        let named = |id: &u64| json!({ "id": id.to_string(), "unavailable": true });
        let ready = json!({
            "v": 10,
            "user": { "id": "1", "username": "bot", "discriminator": "0", "avatar": null },
            "application": { "id": "1", "flags": 0 },
            "session_id": format!("session-{}", self.sessions),
            "resume_gateway_url": self.url,
            "guilds": guilds.iter().map(named).collect::<Vec<_>>(),
        });
        self.dispatch("READY", &ready);
    }

    /// Sends a guild with these channels, as it follows READY.
    pub(super) fn introduce(&self, id: u64, channels: &[u64]) {
        let mut guild = guild(id, channels);
        guild["unavailable"] = false.into();
        self.dispatch("GUILD_CREATE", &guild);
    }

    pub(super) fn dispatch(&self, name: &str, data: &Value) {
        self.frames.send(json!({ "op": 0, "t": name, "d": data })).expect("the gateway runs");
    }

    pub(super) fn end_session(&self) {
        self.frames.send(json!({ "op": 9, "d": false })).expect("the gateway runs");
    }

    /// The data of all frames with this opcode so far.
    pub(super) fn heard(&self, op: u64) -> Vec<Value> {
        let heard = self.heard.lock().expect("no panic");
        heard.iter().filter(|frame| frame["op"] == op).map(|frame| frame["d"].clone()).collect()
    }
}

/// The data of a GUILD_CREATE without the field `unavailable`.
pub(super) fn guild(id: u64, channels: &[u64]) -> Value {
    let channel = |id: &u64| json!({ "id": id.to_string(), "type": 0 });
    let channels: Vec<_> = channels.iter().map(channel).collect();
    json!({ "id": id.to_string(), "member_count": 1, "members": [], "roles": [], "channels": channels })
}

async fn serve(
    listener: TcpListener,
    mut script: mpsc::UnboundedReceiver<Value>,
    heard: Arc<Mutex<Vec<Value>>>,
) {
    let mut sequence = 0_u64;
    while let Ok((stream, _)) = listener.accept().await {
        let Ok((_, mut socket)) = ServerBuilder::new().accept(stream).await else { continue };
        let mut frame = json!({ "op": 10, "d": { "heartbeat_interval": 41_250 } });
        loop {
            if frame["op"] == 0 {
                sequence = if frame["t"] == "READY" { 1 } else { sequence + 1 };
                frame["s"] = sequence.into();
            }
            if !frame.is_null() {
                let Value::Object(fields) = &frame else { unreachable!("frames are objects") };
                // As at Discord, the data comes last.
                let [t, s, op, d] =
                    ["t", "s", "op", "d"].map(|key| fields.get(key).cloned().unwrap_or_default());
                let text = format!(r#"{{"t":{t},"s":{s},"op":{op},"d":{d}}}"#);
                if socket.send(Message::text(text)).await.is_err() {
                    break;
                }
            }
            frame = tokio::select! {
                Some(frame) = script.recv() => frame,
                message = socket.next() => {
                    let Some(Ok(message)) = message else { break };
                    let said: Value = serde_json::from_slice(message.as_payload()).unwrap_or_default();
                    heard.lock().expect("no panic").push(said.clone());
                    match said["op"].as_u64() {
                        Some(1) => json!({ "op": 11 }),
                        Some(6) => json!({ "op": 0, "t": "RESUMED", "d": {} }),
                        _ => Value::Null,
                    }
                }
            };
        }
    }
}
