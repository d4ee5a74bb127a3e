//! The state that all connections, requests and event generators share.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
};

use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    armed::Armed,
    chat::Chat,
    distortion::Distortion,
    edge::Edge,
    fault::{Fault, Step, Url},
    identify::IdentifyRecords,
    log::TruthLog,
    options::Options,
    part::{self, WorldPart},
    rest,
    rules::{Rule, Violation},
    session::SimulatedSession,
    shard::{ShardState, SimulatedShard},
    strictness::Strictness,
    truth::{ConnectionEnd, ConnectionTruth, SessionEnd, Truth},
    wire::Valve,
    world::{GuildScale, ShardWorld, WorldOptions},
    writer::Order,
};
use apolo_base::model::{
    BotShard, GuildId, ShardId, ShardTotal, UnixMillis, Unpoisoned as _, shard_for_guild,
    whole_millis,
};

/// The simulator's shared state.
///
/// Locks are held only for lookups and arithmetic, never across an await. Code that needs two locks takes that of a
/// part of the world first, then the shard's.
#[derive(Debug)]
pub(super) struct SimulatorCore {
    pub options: Options,
    pub edge: Edge,
    pub recommended_shards: AtomicU32,
    pub shard_multiple: AtomicU32,
    pub disallowed_intents: AtomicU64,
    pub replay_ready: AtomicBool,
    pub shortens_replays: AtomicBool,
    pub skips_replayed_members: AtomicBool,
    pub strictness: Mutex<Strictness>,
    pub has_real_sizes: AtomicBool,
    pub ledger: Mutex<IdentifyRecords>,
    pub armed: Mutex<Armed>,
    /// The status that each refused address gets.
    pub refused: Mutex<BTreeMap<IpAddr, u16>>,
    pub log: Mutex<TruthLog>,
    pub rest: rest::RestMemory,
    pub chat: Chat,
    /// When all members of a guild were last requested.
    pub members_asked: Mutex<BTreeMap<GuildId, Instant>>,
    pub tasks: TaskTracker,
    /// Wakes the HTTP connections, so that the fault `down` can cut them.
    pub cut: Notify,
    started: Instant,
    started_at: UnixMillis,
    shards: Mutex<BTreeMap<(ShardTotal, ShardId), Arc<SimulatedShard>>>,
    /// The parts of the world, once the first IDENTIFY has said how many there are.
    parts: Mutex<BTreeMap<ShardId, Arc<WorldPart>>>,
    first_total: OnceLock<ShardTotal>,
    distortions: Mutex<BTreeMap<ShardTotal, Distortion>>,
    /// The shard of each session.
    sessions: Mutex<BTreeMap<String, Arc<SimulatedShard>>>,
    connections: Mutex<BTreeMap<u64, OpenConnection>>,
    connections_opened: AtomicU64,
    /// Events a second for the whole bot.
    rate: watch::Sender<f64>,
    stop: CancellationToken,
}

/// An open connection.
#[derive(Debug)]
struct OpenConnection {
    truth: ConnectionTruth,
    /// When its socket was found closed, if that was before its task noticed it.
    ended_ms: Option<u64>,
    orders: mpsc::Sender<Order>,
    valve: Arc<Valve>,
    kill: CancellationToken,
}

/// What a fault or a takeover needs to know about an open connection.
#[derive(Clone, Debug)]
pub(super) struct ConnectionReach {
    pub url: Url,
    pub shard: Option<u32>,
    pub session: Option<String>,
    pub orders: mpsc::Sender<Order>,
    pub valve: Arc<Valve>,
    pub kill: CancellationToken,
}

impl SimulatorCore {
    pub(super) fn new(options: Options, edge: Edge) -> Self {
        let ledger = IdentifyRecords::new(
            options.session_start_total,
            options.session_start_remaining,
            options.max_concurrency,
        );
        Self {
            edge,
            recommended_shards: AtomicU32::new(options.recommended_shards.get()),
            shard_multiple: AtomicU32::new(options.shard_multiple),
            disallowed_intents: AtomicU64::new(options.disallowed_intents),
            replay_ready: AtomicBool::new(options.replay_ready),
            shortens_replays: AtomicBool::new(false),
            skips_replayed_members: AtomicBool::new(false),
            strictness: Mutex::default(),
            has_real_sizes: AtomicBool::new(false),
            ledger: Mutex::new(ledger),
            armed: Mutex::default(),
            refused: Mutex::default(),
            log: Mutex::default(),
            rest: rest::RestMemory::default(),
            chat: Chat::default(),
            members_asked: Mutex::default(),
            tasks: TaskTracker::new(),
            cut: Notify::new(),
            started: Instant::now(),
            started_at: UnixMillis::now(),
            shards: Mutex::default(),
            parts: Mutex::default(),
            first_total: OnceLock::new(),
            distortions: Mutex::default(),
            sessions: Mutex::default(),
            connections: Mutex::default(),
            connections_opened: AtomicU64::new(0),
            rate: watch::Sender::new(options.event_rate),
            stop: CancellationToken::new(),
            options,
        }
    }

    /// Milliseconds since the start.
    pub(super) fn now_ms(&self) -> u64 {
        whole_millis(self.started.elapsed())
    }

    /// Completes when the simulator stops.
    pub(super) async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// Stops everything.
    pub(super) fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
    }

    /// The URL of `GET /gateway/bot`.
    pub(super) fn gateway_url(&self) -> String {
        self.edge.origin("ws")
    }

    /// READY's `resume_gateway_url`.
    pub(super) fn resume_url(&self) -> String {
        self.gateway_url() + &self.options.resume_path
    }

    /// Whether this is the bot's token, and still valid.
    pub(super) fn knows(&self, token: &str) -> bool {
        let token = token.strip_prefix("Bot ").unwrap_or(token);
        let right = self.options.token.as_ref().is_none_or(|right| right.expose() == token);
        right && !token.is_empty() && !lock(&self.ledger).token_reset()
    }

    /// Records that a client broke a rule.
    pub(super) fn broke(&self, rule: Rule, detail: &str) {
        lock(&self.log).broke(rule, detail, self.now_ms());
    }

    /// Records a violation of a rule.
    pub(super) fn violated(&self, violation: &Violation) {
        lock(&self.log).violated(violation, self.now_ms());
    }

    /// The fault that happens at this step, if there is one.
    pub(super) fn strike(&self, step: Step, shard: Option<u32>, url: Option<Url>) -> Option<Fault> {
        lock(&self.armed).strike(step, shard, url, Instant::now())
    }

    /// Notifies an event generator when its rate may have changed.
    pub(super) fn rates(&self) -> watch::Receiver<f64> {
        self.rate.subscribe()
    }

    /// Sets the event rate of the whole bot. `None` keeps it, and wakes the generators so that they look for bursts.
    pub(super) fn set_rate(&self, rate: Option<f64>) {
        self.rate.send_modify(|current| *current = rate.unwrap_or(*current).max(0.0));
    }

    /// The rate of the whole bot.
    pub(super) fn rate(&self) -> f64 {
        *self.rate.borrow()
    }

    /// The event rate of a part of the world, and when this rate ends if it is a burst.
    pub(super) fn rate_of(&self, part: &WorldPart, now: Instant) -> (f64, Option<Instant>) {
        let burst = lock(&self.armed).burst(part.id.0, now);
        burst.unwrap_or_else(|| (self.rate() / f64::from(part.total.get()), None))
    }

    /// The names of the events that a shard does not get now.
    pub(super) fn withheld(&self, shard: &SimulatedShard, now: Instant) -> BTreeSet<String> {
        lock(&self.armed).withheld(shard.id.0, now)
    }

    /// A shard, which is created at its first use. `None` if [`SHARDS_OPEN_MAX`] others are in use.
    pub(super) fn shard(&self, id: ShardId, total: ShardTotal) -> Option<Arc<SimulatedShard>> {
        {
            let mut shards = lock(&self.shards);
            if let Some(shard) = shards.get(&(total, id)) {
                return Some(shard.clone());
            }
            if shards.len() >= SHARDS_OPEN_MAX {
                // A shard in use has more than one reference: from its sessions, or from a client that is
                // logging in. A shard that only this map refers to is unused.
                shards.retain(|_, shard| Arc::strong_count(shard) > 1);
            }
            if shards.len() >= SHARDS_OPEN_MAX {
                return None;
            }
        }
        let first = *self.first_total.get_or_init(|| total);
        let parts = BotShard { total, index: id.0 }.shards(first).map(|id| self.part(id, first));
        let new = Arc::new(SimulatedShard::new(id, total, parts.collect::<Option<_>>()?));
        new.lock().distortion = lock(&self.distortions).get(&total).copied().unwrap_or_default();
        new.parts.iter().for_each(|part| part.lock().add_shard(&new));
        Some(lock(&self.shards).entry((total, id)).or_insert(new).clone())
    }

    /// A part of the world, which is created at its first use. `None` if [`SHARDS_OPEN_MAX`] others are in use.
    fn part(&self, id: ShardId, total: ShardTotal) -> Option<Arc<WorldPart>> {
        {
            let mut parts = lock(&self.parts);
            if let Some(part) = parts.get(&id) {
                return Some(part.clone());
            }
            if parts.len() >= SHARDS_OPEN_MAX {
                parts.retain(|_, part| Arc::strong_count(part) > 1);
            }
            if parts.len() >= SHARDS_OPEN_MAX {
                return None;
            }
        }
        // Creating thousands of guilds takes time, so it happens outside the lock.
        let options = WorldOptions { seed: self.options.seed, guilds: self.options.guilds, total };
        let mut world = ShardWorld::new(&options, id);
        if self.options.tiny_guilds {
            world.set_scale(GuildScale::Tiny);
        } else if self.has_real_sizes.load(Ordering::Relaxed) {
            world.use_real_sizes();
        }
        self.chat.prepare(&mut world);
        let part = Arc::new(WorldPart::new(id, total, world));
        let part = lock(&self.parts).entry(id).or_insert(part).clone();
        part.lock().world.learn_commands(rest::offer(self));
        Some(part)
    }

    /// The part of the world that a guild belongs to. It exists once a shard that can have its guilds has identified.
    pub(super) fn part_of(&self, guild: GuildId) -> Option<Arc<WorldPart>> {
        lock(&self.parts).get(&shard_for_guild(guild, *self.first_total.get()?)).cloned()
    }

    /// All parts of the world that were used.
    pub(super) fn all_parts(&self) -> Vec<Arc<WorldPart>> {
        lock(&self.parts).values().cloned().collect()
    }

    /// Changes the events of the shards of one total.
    pub(super) fn distort(&self, total: ShardTotal, distortion: Distortion) {
        lock(&self.distortions).insert(total, distortion);
        for shard in self.all_shards().iter().filter(|shard| shard.total == total) {
            shard.lock().distortion = distortion;
            shard.lock().wake_writers();
        }
    }

    /// The shard of a session.
    pub(super) fn session_shard(&self, session: &str) -> Option<Arc<SimulatedShard>> {
        lock(&self.sessions).get(session).cloned()
    }

    /// Records a new session, so that a RESUME finds it, and starts the generators of its events.
    pub(super) fn session_began(self: &Arc<Self>, session: &str, shard: &Arc<SimulatedShard>) {
        lock(&self.sessions).insert(session.to_owned(), shard.clone());
        for part in &shard.parts {
            if !std::mem::replace(&mut part.lock().generating, true) {
                self.tasks.spawn(part::generate(self.clone(), part.clone()));
            }
        }
    }

    /// Ends a session. A RESUME no longer finds it.
    pub(super) fn end_session(&self, state: &mut ShardState, session: &str, end: SessionEnd) {
        if let Some(index) = state.sessions.iter().position(|member| member.session.id == session) {
            let member = state.sessions.swap_remove(index);
            self.log_end(&member.session, end);
            member.wake.notify_one();
        }
    }

    /// Ends a session by its id.
    pub(super) fn end_session_by_id(&self, session: &str, end: SessionEnd) {
        if let Some(shard) = self.session_shard(session) {
            self.end_session(&mut shard.lock(), session, end);
        }
    }

    fn log_end(&self, session: &SimulatedSession, end: SessionEnd) {
        lock(&self.sessions).remove(&session.id);
        let mut truth = session.truth();
        truth.connected = false;
        truth.end = Some(end);
        truth.ended_ms = Some(self.now_ms());
        lock(&self.log).session_ended(truth);
    }

    /// Ends the sessions that were not resumed in time, and the calls of sessions that have ended. Sends delayed events.
    pub(super) fn sweep(&self, now: Instant) {
        let timeout = self.options.session_timeout;
        for shard in self.all_shards() {
            let state = &mut *shard.lock();
            let late = |session: &SimulatedSession| {
                session.away_since().is_some_and(|at| now >= at + timeout)
            };
            let late: Vec<String> = state
                .sessions
                .iter()
                .filter(|member| late(&member.session))
                .map(|member| member.session.id.clone())
                .collect();
            for session in late {
                self.end_session(state, &session, SessionEnd::TimedOut);
            }
            state.release_delayed();
            if state.distortion.delay_ms > 0 {
                state.wake_writers();
            }
        }
        for part in self.all_parts() {
            part.lock().voice_channels(self);
        }
    }

    /// All shards that were used.
    pub(super) fn all_shards(&self) -> Vec<Arc<SimulatedShard>> {
        lock(&self.shards).values().cloned().collect()
    }

    /// Records a new connection, and returns its number.
    pub(super) fn open(
        &self,
        url: Url,
        orders: mpsc::Sender<Order>,
        valve: Arc<Valve>,
        kill: CancellationToken,
    ) -> u64 {
        let id = self.connections_opened.fetch_add(1, Ordering::Relaxed) + 1;
        lock(&self.log).connections_opened = id;
        let truth = ConnectionTruth {
            id,
            url,
            shard: None,
            session: None,
            opened_ms: self.now_ms(),
            established_ms: None,
            last_received_ms: None,
            received: 0,
            received_bytes: 0,
            closed_ms: None,
            end: None,
        };
        let open = OpenConnection { truth, ended_ms: None, orders, valve, kill };
        lock(&self.connections).insert(id, open);
        id
    }

    /// Updates the record of an open connection.
    pub(super) fn note(&self, connection: u64, change: impl FnOnce(&mut ConnectionTruth)) {
        if let Some(open) = lock(&self.connections).get_mut(&connection) {
            change(&mut open.truth);
        }
    }

    /// Notes the time if a connection of this session has already ended. On a busy machine its task may run later than
    /// that of the next connection, and the two would seem to overlap.
    pub(super) fn note_ended(&self, session: &str) {
        for open in lock(&self.connections).values_mut() {
            if open.truth.session.as_deref() == Some(session) && open.valve.has_ended() {
                open.ended_ms.get_or_insert_with(|| self.now_ms());
            }
        }
    }

    /// Records that a connection has ended. Its session can be resumed, unless the client closed it with code 1000 or
    /// 1001.
    pub(super) fn closed(&self, connection: u64, end: ConnectionEnd) {
        let now_ms = self.now_ms();
        let Some(open) = lock(&self.connections).remove(&connection) else { return };
        let mut truth = open.truth;
        truth.received_bytes = open.valve.received();
        truth.closed_ms = Some(open.ended_ms.unwrap_or(now_ms));
        truth.end = Some(end);
        if let Some(session) = truth.session.as_deref()
            && let Some(shard) = self.session_shard(session)
        {
            let state = &mut *shard.lock();
            let own = state.session(session).filter(|own| own.connection() == Some(connection));
            if let Some(own) = own {
                own.leave(Instant::now());
                if matches!(end, ConnectionEnd::Client { code: Some(1000 | 1001) }) {
                    self.end_session(state, session, SessionEnd::ClosedByClient);
                }
            }
        }
        lock(&self.log).connection_ended(truth);
    }

    /// The open connections.
    pub(super) fn reach(&self) -> Vec<ConnectionReach> {
        lock(&self.connections).values().map(OpenConnection::reach).collect()
    }

    /// One open connection.
    pub(super) fn reach_one(&self, connection: u64) -> Option<ConnectionReach> {
        lock(&self.connections).get(&connection).map(OpenConnection::reach)
    }

    /// Cuts connections that read too slowly, as Discord does.
    pub(super) fn overrun(&self, connections: &[u64]) {
        for reach in connections.iter().filter_map(|id| self.reach_one(*id)) {
            reach.cut(false);
        }
    }

    /// Everything that has happened so far.
    pub(super) fn truth(&self) -> Truth {
        let shards = self.all_shards();
        let sessions = shards.iter().flat_map(|shard| shard.lock().truths()).collect();
        let connections = lock(&self.connections).values().map(OpenConnection::truth).collect();
        let mut truth = lock(&self.log).truth(sessions, connections);
        truth.started_at = self.started_at;
        truth.at_ms = self.now_ms();
        truth.token_reset = lock(&self.ledger).token_reset();
        truth.faults = lock(&self.armed).struck();
        truth.shards = shards.iter().map(|shard| shard.truth()).collect();
        truth
    }
}

impl OpenConnection {
    fn reach(&self) -> ConnectionReach {
        ConnectionReach {
            url: self.truth.url,
            shard: self.truth.shard.map(|(id, _)| id),
            session: self.truth.session.clone(),
            orders: self.orders.clone(),
            valve: self.valve.clone(),
            kill: self.kill.clone(),
        }
    }

    fn truth(&self) -> ConnectionTruth {
        ConnectionTruth { received_bytes: self.valve.received(), ..self.truth.clone() }
    }
}

/// Locks a mutex, even if a thread panicked while it held the lock. The data is still consistent, because every change
/// is a single assignment.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

/// The maximum number of shards with sessions, several times what any bot in a test needs. A client that asks for more
/// gets close code 4010. A shard without sessions keeps its guilds until its place is needed.
const SHARDS_OPEN_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_in_use_are_bounded_and_deserted_ones_make_room() {
        let options = Options { guilds: 0, ..Options::default() };
        let edge = Edge::new(crate::EdgeOptions::default(), options.addr).unwrap();
        let core = SimulatorCore::new(options, edge);
        let total = ShardTotal::new(65_536).unwrap();
        let many: Vec<_> = (0..4_096).map(|id| core.shard(ShardId(id), total).unwrap()).collect();

        let beyond = core.shard(ShardId(4_096), total);
        let known = core.shard(ShardId(7), total);
        drop(many);
        let later = core.shard(ShardId(4_096), total);

        assert!(beyond.is_none() && known.is_some() && later.is_some());
        assert_eq!(core.all_shards().len(), 2);
    }
}
