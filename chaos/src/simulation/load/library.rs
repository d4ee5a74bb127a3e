//! What a Discord library does inside a process: it has one bot shard on the cluster's gateway.

use std::{collections::BTreeMap, mem, net::Ipv4Addr, time::Duration};

use apolo::{GuildId, supervisor::Signal};
use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _};
use rand::seq::IteratorRandom as _;
use serde_json::{Value, json};
use tokio::{
    io::DuplexStream,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_websockets::{ClientBuilder, CloseCode, Message, WebSocketStream};

use super::process::{Habits, Process};
use super::second_client::Place;
use crate::simulation::checks::{Condition, check, events::Reader};
use crate::simulation::discord::TOKEN;
use crate::simulation::plan::millis;
use crate::simulation::record;
use crate::simulation::system::now;
use crate::simulation::world::Phase;

/// `GUILDS` and `GUILD_MESSAGES`.
const INTENTS: u64 = 1 | 1 << 9;

/// How long a process waits for the handshake and HELLO.
pub(super) const HELLO_WITHIN: Duration = Duration::from_secs(15);

pub(crate) const BROKEN_LOADS: &str = "a connection breaks while its guilds load";

pub(super) type Socket = WebSocketStream<DuplexStream>;

/// What a process has got.
#[derive(Debug, Default)]
pub(crate) struct Received {
    pub(crate) session: Option<String>,
    pub(crate) sequence: Option<u64>,
    /// The name of each dispatch. Also "op 9", "closed", and "known role" for a change that its guild had already.
    pub(crate) names: Vec<String>,
    /// The numbers of its messages and roles.
    pub(crate) events: Vec<u64>,
    /// When it first had all its guilds.
    pub(crate) ready_at: Option<Duration>,
    /// When it last read an event.
    pub(crate) read_at: Option<Duration>,
}

pub(super) struct Library {
    process: &'static Process,
    habits: Habits,
    /// How many guilds of its READY have not come yet.
    awaited: usize,
    /// The last event of each guild in this session and on this connection.
    last_events: BTreeMap<GuildId, u64>,
    /// Its handlers and timers, which end with it.
    tasks: JoinSet<()>,
}

impl Library {
    /// Connects again and again. Returns if the code can't start.
    pub(super) async fn run(process: &'static Process) {
        let habits = *process.habits.lock();
        sleep(millis(100, 500)).await;
        if habits.is_broken {
            return;
        }
        sleep(if habits.is_stuck { Duration::MAX } else { habits.start }).await;
        let second = async {
            if let Some(client) = habits.second_client {
                client.run(process).await;
            }
        };
        let own = async {
            if let Some(client) = habits.second_client.filter(|client| !client.leads_by.is_zero()) {
                sleep(client.leads_by).await;
            }
            Self::connect(process, habits).await;
        };
        tokio::join!(own, second);
    }

    async fn connect(process: &'static Process, habits: Habits) {
        let id = process.id;
        let (awaited, last_events, tasks) = Default::default();
        let mut library = Self { process, habits, awaited, last_events, tasks };
        let address = if process.host.is_some() { 0x7f00_0001 } else { 0x0a01_0000 + id as u32 };
        loop {
            let any = || process.world.nodes.lock().keys().copied().choose(&mut rand::rng());
            let machine = process.entry.lock().or_else(any).unwrap_or_default();
            if let Some(node) = process.world.node(machine)
                && let Some(stream) = node.probe.connect(Ipv4Addr::from(address).into())
            {
                let shard = process.shard;
                record::trace(&format!("process {id} of {shard:?} connects to node{machine}"));
                *process.connected_to.lock() = Some(machine);
                // What the node has written before its end can still be read.
                let reset = async {
                    node.ended.cancelled().await;
                    sleep(millis(1, 1)).await;
                };
                tokio::select! {
                    _ = library.talk(stream) => {}
                    () = reset => {}
                    () = process.cut.notified() => {}
                }
                *process.connected_to.lock() = None;
                library.note("closed");
            }
            sleep(millis(200, 2_000)).await;
        }
    }

    /// Returns when the connection has ended, or a heartbeat was not answered.
    async fn talk(&mut self, stream: DuplexStream) -> Option<()> {
        let opening = open(self.process, Place::Process, !self.prepared_in().is_zero(), stream);
        let (mut socket, hello) = timeout(HELLO_WITHIN, opening).await.ok()??;
        let beat_every = Duration::from_millis(hello["heartbeat_interval"].as_u64()?);
        let mut owes_report = hello["awaits_ready"] == true;
        self.log_in(&mut socket).await?;
        let mut beat_at = Instant::now() + beat_every;
        let mut is_answered = true;
        loop {
            let payload = tokio::select! {
                payload = receive(&mut socket) => payload?,
                () = sleep_until(beat_at) => {
                    mem::take(&mut is_answered).then_some(())?;
                    beat_at = Instant::now() + beat_every;
                    send(&mut socket, 1, Value::Null).await?;
                    continue;
                }
                () = sleep(self.prepared_in()), if owes_report => {
                    owes_report = false;
                    send(&mut socket, 100, Value::Null).await?;
                    continue;
                }
                () = self.process.quit.notified() => {
                    socket.send(Message::close(Some(CloseCode::NORMAL_CLOSURE), "")).await.ok()?;
                    self.process.end(Signal::TERM);
                    return None;
                }
            };
            match payload["op"].as_u64()? {
                0 => self.dispatch(&payload).await?,
                7 => return None,
                9 => {
                    self.note("op 9");
                    self.process.got.lock().session = None;
                    self.log_in(&mut socket).await?;
                }
                11 => is_answered = true,
                _ => {}
            }
        }
    }

    /// The time until its ready listener ends.
    fn prepared_in(&self) -> Duration {
        let ready_at = self.process.got.lock().ready_at.unwrap_or(Duration::MAX);
        self.habits.prepares.map_or(Duration::ZERO, |duration| {
            ready_at.saturating_add(duration).saturating_sub(now())
        })
    }

    async fn log_in(&mut self, socket: &mut Socket) -> Option<()> {
        self.last_events.clear();
        let (op, data) = match &*self.process.got.lock() {
            Received { session: Some(id), sequence, .. } => {
                (6, json!({ "token": TOKEN, "session_id": id, "seq": sequence }))
            }
            _ => {
                let shard = self.process.shard;
                let properties = json!({ "browser": "Eris" });
                (
                    2,
                    json!({ "token": TOKEN, "shard": shard, "intents": INTENTS, "properties": properties }),
                )
            }
        };
        send(socket, op, data).await
    }

    /// `None` if the connection breaks.
    async fn dispatch(&mut self, payload: &Value) -> Option<()> {
        let process = self.process;
        let name = payload["t"].as_str()?;
        let data = &payload["d"];
        let world = process.world;
        let reader = Reader::Process(process.id);
        process.got.lock().sequence = payload["s"].as_u64();
        self.note(name);
        if name == "READY" {
            process.got.lock().session = data["session_id"].as_str().map(str::to_owned);
            self.awaited = data["guilds"].as_array()?.len();
            world.events.lock().caches.remove(&reader);
        }
        let event = world.events.lock().apply(reader, name, data);
        if let Some((guild, number, is_known)) = event {
            is_known.then(|| self.note("known role"));
            self.handle(guild, number, name == "GUILD_ROLE_CREATE" && !is_known);
        } else if name == "GUILD_CREATE" {
            if world.phase() <= Phase::Faults && rand::random_bool(self.habits.breaks) {
                record::count(BROKEN_LOADS);
                process.allow_repeats();
                return None;
            }
            if !self.habits.guild.is_zero() {
                sleep(self.habits.guild).await;
            }
            self.awaited = self.awaited.saturating_sub(1);
        }
        if self.awaited == 0 && process.got.lock().ready_at.is_none() {
            process.got.lock().ready_at = Some(now());
            self.later(self.habits.crashes_after, || process.crash());
            self.later(self.habits.hangs_after, || process.hang());
        }
        Some(())
    }

    fn handle(&mut self, guild: GuildId, number: u64, is_new_role: bool) {
        let Process { world, id, got, .. } = self.process;
        let ready_at = got.lock().ready_at;
        // An old process gets the changes that its failed successor has handled.
        if !(is_new_role && world.events.lock().may_be_missed(number, ready_at)) {
            world.events.lock().deliver(number, Reader::Process(*id));
        }
        let is_heard = !self.habits.ignores || self.prepared_in().is_zero();
        if world.events.lock().fatal == Some(number) {
            self.process.crash();
        } else if is_heard {
            self.later(Some(self.habits.handler), move || world.events.lock().finish(number));
        }
        got.lock().read_at = Some(now());
        got.lock().events.push(number);
        self.process.save_file();
        let before = self.last_events.insert(guild, number);
        check(Condition::GuildOrder, self.process.has(guild) && before < Some(number), || {
            format!("process {id} gets event {number} of guild {guild} after {before:?}")
        });
    }

    fn later(&mut self, after: Option<Duration>, act: impl FnOnce() + Send + 'static) {
        match after {
            Some(Duration::ZERO) => act(),
            Some(span) => drop(self.tasks.spawn(sleep(span).map(|()| act()))),
            None => {}
        }
    }

    fn note(&self, name: &str) {
        record::trace(&format!("process {}: {name}", self.process.id));
        self.process.got.lock().names.push(name.to_owned());
    }
}

/// Returns the WebSocket, and the data of its HELLO.
pub(super) async fn open(
    process: &Process,
    place: Place,
    is_starting: bool,
    stream: DuplexStream,
) -> Option<(Socket, Value)> {
    let child = process.id as u32 * 1_000 + *process.child.lock();
    let managed = if process.habits.lock().has_manager { "&apolo_managed=1" } else { "" };
    let start =
        process.host.map(|(_, id)| format!("&apolo_start={id}{}{managed}", place.origin(child)));
    let starting = if is_starting { "&apolo_starting=1" } else { "" };
    let url = format!("ws://node.invalid/?v=10{starting}{}", start.unwrap_or_default());
    let (mut socket, _) = ClientBuilder::new().uri(&url).ok()?.connect_on(stream).await.ok()?;
    let hello = receive(&mut socket).await?["d"].take();
    Some((socket, hello))
}

/// The next payload. Pings are answered on the way.
pub(super) async fn receive(socket: &mut Socket) -> Option<Value> {
    loop {
        if let Some(text) = socket.next().await?.ok()?.as_text() {
            return serde_json::from_str(text).ok();
        }
    }
}

pub(super) async fn send(socket: &mut Socket, op: u8, data: Value) -> Option<()> {
    socket.send(Message::text(json!({ "op": op, "d": data }).to_string())).await.ok()
}
