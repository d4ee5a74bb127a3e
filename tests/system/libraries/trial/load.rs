//! The load of a trial: events in all guilds.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use apolo::{
    GuildId, ShardId,
    model::shard_for_guild,
    simulator::{Simulator, world::EventKind},
};
use harness::until;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::Value;
use tokio::{
    task::JoinHandle,
    time::{Instant, MissedTickBehavior, interval},
};

use super::nodes::total;

/// The time between two events. This makes a hundred messages per second.
const EVERY: Duration = Duration::from_millis(7);

/// Events that change a bot's cache.
const CHANGES: [EventKind; 9] = [
    EventKind::ChannelCreate,
    EventKind::ChannelUpdate,
    EventKind::ChannelDelete,
    EventKind::RoleCreate,
    EventKind::RoleUpdate,
    EventKind::RoleDelete,
    EventKind::GuildUpdate,
    EventKind::MemberAdd,
    EventKind::MemberRemove,
];

/// How many of a thousand events change a bot's cache …
const CHANGES_PER_MILLE: u32 = 300;

/// … and in how many of them the bot joins or leaves a guild.
const MOVES_PER_MILLE: u32 = 5;

/// How long after the end of a node no guild adds or removes the bot. An Eris or Oceanic process that has to identify
/// again reports no join in its first two seconds if it knows of unavailable guilds, such as those of other nodes.
const SETTLES_FOR: Duration = Duration::from_millis(2_500);

/// With fewer guilds than this, a new guild adds the bot. Otherwise a guild removes it.
const GUILDS_MIN: usize = 60;

/// A time in 2025, counted as Discord's ids count it.
const FIRST_MS: u64 = 316_000_000_000;

/// Causes events until this is dropped.
pub(super) struct Load {
    world: Arc<Mutex<World>>,
    task: JoinHandle<()>,
}

/// What has happened since the last comparison, by the ids that bots report.
#[derive(Clone, Debug, Default)]
pub(super) struct Happened {
    pub(super) messages: BTreeMap<String, GuildId>,
    pub(super) joins: BTreeSet<String>,
    pub(super) leaves: BTreeSet<String>,
}

struct World {
    discord: Arc<Simulator>,
    random: StdRng,
    is_paused: bool,
    /// Whether no guild may add or remove the bot.
    is_settled: bool,
    /// The time before which no guild may do so either.
    moves_from: Instant,
    /// The shard for which Discord currently buffers no events.
    lost: Option<ShardId>,
    happened: Happened,
    /// Guilds that have added or removed the bot since the comparison before the last one. They do not do so again, so
    /// that each report belongs to exactly one event.
    moved: [BTreeSet<GuildId>; 2],
    /// The time in the id of the last guild that has added the bot.
    next: u64,
}

impl Load {
    pub(super) fn start(discord: Arc<Simulator>, seed: u64) -> Self {
        let world = World {
            discord,
            random: StdRng::seed_from_u64(seed),
            is_paused: false,
            is_settled: false,
            moves_from: Instant::now(),
            lost: None,
            happened: Happened::default(),
            moved: Default::default(),
            next: FIRST_MS,
        };
        let world = Arc::new(Mutex::new(world));
        let going_on = Arc::clone(&world);
        let task = tokio::spawn(async move {
            let mut next = interval(EVERY);
            next.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                next.tick().await;
                going_on.lock().expect("no panic").goes_on();
            }
        });
        Self { world, task }
    }

    /// Waits until there have been this many more messages.
    pub(super) async fn sends(&self, more: usize) {
        let count = || self.world().happened.messages.len();
        let enough = count() + more;
        until("more messages", async || count() >= enough).await;
    }

    /// Stops the events until [`Self::go_on`]. Returns what has happened since the last call.
    pub(super) fn pause(&self) -> Happened {
        let mut world = self.world();
        world.is_paused = true;
        std::mem::take(&mut world.happened)
    }

    pub(super) fn go_on(&self) {
        let mut world = self.world();
        world.moved.swap(0, 1);
        world.moved[0].clear();
        if world.is_settled {
            world.moves_from = Instant::now() + SETTLES_FOR;
        }
        (world.is_paused, world.is_settled) = (false, false);
    }

    /// Prepares for the loss of a shard's session: until the next one begins, Discord buffers nothing for it. Guilds of
    /// that shard still change, but send no messages, and none adds or removes the bot.
    pub(super) fn lose(&self, shard: Option<ShardId>) {
        self.world().lost = shard;
    }

    /// Lets no guild add or remove the bot until a while after the next pause, because a node ends.
    pub(super) fn settle(&self) {
        self.world().is_settled = true;
    }

    /// Lets a guild of these shards remove the bot, if one has not just added it.
    pub(super) fn leave_one_of(&self, shards: &[ShardId]) {
        let mut world = self.world();
        let mut guilds = shards.iter().flat_map(|shard| world.discord.guild_ids(*shard, total()));
        if let Some(guild) = guilds.find(|guild| !world.has_moved(*guild)) {
            world.join_or_leave(guild, EventKind::GuildDelete);
        }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().expect("no panic")
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl World {
    fn goes_on(&mut self) {
        if self.is_paused {
            return;
        }
        let all =
            (0..total().get()).flat_map(|shard| self.discord.guild_ids(ShardId(shard), total()));
        let all: Vec<_> = all.collect();
        let Some(guild) = all.choose(&mut self.random).copied() else { return };
        let is_lost = |guild| Some(shard_for_guild(guild, total())) == self.lost;
        match self.random.random_range(0..1_000) {
            0..MOVES_PER_MILLE => self.moves(guild, all.len()),
            MOVES_PER_MILLE..CHANGES_PER_MILLE => {
                let change = CHANGES.choose(&mut self.random).copied();
                // A guild that has reached a limit refuses the change.
                let _ = change.map(|change| self.discord.happen(guild, change));
            }
            _ if is_lost(guild) => {}
            _ => {
                let message = self.discord.happen(guild, EventKind::MessageCreate);
                let message = message.expect("every guild allows it");
                let data: Value = serde_json::from_str(&message.data).expect("it is JSON");
                let id = data["id"].as_str().expect("it has an id").to_owned();
                self.happened.messages.insert(id, guild);
            }
        }
    }

    /// Lets this guild remove the bot, or another guild add it.
    fn moves(&mut self, guild: GuildId, guilds: usize) {
        // A guild that has removed the bot does not add it again: Eris and Oceanic do not distinguish such a join from
        // the end of an outage.
        let (guild, kind) = if guilds < GUILDS_MIN {
            self.next += 1;
            (GuildId(self.next << 22), EventKind::GuildCreate)
        } else {
            (guild, EventKind::GuildDelete)
        };
        if self.may_move(guild) {
            self.join_or_leave(guild, kind);
        }
    }

    fn join_or_leave(&mut self, guild: GuildId, kind: EventKind) {
        let joins = kind == EventKind::GuildCreate;
        let moves = if joins { &mut self.happened.joins } else { &mut self.happened.leaves };
        moves.insert(guild.to_string());
        self.moved[0].insert(guild);
        self.discord.happen(guild, kind).expect("the guild allows it");
    }

    fn may_move(&self, guild: GuildId) -> bool {
        let is_lost = Some(shard_for_guild(guild, total())) == self.lost;
        let is_settled = self.is_settled || Instant::now() < self.moves_from;
        !is_lost && !is_settled && !self.has_moved(guild)
    }

    fn has_moved(&self, guild: GuildId) -> bool {
        self.moved.iter().any(|moved| moved.contains(&guild))
    }
}
