//! A bot's connection to a gateway. Like a library, it parses each payload.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::{
    sync::oneshot,
    task::JoinHandle,
    time::{interval, sleep, timeout},
};
use tokio_websockets::{ClientBuilder, CloseCode, Limits, Message};
use zstd_safe::DCtx;

use crate::{Failure, recording::INTENTS, transcoder::inflate};

/// Both the simulator and the gateway ask for no more.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(10);

/// The time limit of each wait.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// When the clients have parsed each message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrivals(Arc<Mutex<Vec<Instant>>>);

impl Arrivals {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One connection of a bot.
pub(crate) struct Client {
    close: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Failure>>,
}

impl Client {
    /// Identifies, and waits for all guilds. Afterwards the client needs `pause` for each event.
    pub(crate) async fn start(
        url: &str,
        shard: [u32; 2],
        arrivals: &Arrivals,
        pause: Duration,
    ) -> Result<Self, Failure> {
        let builder = ClientBuilder::from_uri(url.parse()?).limits(Limits::unlimited());
        let (mut socket, _) = builder.connect().await?;
        let ((close, mut closes), (loaded, has_loaded)) = (oneshot::channel(), oneshot::channel());
        let (arrivals, mut loaded) = (arrivals.clone(), Some(loaded));
        let task = tokio::spawn(async move {
            let (mut inflater, mut awaited) = (DCtx::create(), 0);
            let mut heartbeats = interval(HEARTBEAT_EVERY);
            heartbeats.reset();
            loop {
                let message = tokio::select! {
                    message = socket.next() => message.ok_or("the connection has ended")??,
                    _ = heartbeats.tick() => {
                        socket.send(Message::text(r#"{"op":1,"d":null}"#)).await?;
                        continue;
                    }
                    _ = &mut closes => break,
                };
                let payload: Value = match message.as_text() {
                    Some(text) => serde_json::from_str(text)?,
                    None if message.is_binary() => {
                        serde_json::from_slice(&inflate(&mut inflater, message.as_payload())?)?
                    }
                    None => continue,
                };
                match payload["t"].as_str() {
                    None if payload["op"] == 10 => socket.send(identify(shard)).await?,
                    None if payload["op"] == 9 => return Err("the session was invalidated".into()),
                    Some("READY") => {
                        awaited = payload["d"]["guilds"].as_array().map_or(0, Vec::len)
                    }
                    Some("GUILD_CREATE" | "GUILD_DELETE") if awaited > 1 => awaited -= 1,
                    Some("GUILD_CREATE" | "GUILD_DELETE") => {
                        _ = loaded.take().map(|loaded| loaded.send(()))
                    }
                    Some("MESSAGE_CREATE") => arrivals.lock().push(Instant::now()),
                    _ => {}
                }
                if loaded.is_none() && !pause.is_zero() {
                    sleep(pause).await;
                }
            }
            socket.send(Message::close(Some(CloseCode::NORMAL_CLOSURE), "")).await?;
            while let Some(Ok(_)) = socket.next().await {}
            Ok(())
        });
        match timeout(PATIENCE, has_loaded).await.map_err(|_| "the guilds have not come")? {
            Ok(()) => Ok(Self { close, task }),
            Err(_) => Err(task.await?.err().unwrap_or_else(|| "the client has ended".into())),
        }
    }

    pub(crate) async fn close(self) -> Result<(), Failure> {
        let _ = self.close.send(());
        self.task.await?
    }
}

fn identify(shard: [u32; 2]) -> Message {
    let properties = json!({ "os": "linux" });
    let data = json!({ "token": "a.benchmark.token", "properties": properties, "shard": shard, "intents": INTENTS });
    Message::text(json!({ "op": 2, "d": data }).to_string())
}
