//! One part of the bot's guilds, and the events that happen there.
//!
//! The first number of shards that identifies divides the guilds into parts. A shard of another total sees guilds of
//! several parts. Each event happens once, and goes to every shard that has its guild.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use serde::Deserialize;
use tokio::time::Instant;

use super::{
    core::SimulatorCore,
    history::MessageHistory,
    pace::Pace,
    shard::SimulatedShard,
    voice::BotVoice,
    world::{EventKind, ShardWorld, WorldEvent},
};
use apolo_base::model::{
    GuildId, ShardId, ShardTotal, UnixMillis, Unpoisoned as _, shard_for_guild,
};

/// How many events are made under one lock. Few enough that a writer does not wait long for it.
const CHUNK: u64 = 128;

/// How often a generator checks whether a session still sees its guilds.
const LOOK: std::time::Duration = std::time::Duration::from_secs(5);

/// The guilds of shard `id` of the first total.
#[derive(Debug)]
pub(super) struct WorldPart {
    pub id: ShardId,
    pub total: ShardTotal,
    state: Mutex<PartState>,
}

/// The state that a part's event generator and the connections share.
#[derive(Debug)]
pub(super) struct PartState {
    pub world: ShardWorld,
    pub voice: BotVoice,
    pub history: MessageHistory,
    /// Whether an event generator runs. It does while there are sessions.
    pub generating: bool,
    place: (ShardId, ShardTotal),
    /// The shards, of any total, that can have guilds of this part.
    shards: Vec<Weak<SimulatedShard>>,
}

impl WorldPart {
    pub(super) fn new(id: ShardId, total: ShardTotal, world: ShardWorld) -> Self {
        let voice = BotVoice::default();
        let place = (id, total);
        let history = MessageHistory::new(total);
        let state =
            PartState { world, voice, history, generating: false, place, shards: Vec::new() };
        Self { id, total, state: Mutex::new(state) }
    }

    /// The part's state. Lock it before any shard's, and several parts in the order of their ids.
    pub(super) fn lock(&self) -> MutexGuard<'_, PartState> {
        self.state.lock().unpoisoned()
    }
}

impl PartState {
    /// Sends the events of its guilds to a shard from now on.
    pub(super) fn add_shard(&mut self, shard: &Arc<SimulatedShard>) {
        self.shards.retain(|shard| shard.strong_count() > 0);
        self.shards.push(Arc::downgrade(shard));
    }

    pub(super) fn shards(&self) -> Vec<Arc<SimulatedShard>> {
        self.shards.iter().filter_map(Weak::upgrade).collect()
    }

    /// Sends an event of a guild to every session that sees the guild, if its intents include the event.
    pub(super) fn announce(&self, guild: GuildId, kind: EventKind, data: &Arc<str>) {
        for shard in self.shards().iter().filter(|shard| shard.has(guild)) {
            shard.lock().announce(kind, data);
        }
    }

    /// Causes an event, and sends it to the sessions that see its guild.
    pub(super) fn cause<E>(
        &mut self,
        happen: impl FnOnce(&mut ShardWorld) -> Result<WorldEvent, E>,
    ) -> Result<WorldEvent, E> {
        let before = self.moves();
        let shards = self.shards();
        let event = happen(&mut self.world)?;
        self.spread(&event, before, shards.iter().map(|shard| (&**shard, true)));
        shards.iter().for_each(|shard| shard.lock().wake_writers());
        self.history.note(event.clone());
        Ok(event)
    }

    /// Makes `count` events. Returns the connections that read too slowly.
    fn happen(&mut self, core: &SimulatorCore, count: u64) -> Vec<u64> {
        let shards = self.shards();
        let now = UnixMillis::now();
        let intents = shards.iter().fold(0, |all, shard| all | shard.lock().intents());
        let withheld: Vec<_> =
            shards.iter().map(|shard| core.withheld(shard, Instant::now())).collect();
        for _ in 0..count {
            let before = self.moves();
            let event = self.world.next_event_for(intents, now);
            let is_sent = withheld.iter().map(|names| !names.contains(event.name));
            self.spread(&event, before, shards.iter().map(|shard| &**shard).zip(is_sent));
            self.history.note(event);
        }
        for shard in &shards {
            let state = &mut shard.lock();
            core.follow_buffers(state);
            state.wake_writers();
        }
        shards.iter().flat_map(|shard| shard.lock().overrun()).collect()
    }

    /// How many guilds the bot has joined and left.
    const fn moves(&self) -> (u64, u64) {
        (self.world.joins(), self.world.leaves())
    }

    /// Gives an event to the shards that have its guild. Each comes with whether its sessions get the event.
    fn spread<'a>(
        &self,
        event: &WorldEvent,
        (joins, leaves): (u64, u64),
        shards: impl Iterator<Item = (&'a SimulatedShard, bool)>,
    ) {
        let (id, total) = self.place;
        let mut guild = None;
        for (shard, is_sent) in shards {
            let has_it = shard.total == total
                || match *guild.get_or_insert_with(|| guild_of(event)) {
                    Some(guild) => shard_for_guild(guild, shard.total) == shard.id,
                    None => id.0 % shard.total.get() == shard.id.0,
                };
            if has_it {
                let mut state = shard.lock();
                state.joins += self.world.joins() - joins;
                state.leaves += self.world.leaves() - leaves;
                if is_sent {
                    state.spread(event, &self.world, shard.total);
                }
            }
        }
    }

    fn stop_if_deserted(&mut self) -> bool {
        self.generating = self.shards().iter().any(|shard| !shard.lock().sessions.is_empty());
        !self.generating
    }
}

/// The guild of an event. `None` for one that goes to the first shard, such as a direct message.
fn guild_of(event: &WorldEvent) -> Option<GuildId> {
    #[derive(Deserialize)]
    struct Ids<'a> {
        id: Option<&'a str>,
        guild_id: Option<&'a str>,
    }
    let ids: Ids<'_> = serde_json::from_str(&event.data).ok()?;
    let is_whole = matches!(event.name, "GUILD_CREATE" | "GUILD_UPDATE" | "GUILD_DELETE");
    let id = if is_whole {
        ids.id
    } else if event.kind.is_direct() {
        None
    } else {
        ids.guild_id
    };
    id?.parse().ok().map(GuildId)
}

/// Makes events in a part while sessions see it. The caller has set `generating`.
pub(super) async fn generate(core: Arc<SimulatorCore>, part: Arc<WorldPart>) {
    let mut rates = core.rates();
    let mut pace = Pace::new(0.0, Instant::now());
    let mut rate = 0.0;
    loop {
        let now = Instant::now();
        let (wanted, until) = core.rate_of(&part, now);
        if (wanted - rate).abs() > f64::EPSILON {
            pace.set_rate(wanted, now);
            rate = wanted;
        }
        let mut due = pace.due(now);
        while due > 0 {
            let count = due.min(CHUNK);
            let overrun = part.lock().happen(&core, count);
            core.overrun(&overrun);
            due -= count;
            tokio::task::yield_now().await;
        }
        if part.lock().stop_if_deserted() {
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
