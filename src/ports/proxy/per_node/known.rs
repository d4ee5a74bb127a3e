//! Tracks which shards and guilds a bot's process knows, and decides which events it gets. Pure.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::proxy::{
    guilds::library::{Library, Prelude},
    guilds::ready::Availability,
};
use apolo_base::model::{
    Epoch, GuildId, Sequence, SessionNumber, ShardId, ShardTotal, shard_for_guild,
};
use apolo_shards::bot::EventIdentity;

/// A shard that restarts gets events again from its checkpoint on. At most this many numbers have to be remembered to
/// recognise them: the deliverer's limit of events ahead of the checkpoint, and as many again that may be on their way.
const REPEATED_MAX: u64 = 2 * 2_048;

/// Changes often come together, such as those of a shard or an outage. The bot has to identify again only when there
/// has been no change for this long.
const CALM: Duration = Duration::from_secs(1);

/// The shards and guilds that the bot's process knows.
#[derive(Debug, Default)]
pub(super) struct ProcessCache {
    pub(super) library: Library,
    shards: BTreeMap<ShardId, KnownShard>,
    /// The guilds, and whether the process considers them unavailable.
    guilds: BTreeMap<GuildId, bool>,
    /// When guilds last changed in a way that only a new READY can show.
    changed: Option<Instant>,
}

/// A shard whose events the process gets.
#[derive(Debug)]
struct KnownShard {
    epoch: Epoch,
    session: SessionNumber,
    /// The process has all events up to this one.
    upto: Sequence,
    sent: BTreeSet<Sequence>,
    guilds: GuildsSent,
}

/// The state of a shard's guilds in the process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum GuildsSent {
    All,
    /// Those of a guild copy that was incomplete or suspended.
    Outdated,
    Missing,
}

/// The parts of an event that matter here.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventSummary<'a> {
    pub(super) name: &'a str,
    /// Only for GUILD_CREATE and GUILD_DELETE.
    pub(super) guild: Option<(GuildId, Availability)>,
    /// Whether Discord's READY has named this guild, and the bot has not left it since.
    pub(super) is_named: bool,
    pub(super) place: EventIdentity,
    pub(super) epoch: Epoch,
}

impl EventSummary<'_> {
    /// Whether the bot joins a guild. The guild may have an outage at that moment.
    pub(super) fn is_join(&self) -> bool {
        let is_return = matches!(self.guild, Some((_, Availability::Available)));
        self.name == "GUILD_CREATE" && !self.is_named && !is_return
    }

    /// Whether this is the GUILD_CREATE of a guild that the bot is in already.
    pub(super) fn is_introduction(&self) -> bool {
        self.name == "GUILD_CREATE" && !self.is_join()
    }
}

/// What to do with an event.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Send,
    /// Send the event after this prelude. Otherwise the bot's library would report the guild as newly joined.
    SendAfter(Prelude, GuildId),
    /// Don't send the event. The process has it already, or learns about it in another way.
    PassOver,
    /// Keep the event until the process has the shard's guilds.
    Wait,
}

/// The current state of a shard on this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Running {
    pub(super) shard: ShardId,
    pub(super) epoch: Epoch,
    /// The committed checkpoint.
    pub(super) checkpoint: (SessionNumber, Sequence),
    /// Whether the node's guild copy has all guilds of the shard.
    pub(super) is_shown: bool,
}

/// The shards whose guilds the process has to get, and those whose events it no longer gets.
#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct Moves {
    pub(super) come: Vec<ShardId>,
    pub(super) gone: Vec<ShardId>,
}

impl ProcessCache {
    /// Records that the process gets a shard's guilds, in a state that includes all events up to `upto`.
    pub(super) fn add_shard(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        session: SessionNumber,
        upto: Sequence,
    ) {
        let (sent, guilds) = (BTreeSet::new(), GuildsSent::All);
        self.shards.insert(shard, KnownShard { epoch, session, upto, sent, guilds });
    }

    /// Records that the process gets a shard's events although the node does not have its guilds yet. The guilds follow
    /// later.
    pub(super) fn add_shard_without_guilds(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        session: SessionNumber,
        upto: Sequence,
    ) {
        self.add_shard(shard, epoch, session, upto);
        self.miss_guilds(shard);
    }

    /// Records that the process has not got all guilds of a shard. They follow later.
    pub(super) fn miss_guilds(&mut self, shard: ShardId) {
        self.shards.entry(shard).and_modify(|known| known.guilds = GuildsSent::Missing);
    }

    /// Records that the process has got what there was of a shard's guilds. It gets them anew when the guild copy is up
    /// to date.
    pub(super) fn outdate_guilds(&mut self, shard: ShardId) {
        self.shards.entry(shard).and_modify(|known| known.guilds = GuildsSent::Outdated);
    }

    /// Whether only a guild copy that is up to date has anything new for the process.
    pub(super) fn has_outdated_guilds(&self, shard: ShardId, epoch: Epoch) -> bool {
        let known = self.shards.get(&shard);
        known.is_some_and(|known| known.epoch == epoch && known.guilds == GuildsSent::Outdated)
    }

    /// Records that the process gets a guild.
    pub(super) fn add_guild(&mut self, guild: GuildId, is_unavailable: bool) {
        self.guilds.insert(guild, is_unavailable);
    }

    /// The guilds in the process's cache, available or not.
    pub(super) fn guilds(&self) -> impl Iterator<Item = GuildId> {
        self.guilds.keys().copied()
    }

    /// What must be sent before the guild's GUILD_CREATE. `None` if only a new READY helps.
    pub(super) fn prelude(&self, guild: GuildId) -> Option<Prelude> {
        match self.guilds.get(&guild) {
            // The process has followed the guild until now. Every library takes an outage, because Discord has them too.
            Some(false) => Some(Prelude::Outage),
            cached => self.library.prelude(cached.is_some()),
        }
    }

    /// Takes a READY of Discord, which names these guilds. If it begins a new session, returns the guilds that the bot
    /// has left since the last one.
    pub(super) fn left_between_sessions(
        &mut self,
        ready: EventSummary<'_>,
        named: &HashSet<GuildId>,
        total: ShardTotal,
    ) -> Vec<GuildId> {
        let (shard, session, _) = ready.place;
        let is_new = |known: &KnownShard| known.epoch == ready.epoch && known.session < session;
        if !self.shards.get(&shard).is_some_and(is_new) {
            return Vec::new();
        }
        let is_left = |guild: &GuildId, _: &mut bool| {
            shard_for_guild(*guild, total) == shard && !named.contains(guild)
        };
        self.guilds.extract_if(.., is_left).map(|(guild, _)| guild).collect()
    }

    /// Records that guilds have changed in a way that only a new READY can show.
    pub(super) const fn change(&mut self, now: Instant) {
        self.changed = Some(now);
    }

    /// Whether the process needs a new READY, now or soon.
    pub(super) const fn has_changed(&self) -> bool {
        self.changed.is_some()
    }

    /// Whether the process has to identify again now, to get its guilds.
    pub(super) fn is_outdated(&self, now: Instant) -> bool {
        self.changed.is_some_and(|changed| now >= changed + CALM)
    }

    /// Compares the shards that the process knows with those that the node runs. `is_elsewhere` says whether another
    /// node has a shard.
    pub(super) fn compare(
        &mut self,
        runs: &[Running],
        is_elsewhere: impl Fn(ShardId) -> bool,
    ) -> Moves {
        let mut come = Vec::new();
        for run in runs {
            let known =
                self.shards.get_mut(&run.shard).filter(|known| known.guilds == GuildsSent::All);
            let (session, checkpoint) = run.checkpoint;
            match known {
                Some(known) if known.epoch == run.epoch => {}
                // The shard has restarted here. No other node had it in the meantime.
                Some(known) if known.session == session && checkpoint <= known.upto => {
                    known.epoch = run.epoch;
                }
                _ if run.is_shown => come.push(run.shard),
                _ => {}
            }
        }
        let runs = |shard: &ShardId| runs.iter().any(|run| run.shard == *shard);
        let gone = self.shards.keys().filter(|shard| !runs(shard) && is_elsewhere(**shard));
        Moves { come, gone: gone.copied().collect() }
    }

    /// Records that the process no longer gets events of a shard. Returns the guilds that become unavailable for it.
    pub(super) fn leave(&mut self, shard: ShardId, total: ShardTotal) -> Vec<GuildId> {
        self.shards.remove(&shard);
        self.make_unavailable(|guild| shard_for_guild(guild, total) == shard)
    }

    /// Records that these guilds become unavailable for the process. Returns those that were available.
    pub(super) fn make_unavailable(&mut self, is_meant: impl Fn(GuildId) -> bool) -> Vec<GuildId> {
        let left = self
            .guilds
            .iter_mut()
            .filter(|(guild, is_unavailable)| !**is_unavailable && is_meant(**guild));
        left.map(|(guild, is_unavailable)| {
            *is_unavailable = true;
            *guild
        })
        .collect()
    }

    /// Whether the process still needs this shard's guilds.
    pub(super) fn lacks_guilds(&self, shard: ShardId, epoch: Epoch) -> bool {
        self.shards
            .get(&shard)
            .is_none_or(|known| known.epoch != epoch || known.guilds != GuildsSent::All)
    }

    /// Decides what to do with an event.
    pub(super) fn judge(&mut self, happened: EventSummary<'_>, now: Instant) -> Verdict {
        let (shard, session, sequence) = happened.place;
        let known = self.shards.get_mut(&shard);
        let is_next =
            |known: &KnownShard| known.session == session && known.upto.next() == sequence;
        // The endpoint creates its own READY and RESUMED.
        if matches!(happened.name, "READY" | "RESUMED") {
            if let Some(known) = known.filter(|known| is_next(known)) {
                known.upto = sequence;
            }
            return Verdict::PassOver;
        }
        let known = match known {
            Some(known) if known.epoch == happened.epoch => known,
            // An interaction must be answered within 3 s, and contains all the data that the bot needs.
            known if happened.name == "INTERACTION_CREATE" => {
                if let Some(known) = known.filter(|known| is_next(known)) {
                    known.upto = sequence;
                }
                return Verdict::Send;
            }
            _ => return Verdict::Wait,
        };
        if known.session != session {
            known.session = session;
            known.upto = Sequence::default();
            known.sent.clear();
        }
        if !known.sent.insert(sequence) {
            return Verdict::PassOver;
        }
        known.upto = known.upto.max(sequence);
        while known.sent.first().is_some_and(|first| first.0 + REPEATED_MAX < sequence.0) {
            known.sent.pop_first();
        }
        match happened.guild {
            None => Verdict::Send,
            Some((guild, Availability::Unavailable))
                if happened.is_join() && !self.guilds.contains_key(&guild) =>
            {
                self.guilds.insert(guild, true);
                Verdict::Send
            }
            Some((guild, Availability::JoinedOrLeft)) if happened.is_introduction() => {
                self.judge_guild(true, guild, Availability::Available, now)
            }
            Some((guild, availability)) => {
                self.judge_guild(happened.name == "GUILD_CREATE", guild, availability, now)
            }
        }
    }

    fn judge_guild(
        &mut self,
        comes: bool,
        guild: GuildId,
        availability: Availability,
        now: Instant,
    ) -> Verdict {
        let was_unavailable = self.guilds.get(&guild).copied();
        match (comes, availability) {
            (true, Availability::JoinedOrLeft) => {
                self.guilds.insert(guild, false);
                Verdict::Send
            }
            (true, Availability::Available) if was_unavailable == Some(true) => {
                self.guilds.insert(guild, false);
                Verdict::Send
            }
            // Without a prelude, libraries would ignore this event if they have the guild, and report a join if they
            // don't.
            (true, Availability::Available) => match self.prelude(guild) {
                Some(prelude) => {
                    self.guilds.insert(guild, false);
                    Verdict::SendAfter(prelude, guild)
                }
                None => {
                    self.changed = Some(now);
                    Verdict::PassOver
                }
            },
            (false, Availability::JoinedOrLeft | Availability::Available) => {
                self.guilds.remove(&guild);
                Verdict::Send
            }
            (_, Availability::Unavailable) if was_unavailable == Some(false) && !comes => {
                self.guilds.insert(guild, true);
                Verdict::Send
            }
            (_, Availability::Unavailable) => Verdict::PassOver,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::LogIndex;

    const SHARD: ShardId = ShardId(0);
    const GUILD: GuildId = GuildId(7);

    fn epoch(index: u64) -> Epoch {
        Epoch { generation: 1, index: LogIndex(index) }
    }

    fn known(library: Library) -> ProcessCache {
        let mut known = ProcessCache { library, ..ProcessCache::default() };
        known.add_shard(SHARD, epoch(1), SessionNumber(1), Sequence(0));
        known.add_guild(GUILD, false);
        known
    }

    fn event(name: &str, sequence: u64) -> EventSummary<'_> {
        let place = (SHARD, SessionNumber(1), Sequence(sequence));
        EventSummary { name, guild: None, is_named: false, place, epoch: epoch(1) }
    }

    fn guild(
        name: &str,
        sequence: u64,
        guild: GuildId,
        availability: Availability,
    ) -> EventSummary<'_> {
        EventSummary { guild: Some((guild, availability)), ..event(name, sequence) }
    }

    fn running(epoch_of: u64, checkpoint: u64) -> Running {
        let checkpoint = (SessionNumber(1), Sequence(checkpoint));
        Running { shard: SHARD, epoch: epoch(epoch_of), checkpoint, is_shown: true }
    }

    #[test]
    fn no_event_is_sent_to_a_session_twice() {
        let (mut known, now) = (known(Library::Unknown), Instant::now());

        assert_eq!(known.judge(event("GUILD_MEMBER_ADD", 5), now), Verdict::Send);
        assert_eq!(known.judge(event("GUILD_MEMBER_ADD", 5), now), Verdict::PassOver);
        let next = (SHARD, SessionNumber(2), Sequence(5));
        let next = EventSummary { place: next, ..event("GUILD_MEMBER_ADD", 5) };
        assert_eq!(known.judge(next, now), Verdict::Send, "another session counts anew");
    }

    #[test]
    fn joins_leaves_and_outages_are_told_and_a_guild_that_discord_repeats_is_no_join() {
        let (mut known, now) = (known(Library::Others), Instant::now());
        let mut sequence = 0;
        let mut judge = |name, guild_id, availability| {
            sequence += 1;
            known.judge(guild(name, sequence, guild_id, availability), now)
        };

        assert_eq!(judge("GUILD_CREATE", GuildId(8), Availability::JoinedOrLeft), Verdict::Send);
        assert_eq!(judge("GUILD_DELETE", GuildId(8), Availability::JoinedOrLeft), Verdict::Send);
        assert_eq!(judge("GUILD_DELETE", GUILD, Availability::Unavailable), Verdict::Send);
        assert_eq!(judge("GUILD_DELETE", GUILD, Availability::Unavailable), Verdict::PassOver);
        assert_eq!(judge("GUILD_CREATE", GUILD, Availability::Available), Verdict::Send);
        let again = Verdict::SendAfter(Prelude::Outage, GUILD);
        assert_eq!(judge("GUILD_CREATE", GUILD, Availability::Available), again);
        assert!(!known.is_outdated(now + CALM));
    }

    #[test]
    fn a_library_without_a_gentle_way_identifies_anew_when_a_guild_comes() {
        let (mut known, now) = (known(Library::Unknown), Instant::now());

        let comes = guild("GUILD_CREATE", 1, GuildId(8), Availability::Available);

        assert_eq!(known.judge(comes, now), Verdict::PassOver);
        assert!(!known.is_outdated(now));
        assert!(known.is_outdated(now + CALM));
    }

    #[test]
    fn a_ready_that_discord_repeats_is_no_leave() {
        let (mut known, none) = (known(Library::Others), HashSet::new());
        let place = (SHARD, SessionNumber(2), Sequence(1));
        let (repeated, new) = (event("READY", 1), EventSummary { place, ..event("READY", 1) });

        assert_eq!(known.left_between_sessions(repeated, &none, ShardTotal::ONE), []);
        assert_eq!(known.left_between_sessions(new, &none, ShardTotal::ONE), [GUILD]);
    }

    #[test]
    fn events_of_an_unknown_shard_wait_but_for_interactions() {
        let (mut known, now) = (known(Library::Others), Instant::now());
        let elsewhere = |name| EventSummary { epoch: epoch(2), ..event(name, 9) };

        assert_eq!(known.judge(elsewhere("MESSAGE_CREATE"), now), Verdict::Wait);
        assert_eq!(known.judge(elsewhere("INTERACTION_CREATE"), now), Verdict::Send);
        assert!(known.lacks_guilds(SHARD, epoch(2)) && !known.lacks_guilds(SHARD, epoch(1)));
    }

    #[test]
    fn a_shard_that_restarts_here_goes_on_unless_another_node_had_it_meanwhile() {
        let (mut known, now) = (known(Library::Others), Instant::now());
        for sequence in 1..=5 {
            known.judge(event("MESSAGE_CREATE", sequence), now);
        }

        assert_eq!(known.compare(&[running(2, 5)], |_| false), Moves::default());
        let again = EventSummary { epoch: epoch(2), ..event("MESSAGE_CREATE", 5) };
        assert_eq!(known.judge(again, now), Verdict::PassOver);

        let come = known.compare(&[running(3, 6)], |_| false).come;
        assert_eq!(come, [SHARD], "the process lacks an event");
    }

    #[test]
    fn the_guilds_of_a_shard_can_follow_its_events() {
        let mut known = ProcessCache::default();
        let (session, upto) = (SessionNumber(1), Sequence(4));

        known.add_shard_without_guilds(SHARD, epoch(1), session, upto);

        assert_eq!(known.judge(event("MESSAGE_CREATE", 5), Instant::now()), Verdict::Send);
        assert_eq!(known.compare(&[running(1, 5)], |_| false).come, [SHARD]);
    }

    #[test]
    fn the_guilds_of_a_shard_go_dark_once_another_node_has_it() {
        let mut known = known(Library::Others);
        let total = ShardTotal::new(1).unwrap();

        assert_eq!(known.compare(&[], |_| false), Moves::default(), "it may come back");
        assert_eq!(known.compare(&[], |_| true).gone, [SHARD]);

        assert_eq!(known.leave(SHARD, total), [GUILD]);
        assert_eq!(known.compare(&[], |_| true), Moves::default());
        assert_eq!(known.compare(&[running(9, 0)], |_| false).come, [SHARD]);
    }
}
