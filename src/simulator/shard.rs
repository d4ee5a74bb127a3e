//! One shard: its guilds, and the sessions that see them.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::{sync::Notify, time::Instant};

use super::{
    core::SimulatorCore,
    pace::Pace,
    payload,
    session::{Body, SentDispatch, SimulatedSession},
    truth::{SessionTruth, ShardTruth},
    voice::BotVoice,
    world::{EventKind, GuildView, ShardWorld, WorldEvent},
};
use crate::model::{ShardId, ShardTotal, UnixMillis, Unpoisoned as _};

/// One shard of a bot with `total` shards.
#[derive(Debug)]
pub(super) struct SimulatedShard {
    pub id: ShardId,
    pub total: ShardTotal,
    state: Mutex<ShardState>,
}

/// The state that the shard's event generator and its connections share.
#[derive(Debug)]
pub(super) struct ShardState {
    pub world: ShardWorld,
    /// More than one if several clients have identified as this shard, which Discord allows.
    pub sessions: Vec<SessionWriter>,
    /// Whether an event generator runs. It does while there are sessions.
    pub generating: bool,
    pub voice: BotVoice,
}

/// A session, and the means to wake the writer of its connection.
#[derive(Debug)]
pub(super) struct SessionWriter {
    pub session: SimulatedSession,
    pub wake: Arc<Notify>,
}

/// An event as it is sent.
#[derive(Clone, Debug)]
pub(super) struct WrittenDispatch {
    pub sequence: u64,
    pub name: &'static str,
    pub data: Arc<str>,
}

impl SimulatedShard {
    pub(super) fn new(id: ShardId, total: ShardTotal, world: ShardWorld) -> Self {
        let (sessions, voice) = (Vec::new(), BotVoice::default());
        let state = ShardState { world, sessions, generating: false, voice };
        Self { id, total, state: Mutex::new(state) }
    }

    /// The shard's state. Code that holds the lock never waits.
    pub(super) fn lock(&self) -> MutexGuard<'_, ShardState> {
        self.state.lock().unpoisoned()
    }

    /// The next events for this connection's session. `None` if the connection no longer has the session.
    pub(super) fn pull(
        &self,
        session: &str,
        connection: u64,
        max: usize,
    ) -> Option<Vec<WrittenDispatch>> {
        let state = &mut *self.lock();
        let member = state.sessions.iter_mut().find(|member| {
            member.session.id == session && member.session.connection() == Some(connection)
        })?;
        let batch = member.session.pull(max);
        let (world, view) = (&state.world, member.session.view);
        Some(batch.into_iter().map(|entry| write(entry, world, view)).collect())
    }

    /// The number of guilds and members.
    pub(super) fn truth(&self) -> ShardTruth {
        let ShardState { world, .. } = &*self.lock();
        let count = |guilds| u32::try_from(guilds).unwrap_or(u32::MAX);
        ShardTruth {
            shard: self.id.0,
            total: self.total.get(),
            guilds: count(world.guild_count()),
            unavailable: count(world.unavailable_count()),
            members: world.member_count(),
            joins: world.joins(),
            leaves: world.leaves(),
        }
    }

    /// The last event that the session's connection was given.
    pub(super) fn newest_sent(&self, session: &str) -> Option<WrittenDispatch> {
        let state = &mut *self.lock();
        let session = state.session(session)?;
        let (entry, view) = (session.newest_sent()?, session.view);
        Some(write(entry, &state.world, view))
    }
}

impl ShardState {
    pub(super) fn session(&mut self, id: &str) -> Option<&mut SimulatedSession> {
        self.member(id).map(|member| &mut member.session)
    }

    pub(super) fn member(&mut self, id: &str) -> Option<&mut SessionWriter> {
        self.sessions.iter_mut().find(|member| member.session.id == id)
    }

    /// Appends an event to one session, and wakes its writer.
    pub(super) fn push_to(&mut self, id: &str, name: &'static str, data: &str) {
        if let Some(member) = self.member(id) {
            member.session.push(Body::Text { name, data: data.into() });
            member.wake.notify_one();
        }
    }

    /// Sends an event to every session whose intents include it.
    pub(super) fn announce(&mut self, kind: EventKind, data: &Arc<str>) {
        for SessionWriter { session, wake } in &mut self.sessions {
            if kind.reaches(session.intents) {
                session.push(Body::Text { name: kind.name(), data: data.clone() });
                wake.notify_one();
            }
        }
    }

    /// Makes `count` events, and sends each to the sessions whose intents include it, unless it is withheld. Returns
    /// the connections that read too slowly.
    fn happen(&mut self, count: u64, now: UnixMillis, withheld: &BTreeSet<String>) -> Vec<u64> {
        let intents = self.sessions.iter().fold(0, |all, member| all | member.session.intents);
        for _ in 0..count {
            let event = self.world.next_event_for(intents, now);
            if !withheld.contains(event.name) {
                self.spread(&event);
            }
        }
        for member in &self.sessions {
            member.wake.notify_one();
        }
        let overrun = self.sessions.iter().filter(|member| member.session.is_overrun());
        overrun.filter_map(|member| member.session.connection()).collect()
    }

    /// Sends an event to every session whose intents include it, and wakes the writers.
    pub(super) fn broadcast_event(&mut self, event: &WorldEvent) {
        self.spread(event);
        for member in &self.sessions {
            member.wake.notify_one();
        }
    }

    fn spread(&mut self, event: &WorldEvent) {
        let mut shared: Option<(u64, Arc<str>)> = None;
        for SessionWriter { session, .. } in &mut self.sessions {
            if event.kind.reaches(session.intents)
                && let Some(data) = self.world.arrival_as_seen(event, session.view)
            {
                session.push(Body::Text { name: event.name, data: data.into() });
                continue;
            }
            let data = match &shared {
                Some((intents, data)) if *intents == session.intents => data.clone(),
                _ => match event.data_for(session.intents) {
                    Some(data) => Arc::from(data),
                    None => continue,
                },
            };
            shared = Some((session.intents, data.clone()));
            session.push(Body::Text { name: event.name, data });
        }
    }
}

fn write(entry: SentDispatch, world: &ShardWorld, view: GuildView) -> WrittenDispatch {
    let (name, data) = match entry.body {
        Body::Text { name, data } => (name, data),
        Body::Guild(guild) => {
            ("GUILD_CREATE", Arc::from(world.guild_after_ready(&guild, view).data))
        }
        Body::Members { query, index, presences } => {
            let event = world.chunk_with(&query, index, presences);
            let data = event.map_or_else(|| payload::no_members(query.guild), |event| event.data);
            ("GUILD_MEMBERS_CHUNK", Arc::from(data))
        }
    };
    WrittenDispatch { sequence: entry.sequence, name, data }
}

/// Makes events on a shard while it has sessions. The caller has set `generating`.
pub(super) async fn generate(core: Arc<SimulatorCore>, shard: Arc<SimulatedShard>) {
    let mut rates = core.rates();
    let mut pace = Pace::new(0.0, Instant::now());
    let mut rate = 0.0;
    loop {
        let now = Instant::now();
        let (wanted, until) = core.rate_of(&shard, now);
        if (wanted - rate).abs() > f64::EPSILON {
            pace.set_rate(wanted, now);
            rate = wanted;
        }
        let withheld = core.withheld(&shard, now);
        let mut due = pace.due(now);
        while due > 0 {
            let count = due.min(CHUNK);
            let overrun = shard.lock().happen(count, UnixMillis::now(), &withheld);
            core.overrun(&overrun);
            due -= count;
            tokio::task::yield_now().await;
        }
        if shard.lock().stop_if_deserted() {
            return;
        }
        let next = pace.next(now).min(now + LOOK).min(until.unwrap_or(now + LOOK));
        tokio::select! {
            () = tokio::time::sleep_until(next) => {}
            changed = rates.changed() => if changed.is_err() { return },
            () = core.stopped() => return,
        }
    }
}

impl ShardState {
    /// The records of the sessions.
    pub(super) fn truths(&self) -> Vec<SessionTruth> {
        self.sessions.iter().map(|member| member.session.truth()).collect()
    }

    fn stop_if_deserted(&mut self) -> bool {
        self.generating = !self.sessions.is_empty();
        !self.generating
    }
}

/// How many events are made under one lock. Few enough that a writer does not wait long for it.
const CHUNK: u64 = 128;

/// How often a generator checks whether the shard still has sessions.
const LOOK: std::time::Duration = std::time::Duration::from_secs(5);
