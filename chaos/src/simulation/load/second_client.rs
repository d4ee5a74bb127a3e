//! A second client in a process of the bot, such as a dashboard's. It has fewer intents, and only follows the guilds.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use apolo::GuildId;
use futures_util::SinkExt as _;
use serde_json::{Value, json};
use tokio::{
    io::DuplexStream,
    time::{interval, sleep, timeout},
};
use tokio_websockets::{CloseCode, Message};

use super::library::{HELLO_WITHIN, open, receive, send};
use super::process::Process;
use crate::simulation::checks::{Condition, check, events::Reader};
use crate::simulation::discord::TOKEN;
use crate::simulation::plan::millis;
use crate::simulation::record;

pub(crate) const SECOND_CLIENTS: &str = "a second client gets an event";

/// When a second client logs in, and what it does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SecondClient {
    /// Its intents besides `GUILDS`.
    pub(crate) intents: u64,
    /// It logs in this long after the bot's own client has first got all guilds, or else as soon as the process runs.
    pub(crate) after_ready: Option<Duration>,
    /// It logs out after this time, and does not come back.
    pub(crate) stays: Option<Duration>,
}

impl SecondClient {
    /// Connects again and again.
    pub(super) async fn run(self, process: &'static Process) -> Option<()> {
        while self.after_ready.is_some() && process.got.lock().ready_at.is_none() {
            sleep(millis(50, 50)).await;
        }
        sleep(self.after_ready.unwrap_or_default()).await;
        loop {
            if let Some(node) = process.world.node(process.machine()?)
                && let Some(stream) = node.probe.connect(Ipv4Addr::LOCALHOST.into())
                && node.ended.run_until_cancelled(self.talk(process, stream)).await
                    == Some(Some(()))
            {
                return Some(());
            }
            sleep(millis(200, 2_000)).await;
        }
    }

    /// `None` if the connection breaks.
    async fn talk(self, process: &'static Process, stream: DuplexStream) -> Option<()> {
        let (mut socket, _) = timeout(HELLO_WITHIN, open(process, false, stream)).await.ok()??;
        let identify =
            json!({ "token": TOKEN, "shard": process.shard, "intents": 1 | self.intents });
        send(&mut socket, 2, identify.clone()).await?;
        let (mut beats, mut last_events) = (interval(Duration::from_secs(10)), BTreeMap::new());
        let mut leaves = Box::pin(sleep(self.stays.unwrap_or(Duration::MAX)));
        loop {
            let payload = tokio::select! {
                payload = receive(&mut socket) => payload?,
                _ = beats.tick() => {
                    send(&mut socket, 1, Value::Null).await?;
                    continue;
                }
                () = &mut leaves => {
                    return socket.send(Message::close(Some(CloseCode::NORMAL_CLOSURE), "")).await.ok();
                }
            };
            if payload["op"] == 9 {
                last_events.clear();
                send(&mut socket, 2, identify.clone()).await?;
            } else if let Some(name) = payload["t"].as_str() {
                dispatch(process, name, &payload["d"], &mut last_events);
            }
        }
    }
}

fn dispatch(process: &Process, name: &str, data: &Value, last_events: &mut BTreeMap<GuildId, u64>) {
    let Process { world, id, second_got, .. } = process;
    record::trace(&format!("second client of process {id}: {name}"));
    second_got.lock().names.push(name.to_owned());
    let event = world.events.lock().apply(Reader::SecondClient(*id), name, data);
    let Some((guild, number, _)) = event else { return };
    record::count(SECOND_CLIENTS);
    second_got.lock().events.push(number);
    let before = last_events.insert(guild, number);
    check(Condition::GuildOrder, process.has(guild) && before < Some(number), || {
        format!(
            "the second client of process {id} gets event {number} of guild {guild} after {before:?}"
        )
    });
}
