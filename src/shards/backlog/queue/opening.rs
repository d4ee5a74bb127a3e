//! Begins a subscription: decides which waiting events the process gets, and in which state it gets each guild.
//!
//! A new process gets its guilds from the guild copy, and then the waiting events. But the copy already contains the
//! changes that those events bring, so the process would see a change twice: a member would be in the guild, and then
//! join. So each guild is shown as it was before its first waiting change. [`Opening`] records these points.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    DropReason, EventQueue,
    send::{Careful, Reader, ReaderId, Sink},
};
use crate::backlog::{
    Acknowledgement, Delivery, ListedGuild, Needs, Subscribe,
    entry::{Entry, EntryKind, Stage},
};
use apolo_base::log::warn;
use apolo_base::model::{BotShard, Checkpoint, GuildId, Sequence, ShardId, SkippedEvent};

/// The most events in a group of suspects. A long backlog then takes longer, but a crash costs few events.
const GROUP_MAX: usize = 128;

/// Why a request to subscribe is refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SubscribeRefusal {
    /// The shard is stopping, a later claim has subscribed, or the events go to another kind of process.
    NotNow,
    /// The process has missed events, and needs its guilds anew.
    Gap,
}

/// The waiting changes of a bot shard's guilds, at the moment of a subscription.
#[derive(Debug)]
pub struct Opening {
    bot_shard: BotShard,
    /// The last event that the shard had taken.
    pub taken: Checkpoint,
    /// The event before the first one that waits.
    pub after: Checkpoint,
    /// Under `--repeats off`, whether an old process has got an event that is later than `after`. The shard's next owner
    /// would not know that, and would repeat the event.
    pub has_lent: bool,
    /// Whether a returning process was sent all changes that it has missed, so that it does not need its guilds anew.
    pub has_sent_missed: bool,
    /// Each guild's first waiting change, and whether that is a join.
    firsts: BTreeMap<GuildId, (Sequence, bool)>,
    /// The guilds that the bot leaves with a waiting event.
    left: Vec<GuildId>,
    /// The guilds that Discord has named, but not sent yet.
    pub(crate) awaited: BTreeSet<GuildId>,
}

impl Opening {
    /// The guilds that the bot is in before the process's first event, each with the point at which to show it. A guild
    /// whose first waiting change is a join is left out, and a guild with a waiting leave is included.
    ///
    /// `stored` are the guilds in the guild copy after [`taken`](Self::taken). `unavailable` are the guilds that the
    /// cluster knows only by their ids.
    pub fn list(
        &self,
        stored: Vec<GuildId>,
        unavailable: impl Iterator<Item = GuildId>,
    ) -> Vec<ListedGuild> {
        let shown = |guild| {
            let first = self.firsts.get(&guild).map(|(first, _)| *first);
            (guild, Some(first.unwrap_or_else(|| self.taken.sequence.next())))
        };
        let mut guilds: BTreeMap<_, _> = unavailable.map(|guild| (guild, None)).collect();
        guilds.extend(stored.into_iter().chain(self.left.iter().copied()).map(shown));
        guilds.extend(self.awaited.iter().map(|guild| (*guild, None)));
        let joins = |guild: &GuildId| self.firsts.get(guild).is_some_and(|(_, joins)| *joins);
        guilds.retain(|guild, _| self.bot_shard.has(*guild) && !joins(guild));
        guilds.into_iter().map(|(guild, before)| ListedGuild { guild, before }).collect()
    }
}

impl EventQueue {
    /// A crashed process keeps its claim for a while, and events do not expire meanwhile. So when a new process
    /// subscribes and no old process assists, this drops the events that have waited for `time`.
    ///
    /// Interactions stay, because a bot can't find them in a channel's history as it can find messages.
    pub(in crate::backlog) fn drop_older(
        &mut self,
        subscribe: Subscribe,
        time: Duration,
        now: Instant,
    ) {
        let Subscribe { claim, needs, written, .. } = subscribe;
        let is_new = claim > self.claim.subscribed
            && needs == Needs::Guilds
            && written == Checkpoint::default();
        if !is_new || self.predecessor.is_some() {
            return;
        }
        for at in 0..self.entries.partition_point(|entry| now - entry.at >= time) {
            if self.entries[at].kind != EntryKind::Interaction {
                self.gap.until = self.gap.until.max(Some(self.entries[at].position));
                self.discard(at, DropReason::Age);
            }
        }
        self.pop_closed();
    }

    /// Makes a subscription the queue's reader, and ends the previous reader. Events flow only after `start`. `taken` is
    /// the last event that `shard` has taken from Discord.
    pub(in crate::backlog) fn subscribe(
        &mut self,
        subscribe: Subscribe,
        id: ReaderId,
        sink: Sink,
        shard: ShardId,
        taken: Checkpoint,
        now: Instant,
    ) -> Result<Opening, SubscribeRefusal> {
        let Subscribe { claim, needs, written, handled, window, .. } = subscribe;
        if claim < self.claim.subscribed {
            return Err(SubscribeRefusal::NotNow);
        }
        self.acknowledge(&Acknowledgement { handled, ..Acknowledgement::default() });
        let is_new = claim != self.claim.subscribed;
        let has_gap = match needs {
            Needs::Guilds => false,
            // The process has resumed at a new entry node, and keeps its cache. A waiting READY means that Discord's
            // session has changed, and the queue can't tell whether the process has the new session's guilds.
            Needs::List => {
                self.owes_guilds()
                    || self.entries.iter().any(|entry| entry.kind == EntryKind::Ready)
            }
            // The process keeps its guilds, so every event after `written` must still be here. Such an event may have been
            // dropped. Or, after a move of the shard, a replaced claim may have subscribed first and acknowledged the
            // event.
            Needs::Nothing => {
                self.gap.until.is_some_and(|gap| written < gap) || is_new && written < self.handled
            }
        };
        if has_gap {
            return Err(SubscribeRefusal::Gap);
        }
        self.drop_repeats(subscribe)?;
        self.end_reader(Delivery::Ended);
        self.claim.subscribed = claim;
        self.gap.got_incomplete_guilds = false;
        let from = self.after(written);
        self.take_back(from, is_new, needs);
        if needs == Needs::Guilds {
            self.supersede(from, taken);
            self.gap.until = Some(taken);
        }
        if needs == Needs::Guilds || is_new && needs == Needs::Nothing {
            self.last_shown = id;
        }
        if is_new {
            self.crashes.careful = self.skip_condemned(shard);
        }
        let mut opening = self.opening(from, taken);
        self.pop_closed();
        opening.has_sent_missed = is_new && self.send_missed(subscribe, &sink, now);
        let window = i64::from(window);
        let is_started = false;
        self.reader = Some(Reader { id, sink, window, credit: window, sent: written, is_started });
        self.written = written;
        self.heard = now;
        Ok(opening)
    }

    /// Sent events may never have been handled, so those from index `from` on wait again. A new claim does not get what
    /// was meant for an earlier process: interactions that were sent, and, if it loads its guilds, answers to requests.
    fn take_back(&mut self, from: usize, is_new: bool, needs: Needs) {
        for at in from..self.entries.len() {
            let entry = &mut self.entries[at];
            let was_sent = entry.stage == Stage::Sent;
            if was_sent {
                entry.stage = Stage::Waiting;
                entry.is_repeated |= is_new;
                entry.may_be_held = false;
            }
            let is_for_another = match entry.kind {
                // The earlier process may have answered, and Discord refuses a second answer.
                EntryKind::Interaction => was_sent,
                EntryKind::Answer => needs == Needs::Guilds,
                _ => false,
            };
            if is_new && is_for_another {
                self.discard(at, DropReason::Interaction);
            }
        }
    }

    /// Once Discord has sent a guild anew, the guild copy can't show that guild as it was before. So this drops the
    /// waiting events that the guilds already contain: READY, whole guilds, the changes before a whole guild, and the
    /// changes of an earlier session.
    fn supersede(&mut self, from: usize, taken: Checkpoint) {
        let mut whole = HashSet::new();
        for at in (from..self.entries.len()).rev() {
            let entry = &self.entries[at];
            let is_superseded = match entry.kind {
                EntryKind::Ready => true,
                EntryKind::Whole => {
                    whole.extend(entry.guild);
                    true
                }
                kind => {
                    let is_in_whole = entry.guild.is_some_and(|guild| whole.contains(&guild));
                    kind.changes_guilds()
                        && (is_in_whole || entry.position.session != taken.session)
                }
            };
            if is_superseded {
                self.discard(at, DropReason::Superseded);
            }
        }
    }

    /// Drops the events on which three processes have crashed. Returns how to send those that are only suspected.
    fn skip_condemned(&mut self, shard: ShardId) -> Option<Careful> {
        let place = |at: Checkpoint| (shard, at.session, at.sequence);
        let mut names = BTreeSet::new();
        for at in 0..self.entries.len() {
            if self.crashes.suspects.is_condemned(place(self.entries[at].position)) {
                let Entry { name, guild, position, .. } = &self.entries[at];
                names.insert(name.to_string());
                self.dropped.skipped.push(SkippedEvent {
                    shard,
                    sequence: position.sequence,
                    name: name.to_string(),
                    guild: *guild,
                });
                self.discard(at, DropReason::Crashes);
            }
        }
        if !names.is_empty() {
            warn!(
                shard = shard.0,
                ?names,
                "the bot has crashed three times on these events, so they are skipped"
            );
        }
        let open =
            || self.entries.iter().filter(|entry| entry.is_open()).map(|entry| entry.position);
        let size = self.crashes.suspects.group(open().map(place))?.min(GROUP_MAX);
        let until =
            open().rfind(|at| self.crashes.suspects.group([place(*at)].into_iter()).is_some())?;
        Some(Careful { size, sent: 0, until, since: None })
    }

    fn opening(&self, from: usize, taken: Checkpoint) -> Opening {
        let mut firsts = BTreeMap::new();
        let mut left = Vec::new();
        let changes = self
            .entries
            .range(from..)
            .filter(|entry| entry.is_open() && !entry.is_lent() && entry.kind.changes_guilds());
        for (guild, entry) in changes.filter_map(|entry| Some((entry.guild?, entry))) {
            firsts.entry(guild).or_insert((entry.position.sequence, entry.kind == EntryKind::Join));
            if entry.kind == EntryKind::Leave {
                left.push(guild);
            }
        }
        let first = self.entries.range(from..).find(|entry| entry.is_open());
        let after =
            first.map_or(taken, |first| Checkpoint { sequence: first.previous, ..first.position });
        let is_lent = |entry: &Entry| entry.stage != Stage::Waiting && entry.position > after;
        let has_lent = self.without_repeats.is_some() && self.entries.iter().any(is_lent);
        let bot_shard = self.bot_shard;
        let awaited = BTreeSet::new();
        Opening { bot_shard, taken, after, has_lent, has_sent_missed: false, firsts, left, awaited }
    }
}
