//! Tracks what a process knows of its guilds, channels and calls, and decides how it gets each guild and event. Pure.
//!
//! A process can miss changes, or get a guild a second time, and its library's cache would then be wrong. So payloads that
//! Discord never sent are added, such as a GUILD_DELETE for a guild that the bot has left meanwhile. Events outside the
//! process's intents, and events about another process's call, are left out.
//!
//! An unknown library gets no added GUILD_DELETE. Its process has to identify again instead, as it would at Discord.

use std::{borrow::Cow, collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use super::{
    calls::{CallVerdict, Calls},
    intents::IntentFilter,
};
use crate::proxy::guilds::{
    channels::CachedChannels,
    known::{KnownGuilds, Showing},
    library::Library,
    ready::unavailable,
};
use apolo_base::model::{GuildId, ShardId, ShardTotal, shard_for_guild};
use apolo_discord::guilds::named_by_ready;
use apolo_shards::backlog::WaitingEvent;

#[derive(Debug)]
pub(super) struct ProcessKnowledge {
    /// The id of the bot's user.
    bot: String,
    library: Library,
    intents: IntentFilter,
    guilds: KnownGuilds,
    channels: Option<CachedChannels>,
    calls: Calls,
}

/// Something that the session must do.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Effect {
    /// Write a payload that is in no backlog.
    Write { name: &'static str, data: String },
    /// End a voice call that belongs to no running process.
    LeaveCall(GuildId),
    /// Send a voice command of the process again.
    JoinCall(GuildId, String),
    /// Write nothing more, and let the process identify again.
    EndSession,
}

/// How a process gets an event. By default, it gets nothing.
#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct PreparedEvent<'a> {
    pub(super) before: Vec<Effect>,
    pub(super) data: Option<Cow<'a, str>>,
    pub(super) after: Vec<Effect>,
}

impl ProcessKnowledge {
    pub(super) fn new(library: Library, intents: IntentFilter, calls: Calls) -> Self {
        let guilds = KnownGuilds::default();
        let channels = CachedChannels::of(library);
        Self { bot: String::new(), library, intents, guilds, channels, calls }
    }

    /// Takes the guilds, channels and user id that the process got earlier on this connection, under another claim or as
    /// an extra client.
    pub(super) fn take_guilds_of(&mut self, before: Self) {
        self.bot = before.bot;
        self.guilds = before.guilds;
        self.channels = before.channels;
    }

    pub(super) const fn library(&self) -> Library {
        self.library
    }

    pub(super) const fn gets_guilds(&self) -> bool {
        self.intents.gets_guilds()
    }

    pub(super) const fn intents(&self) -> IntentFilter {
        self.intents
    }

    pub(super) const fn set_intents(&mut self, intents: IntentFilter) {
        self.intents = intents;
    }

    pub(super) const fn knows_bot(&self) -> bool {
        !self.bot.is_empty()
    }

    pub(super) fn set_bot(&mut self, user: String) {
        self.bot = user;
    }

    pub(super) const fn calls_mut(&mut self) -> &mut Calls {
        &mut self.calls
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.joined().is_empty()
    }

    pub(super) fn guilds(&self) -> impl Iterator<Item = GuildId> {
        self.guilds.all()
    }

    pub(super) fn awaited(&self) -> impl Iterator<Item = GuildId> {
        self.guilds().filter(|guild| self.awaits(*guild))
    }

    pub(super) fn is_available(&self, guild: GuildId) -> bool {
        self.guilds.is_available(guild)
    }

    /// Records a guild that the process's READY has named.
    pub(super) fn await_guild(&mut self, guild: GuildId) {
        self.guilds.add_awaited(guild);
    }

    /// Records a guild that the process has from before its RESUME.
    pub(super) fn add_guild(&mut self, guild: GuildId, is_available: bool) {
        self.guilds.add(guild, is_available);
    }

    /// Whether the process has only the id of this guild.
    pub(super) fn awaits(&self, guild: GuildId) -> bool {
        self.guilds.is_awaited(guild)
    }

    /// Whether the library would ignore this event, because it lacks the guild.
    pub(super) fn ignores(&self, event: &WaitingEvent) -> bool {
        let needs_guild =
            !matches!(event.name.as_str(), "GUILD_CREATE" | "GUILD_DELETE" | "INTERACTION_CREATE");
        needs_guild
            && self.gets_guilds()
            && event.guild.is_some_and(|guild| !self.guilds.is_available(guild))
    }

    /// discord.js handles no event for 15 s while it waits for guilds that READY has named. So the guilds of the `late`
    /// shards are reported as an outage.
    pub(super) fn postpone_guilds(&mut self, late: &[ShardId], shards: ShardTotal) -> Vec<Effect> {
        let guilds = self.guilds.postpone(|guild| late.contains(&shard_for_guild(guild, shards)));
        if !self.gets_guilds() || !self.library.tells_outages_apart() {
            return Vec::new();
        }
        guilds
            .into_iter()
            .map(|guild| write("GUILD_DELETE", unavailable(guild).to_string()))
            .collect()
    }

    /// Tells the process that the bot has left those guilds of a shard that are not among the `present` ones. With
    /// `is_anew`, all present ones follow, even those that the process has.
    pub(super) fn keep_guilds(
        &mut self,
        shard: ShardId,
        shards: ShardTotal,
        present: impl Iterator<Item = GuildId>,
        is_anew: bool,
    ) -> Vec<Effect> {
        let is_of_shard = |guild| shard_for_guild(guild, shards) == shard;
        let present: BTreeSet<_> = present.collect();
        let needs_delete = |guild| !present.contains(&guild) || is_anew && self.is_available(guild);
        if self.gets_guilds()
            && !self.library.tells_outages_apart()
            && self.guilds().any(|guild| is_of_shard(guild) && needs_delete(guild))
        {
            return vec![Effect::EndSession];
        }
        let mut effects = Vec::new();
        for guild in self.guilds.keep(&present, is_of_shard) {
            self.channels.iter_mut().for_each(|channels| channels.forget(guild));
            if self.gets_guilds() {
                effects.push(write("GUILD_DELETE", format!(r#"{{"id":"{guild}"}}"#)));
            }
        }
        effects
    }

    /// Gives the process a guild from the owner's copy.
    pub(super) fn guild(&mut self, guild: GuildId, data: String) -> Vec<Effect> {
        let mut effects = Vec::new();
        if let Some(data) = self.show(guild, data, &mut effects) {
            let deleted = self.follow_channels("GUILD_CREATE", guild, &data);
            effects.push(write("GUILD_CREATE", data));
            effects.extend(deleted);
        }
        effects
    }

    /// Decides whether and how the process gets an event with this data.
    pub(super) fn event<'a>(
        &mut self,
        shard: ShardId,
        shards: ShardTotal,
        event: &WaitingEvent,
        data: &'a str,
        now: Instant,
    ) -> PreparedEvent<'a> {
        let name = event.name.as_str();
        let guild = event.guild;
        let mut prepared = PreparedEvent::default();
        if name == "READY" {
            prepared.before =
                self.keep_guilds(shard, shards, named_by_ready(data).into_iter(), true);
        } else if self.shows_call(event, data, now, &mut prepared.before) {
            prepared.data = self.filter(name, guild, data, &mut prepared.before);
        }
        if let (Some(guild), Some(data)) = (guild, prepared.data.as_deref()) {
            let update = self.library.mend(name, Some(guild), Some(data), event.is_repeated);
            prepared.after.extend(update.map(|data| write("GUILD_UPDATE", data)));
            prepared.after.extend(self.follow_channels(name, guild, data));
        }
        prepared
    }

    /// Returns `false` for an event about a voice call that the process must not hear of.
    fn shows_call(
        &mut self,
        event: &WaitingEvent,
        data: &str,
        now: Instant,
        before: &mut Vec<Effect>,
    ) -> bool {
        let ("VOICE_STATE_UPDATE", Some(guild)) = (event.name.as_str(), event.guild) else {
            return true;
        };
        let arrived = now.checked_sub(Duration::from_millis(event.waited_ms.into())).unwrap_or(now);
        match self.calls.event(guild, data, &self.bot, arrived) {
            CallVerdict::Show => return true,
            CallVerdict::Hide => {}
            CallVerdict::Leave => before.push(Effect::LeaveCall(guild)),
            CallVerdict::Rejoin(frame) => {
                before.extend([Effect::LeaveCall(guild), Effect::JoinCall(guild, frame)])
            }
        }
        false
    }

    /// The data that the process gets for an event, if any.
    fn filter<'a>(
        &mut self,
        name: &str,
        guild: Option<GuildId>,
        data: &'a str,
        before: &mut Vec<Effect>,
    ) -> Option<Cow<'a, str>> {
        if !self.intents.admits(name, guild.is_some(), data, &self.bot) {
            return None;
        }
        match (name, guild) {
            ("GUILD_CREATE", Some(guild)) => {
                self.show(guild, data.to_owned(), before).map(Cow::Owned)
            }
            ("GUILD_DELETE", Some(guild)) if !self.guilds.delete(guild, data) => None,
            _ => {
                let changed = self.intents.without_content(name, data, &self.bot);
                Some(changed.map_or(Cow::Borrowed(data), Cow::Owned))
            }
        }
    }

    /// The data that the process gets for a GUILD_CREATE, if any.
    fn show(&mut self, guild: GuildId, data: String, before: &mut Vec<Effect>) -> Option<String> {
        let silent = self.calls.guild(guild, &data, &self.bot);
        if silent.is_some() {
            before.push(Effect::LeaveCall(guild));
        }
        let Showing { has_outage, data } = self.guilds.show(guild, silent.unwrap_or(data));
        // Without data, the outage is one that Discord has reported.
        if has_outage && (data.is_none() || self.library.tells_outages_apart()) {
            before.push(write("GUILD_DELETE", unavailable(guild).to_string()));
        }
        data
    }

    /// A CHANNEL_DELETE for each channel that the library would wrongly keep after this dispatch.
    fn follow_channels(&mut self, name: &str, guild: GuildId, data: &str) -> Vec<Effect> {
        let Some(channels) = &mut self.channels else { return Vec::new() };
        let deleted = channels.follow(name, guild, data);
        deleted.into_iter().map(|data| write("CHANNEL_DELETE", data)).collect()
    }
}

const fn write(name: &'static str, data: String) -> Effect {
    Effect::Write { name, data }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::session::fixtures::{GUILD, event};

    /// A process whose READY has named the guild.
    fn process(library: Library) -> ProcessKnowledge {
        let mut process =
            ProcessKnowledge::new(library, IntentFilter::new(u64::MAX, u64::MAX), Calls::default());
        process.set_bot("7".to_owned());
        process.await_guild(GUILD);
        process
    }

    fn prepare<'a>(process: &mut ProcessKnowledge, name: &str, data: &'a str) -> PreparedEvent<'a> {
        process.event(ShardId(0), ShardTotal::ONE, &event(name, 1), data, Instant::now())
    }

    fn names(effects: &[Effect]) -> Vec<&'static str> {
        let name = |effect: &Effect| match effect {
            Effect::Write { name, .. } => *name,
            Effect::LeaveCall(_) => "leave",
            Effect::JoinCall(..) => "join",
            Effect::EndSession => "op 9",
        };
        effects.iter().map(name).collect()
    }

    #[test]
    fn an_ordinary_event_is_passed_on_without_a_copy() {
        let prepared = prepare(&mut process(Library::Python), "MESSAGE_CREATE", "{}");

        assert!(matches!(prepared.data, Some(Cow::Borrowed("{}"))));
        assert!(prepared.before.is_empty() && prepared.after.is_empty());
    }

    #[test]
    fn a_new_session_at_discord_shows_only_as_one_leave_for_each_missing_guild() {
        let mut process = process(Library::Others);
        let left = r#"{"id":"5"}"#;

        let ready = prepare(&mut process, "READY", r#"{"guilds":[]}"#);

        assert_eq!(
            (ready.before, ready.data),
            (vec![write("GUILD_DELETE", left.to_owned())], None)
        );
        assert_eq!(prepare(&mut process, "GUILD_DELETE", left), PreparedEvent::default());
    }

    #[test]
    fn a_guild_that_comes_anew_follows_an_outage_and_loses_its_deleted_channels() {
        let mut process = process(Library::Python);

        let first = process.guild(GUILD, r#"{"channels":[{"id":"8"}]}"#.to_owned());
        let second = process.guild(GUILD, r#"{"channels":[]}"#.to_owned());

        assert_eq!(names(&first), ["GUILD_CREATE"]);
        assert_eq!(names(&second), ["GUILD_DELETE", "GUILD_CREATE", "CHANNEL_DELETE"]);
    }

    #[test]
    fn an_unknown_library_identifies_again_instead_of_getting_an_outage_or_a_leave() {
        let same = r#"{"guilds":[{"id":"5"}]}"#;
        let without = r#"{"guilds":[]}"#;
        let mut process = process(Library::Unknown);
        assert_eq!(prepare(&mut process, "READY", same).before, [], "it still awaits the guild");
        assert_eq!(prepare(&mut process, "READY", without).before, [Effect::EndSession]);

        process.guild(GUILD, "{}".to_owned());

        assert_eq!(prepare(&mut process, "READY", same).before, [Effect::EndSession]);
        assert_eq!(
            process.keep_guilds(ShardId(0), ShardTotal::ONE, [GUILD].into_iter(), false),
            []
        );
    }

    #[test]
    fn an_unknown_library_gets_only_the_outages_that_discord_has_sent() {
        let mut process = process(Library::Unknown);
        let outage = unavailable(GUILD).to_string();
        assert_eq!(process.postpone_guilds(&[ShardId(0)], ShardTotal::ONE), []);

        for _ in 0..2 {
            let created = prepare(&mut process, "GUILD_CREATE", r#"{"id":"5"}"#);
            assert!(created.before.is_empty() && created.data.is_some());
        }

        assert!(prepare(&mut process, "GUILD_DELETE", &outage).data.is_some());
    }

    #[test]
    fn a_guild_that_stays_unavailable_is_reported_once_however_late_its_shard_is() {
        let mut process = process(Library::Others);

        let [first, later] = [(); 2].map(|()| process.guild(GUILD, unavailable(GUILD).to_string()));

        assert_eq!((names(&first), later), (vec!["GUILD_DELETE"], vec![]));
    }

    #[test]
    fn an_outage_that_comes_as_an_event_ends_the_wait_for_a_guild_of_ready() {
        let outage = unavailable(GUILD).to_string();

        let [created, deleted] = ["GUILD_CREATE", "GUILD_DELETE"]
            .map(|name| prepare(&mut process(Library::Others), name, &outage));

        assert_eq!((names(&created.before), created.data), (vec!["GUILD_DELETE"], None));
        assert_eq!(deleted.data.as_deref(), Some(&*outage));
    }

    #[test]
    fn the_call_of_an_earlier_process_is_left_and_not_shown() {
        let state = r#"{"user_id":"7","channel_id":"9"}"#;

        let prepared = prepare(&mut process(Library::Others), "VOICE_STATE_UPDATE", state);

        assert_eq!((prepared.before, prepared.data), (vec![Effect::LeaveCall(GUILD)], None));
    }
}
