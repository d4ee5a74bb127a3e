//! The processes of a bot on the cluster's gateway. Each has one bot shard, and behaves as a library does.

use std::{
    collections::BTreeMap,
    mem,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use apolo::GuildId;
use futures_util::{SinkExt as _, StreamExt as _};
use rand::seq::IteratorRandom as _;
use serde_json::{Value, json};
use tokio::{
    io::DuplexStream,
    runtime::Handle,
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tokio_websockets::{ClientBuilder, Message, WebSocketStream};

use crate::simulation::checks::{Condition, check, events::Reader};
use crate::simulation::discord::TOKEN;
use crate::simulation::plan::{BotKind, millis};
use crate::simulation::record;
use crate::simulation::system::now;
use crate::simulation::world::World;

/// `GUILDS` and `GUILD_MESSAGES`.
const INTENTS: u64 = 1 | 1 << 9;

/// How long a process waits for the handshake and HELLO.
const HELLO_WITHIN: Duration = Duration::from_secs(15);

/// An event that a process has read this recently may come again if the process ends.
const UNCONFIRMED_FOR: Duration = Duration::from_secs(2);

/// How long a process is kept for its successor's READY. After a failed deploy, that waits until the process is stopped.
const DEPLOY_WITHIN: Duration = Duration::from_secs(15);

type Socket = WebSocketStream<DuplexStream>;

/// Starts, replaces and kills the processes, as an orchestrator would.
#[derive(Debug)]
pub(crate) struct Fleet {
    world: &'static World,
    runtime: Handle,
    bot_shards: Vec<BotShard>,
    started: u32,
}

#[derive(Debug, Default)]
struct BotShard {
    /// Its newest process, and what kills that.
    newest: (u32, CancellationToken),
    /// The newest process that has had a READY. Older ones are then stopped.
    ready: watch::Sender<u32>,
    /// Cancelled when the next process is started.
    has_successor: CancellationToken,
}

impl Fleet {
    pub(crate) fn start(world: &'static World, runtime: Handle) -> Self {
        let count =
            if let BotKind::Processes { bot_shards } = world.plan.bot { bot_shards } else { 0 };
        let bot_shards = (0..count).map(|_| BotShard::default()).collect();
        let mut fleet = Self { world, runtime, bot_shards, started: 0 };
        (0..count as usize).for_each(|index| fleet.start_process(index, Duration::ZERO));
        fleet
    }

    pub(crate) fn deploy(&mut self) {
        self.start_process(rand::random_range(0..self.bot_shards.len()), Duration::ZERO);
    }

    pub(crate) fn crash(&mut self, down_for: Duration) {
        let index = rand::random_range(0..self.bot_shards.len());
        self.bot_shards[index].newest.1.cancel();
        self.start_process(index, down_for);
    }

    /// The process that should have a guild.
    pub(crate) fn reader_of(&self, guild: GuildId) -> Option<Reader> {
        let index = (guild.0 >> 22).checked_rem(self.bot_shards.len() as u64)?;
        Some(Reader::Process(self.bot_shards[index as usize].newest.0))
    }

    fn start_process(&mut self, index: usize, after: Duration) {
        self.started += 1;
        let (id, killed) = (self.started, CancellationToken::new());
        let mut process = Process {
            world: self.world,
            id,
            shard: [index as u64, self.bot_shards.len() as u64],
            ready: self.bot_shards[index].ready.clone(),
            session: None,
            sequence: None,
            read_at: None,
        };
        self.bot_shards[index].newest = (id, killed.clone());
        let mut ready = process.ready.subscribe();
        let has_successor = CancellationToken::new();
        mem::replace(&mut self.bot_shards[index].has_successor, has_successor.clone()).cancel();
        let replaced = async move {
            has_successor.cancelled().await;
            let _ = timeout(DEPLOY_WITHIN, ready.wait_for(|newest| *newest > id)).await.map(drop);
            sleep(millis(3_000, 6_000)).await;
        };
        self.runtime.spawn(async move {
            tokio::select! {
                () = killed.cancelled() => {}
                () = replaced => {}
                () = process.run(after) => {}
            }
            record::trace(&format!("process {id} ends"));
            if process.read_at.is_some_and(|at| now() < at + UNCONFIRMED_FOR) {
                process.world.events.lock().allow_repeats(now());
            }
        });
    }
}

struct Process {
    world: &'static World,
    id: u32,
    shard: [u64; 2],
    ready: watch::Sender<u32>,
    session: Option<Value>,
    sequence: Option<u64>,
    /// When it last read an event.
    read_at: Option<Duration>,
}

impl Process {
    /// Connects to any node, again and again.
    async fn run(&mut self, after: Duration) {
        sleep(after).await;
        loop {
            let chosen = self.world.nodes.lock().clone().into_iter().choose(&mut rand::rng());
            let address = IpAddr::from(Ipv4Addr::from(0x0a01_0000 + self.id));
            if let Some((machine, node)) = chosen
                && let Some(stream) = node.probe.connect(address)
            {
                let (id, shard) = (self.id, self.shard);
                record::trace(&format!(
                    "process {id} of bot shard {shard:?} connects to node{machine}"
                ));
                // What the node has written before its end can still be read.
                let reset = async {
                    node.ended.cancelled().await;
                    sleep(millis(1, 1)).await;
                };
                tokio::select! {
                    _ = self.talk(stream) => {}
                    () = reset => {}
                }
                record::trace(&format!("process {id} has lost its connection"));
            }
            sleep(millis(200, 2_000)).await;
        }
    }

    /// Returns when the connection has ended, or a heartbeat was not answered.
    async fn talk(&mut self, stream: DuplexStream) -> Option<()> {
        let (mut socket, beat_every) = timeout(HELLO_WITHIN, open(stream)).await.ok()??;
        self.log_in(&mut socket).await?;
        let (mut beat_at, mut is_answered) = (Instant::now() + beat_every, true);
        let mut last_events = BTreeMap::new();
        loop {
            let payload = tokio::select! {
                payload = receive(&mut socket) => payload?,
                () = sleep_until(beat_at) => {
                    mem::take(&mut is_answered).then_some(())?;
                    beat_at += beat_every;
                    send(&mut socket, 1, json!(self.sequence)).await?;
                    continue;
                }
            };
            match payload["op"].as_u64()? {
                0 => self.dispatch(&payload, &mut last_events),
                7 => return None,
                9 => {
                    record::trace(&format!("process {} must identify again", self.id));
                    (self.session, self.sequence) = (None, None);
                    last_events.clear();
                    self.log_in(&mut socket).await?;
                }
                11 => is_answered = true,
                _ => {}
            }
        }
    }

    async fn log_in(&self, socket: &mut Socket) -> Option<()> {
        let (op, data) = match &self.session {
            Some(id) => (6, json!({ "token": TOKEN, "session_id": id, "seq": self.sequence })),
            None => (2, json!({ "token": TOKEN, "shard": self.shard, "intents": INTENTS })),
        };
        send(socket, op, data).await
    }

    /// `last_events` has the last event of each guild in this session and on this connection.
    fn dispatch(&mut self, payload: &Value, last_events: &mut BTreeMap<GuildId, u64>) {
        let (reader, name) = (Reader::Process(self.id), payload["t"].as_str().unwrap_or_default());
        let mut events = self.world.events.lock();
        self.sequence = payload["s"].as_u64();
        if name == "READY" {
            record::trace(&format!("process {} is ready", self.id));
            self.session = Some(payload["d"]["session_id"].clone());
            self.ready.send_modify(|newest| *newest = self.id.max(*newest));
            events.caches.remove(&reader);
        }
        let Some((guild, number)) = events.apply(reader, name, &payload["d"]) else { return };
        events.deliver(number, reader);
        events.finish(number);
        self.read_at = Some(now());
        let before = last_events.insert(guild, number);
        let is_own = (guild.0 >> 22) % self.shard[1] == self.shard[0];
        check(Condition::GuildOrder, is_own && before < Some(number), || {
            format!("{reader:?} gets event {number} of guild {guild} after {before:?}")
        });
    }
}

/// Returns the WebSocket after HELLO, and the time between two heartbeats.
async fn open(stream: DuplexStream) -> Option<(Socket, Duration)> {
    let client = ClientBuilder::new().uri("ws://node.invalid/?v=10&encoding=json").ok()?;
    let (mut socket, _) = client.connect_on(stream).await.ok()?;
    let every_ms = receive(&mut socket).await?["d"]["heartbeat_interval"].as_u64()?;
    Some((socket, Duration::from_millis(every_ms)))
}

/// The next payload. Pings are answered on the way.
async fn receive(socket: &mut Socket) -> Option<Value> {
    loop {
        if let Some(text) = socket.next().await?.ok()?.as_text() {
            return serde_json::from_str(text).ok();
        }
    }
}

async fn send(socket: &mut Socket, op: u8, data: Value) -> Option<()> {
    socket.send(Message::text(json!({ "op": op, "d": data }).to_string())).await.ok()
}
