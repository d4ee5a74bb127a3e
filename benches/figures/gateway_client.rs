//! A bot's connection to a gateway. Like a library, it parses each payload.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use harness::bot::{Connection, Session, identify};
use serde_json::{Value, json};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};
use zstd_safe::DCtx;

use crate::{Failure, recording::INTENTS, transcoder::inflate};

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
        let mut connection = Connection::open(url).await?;
        let session =
            Session::new(identify("a.benchmark.token", INTENTS, &json!({ "shard": shard })));
        let (close, closes) = oneshot::channel();
        let (awaited, mut missing) = watch::channel(None);
        let arrivals = arrivals.clone();
        let task = tokio::spawn(async move {
            tokio::select! {
                read = read(&mut connection, session, awaited, arrivals, pause) => read?,
                _ = closes => {}
            }
            Ok(connection.close().await?)
        });
        let has_all = timeout(PATIENCE, missing.wait_for(|count| *count == Some(0)))
            .await
            .map(|result| result.is_ok());
        match has_all {
            Err(_) => Err(match *missing.borrow() {
                Some(count) => {
                    format!("{count} guilds of bot shard {shard:?} have not come").into()
                }
                None => format!("bot shard {shard:?} has got no READY").into(),
            }),
            Ok(true) => Ok(Self { close, task }),
            Ok(false) => Err(task.await?.err().unwrap_or_else(|| "the client has ended".into())),
        }
    }

    pub(crate) async fn close(self) -> Result<(), Failure> {
        let _ = self.close.send(());
        self.task.await?
    }
}

/// Reads until the connection fails. `awaited` counts the guilds that READY has named, and that have not come yet.
async fn read(
    connection: &mut Connection,
    mut session: Session,
    awaited: watch::Sender<Option<usize>>,
    arrivals: Arrivals,
    pause: Duration,
) -> Result<(), Failure> {
    let mut inflater = DCtx::create();
    loop {
        let frame = connection.frame().await?;
        let payload: Value = match frame.as_text() {
            Some(text) => serde_json::from_str(text)?,
            None if frame.is_binary() => {
                serde_json::from_slice(&inflate(&mut inflater, frame.as_payload())?)?
            }
            None => continue,
        };
        match payload["t"].as_str() {
            None => _ = session.follow(connection, &payload.to_string()).await?,
            Some("READY") => _ = awaited.send(payload["d"]["guilds"].as_array().map(Vec::len)),
            Some("GUILD_CREATE" | "GUILD_DELETE") => {
                awaited.send_if_modified(|left| {
                    *left = left.map(|count| count.saturating_sub(1));
                    *left == Some(0)
                });
            }
            Some("MESSAGE_CREATE") => arrivals.lock().push(Instant::now()),
            _ => {}
        }
        if !pause.is_zero() && *awaited.borrow() == Some(0) {
            sleep(pause).await;
        }
    }
}
