//! One shard, and the sessions that see its guilds.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use super::{
    distortion::Distortion,
    part::WorldPart,
    payload,
    session::{Body, SentDispatch, SimulatedSession},
    truth::{SessionTruth, ShardTruth},
    world::{EventKind, GuildView, ShardWorld, WorldEvent},
};
use apolo_base::model::{GuildId, ShardId, ShardTotal, Unpoisoned as _, shard_for_guild};

/// One shard of a bot with `total` shards.
#[derive(Debug)]
pub(super) struct SimulatedShard {
    pub id: ShardId,
    pub total: ShardTotal,
    /// The parts of the world that can have guilds of this shard, in the order of their ids.
    pub parts: Vec<Arc<WorldPart>>,
    state: Mutex<ShardState>,
}

/// The state that the event generators and the shard's connections share.
#[derive(Debug, Default)]
pub(super) struct ShardState {
    /// More than one if several clients have identified as this shard, which Discord allows.
    pub sessions: Vec<SessionWriter>,
    /// How many guilds the bot has joined and left since the shard's first IDENTIFY.
    pub joins: u64,
    pub leaves: u64,
    pub distortion: Distortion,
    /// The events that wait to be overtaken, each with its session.
    delayed: Vec<(String, Body)>,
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
    pub(super) fn new(id: ShardId, total: ShardTotal, parts: Vec<Arc<WorldPart>>) -> Self {
        Self { id, total, parts, state: Mutex::default() }
    }

    /// The shard's state. Code that holds the lock never waits.
    pub(super) fn lock(&self) -> MutexGuard<'_, ShardState> {
        self.state.lock().unpoisoned()
    }

    /// Whether a guild belongs to this shard.
    pub(super) fn has(&self, guild: GuildId) -> bool {
        shard_for_guild(guild, self.total) == self.id
    }

    /// The part of the world with a guild, if the guild belongs to this shard.
    pub(super) fn part_of(&self, guild: GuildId) -> Option<&WorldPart> {
        if !self.has(guild) {
            return None;
        }
        let mut parts = self.parts.iter();
        parts.find(|part| shard_for_guild(guild, part.total) == part.id).map(|part| &**part)
    }

    /// The next events for this connection's session. `None` if the connection no longer has the session.
    pub(super) fn pull(
        &self,
        session: &str,
        connection: u64,
        max: usize,
    ) -> Option<Vec<WrittenDispatch>> {
        let mut state = self.lock();
        let distortion = state.distortion;
        let own =
            state.session(session).filter(|session| session.connection() == Some(connection))?;
        let due = own.due(Instant::now(), Duration::from_millis(distortion.delay_ms.into()));
        let batch = own.pull(max.min(due));
        let view = own.view;
        drop(state);
        Some(batch.into_iter().map(|entry| self.write(entry, view, distortion)).collect())
    }

    /// The number of guilds and members.
    pub(super) fn truth(&self) -> ShardTruth {
        let mut guilds = 0;
        let mut unavailable = 0;
        let mut members = 0;
        let count = |guilds| u32::try_from(guilds).unwrap_or(u32::MAX);
        let parts: Vec<_> = self.parts.iter().map(|part| (part.total, part.lock())).collect();
        for (total, part) in &parts {
            if *total == self.total {
                let world = &part.world;
                guilds = world.guild_count();
                unavailable = world.unavailable_count();
                members = world.member_count();
                continue;
            }
            for guild in part.world.guilds().filter(|guild| self.has(guild.id)) {
                guilds += 1;
                unavailable += usize::from(guild.unavailable);
                members += u64::from(guild.members);
            }
        }
        let ShardState { joins, leaves, .. } = *self.lock();
        let guilds = count(guilds);
        let unavailable = count(unavailable);
        let shard = self.id.0;
        let total = self.total.get();
        ShardTruth { shard, total, guilds, unavailable, members, joins, leaves }
    }

    /// The last event that the session's connection was given.
    pub(super) fn newest_sent(&self, session: &str) -> Option<WrittenDispatch> {
        let mut state = self.lock();
        let distortion = state.distortion;
        let session = state.session(session)?;
        let entry = session.newest_sent()?;
        let view = session.view;
        drop(state);
        Some(self.write(entry, view, distortion))
    }

    /// The shard must not be locked, because this locks parts of the world.
    fn write(
        &self,
        entry: SentDispatch,
        view: GuildView,
        distortion: Distortion,
    ) -> WrittenDispatch {
        let (name, data) = match entry.body {
            Body::Text { name, data } => (name, distortion.rewrite(data)),
            // Any part can write a guild.
            Body::Guild(guild) => {
                let event = self.parts[0].lock().world.guild_after_ready(&guild, view);
                ("GUILD_CREATE", event.data.into())
            }
            Body::Members { query, index, presences } => {
                let part = self.part_of(query.guild);
                let event =
                    part.and_then(|part| part.lock().world.chunk_with(&query, index, presences));
                let data =
                    event.map_or_else(|| payload::no_members(query.guild), |event| event.data);
                ("GUILD_MEMBERS_CHUNK", data.into())
            }
        };
        WrittenDispatch { sequence: entry.sequence, name, data }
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

    /// Appends an event of `world` to every session whose intents include it.
    pub(super) fn spread(&mut self, event: &WorldEvent, world: &ShardWorld, total: ShardTotal) {
        let copies = self.distortion.copies(total, &event.data);
        let is_delayed = self.distortion.swaps(total, &event.data);
        let mut push = |session: &mut SimulatedSession, data: Arc<str>| {
            for body in std::iter::repeat_n(Body::Text { name: event.name, data }, copies) {
                if is_delayed {
                    self.delayed.push((session.id.clone(), body));
                } else {
                    session.push(body);
                }
            }
        };
        let mut shared: Option<(u64, Arc<str>)> = None;
        for SessionWriter { session, .. } in &mut self.sessions {
            if session.is_deaf && event.name == "INTERACTION_CREATE" {
                continue;
            }
            if event.kind.reaches(session.intents)
                && let Some(data) = world.arrival_as_seen(event, session.view)
            {
                push(session, data.into());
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
            push(session, data);
        }
        if !is_delayed {
            self.release_delayed();
        }
    }

    /// Appends the events that have waited to be overtaken.
    pub(super) fn release_delayed(&mut self) {
        for (id, body) in std::mem::take(&mut self.delayed) {
            if let Some(member) = self.member(&id) {
                member.session.push(body);
                member.wake.notify_one();
            }
        }
    }

    pub(super) fn wake_writers(&self) {
        self.sessions.iter().for_each(|member| member.wake.notify_one());
    }

    /// The intents of all sessions together.
    pub(super) fn intents(&self) -> u64 {
        self.sessions.iter().fold(0, |all, member| all | member.session.intents)
    }

    /// The connections that read too slowly.
    pub(super) fn overrun(&self) -> Vec<u64> {
        let overrun = self.sessions.iter().filter(|member| member.session.is_overrun());
        overrun.filter_map(|member| member.session.connection()).collect()
    }

    /// The records of the sessions.
    pub(super) fn truths(&self) -> Vec<SessionTruth> {
        self.sessions.iter().map(|member| member.session.truth()).collect()
    }
}
