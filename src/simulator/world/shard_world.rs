//! The guilds and events of one shard.

use std::sync::Arc;

use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;

use super::{
    WorldOptions,
    edits::Edits,
    event::WorldEvent,
    instead::instead,
    kind::{EventKind, Mix},
    members::{self, MembersQuery},
    payload::{self, Arrival, GuildView, Scene, guild},
    population::{Population, draw_guild},
    profile::{Guild, GuildScale, bot_id},
    recent::{Recent, SentMessage},
    snowflake::{Mint, Random, scramble},
    write::Json,
};
use apolo_base::model::{GuildId, ShardId, ShardTotal, UnixMillis};

/// One shard's guilds and their events. Everything is determined by the options and the shard.
#[derive(Debug)]
pub struct ShardWorld {
    shard: ShardId,
    total: ShardTotal,
    bot: u64,
    population: Population,
    random: Random,
    mint: Mint,
    recent: Recent,
    mix: Mix,
    /// The slash commands that the bot has registered. If there are any, users use these.
    commands: Arc<[Value]>,
    /// Whether users make up interactions while the bot has registered no command.
    invents: bool,
    /// The scale of the guilds that the bot joins.
    scale: GuildScale,
    /// Whether new messages forward others.
    pub(crate) forwards: bool,
    joins: u64,
    leaves: u64,
}

impl ShardWorld {
    /// Creates the shard's guilds. The time depends only on the number of the shard's guilds, not on that of the whole
    /// bot.
    #[must_use]
    pub fn new(options: &WorldOptions, shard: ShardId) -> Self {
        let seed = scramble(options.seed ^ scramble(0x6576_656e_7473 + u64::from(shard.0)));
        Self {
            shard,
            total: options.total,
            bot: bot_id(options.seed).0,
            population: Population::draw(options, shard),
            random: Random::seed_from_u64(seed),
            mint: Mint::new(shard),
            recent: Recent::default(),
            mix: Mix::new(shard == ShardId(0), u64::MAX),
            commands: Arc::default(),
            invents: true,
            scale: GuildScale::Usual,
            forwards: false,
            joins: 0,
            leaves: 0,
        }
    }

    /// Gives the guilds the sizes of [`Simulator::use_real_sizes`](crate::Simulator::use_real_sizes). Call this
    /// before the first event.
    pub fn use_real_sizes(&mut self) {
        self.set_scale(GuildScale::Real);
    }

    /// Sets the scale of all guilds, also of those that the bot joins later. Call this before the first event.
    pub(crate) fn set_scale(&mut self, scale: GuildScale) {
        self.scale = scale;
        self.population.set_scale(scale);
    }

    /// The ids of the bot's guilds in ascending order, including guilds in an outage.
    pub fn guild_ids(&self) -> impl Iterator<Item = GuildId> {
        self.population.guilds().iter().map(|guild| guild.id)
    }

    /// The number of the bot's guilds, including guilds in an outage.
    #[must_use]
    pub fn guild_count(&self) -> usize {
        self.population.guilds().len()
    }

    /// The number of guilds in an outage.
    #[must_use]
    pub const fn unavailable_count(&self) -> usize {
        self.population.unavailable()
    }

    /// The number of members in all guilds, including guilds in an outage.
    #[must_use]
    pub const fn member_count(&self) -> u64 {
        self.population.members()
    }

    /// The number of guilds that the bot has joined since the start. The end of an outage is not a join.
    #[must_use]
    pub const fn joins(&self) -> u64 {
        self.joins
    }

    /// The number of guilds that the bot was removed from. An outage is not a removal.
    #[must_use]
    pub const fn leaves(&self) -> u64 {
        self.leaves
    }

    /// The GUILD_CREATE that a new session gets for the `nth` guild in the order of [`Self::guild_ids`]. Joins and
    /// leaves change the order. A guild in an outage is sent as unavailable.
    ///
    /// # Panics
    ///
    /// If there are fewer guilds.
    #[must_use]
    pub fn guild_create(&self, nth: usize) -> WorldEvent {
        self.guild_create_of(&self.population.guilds()[nth])
    }

    /// The bot's guilds in their current state.
    pub fn guilds(&self) -> impl Iterator<Item = Guild> {
        self.population.guilds().iter().cloned()
    }

    /// The GUILD_CREATE of a guild, in the state that it had when [`Self::guilds`] returned it.
    #[must_use]
    pub fn guild_create_of(&self, guild: &Guild) -> WorldEvent {
        let arrival = if guild.unavailable { None } else { Some(Arrival::Available) };
        self.render_guild(guild, arrival, GuildView::default())
    }

    /// The same for a session that has just begun.
    pub(crate) fn guild_after_ready(&self, guild: &Guild, view: GuildView) -> WorldEvent {
        self.render_guild(guild, (!guild.unavailable).then_some(Arrival::Listed), view)
    }

    /// The data of a GUILD_CREATE as a session sees it. `None` for other events.
    pub(crate) fn arrival_as_seen(&self, event: &WorldEvent, view: GuildView) -> Option<String> {
        let (guild, arrival) = event.arrived.as_ref()?;
        Some(self.render_guild(guild, Some(*arrival), view).data)
    }

    /// The next event, of any kind.
    pub fn next_event(&mut self, now: UnixMillis) -> WorldEvent {
        self.next_event_for(u64::MAX, now)
    }

    /// The next event that a session with at least one of these intents gets.
    ///
    /// If all guilds are in an outage, one outage ends. On a shard without guilds, only the bot's own user changes.
    pub fn next_event_for(&mut self, intents: u64, now: UnixMillis) -> WorldEvent {
        if self.mix.wanted() != intents {
            self.mix = Mix::new(self.shard == ShardId(0), intents);
        }
        // Every mix has kinds that are not interactions, so this ends.
        loop {
            let event = self.draw_event(intents, now);
            if !event.is_invented || (self.invents && self.commands.is_empty()) {
                return event;
            }
        }
    }

    fn draw_event(&mut self, intents: u64, now: UnixMillis) -> WorldEvent {
        let kind = self.mix.draw(&mut self.random);
        if self.population.has_activity() || kind.is_direct() {
            return self.event_of(kind, now);
        }
        if self.unavailable_count() > 0 && EventKind::GuildCreate.reaches(intents) {
            return self.guild_comes(now);
        }
        self.event_of(EventKind::UserUpdate, now)
    }

    /// Causes an event of this kind, in a guild where it is possible. For example, a scheduled event ends only in a
    /// guild that has one. If only few guilds are suitable, the opposite event happens now and then.
    ///
    /// If no guild of the shard is available, the event happens in a guild that the bot is not in.
    pub fn event_of(&mut self, kind: EventKind, now: UnixMillis) -> WorldEvent {
        if kind == EventKind::GuildCreate {
            return self.guild_comes(now);
        }
        if kind == EventKind::GuildDelete {
            return self.guild_goes();
        }
        let message =
            if kind.is_about_message() { self.recent.any(&mut self.random) } else { None };
        let said_in = message.and_then(|message| self.population.find(message.guild));
        let place = said_in
            .filter(|place| !self.population.guilds()[*place].unavailable)
            .or_else(|| self.place_for(kind));
        let Some(place) = place else {
            let guild = draw_guild(&mut self.random, self.shard, self.total);
            return self.write(instead(kind, &guild), guild, None, now).0;
        };
        let message = message.filter(|message| message.guild == self.population.guilds()[place].id);
        self.event_in(place, kind, message, now)
    }

    /// The index of an available guild in which this event is possible. Busy guilds are chosen more often.
    fn place_for(&mut self, kind: EventKind) -> Option<usize> {
        let mut place = self.population.busy(&mut self.random)?;
        for _ in 1..GUILDS_TRIED {
            if instead(kind, &self.population.guilds()[place]) == kind {
                break;
            }
            place = self.population.busy(&mut self.random)?;
        }
        Some(place)
    }

    /// Causes an event of this kind in this guild, or its replacement if the event is impossible.
    pub(super) fn event_in(
        &mut self,
        place: usize,
        kind: EventKind,
        message: Option<SentMessage>,
        now: UnixMillis,
    ) -> WorldEvent {
        let guild = self.population.lend(place);
        let kind = instead(kind, &guild);
        let (event, guild, message) = match guild.edits() {
            Some(edits) => self.write_around(edits, kind, &guild, message, now),
            None => self.write(kind, guild, message, now),
        };
        self.population.give_back(place, guild);
        match (event.kind, message) {
            (EventKind::MessageCreate, Some(message)) => self.recent.remember(message),
            (EventKind::MessageDelete | EventKind::MessageDeleteBulk, Some(message)) => {
                self.recent.forget(message.id);
            }
            _ => {}
        }
        event
    }

    /// Like [`Self::write`], but leaves the bot's changes alone. If that fails, an event without an effect happens.
    fn write_around(
        &mut self,
        edits: &Edits,
        kind: EventKind,
        guild: &Guild,
        mut message: Option<SentMessage>,
        now: UnixMillis,
    ) -> (WorldEvent, Guild, Option<SentMessage>) {
        for _ in 0..EVENTS_TRIED {
            let written = self.write(kind, guild.clone(), message.take(), now);
            if !edits.contradicts(&written.0, self.bot) {
                return written;
            }
        }
        self.write(EventKind::GuildIntegrationsUpdate, guild.clone(), None, now)
    }

    /// The event, the guild after it, and the message that it is about.
    fn write(
        &mut self,
        kind: EventKind,
        guild: Guild,
        message: Option<SentMessage>,
        now: UnixMillis,
    ) -> (WorldEvent, Guild, Option<SentMessage>) {
        let mut scene = Scene {
            guild,
            now,
            bot: self.bot,
            random: &mut self.random,
            forwards: self.forwards,
            mint: &mut self.mint,
            message,
            commands: &self.commands,
            is_invented: false,
        };
        let event = payload::write(kind, &mut scene);
        (event, scene.guild, scene.message)
    }

    /// Sets the slash commands that the bot has registered.
    pub(crate) fn learn_commands(&mut self, commands: Arc<[Value]>) {
        self.commands = commands;
    }

    /// Lets users cause no interaction before the bot has registered a command.
    pub(crate) const fn stop_inventing(&mut self) {
        self.invents = false;
    }

    /// The bot's changes to a guild that it is in.
    pub(crate) fn edits_mut(&mut self, guild: GuildId) -> Option<&mut Edits> {
        let place = self.population.find(guild)?;
        Some(self.population.guild_mut(place).edits_mut())
    }

    /// The shard, and the total number of shards.
    pub(super) const fn place(&self) -> (ShardId, ShardTotal) {
        (self.shard, self.total)
    }

    /// The guilds, for lookups.
    pub(super) const fn population(&self) -> &Population {
        &self.population
    }

    /// READY for a new session. It lists all guilds as unavailable.
    #[must_use]
    pub fn ready(&self, session_id: &str, resume_gateway_url: &str) -> WorldEvent {
        let mut json = Json::with_room(GUILD_ROOM);
        json.open();
        let session = (session_id, resume_gateway_url);
        payload::ready(&mut json, self.bot, (self.shard, self.total), self.guild_ids(), session);
        json.close();
        WorldEvent::new(EventKind::Ready, json)
    }

    /// One chunk of the answer to REQUEST_GUILD_MEMBERS, counted from 0. `None` after the last chunk, and for a guild
    /// of another shard. Chunks are written one at a time, because a large guild has a thousand.
    #[must_use]
    pub fn members_chunk(&self, query: &MembersQuery, index: u32) -> Option<WorldEvent> {
        self.chunk_with(query, index, false)
    }

    /// The same, with the members' presences if `presences` is set.
    pub(crate) fn chunk_with(
        &self,
        query: &MembersQuery,
        index: u32,
        presences: bool,
    ) -> Option<WorldEvent> {
        let guild = &self.population.guilds()[self.population.find(query.guild)?];
        let chunk = members::chunk(guild, query, index, self.bot)?;
        let mut json = Json::with_room(GUILD_ROOM);
        json.open();
        payload::member::chunk(&mut json, guild, &chunk, (index, self.bot));
        if presences {
            payload::member::presence_list(
                &mut json,
                chunk.has_bot.then_some(self.bot),
                &chunk.users,
            );
        }
        if let Some(nonce) = &query.nonce {
            json.string("nonce", nonce);
        }
        json.close();
        Some(with_edits(guild, WorldEvent::new(EventKind::MemberChunk, json)))
    }

    /// Ends an outage. If there is none, the bot joins a guild.
    fn guild_comes(&mut self, now: UnixMillis) -> WorldEvent {
        if let Some(place) = self.population.in_outage() {
            return self.end_outage(place);
        }
        let guild = draw_guild(&mut self.random, self.shard, self.total);
        self.join(guild, now)
    }

    /// Removes the bot from a guild, or begins an outage, each half of the time. The number of guilds stays about the
    /// same, because [`Self::guild_comes`] ends outages first.
    fn guild_goes(&mut self) -> WorldEvent {
        match self.population.busy(&mut self.random) {
            Some(place) if self.random.random() => self.begin_outage(place),
            Some(place) => self.leave(place),
            None => gone(draw_guild(&mut self.random, self.shard, self.total).id, false),
        }
    }

    pub(super) fn join(&mut self, mut guild: Guild, now: UnixMillis) -> WorldEvent {
        if self.scale != GuildScale::Usual && guild.scale == GuildScale::Usual {
            guild = guild.with_scale(self.scale);
        }
        guild.set_joined(now);
        let event = self.render_guild(&guild, Some(Arrival::Joined), GuildView::default());
        self.population.join(guild);
        self.joins += 1;
        event
    }

    pub(super) fn leave(&mut self, place: usize) -> WorldEvent {
        self.leaves += 1;
        gone(self.population.leave(place).id, false)
    }

    pub(super) fn begin_outage(&mut self, place: usize) -> WorldEvent {
        self.population.set_unavailable(place, true);
        gone(self.population.guilds()[place].id, true)
    }

    pub(super) fn end_outage(&mut self, place: usize) -> WorldEvent {
        self.population.set_unavailable(place, false);
        self.guild_create(place)
    }

    /// A guild's GUILD_CREATE. Without an `arrival`, it says only that the guild is in an outage.
    pub(super) fn render_guild(
        &self,
        guild: &Guild,
        arrival: Option<Arrival>,
        view: GuildView,
    ) -> WorldEvent {
        let mut json = Json::with_room(GUILD_ROOM);
        json.open();
        match arrival {
            Some(arrival) => guild::create(&mut json, guild, self.bot, (arrival, view)),
            None => {
                json.id("id", guild.id.0);
                json.flag("unavailable", true);
            }
        }
        json.close();
        let mut event = with_edits(guild, WorldEvent::new(EventKind::GuildCreate, json));
        event.arrived = arrival.map(|arrival| (guild.clone(), arrival));
        event
    }
}

fn with_edits(guild: &Guild, mut event: WorldEvent) -> WorldEvent {
    if let Some(edits) = guild.edits() {
        edits.apply(&mut event.data);
    }
    event
}

/// GUILD_DELETE. It has the field `unavailable` only in an outage.
fn gone(guild: GuildId, outage: bool) -> WorldEvent {
    let mut json = Json::default();
    json.open();
    json.id("id", guild.0);
    if outage {
        json.flag("unavailable", true);
    }
    json.close();
    WorldEvent::new(EventKind::GuildDelete, json)
}

/// A buffer size that is enough for the GUILD_CREATE of a medium-sized guild.
const GUILD_ROOM: usize = 16_384;

/// How many guilds are tried to find one in which an event is possible.
const GUILDS_TRIED: u32 = 8;

/// How many events are tried to find one that leaves the bot's changes alone.
const EVENTS_TRIED: u32 = 8;
