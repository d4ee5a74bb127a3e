//! A small Discord: guilds with roles, sessions that can be resumed, and identify buckets.
//!
//! Each event is a message or a new role, and has a number that is unique in the run. It goes to every session of its
//! guild's shard, with any total. Roles are only added, so a copy of a guild that has missed an event differs for good.

pub(crate) mod members;
mod replay;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use apolo::{
    GuildId, ShardId,
    hooks::{DiscordFrame, DiscordSocket},
    model::ShardSet,
};
use rand::seq::IteratorRandom as _;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::buffer::{Buffer, BufferRules, Named};
use super::checks::{Condition, check};
use super::plan::{Load, Plan, millis};
use super::record;
use super::system::now;
use super::troubles::Trouble;
use super::world::World;
use members::MemberHistory;

/// Nothing is ever sent there, because the hooks answer first.
pub(crate) const API: &str = "http://discord.invalid/api/v10";
const GATEWAY: &str = "ws://discord.invalid";
pub(crate) const TOKEN: &str = "simulated";
const BOT_ID: &str = "7";

const IDENTIFIES_A_DAY: u32 = 1_000;
const BUCKET_PERIOD: Duration = Duration::from_secs(5);

/// A shard that keeps losing its sessions waits for minutes on purpose.
const LOST_SESSIONS_MAX: usize = 3;

/// How long a session lives without a heartbeat, in the runs in which sessions expire.
pub(crate) const SESSION_LIFE: Duration = Duration::from_secs(60);

pub(crate) const REFUSED_RESUMES: &str = "a RESUME is refused beside an open socket";

/// The size of a guild for a process that reads slowly. Its guilds together are more than a node writes ahead.
const LARGE_GUILD_BYTES: usize = 16 * 1024;

/// The part of the events that are new roles.
const ROLE_SHARE: f64 = 0.2;

/// The part of the events that change members, in the runs that have them.
const MEMBER_SHARE: f64 = 0.4;

/// The role ids of each guild.
pub(crate) type GuildRoles = BTreeMap<GuildId, BTreeSet<u64>>;

/// How a machine fails to reach the gateway.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Outage {
    /// Its connections end at once.
    Refused,
    /// Its connections pass nothing on, and break when the outage ends.
    Dropped,
}

#[derive(Debug)]
pub(crate) struct Discord {
    shards: u32,
    buckets: u32,
    /// How many of the day's identifies other programs have used.
    pub(crate) foreign_identifies: u32,
    pub(crate) events_per_second: f64,
    /// The text of each message, and the description of each guild.
    pub(crate) content: String,
    description: String,
    /// The members of the first guild, as JSON without the brackets.
    pub(crate) members: String,
    changes_members: bool,
    pub(crate) member_history: MemberHistory,
    pub(crate) guilds: GuildRoles,
    /// A session's id is its position.
    pub(crate) sessions: Vec<Session>,
    connections: BTreeMap<u64, Connection>,
    pub(crate) connections_opened: u64,
    /// By machine.
    outages: BTreeMap<usize, Outage>,
    refuses_second_socket: bool,
    pub(crate) buffers: BufferRules,
    /// Whether it has ever sent op 1.
    has_asked: bool,
    /// The events that a replay has left out.
    pub(crate) omitted: BTreeSet<u64>,
    expires_sessions: bool,
    lost_sessions: usize,
    /// When each bucket was last used.
    identified_at: BTreeMap<u32, Duration>,
    pub(crate) events: u64,
    /// The time of each event. Its number is its position plus one.
    pub(crate) happened_at: Vec<Duration>,
    /// The guild of each event, in the same order.
    pub(crate) happened_in: Vec<GuildId>,
    next_event_at: Duration,
    /// A session in whose guilds nothing happens, and until when.
    quiet: Option<(usize, Duration)>,
    /// The sessions from before the last resharding did not have all events up to this one.
    pub(crate) owed_after: u64,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) shard: ShardId,
    total: u32,
    /// The set of shards that it belongs to, as its node knew when it identified.
    set: ShardSet,
    /// The last event before it began.
    pub(crate) began_after: u64,
    /// The sequence number of each is its position plus one.
    pub(crate) dispatches: Vec<Dispatch>,
    pub(crate) buffer: Buffer,
    /// The most events that one replay has left out, if a node can notice that.
    pub(crate) omitted_max: usize,
    pub(crate) connection: Option<u64>,
    /// When its shard has last sent anything.
    heard_at: Duration,
    /// Whether it cannot be resumed. After a refused RESUME, its old socket still gets events.
    pub(crate) has_ended: bool,
}

#[derive(Debug)]
pub(crate) struct Dispatch {
    /// `None` for READY and RESUMED, which a RESUME does not bring again.
    json: Option<String>,
    /// The number of a message or a role.
    pub(crate) event: Option<u64>,
    /// How often members have changed up to here, in all guilds.
    member_changes: usize,
}

#[derive(Debug)]
struct Connection {
    machine: usize,
    latency: Duration,
    set: ShardSet,
    /// Until then it passes nothing on, and then it breaks.
    silent_until: Option<Duration>,
    named: Named,
    /// Whether its op 1 has no answer yet.
    awaits_heartbeat: bool,
    shard: mpsc::UnboundedSender<DiscordFrame>,
    /// The frames on their way, each with the time at which it arrives.
    to_shard: VecDeque<(Duration, DiscordFrame)>,
    to_discord: VecDeque<(Duration, DiscordFrame)>,
}

#[derive(Debug, Default, Deserialize)]
struct Login {
    shard: Option<[u32; 2]>,
    session_id: Option<String>,
    seq: Option<usize>,
}

impl Login {
    /// Reads an IDENTIFY or a RESUME.
    fn of(frame: &DiscordFrame) -> Option<Self> {
        let DiscordFrame::Text(json) = frame else { return None };
        let mut payload: Value = serde_json::from_str(json).ok()?;
        matches!(payload["op"].as_u64(), Some(2 | 6)).then_some(())?;
        serde_json::from_value(payload["d"].take()).ok()
    }

    fn session(&self) -> Option<usize> {
        self.session_id.as_ref()?.parse().ok()
    }
}

/// The number in a heartbeat, which is 0 if it names no event.
fn heartbeat_of(frame: &DiscordFrame) -> Option<usize> {
    let DiscordFrame::Text(json) = frame else { return None };
    let payload: Value = serde_json::from_str(json).ok()?;
    (payload["op"] == 1).then(|| payload["d"].as_u64().unwrap_or_default() as usize)
}

/// Opens a connection from a machine. A RESUME is checked when it is sent, because the way takes time.
pub(crate) fn dial(world: &'static World, machine: usize) -> DiscordSocket {
    let (shard, received) = mpsc::unbounded_channel();
    let id = world.discord.lock().accept(machine, shard);
    let send = move |frame| {
        let mut discord = world.discord.lock();
        let login = Login::of(&frame).unwrap_or_default();
        if let Some(session) = login.session() {
            let Session { shard, set, .. } = discord.sessions[session];
            check_resume(world, machine, set.key(shard));
        }
        if let Some(number) = heartbeat_of(&frame) {
            discord.check_heartbeat(world, id, number);
        }
        if let Some(connection) = discord.connections.get_mut(&id) {
            connection.named.last = login.seq.unwrap_or(connection.named.last);
            if let Some(([_, total], node)) =
                login.shard.and_then(|shard| Some((shard, world.node(machine)?)))
            {
                let state = Arc::clone(&node.probe.raft.states().borrow());
                let is_live = state.shards().len() == total as usize;
                connection.set =
                    if is_live { state.resharding().live } else { state.resharding().last };
            }
            connection.to_discord.push_back((now() + connection.latency, frame));
        }
    };
    DiscordSocket { send: Box::new(send), received }
}

/// Checks that the node owns the shard that it resumes. A shard that a resharding has closed has no owner to compare with.
fn check_resume(world: &World, machine: usize, key: ShardId) {
    let Some(node) = world.node(machine) else {
        return world.owners.lock().act(key, None, "resumes it");
    };
    let id = node.probe.raft.states().borrow().id_of(key);
    if let Some(id) = id {
        world.owners.lock().act(id, node.registry.epoch_of_key(key), "resumes it");
    }
}

/// Discord's formula.
pub(crate) const fn shard_of(guild: GuildId, total: usize) -> ShardId {
    ShardId(((guild.0 >> 22) % total as u64) as u32)
}

impl Session {
    pub(crate) const fn has(&self, guild: GuildId) -> bool {
        shard_of(guild, self.total as usize).0 == self.shard.0
    }
}

impl Discord {
    pub(crate) fn new(plan: &Plan) -> Self {
        let guilds =
            (1..=u64::from(plan.shards * plan.guilds_per_shard)).map(|nth| GuildId(nth << 22));
        Self {
            changes_members: plan.loads.contains(&Load::Members),
            member_history: MemberHistory::default(),
            shards: plan.shards,
            buckets: plan.identify_buckets,
            foreign_identifies: 0,
            events_per_second: plan.events_per_second,
            content: String::new(),
            description: "x".repeat(LARGE_GUILD_BYTES * usize::from(!plan.habits.guild.is_zero())),
            members: String::new(),
            guilds: guilds.map(|guild| (guild, BTreeSet::new())).collect(),
            sessions: Vec::new(),
            connections: BTreeMap::new(),
            connections_opened: 0,
            outages: BTreeMap::new(),
            refuses_second_socket: plan.refuses_second_socket,
            buffers: plan.buffers,
            has_asked: false,
            omitted: BTreeSet::new(),
            expires_sessions: plan.trouble == Some(Trouble::NoQuorum),
            lost_sessions: 0,
            happened_at: Vec::new(),
            happened_in: Vec::new(),
            identified_at: BTreeMap::new(),
            events: 0,
            next_event_at: Duration::ZERO,
            quiet: None,
            owed_after: 0,
        }
    }

    /// The answer of the REST API.
    pub(crate) fn answer(&self, path: &str) -> Value {
        if path != "/gateway/bot" {
            return json!({ "id": BOT_ID, "approximate_guild_count": self.guilds.len() });
        }
        let reset_after = Duration::from_hours(24).saturating_sub(now()).as_millis() as u64;
        let limit = json!({
            "total": IDENTIFIES_A_DAY,
            "remaining": IDENTIFIES_A_DAY - self.foreign_identifies - self.sessions.len() as u32,
            "reset_after": reset_after,
            "max_concurrency": self.buckets,
        });
        json!({ "url": GATEWAY, "shards": self.shards, "session_start_limit": limit })
    }

    /// Passes on the frames that are due, and lets events happen if `has_events`.
    pub(crate) fn advance(&mut self, has_events: bool) {
        let now = now();
        let mut arrived = Vec::new();
        let is_due = |(due, _): &mut (Duration, DiscordFrame)| *due <= now;
        self.connections.retain(|id, connection| {
            if let Some(outage) = self.outages.get(&connection.machine) {
                return *outage == Outage::Dropped;
            }
            if let Some(until) = connection.silent_until {
                return now < until;
            }
            while let Some((_, frame)) = connection.to_shard.pop_front_if(is_due) {
                let _ = connection.shard.send(frame);
            }
            while let Some((_, frame)) = connection.to_discord.pop_front_if(is_due) {
                arrived.push((*id, frame));
            }
            !connection.shard.is_closed() || !connection.to_discord.is_empty()
        });
        for (id, frame) in arrived {
            self.receive(id, &frame);
            for session in self.sessions.iter_mut().filter(|session| session.connection == Some(id))
            {
                session.heard_at = now;
            }
        }
        for session in 0..self.sessions.len() {
            if self.expires_sessions && now > self.sessions[session].heard_at + SESSION_LIFE {
                self.end(session);
            }
        }
        if has_events && self.events_per_second > 0.0 && now >= self.next_event_at {
            let pause = rand::random_range(0.0..2.0) / self.events_per_second;
            self.next_event_at = now + Duration::from_secs_f64(pause);
            let guild = *self.guilds.keys().choose(&mut rand::rng()).expect("there are guilds");
            let quiet = self.quiet.filter(|(_, until)| now < *until);
            if quiet.is_some_and(|(session, _)| self.sessions[session].has(guild)) {
                return;
            }
            if self.changes_members && rand::random_bool(MEMBER_SHARE) {
                self.change_a_member(guild);
            } else {
                self.happen(guild);
            }
        }
    }

    /// Causes an event in a guild, and returns its number.
    pub(crate) fn happen(&mut self, guild: GuildId) -> u64 {
        self.cause(guild, rand::random_bool(ROLE_SHARE))
    }

    pub(crate) fn cause(&mut self, guild: GuildId, is_role: bool) -> u64 {
        self.events += 1;
        self.happened_at.push(now());
        self.happened_in.push(guild);
        let event = self.events;
        let id = guild.0;
        let (name, data) = if is_role {
            self.guilds.entry(guild).or_default().insert(event);
            let role = format!(r#"{{"id":"{event}","permissions":"0"}}"#);
            ("GUILD_ROLE_CREATE", format!(r#"{{"guild_id":"{id}","role":{role}}}"#))
        } else {
            let rest = format!(r#""channel_id":"1","content":"{}""#, self.content);
            ("MESSAGE_CREATE", format!(r#"{{"id":"{event}",{rest},"guild_id":"{id}"}}"#))
        };
        self.send_to_guild(guild, name, &data, Some(event));
        event
    }

    /// Causes a slash command. It has no number, because it may expire.
    pub(crate) fn interact(&mut self, guild: GuildId) {
        self.send_to_guild(
            guild,
            "INTERACTION_CREATE",
            &format!(r#"{{"guild_id":"{guild}"}}"#),
            None,
        );
    }

    fn send_to_guild(&mut self, guild: GuildId, name: &str, data: &str, event: Option<u64>) {
        for session in 0..self.sessions.len() {
            let is_live = !self.sessions[session].has_ended || self.is_connected(session);
            if is_live && self.sessions[session].has(guild) {
                self.dispatch(session, name, data, event);
            }
        }
    }

    /// The events of a session up to a sequence number that the bot has to get.
    pub(crate) fn owed(&self, session: usize, until: usize) -> impl Iterator<Item = u64> {
        let events = self.sessions[session]
            .dispatches
            .iter()
            .take(until)
            .filter_map(|dispatch| dispatch.event);
        events.filter(|event| self.is_owed(*event))
    }

    pub(crate) fn is_owed(&self, event: u64) -> bool {
        event > self.owed_after && !self.omitted.contains(&event)
    }

    pub(crate) fn is_connected(&self, session: usize) -> bool {
        self.sessions[session]
            .connection
            .is_some_and(|connection| self.connections.contains_key(&connection))
    }

    /// Ends a machine's connections without a close frame. What it has sent is lost.
    pub(crate) fn cut_machine(&mut self, machine: usize) {
        self.connections.retain(|_, connection| connection.machine != machine);
    }

    /// Replaces the outages of all machines.
    pub(crate) fn set_outages(&mut self, outages: BTreeMap<usize, Outage>) {
        self.connections.retain(|_, connection| {
            outages.contains_key(&connection.machine)
                || !self.outages.contains_key(&connection.machine)
        });
        self.outages = outages;
    }

    /// Closes one of a machine's connections, and keeps its session.
    pub(crate) fn disconnect(&mut self, machine: usize) {
        if let Some(session) = self.choose_session(machine) {
            self.close(session, 4000);
        }
    }

    /// Lets one of a machine's connections die unnoticed.
    pub(crate) fn silence(&mut self, machine: usize, span: Duration) {
        if let Some(session) = self.choose_session(machine) {
            self.silence_session(session, span);
        }
    }

    /// Half of the dead connections miss only one event, so that nothing but a heartbeat shows that they are dead.
    pub(crate) fn silence_session(&mut self, session: usize, span: Duration) {
        let connection =
            self.sessions[session].connection.and_then(|id| self.connections.get_mut(&id));
        let Some(connection) = connection else { return };
        connection.silent_until = Some(now() + span);
        let guild = self.guilds.keys().copied().find(|guild| self.sessions[session].has(*guild));
        if let Some(guild) = guild.filter(|_| rand::random()) {
            self.quiet = Some((session, now() + span));
            self.happen(guild);
        }
    }

    pub(crate) fn end_silence(&mut self) {
        self.quiet = None;
        self.connections.retain(|_, connection| connection.silent_until.is_none());
    }

    pub(crate) fn end_a_session(&mut self, machine: usize) {
        if let Some(session) = self.choose_session(machine) {
            self.lost_sessions += 1;
            self.end(session);
        }
    }

    pub(crate) const fn may_lose_a_session(&self) -> bool {
        self.lost_sessions < LOST_SESSIONS_MAX
    }

    pub(crate) fn end(&mut self, session: usize) {
        self.close(session, 4009);
        self.sessions[session].has_ended = true;
    }

    fn choose_session(&self, machine: usize) -> Option<usize> {
        let is_there =
            |id| self.connections.get(&id).is_some_and(|connection| connection.machine == machine);
        let all = 0..self.sessions.len();
        all.filter(|session| self.sessions[*session].connection.is_some_and(is_there))
            .choose(&mut rand::rng())
    }

    fn accept(&mut self, machine: usize, shard: mpsc::UnboundedSender<DiscordFrame>) -> u64 {
        self.connections_opened += 1;
        let id = self.connections_opened;
        let latency = millis(2, 60);
        let (set, silent_until, named, awaits_heartbeat, to_shard, to_discord) = Default::default();
        self.connections.insert(
            id,
            Connection {
                machine,
                latency,
                set,
                silent_until,
                named,
                awaits_heartbeat,
                shard,
                to_shard,
                to_discord,
            },
        );
        let every_ms = self.buffers.heartbeat_every.as_millis();
        let hello = format!(r#"{{"op":10,"d":{{"heartbeat_interval":{every_ms}}}}}"#);
        self.send(id, DiscordFrame::Text(hello));
        id
    }

    fn receive(&mut self, id: u64, frame: &DiscordFrame) {
        match (frame, Login::of(frame)) {
            (_, Some(Login { shard: Some([shard, total]), .. })) => {
                self.identify(id, ShardId(shard), total)
            }
            (_, Some(login)) => self.resume(id, &login),
            (DiscordFrame::Close(code), _) => {
                self.send(id, frame.clone());
                for session in
                    self.sessions.iter_mut().filter(|session| session.connection == Some(id))
                {
                    session.connection = None;
                    session.has_ended |= *code == 1000;
                }
            }
            (DiscordFrame::Text(_), _) => {
                if let Some(number) = heartbeat_of(frame) {
                    self.take_heartbeat(id, number);
                }
                self.answer_members(id, frame);
            }
        }
    }

    fn identify(&mut self, id: u64, shard: ShardId, total: u32) {
        let session = self.sessions.len();
        record::trace(&format!("Discord: shard {shard} of {total} begins session {session}"));
        let before = self.identified_at.insert(shard.0 % self.buckets, now());
        let since = before.map_or(Duration::MAX, |before| now() - before);
        check(Condition::IdentifyBuckets, since >= BUCKET_PERIOD, || {
            format!("shard {shard} identifies {since:?} after the last shard of its bucket")
        });
        let is_own = |guild: &GuildId| shard_of(*guild, total as usize) == shard;
        let own: Vec<_> = self.guilds.keys().copied().filter(is_own).collect();
        let dispatches = Vec::new();
        let set = self.connections.get(&id).map(|connection| connection.set).unwrap_or_default();
        self.sessions.push(Session {
            shard,
            total,
            set,
            began_after: self.events,
            dispatches,
            buffer: Buffer::of(own.len(), self.buffers),
            omitted_max: 0,
            connection: Some(id),
            heard_at: now(),
            has_ended: false,
        });
        let listed =
            own.iter().map(|guild| json!({ "id": guild.0.to_string(), "unavailable": true }));
        let ready = json!({
            "v": 10,
            "user": { "id": BOT_ID, "username": "bot", "discriminator": "0", "avatar": null },
            "application": { "id": BOT_ID, "flags": 0 },
            "guilds": listed.collect::<Value>(),
            "session_id": session.to_string(),
            "resume_gateway_url": GATEWAY,
            "shard": [shard.0, total],
        });
        self.dispatch(session, "READY", &ready.to_string(), None);
        for guild in own {
            let roles = self.guilds[&guild].iter();
            let roles = roles.map(|id| json!({ "id": id.to_string(), "permissions": "0" }));
            let members = if guild == GuildId(1 << 22) { &*self.members } else { "" };
            let guild = json!({
                "id": guild.0.to_string(),
                "unavailable": false,
                "member_count": 1,
                "description": self.description,
                "roles": roles.collect::<Value>(),
                "channels": [],
            });
            let data = format!(r#"{{"members":[{members}],{}"#, &guild.to_string()[1..]);
            self.dispatch(session, "GUILD_CREATE", &data, None);
        }
    }

    fn dispatch(&mut self, session: usize, name: &str, data: &str, event: Option<u64>) {
        let Session { dispatches, connection, .. } = &mut self.sessions[session];
        let json = format!(r#"{{"t":"{name}","s":{},"op":0,"d":{data}}}"#, dispatches.len() + 1);
        let is_kept = !matches!(name, "READY" | "RESUMED");
        let member_changes = self.member_history.changes.len();
        dispatches.push(Dispatch { json: is_kept.then(|| json.clone()), event, member_changes });
        if let Some(id) = *connection {
            self.send(id, DiscordFrame::Text(json));
            self.follow_buffer(session, id);
        }
    }

    fn close(&mut self, session: usize, code: u16) {
        if let Some(id) = self.sessions[session].connection.take() {
            self.send(id, DiscordFrame::Close(code));
        }
    }

    fn send(&mut self, id: u64, frame: DiscordFrame) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.to_shard.push_back((now() + connection.latency, frame));
        }
    }
}
