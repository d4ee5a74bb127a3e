//! A second client in a process of the bot, such as a dashboard's. It only follows the guilds.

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
    /// The bot's own client logs in this long after the process runs.
    pub(crate) leads_by: Duration,
    /// It logs out after this time, and does not come back.
    pub(crate) stays: Option<Duration>,
    /// Whether it crashes instead.
    pub(crate) crashes: bool,
    pub(crate) place: Place,
    /// Whether an event counts as handled when this client has got it.
    pub(crate) answers: bool,
}

/// Where a client runs, seen from the bot's own.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Place {
    #[default]
    Process,
    Thread,
    Fork,
    Program,
}

impl Place {
    /// What the scripts would add to the gateway's URL.
    pub(super) fn origin(self, bot_process: u32) -> String {
        let (process, thread, entry) = match self {
            Self::Process => (bot_process, 0, 1),
            Self::Thread => (bot_process, 1, 1),
            Self::Fork => (bot_process + 500, 0, 1),
            Self::Program => (bot_process + 500, 0, 2),
        };
        format!("&apolo_pid={process}&apolo_thread={thread}&apolo_entry={entry}")
    }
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
        let (mut socket, _) =
            timeout(HELLO_WITHIN, open(process, self.place, false, stream)).await.ok()??;
        let identify =
            json!({ "token": TOKEN, "shard": process.shard, "intents": 1 | self.intents });
        send(&mut socket, 2, identify.clone()).await?;
        let mut beats = interval(Duration::from_secs(10));
        let mut last_events = BTreeMap::new();
        let mut leaves = Box::pin(sleep(self.stays.unwrap_or(Duration::MAX)));
        loop {
            let payload = tokio::select! {
                payload = receive(&mut socket) => payload?,
                _ = beats.tick() => {
                    send(&mut socket, 1, Value::Null).await?;
                    continue;
                }
                () = &mut leaves => {
                    if self.crashes {
                        return Some(());
                    }
                    return socket.send(Message::close(Some(CloseCode::NORMAL_CLOSURE), "")).await.ok();
                }
            };
            if payload["op"] == 9 {
                last_events.clear();
                send(&mut socket, 2, identify.clone()).await?;
            } else if let Some(name) = payload["t"].as_str() {
                let event = dispatch(process, name, &payload["d"], &mut last_events);
                if let Some(number) = event.filter(|_| self.answers) {
                    process.world.events.lock().finish(number);
                }
            }
        }
    }
}

/// Returns the number of a message or a role.
fn dispatch(
    process: &Process,
    name: &str,
    data: &Value,
    last_events: &mut BTreeMap<GuildId, u64>,
) -> Option<u64> {
    let Process { world, id, second_got, .. } = process;
    record::trace(&format!("second client of process {id}: {name}"));
    second_got.lock().names.push(name.to_owned());
    if name == "READY" {
        second_got.lock().session = data["session_id"].as_str().map(str::to_owned);
    }
    let event = world.events.lock().apply(Reader::SecondClient(*id), name, data);
    let (guild, number, _) = event?;
    record::count(SECOND_CLIENTS);
    second_got.lock().events.push(number);
    let before = last_events.insert(guild, number);
    check(Condition::GuildOrder, process.has(guild) && before < Some(number), || {
        format!(
            "the second client of process {id} gets event {number} of guild {guild} after {before:?}"
        )
    });
    Some(number)
}
