//! A bot's session with this node. It decides what the bot's process gets next, and tracks what it has handled.

use std::{
    collections::{BTreeSet, HashSet, VecDeque},
    time::Duration,
};

use serde::Deserialize;
use tokio::time::Instant;

use super::{
    commands::Outgoing,
    fetched::FetchedGuilds,
    known::{ProcessCache, Verdict},
    members::MemberAnswers,
    named::{NamedGuilds, named_by},
    succession::{Predecessor, Returned},
    voice::{ProcessCalls, is_leave_of},
};
use crate::groups::{Subscription, TakenEvent};
use crate::proxy::{
    connection::frames::dispatch,
    guilds::{
        channels::CachedChannels,
        library::Prelude,
        ready::{Availability, Ready, introduction, unavailable},
    },
    session::journal::Journal,
};
use apolo_base::model::{
    GuildId, Sequence, ShardId, ShardSet, ShardShare, ShardTotal, shard_for_guild,
};
use apolo_consensus::state::State;
use apolo_discord::gateway::DiscordClock;
use apolo_shards::bot::EventIdentity;

/// How long the events of a shard wait for its guilds. After this, the bot gets the events without the guilds, and most
/// libraries ignore them.
const HELD_FOR: Duration = Duration::from_secs(30);

/// How long an interaction can be answered (Discord's documentation, "Receiving and Responding").
const ANSWERABLE_FOR: Duration = Duration::from_secs(3);

/// A session, from its READY to its end.
#[derive(Debug)]
pub(super) struct PerNodeSession {
    ready: Ready,
    pub(super) subscription: Subscription,
    pub(super) journal: Journal<TakenEvent>,
    pub(super) known: ProcessCache,
    pub(super) fetched: FetchedGuilds,
    /// When the process has logged in, unless it had a session before.
    pub(super) login: Option<Instant>,
    pub(super) members: MemberAnswers,
    named: NamedGuilds,
    total: ShardTotal,
    /// The shards whose guilds the process has got.
    set: ShardSet,
    /// Only for libraries that keep deleted channels.
    channels: Option<CachedChannels>,
    /// The journal's position after the last READY.
    ready_position: u64,
    /// When the process had been sent its guilds.
    began: Instant,
    clock: DiscordClock,
    /// The guilds in which the process has asked to join a voice channel, and has not been told the server yet.
    pub(super) joining: HashSet<GuildId>,
    /// Payloads that the endpoint creates itself, by name and data. They are sent first.
    ahead: VecDeque<(&'static str, String)>,
    /// Events that are sent next, without another check. Most of them were sent to a process that has not read them.
    again: VecDeque<TakenEvent>,
    /// Events that were taken already, and are sent before new ones.
    waiting: VecDeque<TakenEvent>,
    /// Events of shards whose guilds the process does not have, and since when there are any.
    held: Vec<TakenEvent>,
    held_since: Option<Instant>,
    group: Option<Group>,
    /// The process that had the shards before.
    predecessor: Option<Predecessor>,
    /// The process's voice channels, presence and waiting commands, while it has no connection.
    pub(super) kept: Option<(ProcessCalls, Outgoing)>,
}

/// Limits how many events the process has at a time, because earlier processes have crashed on some of them.
#[derive(Clone, Copy, Debug)]
struct Group {
    size: usize,
    sent: usize,
}

/// The cluster's shards when a session begins, and the clock that they set.
#[derive(Debug)]
pub(super) struct ClusterShards {
    pub(super) named: NamedGuilds,
    pub(super) total: ShardTotal,
    pub(super) set: ShardSet,
    pub(super) clock: DiscordClock,
}

impl PerNodeSession {
    /// A new session. The next payload must be its READY.
    pub(super) fn new(
        ready: Ready,
        subscription: Subscription,
        known: ProcessCache,
        waiting: VecDeque<TakenEvent>,
        ClusterShards { named, total, set, clock }: ClusterShards,
        group: Option<usize>,
        now: Instant,
    ) -> Self {
        Self {
            ready,
            subscription,
            journal: Journal::new(now),
            channels: CachedChannels::of(known.library),
            known,
            fetched: FetchedGuilds::default(),
            login: None,
            members: MemberAnswers::default(),
            named,
            total,
            set,
            ready_position: 0,
            began: now,
            clock,
            joining: HashSet::new(),
            ahead: VecDeque::new(),
            again: VecDeque::new(),
            waiting,
            held: Vec::new(),
            held_since: None,
            group: group.map(|size| Group { size, sent: 0 }),
            predecessor: None,
            kept: None,
        }
    }

    /// Lets the previous process handle some events until this one has read its guilds.
    pub(super) fn follow(&mut self, predecessor: Option<Predecessor>) {
        self.predecessor = predecessor;
    }

    /// Records that all guilds of READY have been sent.
    pub(super) fn told_guilds(&mut self) {
        self.began = Instant::now();
        if let Some(predecessor) = &mut self.predecessor {
            predecessor.told_guilds(self.journal.position());
        }
    }

    /// Passes events to the previous process if they need not wait until this process has read its guilds.
    pub(super) fn lend(&mut self, now: Instant) {
        let Some(predecessor) = self.predecessor.as_mut().filter(|it| it.is_lent()) else { return };
        let waiting = std::mem::take(&mut self.waiting);
        for taken in waiting.into_iter().chain(std::iter::from_fn(|| self.subscription.take())) {
            let may_go = !taken.is_over()
                && !is_unanswerable(&taken, self.began, &self.clock)
                && predecessor.may_have(taken.event())
                && self.known.judge(self.named.read(&taken), now) == Verdict::Send;
            if !may_go {
                self.waiting.push_back(taken);
            } else if let Err(taken) = predecessor.lend(taken) {
                self.again.push_back(taken);
            }
        }
    }

    /// Takes back the events that the previous process has handled, or can't handle any more.
    pub(super) fn settle_lent(&mut self) {
        let Some(predecessor) = &mut self.predecessor else { return };
        predecessor.relieve(|position| self.journal.has_read(position));
        while let Some(returned) = predecessor.returned() {
            match returned {
                Returned::Handled(taken) => self.subscription.acknowledge([taken]),
                Returned::Unhandled(taken) => self.again.push_back(taken),
            }
        }
    }

    pub(super) fn id(&self) -> &str {
        &self.ready.session
    }

    /// The id of the bot's user.
    pub(super) fn bot(&self) -> String {
        self.ready.bot().unwrap_or_default()
    }

    /// The process's share of the shards.
    pub(super) const fn share(&self) -> ShardShare {
        self.ready.share
    }

    /// Whether the cluster still has the shards with which the session began. A resharding replaces them, and
    /// `--new-sessions` can change their total. Each shard then has other guilds.
    pub(super) fn has_shards_of(&self, state: &State) -> bool {
        state.resharding().live == self.set
            && state.cluster_config().is_some_and(|config| config.total == self.total)
    }

    /// Whether the process gets its events in small groups, because earlier processes have crashed on some of them.
    pub(super) const fn is_careful(&self) -> bool {
        self.group.is_some()
    }

    /// The payload of a READY with these guilds. `None` if Discord's READY can't be read.
    pub(super) fn ready(&mut self, guilds: &[GuildId]) -> Option<String> {
        let ready = self.ready.naming(guilds.iter().copied())?;
        Some(self.own_ready(&ready))
    }

    /// The payload of another READY, which adds these guilds to a running process. Their data must follow.
    pub(super) fn ready_adding(&mut self, added: &BTreeSet<GuildId>) -> Option<String> {
        let cached = self.known.guilds().chain(self.fetched.guilds());
        let kept: BTreeSet<_> = cached.filter(|guild| !added.contains(guild)).collect();
        let ready = self.ready.adding(added.iter().copied(), kept.iter().copied())?;
        // discord.js joins no voice channel until each guild of READY has come. This payload counts for that, and changes
        // nothing in a guild that it has.
        let has_come = |guild| ("GUILD_CREATE", unavailable(guild).to_string());
        self.ahead.extend(kept.into_iter().map(has_come));
        Some(self.own_ready(&ready))
    }

    fn own_ready(&mut self, ready: &str) -> String {
        let payload = self.own("READY", ready);
        self.ready_position = self.journal.position();
        payload
    }

    /// Whether the process has read the last READY.
    pub(super) fn has_read_ready(&self) -> bool {
        self.journal.has_read(self.ready_position)
    }

    /// The payload for a guild. `None` as `data` means that the guild is unavailable.
    pub(super) fn guild(&mut self, guild: GuildId, data: Option<&str>) -> String {
        self.known.add_guild(guild, data.is_none());
        match data {
            Some(data) => {
                self.follow_channels("GUILD_CREATE", guild, data);
                self.own("GUILD_CREATE", data)
            }
            None => self.outage(guild),
        }
    }

    /// Returns those of these guilds that the next READY must add. From now on, they count as unavailable.
    pub(super) fn announce(&mut self, guilds: impl Iterator<Item = GuildId>) -> BTreeSet<GuildId> {
        let announced: BTreeSet<_> =
            guilds.filter(|guild| self.known.prelude(*guild) == Some(Prelude::Ready)).collect();
        for guild in &announced {
            self.known.add_guild(*guild, true);
        }
        announced
    }

    /// The payloads that add guilds to a running bot, without its library reporting them as newly joined.
    pub(super) fn introduce(
        &mut self,
        guilds: &[(GuildId, Option<String>)],
        announced: &BTreeSet<GuildId>,
    ) -> Vec<String> {
        let mut payloads = Vec::new();
        for (guild, data) in guilds {
            let needs_outage =
                self.known.prelude(*guild) == Some(Prelude::Outage) && !announced.contains(guild);
            if data.is_some() && needs_outage {
                payloads.push(self.outage(*guild));
            }
            payloads.push(self.guild(*guild, data.as_deref()));
        }
        payloads
    }

    /// The payload that marks a guild as unavailable.
    pub(super) fn outage(&mut self, guild: GuildId) -> String {
        self.own("GUILD_DELETE", &unavailable(guild).to_string())
    }

    pub(super) fn own(&mut self, name: &str, data: &str) -> String {
        dispatch(name, self.journal.next_own_sequence(), data)
    }

    /// The next of the payloads that the endpoint has created itself. They go before all events.
    pub(super) fn next_own(&mut self) -> Option<String> {
        let (name, data) = self.ahead.pop_front()?;
        Some(self.own(name, &data))
    }

    /// The next payload for the process. `None` if there is none that it may get now.
    pub(super) fn next(&mut self, now: Instant) -> Option<String> {
        loop {
            if let Some(payload) = self.next_own() {
                return Some(payload);
            }
            if let Some(group) = &mut self.group {
                if self.journal.is_empty() {
                    group.sent = 0;
                } else if group.sent >= group.size {
                    return None;
                }
            }
            if let Some(taken) = self.again.pop_front() {
                let Some(payload) = self.send(taken) else { continue };
                return Some(payload);
            }
            let taken = self.waiting.pop_front().or_else(|| self.subscription.take())?;
            if let Some(payload) = self.payload(taken, now) {
                if let Some(group) = &mut self.group {
                    group.sent += 1;
                }
                return Some(payload);
            }
        }
    }

    /// The payload of an event. `None` if the process does not get the event.
    fn payload(&mut self, taken: TakenEvent, now: Instant) -> Option<String> {
        if taken.is_over() {
            // Discord sends the event again when the shard is started again, here or on another node.
            return None;
        }
        let summary = self.named.read(&taken);
        if summary.name == "READY"
            && let Some(named) = taken.event().data().and_then(named_by)
        {
            for guild in self.known.left_between_sessions(summary, &named, self.total) {
                self.forget_channels(guild);
                self.fetched.note_leave(guild);
                self.ahead.push_back(("GUILD_DELETE", format!(r#"{{"id":"{guild}"}}"#)));
            }
        }
        if let ("GUILD_DELETE", Some((guild, Availability::JoinedOrLeft))) =
            (summary.name, summary.guild)
        {
            self.fetched.note_leave(guild);
        }
        match self.known.judge(summary, now) {
            Verdict::Send => self.send(taken),
            Verdict::SendAfter(prelude, guild) => {
                let ((shard, session, _), epoch) = (taken.place(), taken.epoch());
                self.again.push_front(taken);
                match prelude {
                    Prelude::Outage => Some(self.outage(guild)),
                    Prelude::Ready => {
                        // Each READY names all guilds, so this one also brings those that the shard still awaits.
                        self.announce(self.named.awaited(shard, epoch, session).into_iter());
                        self.ready_adding(&BTreeSet::from([guild]))
                    }
                }
            }
            Verdict::PassOver => {
                self.journal.passed_over(taken);
                None
            }
            Verdict::Wait => {
                self.hold([taken], now);
                None
            }
        }
    }

    /// The payload of an event that is next. `None` if it would mislead the process.
    fn send(&mut self, taken: TakenEvent) -> Option<String> {
        if is_unanswerable(&taken, self.began, &self.clock) || self.is_earlier_leave(&taken) {
            self.journal.passed_over(taken);
            return None;
        }
        let (event, summary) = (taken.event(), self.named.read(&taken));
        let (name, guild, data) = (event.name(), event.guild(), event.data());
        let marked = match data {
            Some(data) if summary.is_introduction() => introduction(data.to_owned()),
            _ => None,
        };
        let data = marked.as_deref().or(data);
        let payload = dispatch(name, self.journal.next_sequence(), data.unwrap_or("null"));
        match guild.zip(data) {
            Some((guild, _)) if name == "VOICE_SERVER_UPDATE" => drop(self.joining.remove(&guild)),
            Some((guild, data)) => self.follow_channels(name, guild, data),
            None => {}
        }
        let mend = self.known.library.mend(name, guild, data, taken.is_redelivered());
        self.ahead.extend(mend.map(|guild| ("GUILD_UPDATE", guild)));
        self.journal.sent(taken);
        Some(payload)
    }

    /// Whether the bot leaves the voice channel of an earlier process, while this one is joining a channel in the same
    /// guild. Its library would take this for the end of its own call.
    fn is_earlier_leave(&self, taken: &TakenEvent) -> bool {
        let event = taken.event();
        event.name() == "VOICE_STATE_UPDATE"
            && event.guild().is_some_and(|guild| self.joining.contains(&guild))
            && event.data().is_some_and(|state| is_leave_of(state, &self.bot()))
    }

    fn follow_channels(&mut self, name: &str, guild: GuildId, data: &str) {
        if let Some(channels) = &mut self.channels {
            let deleted = channels.follow(name, guild, data);
            self.ahead.extend(deleted.into_iter().map(|channel| ("CHANNEL_DELETE", channel)));
        }
    }

    fn forget_channels(&mut self, guild: GuildId) {
        if let Some(channels) = &mut self.channels {
            channels.forget(guild);
        }
    }

    /// Continues the session after a lost connection. Events after `sequence` are sent again. Returns `false` if this
    /// is impossible.
    pub(super) fn resume(&mut self, sequence: u64, now: Instant) -> bool {
        let Some((read, again)) = self.journal.resume(sequence, now) else { return false };
        self.subscription.set_connected(true);
        self.subscription.acknowledge(read);
        for taken in again.into_iter().rev() {
            self.again.push_front(taken);
        }
        true
    }

    /// Removes and returns the unsent events of these shards, in order.
    pub(super) fn take_unsent(&mut self, shards: &[ShardId]) -> Vec<TakenEvent> {
        let is_theirs = |taken: &TakenEvent| shards.contains(&taken.place().0);
        let mut unsent: Vec<_> = self.held.extract_if(.., |taken| is_theirs(taken)).collect();
        let (theirs, rest) = self.waiting.drain(..).partition::<Vec<_>, _>(is_theirs);
        self.waiting = rest.into();
        unsent.extend(theirs);
        unsent.retain(|taken| !taken.is_over());
        unsent.sort_by_key(TakenEvent::place);
        if self.held.is_empty() {
            self.held_since = None;
        }
        unsent
    }

    /// Adds events that are sent before new ones.
    pub(super) fn send_first(&mut self, events: impl IntoIterator<Item = TakenEvent>) {
        self.waiting.extend(events);
    }

    /// Keeps events until the process has their guilds, or until the next session.
    pub(super) fn hold(&mut self, events: impl IntoIterator<Item = TakenEvent>, now: Instant) {
        self.held.extend(events);
        if !self.held.is_empty() {
            self.held_since.get_or_insert(now);
        }
    }

    /// Releases events that have waited too long for their guilds.
    pub(super) fn release_late(&mut self, now: Instant) {
        if self.held_since.is_none_or(|since| now < since + HELD_FOR) {
            return;
        }
        self.held_since = None;
        let mut held = std::mem::take(&mut self.held);
        held.retain(|taken| !taken.is_over());
        for taken in &held {
            let ((shard, session, first), epoch) = (taken.place(), taken.epoch());
            if self.known.lacks_guilds(shard, epoch) {
                let before = Sequence(first.0.saturating_sub(1));
                self.known.add_shard_without_guilds(shard, epoch, session, before);
            }
        }
        self.waiting.extend(held);
    }

    /// Marks the guilds of a shard as unavailable, because the shard has moved to another node.
    pub(super) fn leave(&mut self, shard: ShardId) {
        let left = self.known.leave(shard, self.total);
        self.queue_outages(left);
    }

    /// Marks the guilds of these shards as unavailable, except those that are `there`.
    pub(super) fn keep_only(&mut self, shards: &[ShardId], there: &HashSet<GuildId>) {
        let is_gone =
            |guild| shards.contains(&shard_for_guild(guild, self.total)) && !there.contains(&guild);
        let gone = self.known.make_unavailable(is_gone);
        self.queue_outages(gone);
    }

    fn queue_outages(&mut self, guilds: Vec<GuildId>) {
        let outage = |guild| ("GUILD_DELETE", unavailable(guild).to_string());
        self.ahead.extend(guilds.into_iter().map(outage));
    }

    /// Acknowledges the events that the process has handled.
    pub(super) fn acknowledge_handled(&mut self) {
        self.settle_lent();
        let handled = self.journal.handled();
        self.subscription.acknowledge(handled);
        if self.journal.is_empty() && self.waiting.is_empty() {
            self.group = None;
        }
    }

    /// Acknowledges the events that the process has read, for shards that are stopping. Returns whether these shards
    /// wait for more acknowledgements.
    pub(super) fn settle_urgent(&mut self) -> bool {
        for taken in self.held.extract_if(.., |taken| taken.is_urgent()) {
            self.subscription.leave_to_next_owner(&taken);
        }
        if !self.journal.unhandled().any(TakenEvent::is_urgent) {
            return false;
        }
        let read = self.journal.remove_read_if(TakenEvent::is_urgent);
        self.subscription.acknowledge(read);
        self.journal.unhandled().any(TakenEvent::is_urgent)
    }

    /// Acknowledges an interaction that the process has answered. A second answer would be an error, so no other
    /// process may get it.
    pub(super) fn answered(&mut self, interaction: u64) {
        let answered = self.journal.remove_if(|taken| interaction_id(taken) == Some(interaction));
        self.subscription.acknowledge(answered);
    }

    /// Ends the session in order. The process has handled everything that it has read.
    pub(super) fn finish(mut self) {
        let read = self.journal.remove_read_if(|_| true);
        self.subscription.acknowledge(read);
    }

    /// The events that the process has and has not handled.
    pub(super) fn unhandled(&self) -> impl Iterator<Item = EventIdentity> {
        self.journal.unhandled().map(TakenEvent::place)
    }
}

/// The id of the interaction, if the event is one.
pub(super) fn interaction_id(taken: &TakenEvent) -> Option<u64> {
    #[derive(Deserialize)]
    struct Interaction {
        id: String,
    }
    let event = taken.event();
    if event.name() != "INTERACTION_CREATE" {
        return None;
    }
    let data = event.data()?;
    serde_json::from_str(data).ok().and_then(|Interaction { id }| id.parse().ok())
}

/// Whether an event is an interaction that is too old to be answered. Discord has already shown the user an error.
///
/// This only applies to interactions from before the session `began`. The bot would get later ones without apolo too.
fn is_unanswerable(taken: &TakenEvent, began: Instant, clock: &DiscordClock) -> bool {
    interaction_id(taken)
        .is_some_and(|id| clock.age(id, Instant::now()) > began.elapsed().max(ANSWERABLE_FOR))
}
