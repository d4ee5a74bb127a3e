//! One connection of a bot's process. It reads in the background, and records what it gets.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use apolo::GuildId;
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    DEADLINE,
    bot::{self, BROKEN, Closed, Connection},
    nodes::TOKEN,
};

/// `GUILDS`, `GUILD_VOICE_STATES` and `GUILD_MESSAGES`.
pub const INTENTS: u64 = 1 | 1 << 7 | 1 << 9;

/// The gateway asks for no more.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(10);

/// What a process has got.
#[derive(Clone, Debug, Default)]
pub struct Got {
    pub sequence: u64,
    pub session: String,
    /// The guilds that the last READY has named.
    pub named: BTreeSet<GuildId>,
    /// Its cache: each guild with the ids of its roles, or `None` while it is unavailable.
    pub guilds: BTreeMap<GuildId, Option<BTreeSet<String>>>,
    pub messages: Vec<String>,
    /// When each of them has arrived.
    pub arrivals: Vec<Instant>,
    /// The channel in each VOICE_STATE_UPDATE.
    pub voice_channels: Vec<Value>,
    /// How often it has got each event. `join`, `leave` and `outage` are what a library would report, `repeated role` is
    /// a change that its cache had already, and `op 9` ends a session.
    counts: BTreeMap<String, usize>,
    /// The names of the events, in order.
    pub order: Vec<String>,
    /// The data of the last event.
    pub last: Value,
    /// The code with which the connection has ended.
    pub closed: Option<u16>,
}

enum Order {
    Say(Value),
    Close,
    Reads(bool),
    HangsAfter(&'static str),
}

/// Dropping it has the effect of `kill -9`.
pub struct Process {
    got: watch::Receiver<Got>,
    orders: mpsc::UnboundedSender<Order>,
    task: AbortOnDropHandle<()>,
}

impl Process {
    /// Identifies, waits for READY and all guilds, and answers the ping after them. So it may hang from now on.
    pub async fn start(address: SocketAddr, shard: [u32; 2]) -> Self {
        let process = Self::identify(address, shard).await;
        process.ready().await;
        let answers = process.count("op 11");
        process.say(&json!({ "op": 1, "d": null }));
        let is_answered = |got: &Got| got.count("op 11") > answers || got.closed.is_some();
        process.until("the answer to a heartbeat", is_answered).await;
        process
    }

    pub async fn identify(address: SocketAddr, shard: [u32; 2]) -> Self {
        Self::identify_with(address, &json!({ "shard": shard })).await
    }

    /// Identifies with these fields, besides the usual ones.
    pub async fn identify_with(address: SocketAddr, fields: &Value) -> Self {
        Self::identify_at(&bot::url(address), fields).await
    }

    /// The same at a URL, which may have further parameters.
    pub async fn identify_at(url: &str, fields: &Value) -> Self {
        let process = Self::connect(url, Got::default()).await;
        let mut identify = bot::identify(TOKEN, INTENTS, fields);
        // Like that library, the process tells an outage from a leave.
        if fields.get("properties").is_none() {
            identify["d"]["properties"]["browser"] = json!("Eris");
        }
        process.say(&identify);
        process
    }

    /// Cuts the connection, and resumes the session with a new one. Keeps all that the process has got.
    pub async fn resume(self, address: SocketAddr) -> Self {
        self.resume_with(address, TOKEN).await
    }

    pub async fn resume_with(mut self, address: SocketAddr, token: &str) -> Self {
        self.kill().await;
        let got = Got { closed: None, ..self.got().clone() };
        let resume = bot::resume(token, &got.session, got.sequence);
        let answers = got.count("RESUMED") + got.count("op 9");
        let process = Self::connect(&bot::url(address), got).await;
        process.say(&resume);
        process
            .until("an answer to RESUME", |got| got.count("RESUMED") + got.count("op 9") > answers)
            .await;
        process
    }

    async fn connect(url: &str, got: Got) -> Self {
        // As libraries do: a balancer may lead to a node that is just being killed.
        let connected = async {
            loop {
                match Connection::open(url).await {
                    Err(tokio_websockets::Error::Io(_)) => sleep(Duration::from_millis(20)).await,
                    connected => return connected,
                }
            }
        };
        let mut connection =
            timeout(DEADLINE, connected).await.expect("an answer").expect("it is let in");
        let (record, got) = watch::channel(got);
        let (orders, mut ordered) = mpsc::unbounded_channel();
        connection.beat(Duration::ZERO, HEARTBEAT_EVERY);
        let task = tokio::spawn(async move {
            let mut reads = true;
            let mut hangs_after = None;
            let Closed(code) = loop {
                tokio::select! {
                    biased;
                    order = ordered.recv() => match order {
                        Some(Order::Say(payload)) => _ = connection.say(&payload).await,
                        Some(Order::Close) => _ = connection.say_goodbye().await,
                        Some(Order::Reads(is_reading)) => reads = is_reading,
                        Some(Order::HangsAfter(event)) => hangs_after = Some(event),
                        None => break BROKEN,
                    },
                    frame = connection.frame(), if reads => match frame.as_ref().map(|frame| frame.as_text()) {
                        Ok(Some(text)) => record.send_modify(|got| drop(got.take(text))),
                        Ok(None) => {}
                        Err(closed) => break *closed,
                    },
                }
                reads &= hangs_after.take_if(|event| record.borrow().count(event) > 0).is_none();
            };
            record.send_modify(|got| got.closed = Some(code));
        });
        Self { got, orders, task: AbortOnDropHandle::new(task) }
    }

    pub fn got(&self) -> watch::Ref<'_, Got> {
        self.got.borrow()
    }

    pub fn count(&self, name: &str) -> usize {
        self.got().count(name)
    }

    pub async fn until(&self, what: &str, is_so: impl Fn(&Got) -> bool) {
        let mut got = self.got.clone();
        let came = timeout(DEADLINE, got.wait_for(is_so)).await.map(|got| got.is_ok());
        let Got { closed, counts, .. } = &*self.got();
        assert_eq!(came, Ok(true), "never came: {what}; closed with {closed:?}, after {counts:?}");
    }

    /// Waits for READY and all guilds that it names.
    pub async fn ready(&self) {
        self.until("READY and all guilds", Got::is_ready).await;
    }

    pub async fn closed(&self) -> u16 {
        self.until("the end", |got| got.closed.is_some()).await;
        self.got().closed.unwrap_or_default()
    }

    pub fn say(&self, payload: &Value) {
        let _ = self.orders.send(Order::Say(payload.clone()));
    }

    /// Lets the process hang, or go on.
    pub fn reads(&self, reads: bool) {
        let _ = self.orders.send(Order::Reads(reads));
    }

    /// Lets the process hang as soon as it has got this event.
    pub fn hangs_after(&self, event: &'static str) {
        let _ = self.orders.send(Order::HangsAfter(event));
    }

    /// Ends the session in an orderly way.
    pub async fn close(&self) {
        let _ = self.orders.send(Order::Close);
        self.closed().await;
    }

    /// Cuts the connection.
    pub async fn kill(&mut self) {
        self.task.abort();
        while self.got.changed().await.is_ok() {}
    }
}

impl Got {
    pub fn count(&self, name: &str) -> usize {
        self.counts.get(name).copied().unwrap_or_default()
    }

    /// Whether it has READY, and all guilds that READY names.
    pub fn is_ready(&self) -> bool {
        self.count("READY") > 0 && self.guilds.values().all(Option::is_some)
    }

    /// Parses and records a payload. Checks that the sequences of events have no gap.
    pub fn take(&mut self, text: &str) -> Value {
        let payload = serde_json::from_str(text).expect("JSON");
        self.record(&payload);
        payload
    }

    fn note(&mut self, name: &str) {
        *self.counts.entry(name.to_owned()).or_default() += 1;
    }

    fn record(&mut self, payload: &Value) {
        let data = &payload["d"];
        let Some(name) = payload["t"].as_str() else {
            return self.note(&format!("op {}", payload["op"]));
        };
        let is_new_session = name == "READY" && data["session_id"] != *self.session;
        self.sequence = if is_new_session { 1 } else { self.sequence + 1 };
        assert_eq!(payload["s"], self.sequence, "{payload}");
        self.note(name);
        self.order.push(name.to_owned());
        self.last.clone_from(data);
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let guild = |value: &Value| GuildId(text(value).parse().expect("an id"));
        match (name, data["unavailable"].as_bool()) {
            ("READY", _) => {
                self.session = text(&data["session_id"]);
                self.named = data["guilds"]
                    .as_array()
                    .expect("a list")
                    .iter()
                    .map(|listed| guild(&listed["id"]))
                    .collect();
                self.guilds = self.named.iter().map(|guild| (*guild, None)).collect();
            }
            ("GUILD_CREATE", unavailable) => {
                let roles = data["roles"]
                    .as_array()
                    .map(|roles| roles.iter().map(|role| text(&role["id"])).collect());
                // Libraries report a join unless they know the guild as unavailable, and it has the field.
                if self.guilds.insert(guild(&data["id"]), roles) != Some(None)
                    || unavailable.is_none()
                {
                    self.note("join");
                }
            }
            ("GUILD_DELETE", Some(true)) => {
                self.guilds.insert(guild(&data["id"]), None);
                self.note("outage");
            }
            ("GUILD_DELETE", _) => {
                self.guilds.remove(&guild(&data["id"]));
                self.note("leave");
            }
            ("GUILD_ROLE_CREATE" | "GUILD_ROLE_DELETE", _) => {
                let roles = self.guilds.get_mut(&guild(&data["guild_id"])).and_then(Option::as_mut);
                let is_new = roles.is_none_or(|roles| match data["role_id"].as_str() {
                    Some(role) => roles.remove(role),
                    None => roles.insert(text(&data["role"]["id"])),
                });
                if !is_new {
                    self.note("repeated role");
                }
            }
            ("VOICE_STATE_UPDATE", _) => self.voice_channels.push(data["channel_id"].clone()),
            ("MESSAGE_CREATE", _) => {
                self.messages.push(text(&data["id"]));
                self.arrivals.push(Instant::now());
            }
            _ => {}
        }
    }
}

impl crate::nodes::Nodes {
    /// Waits until the process has exactly its bot shard's guilds, each with the roles that it has at Discord.
    pub async fn is_known_to(&self, process: &Process, [index, total]: [u32; 2]) {
        let roles = |guild| {
            let guild = self.discord.guild(guild).expect("the bot is in it");
            let roles = guild["roles"].as_array().expect("a list").iter();
            Some(roles.map(|role| role["id"].as_str().expect("an id").to_owned()).collect())
        };
        let own = self
            .guilds()
            .into_iter()
            .filter(|guild| (guild.0 >> 22) % u64::from(total) == u64::from(index));
        let real: BTreeMap<_, _> = own.map(|guild| (guild, roles(guild))).collect();
        process.until("its cache is right", |got| got.guilds == real).await;
    }
}
