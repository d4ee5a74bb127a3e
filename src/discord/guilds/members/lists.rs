//! The member lists of one shard: takes events and requests, and returns lists. It is only used on the writer's thread.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fs, io,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};

use super::{
    arrival::{KeptEvent, ListArrival},
    block::{self, MemberChange},
    file::{ArrivedList, MemberFile},
    gather::{Chunk, PartialAnswer},
    lend::{LentLists, WantedLists},
    list::MemberList,
};
use crate::guilds::{
    GuildCopyPosition,
    change::{
        json::checked_data,
        table::{Change, DispatchEffect},
    },
    damage::FileKind,
    queue::GuildCopyWork,
    shard::id,
};
use apolo_base::log::warn;
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

/// The number of members in each chunk, except for the last one of an answer (Gateway docs, "Guild Members Chunk").
const CHUNK: usize = 1_000;

/// How long a bot's request waits after a move. Lists usually arrive within a second, and an entry node waits for 10 s.
const REQUEST_WAITS_MAX: Duration = Duration::from_secs(5);

/// How long the guilds of a bot that starts wait for the lists after a move, all together.
const START_WAITS_MAX: Duration = Duration::from_secs(3);

/// How long a standby keeps a file that is behind its new owner. That owner may still have to fetch the lists from it.
const BEHIND_KEPT: Duration = Duration::from_secs(60);

/// A request to the member lists.
pub(in crate::guilds) enum MemberWork {
    /// Asks for a guild's members before an event. If they are not known, the caller will request them from Discord
    /// with this nonce.
    Ask {
        guild: GuildId,
        before: Sequence,
        nonce: Option<Box<str>>,
        answer: oneshot::Sender<Option<MemberList>>,
    },
    /// The same for a bot's request, which may wait after a move. A list that was complete only after the event is given as it
    /// is now.
    Request {
        guild: GuildId,
        before: Sequence,
        nonce: Option<Box<str>>,
        answer: oneshot::Sender<Option<MemberList>>,
    },
    /// Drops a list, because it can't be read.
    Forget(GuildId),
    /// Asks which lists to fetch from another node.
    Want(oneshot::Sender<Option<WantedLists>>),
    /// Lists from another node, with all changes up to `up_to`. The answer says whether more of them can be used.
    Add { up_to: Sequence, records: Vec<u8>, answer: oneshot::Sender<bool> },
    /// Waits while lists are on their way. The sender is then dropped.
    AwaitArrival(oneshot::Sender<()>),
    /// No more lists are on their way.
    EndArrival,
    /// Discord has repeated all events since the checkpoint.
    Replayed,
}

/// A bot's request that is not answered yet. Each caller has one at a time.
#[derive(Debug)]
struct WaitingRequest {
    guild: GuildId,
    before: Sequence,
    nonce: Option<Box<str>>,
    answer: oneshot::Sender<Option<MemberList>>,
    has_room: bool,
    until: Instant,
}

/// The member lists of a shard. If their file can't be written or read, there are no lists, but nothing else is lost.
#[derive(Debug)]
pub(in crate::guilds) struct MemberLists {
    shard: ShardId,
    path: PathBuf,
    session: Option<SessionId>,
    /// All events up to this one were taken.
    position: Sequence,
    committed: Sequence,
    /// `None` while there are no lists.
    file: Option<MemberFile>,
    /// The lists that Discord is currently sending.
    gathers: BTreeMap<GuildId, PartialAnswer>,
    is_standby: bool,
    /// Set while lists may come from another node.
    arrival: Option<ListArrival>,
    /// Set from a move until Discord's replay has ended. A bot may have had events that the lists still lack.
    is_replaying: bool,
    waiting: Vec<WaitingRequest>,
    /// The bots that start and wait for the arrival, and until when any may do so.
    starts: Vec<oneshot::Sender<()>>,
    starts_wait_until: Option<Instant>,
    /// Grows whenever there is a new complete list.
    additions: u64,
    /// When to delete the file that a standby has found, if that is too old to continue.
    behind_until: Option<Instant>,
}

impl MemberLists {
    /// Opens the lists of an earlier process, if they belong to the session and reach the checkpoint.
    pub(in crate::guilds) fn open(
        shard: ShardId,
        path: PathBuf,
        session: Option<SessionId>,
        checkpoint: Sequence,
        is_standby: bool,
    ) -> Self {
        // A standby is told later what is committed.
        let committed = if is_standby { Sequence::default() } else { checkpoint };
        let mut lists = Self {
            shard,
            path,
            session,
            position: checkpoint,
            committed,
            file: None,
            gathers: BTreeMap::new(),
            is_standby,
            arrival: None,
            is_replaying: false,
            waiting: Vec::new(),
            starts: Vec::new(),
            starts_wait_until: None,
            additions: 0,
            behind_until: None,
        };
        let session = lists.session.as_ref();
        let opened =
            session.map_or(Ok(None), |session| MemberFile::open(&lists.path, session, checkpoint));
        match lists.checked(opened).flatten() {
            Some(file) => {
                lists.position = file.reaches();
                lists.file = Some(file);
                lists.commit(committed);
            }
            None if is_standby => lists.behind_until = Some(Instant::now() + BEHIND_KEPT),
            None => lists.clear(),
        }
        lists
    }

    /// Drops all lists. Requests that wait go to Discord.
    pub(in crate::guilds) fn clear(&mut self) {
        self.file = None;
        self.gathers.clear();
        self.waiting.clear();
        self.starts.clear();
        let _ = fs::remove_file(&self.path);
    }

    /// Starts a new session, or continues one whose events up to `position` are unknown. The lists are dropped, because
    /// members may have left in the meantime.
    fn begin(&mut self, session: Option<SessionId>, position: Sequence) {
        if self.file.is_some() || !self.gathers.is_empty() {
            self.clear();
        }
        self.session = session;
        self.position = position;
        self.committed = position;
        self.arrival = self.arrival.take().map(|_| ListArrival::new(position));
    }

    /// Applies the work on a copy to the lists.
    pub(in crate::guilds) fn follow(&mut self, work: &GuildCopyWork) {
        match work {
            GuildCopyWork::AwaitStandby { checkpoint, .. } => {
                // The copy may have been opened at an earlier event, but Discord repeats only those after the checkpoint.
                if self.position < *checkpoint {
                    self.clear();
                    self.position = *checkpoint;
                }
                self.arrival = Some(ListArrival::new(self.position));
                self.is_replaying = true;
            }
            GuildCopyWork::Begin(session) => {
                self.arrival = None;
                self.is_replaying = false;
                self.begin(Some(session.clone()), Sequence::default());
            }
            GuildCopyWork::Miss(sequence) => self.begin(self.session.clone(), *sequence),
            GuildCopyWork::Omit(last) if self.position < *last => {
                self.begin(self.session.clone(), *last)
            }
            GuildCopyWork::Take { effect, sequence, payload } => {
                self.take(*effect, *sequence, payload)
            }
            GuildCopyWork::Pass(sequence) => self.position = self.position.max(*sequence),
            GuildCopyWork::Commit(checkpoint) => self.commit(*checkpoint),
            _ => {}
        }
    }

    /// Takes an event. Nothing changes if it was taken before.
    fn take(&mut self, effect: DispatchEffect, sequence: Sequence, payload: &Arc<String>) {
        if sequence <= self.position {
            return;
        }
        self.position = sequence;
        if let Some(arrival) = &mut self.arrival
            && let Some(key) = guild_field(effect)
        {
            let guild = checked_data(payload).and_then(|data| id(data, key));
            arrival.keep(KeptEvent { effect, sequence, guild, payload: Arc::clone(payload) });
        }
        self.apply(effect, sequence, payload);
    }

    fn apply(&mut self, effect: DispatchEffect, sequence: Sequence, payload: &str) {
        if self.file.is_none() && self.gathers.is_empty() {
            return;
        }
        let Some(data) = checked_data(payload) else { return };
        let taken = match effect {
            DispatchEffect::Ready => {
                self.clear();
                Ok(())
            }
            // It is unknown who has left during an outage.
            DispatchEffect::Create | DispatchEffect::Delete => match id(data, "id") {
                Some(guild) => self.forget(guild),
                None => Ok(()),
            },
            DispatchEffect::Members => self.gather(sequence, data),
            DispatchEffect::Part(change) => self.change(sequence, change, data),
            DispatchEffect::Nothing | DispatchEffect::Unknown => Ok(()),
        };
        self.checked(taken);
    }

    /// Takes a chunk, if it belongs to a known request.
    fn gather(&mut self, sequence: Sequence, data: &str) -> io::Result<()> {
        let (Some(guild), Some(chunk)) = (id(data, "guild_id"), Chunk::read(data)) else {
            return Ok(());
        };
        let Entry::Occupied(mut gather) = self.gathers.entry(guild) else { return Ok(()) };
        let is_first = gather.get().is_empty();
        if !gather.get_mut().takes(&chunk, Instant::now()) {
            return Ok(());
        }
        let members = gather.get().members(&chunk);
        let file = match (&mut self.file, &self.session) {
            (Some(file), _) => file,
            (none, Some(session)) => none.insert(MemberFile::create(&self.path, session)?),
            (None, None) => return Ok(()),
        };
        if is_first {
            let total = members.len().max((chunk.count as usize - 1) * CHUNK);
            file.begin(guild, sequence, &members, total)?;
            for (user, change, data) in gather.get_mut().take_waiting() {
                file.change(guild, sequence, change, user, &data)?;
            }
        } else {
            file.extend(guild, sequence, &members)?;
        }
        if gather.get().is_complete(&chunk) {
            gather.remove();
            file.complete(guild, sequence)?;
            self.additions += 1;
        }
        Ok(())
    }

    fn change(&mut self, sequence: Sequence, change: Change, data: &str) -> io::Result<()> {
        let Some(change) = member_change(change) else { return Ok(()) };
        if change == MemberChange::OwnUser {
            let (Some(own), Some(file)) = (id(data, "id"), &mut self.file) else { return Ok(()) };
            let user = Some(own.0);
            let mut guilds = file.guilds().into_iter();
            return guilds.try_for_each(|guild| file.change(guild, sequence, change, user, data));
        }
        let Some(guild) = id(data, "guild_id") else { return Ok(()) };
        if let Some(gather) = self.gathers.get_mut(&guild)
            && !gather.change(change, data)
        {
            return self.forget(guild);
        }
        let user = block::user_of(data);
        match &mut self.file {
            Some(file) if user.is_some() || change == MemberChange::RoleDelete => {
                file.change(guild, sequence, change, user, data)
            }
            _ => Ok(()),
        }
    }

    /// Drops the list of a guild, even if Discord is still sending it.
    fn forget(&mut self, guild: GuildId) -> io::Result<()> {
        self.gathers.remove(&guild);
        self.file.as_mut().map_or(Ok(()), |file| file.forget(guild))
    }

    /// Handles a request. Without `has_room`, no new list is started.
    pub(in crate::guilds) fn work(&mut self, work: MemberWork, has_room: bool) {
        match work {
            MemberWork::Forget(guild) => {
                // Other lists may be damaged too.
                let mut unlimited = u64::MAX;
                self.begin_check();
                self.check(&mut unlimited);
                let forgotten = self.forget(guild);
                self.checked(forgotten);
            }
            MemberWork::Ask { guild, before, nonce, answer } => {
                let nonce = if has_room { nonce } else { None };
                let _ = answer.send(self.list(guild, before, nonce));
            }
            MemberWork::Request { guild, before, nonce, answer } => {
                let until = Instant::now() + REQUEST_WAITS_MAX;
                self.waiting.push(WaitingRequest { guild, before, nonce, answer, has_room, until });
            }
            MemberWork::Want(answer) => {
                let wanted = if has_room { self.want() } else { None };
                let _ = answer.send(wanted);
            }
            MemberWork::Add { up_to, records, answer } => {
                let added = if has_room { self.add(up_to, &records) } else { Ok(false) };
                let _ = answer.send(self.checked(added).unwrap_or_default());
            }
            MemberWork::AwaitArrival(answer) => {
                self.starts_wait_until.get_or_insert_with(|| Instant::now() + START_WAITS_MAX);
                if has_room {
                    self.starts.push(answer);
                }
            }
            MemberWork::EndArrival => self.arrival = None,
            MemberWork::Replayed => self.is_replaying = false,
        }
        self.answer_requests();
    }

    /// A list as it was before an event. If there is none, Discord's answer with the `nonce` is expected.
    fn list(
        &mut self,
        guild: GuildId,
        before: Sequence,
        nonce: Option<Box<str>>,
    ) -> Option<MemberList> {
        let list = self.file.as_mut().map_or(Ok(None), |file| file.list(guild, before));
        let list = self.checked(list).flatten();
        if let (None, Some(nonce)) = (&list, nonce) {
            self.expect(guild, &nonce);
        }
        list
    }

    /// Answers the requests that need not wait, or may not wait any longer.
    fn answer_requests(&mut self) {
        if self.arrival.is_none()
            || self.starts_wait_until.is_some_and(|deadline| Instant::now() >= deadline)
        {
            self.starts.clear();
        }
        for request in std::mem::take(&mut self.waiting) {
            let is_behind = self.has(request.guild) && self.is_replaying;
            let may_come = !self.has(request.guild) && self.arrival.is_some() && request.has_room;
            if (is_behind || may_come) && Instant::now() < request.until {
                self.waiting.push(request);
            } else if !is_behind {
                let nonce = if request.has_room { request.nonce } else { None };
                let old = self.list(request.guild, request.before, None);
                let list = old.or_else(|| self.list(request.guild, Sequence(u64::MAX), nonce));
                let _ = request.answer.send(list);
            }
        }
    }

    fn has(&self, guild: GuildId) -> bool {
        self.file.as_ref().is_some_and(|file| file.has(guild))
    }

    /// The lists that can be used. An owner takes lists only after a move, and a standby whenever it asks.
    fn want(&mut self) -> Option<WantedLists> {
        if self.is_standby {
            self.arrival = Some(ListArrival::new(self.position));
        }
        let session = self.session.clone()?;
        let position = self.arrival.as_ref()?.since;
        let guilds = self.file.iter().flat_map(MemberFile::guilds);
        let have = guilds.filter(|guild| self.has(*guild)).collect();
        Some(WantedLists { since: GuildCopyPosition { session, position }, have })
    }

    /// Adds lists from another node, and applies the events that they lack. Returns `false` if they can't be used.
    fn add(&mut self, up_to: Sequence, records: &[u8]) -> io::Result<bool> {
        let arrival = self.arrival.as_ref().filter(|arrival| arrival.since <= up_to);
        let (Some(arrival), Some(session), Some(lists)) =
            (arrival, &self.session, ArrivedList::split(records))
        else {
            return Ok(false);
        };
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(MemberFile::create(&self.path, session)?),
        };
        let mut added = BTreeSet::new();
        for list in &lists {
            if !file.has(list.guild) {
                file.insert(list)?;
                self.gathers.remove(&list.guild);
                added.insert(list.guild);
            }
        }
        let is_lacked = |event: &&KeptEvent| {
            event.sequence > up_to && event.guild.is_none_or(|guild| added.contains(&guild))
        };
        let lacked: Vec<_> = arrival.events.iter().filter(is_lacked).cloned().collect();
        for event in lacked {
            self.apply(event.effect, event.sequence, &event.payload);
        }
        self.additions += 1;
        self.file.as_mut().map_or(Ok(()), |file| file.seal(self.position))?;
        Ok(true)
    }

    pub(super) const fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Whether the shard runs here, and waits for no more lists.
    pub(super) const fn is_settled(&self) -> bool {
        !self.is_standby && self.arrival.is_none()
    }

    /// The lists that another node wants, if they reach far enough.
    pub(super) fn lend(&mut self, wanted: &WantedLists) -> Option<LentLists> {
        let GuildCopyPosition { session, position } = &wanted.since;
        let fits = self.session.as_ref() == Some(session) && self.position >= *position;
        if !fits {
            return None;
        }
        let file = self.file.as_mut()?;
        let lent = file.seal(self.position).and_then(|()| LentLists::of(file, &wanted.have));
        self.checked(lent)
    }

    /// A number that changes when there are new lists for a standby whose guilds reach `position`. `None` if there are
    /// none, or while more are on their way: the standby would replace the file that they may come from.
    pub(in crate::guilds) fn offer(&self, position: Sequence) -> Option<u64> {
        let is_ready = self.has_file() && self.is_settled() && self.position >= position;
        is_ready.then_some(self.additions)
    }

    /// Notes that the bot requests all members of a guild from Discord. If an answer is already arriving, it is kept,
    /// because Discord refuses a second request within 30 s.
    fn expect(&mut self, guild: GuildId, nonce: &str) {
        let now = Instant::now();
        if !self.gathers.get_mut(&guild).is_some_and(|gather| gather.expect(nonce, now)) {
            let forgotten = self.forget(guild);
            self.checked(forgotten);
            self.gathers.insert(guild, PartialAnswer::new(nonce, now));
        }
    }

    /// Notes the committed checkpoint.
    fn commit(&mut self, checkpoint: Sequence) {
        self.committed = self.committed.max(checkpoint);
        if let Some(file) = &mut self.file {
            file.commit(self.committed);
        }
    }

    /// Passes everything to the kernel.
    pub(in crate::guilds) fn flush(&mut self) {
        let position = self.position;
        let flushed = self.file.as_mut().map_or(Ok(()), |file| file.flush(position));
        self.checked(flushed);
        self.answer_requests();
    }

    /// Does a part of the cleanup. Returns whether there is more.
    pub(in crate::guilds) fn tidy(&mut self, is_rewritten: &mut bool) -> bool {
        let now = Instant::now();
        let late = self.gathers.iter().filter(|(_, gather)| gather.is_late(now));
        for guild in late.map(|(guild, _)| *guild).collect::<Vec<_>>() {
            let forgotten = self.forget(guild);
            self.checked(forgotten);
        }
        if self.behind_until.take_if(|until| now >= *until).is_some() && self.file.is_none() {
            self.clear();
        }
        let Some(file) = &mut self.file else { return false };
        if file.is_empty() {
            self.file = None;
            let _ = fs::remove_file(&self.path);
            return false;
        }
        let is_rewritten_next = !*is_rewritten && file.is_obsolete();
        let folded = file.fold_some(self.committed);
        if is_rewritten_next {
            *is_rewritten = true;
            self.rewrite();
        }
        self.checked(folded).unwrap_or_default()
    }

    /// Rewrites the file without obsolete records.
    pub(super) fn rewrite(&mut self) {
        self.flush();
        let rewritten = self.file.as_mut().map_or(Ok(()), MemberFile::rewrite);
        self.checked(rewritten);
    }

    /// Lets [`MemberLists::check`] start from the beginning.
    pub(in crate::guilds) fn begin_check(&mut self) {
        self.file.iter_mut().for_each(|lists| lists.file.begin_check());
    }

    /// Checks the next part of the file. Drops all lists if it is damaged.
    pub(in crate::guilds) fn check(&mut self, budget_bytes: &mut u64) {
        if let Some(Err(error)) = self.file.as_mut().map(|lists| lists.file.check(budget_bytes)) {
            FileKind::Members.report_damage(self.shard, &error);
            self.clear();
        }
    }

    /// The size of all lists.
    pub(in crate::guilds) fn bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, MemberFile::bytes)
    }

    /// Drops the largest list.
    pub(in crate::guilds) fn forget_largest(&mut self) {
        let largest = self.file.as_ref().and_then(MemberFile::largest);
        let forgotten = largest.map_or(Ok(()), |guild| self.forget(guild));
        self.checked(forgotten);
    }

    /// Drops all lists after an error with their file. Discord is then asked for them again.
    fn checked<T>(&mut self, done: io::Result<T>) -> Option<T> {
        done.inspect_err(|error| {
            if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) {
                FileKind::Members.report_damage(self.shard, error);
            } else {
                let shard = self.shard.number().0;
                warn!(shard, %error, "the lists of a shard's members are lost, so Discord is asked for them again");
            }
            self.clear();
        })
        .ok()
    }
}

/// What an event does to the members of a guild, if anything.
const fn member_change(change: Change) -> Option<MemberChange> {
    Some(match change {
        Change::MemberAdd => MemberChange::Add,
        Change::MemberUpdate => MemberChange::Update,
        Change::MemberRemove => MemberChange::Remove,
        Change::RoleDelete => MemberChange::RoleDelete,
        Change::UserUpdate => MemberChange::OwnUser,
        _ => return None,
    })
}

/// The field that names the guild, in an event that changes or drops complete lists.
fn guild_field(effect: DispatchEffect) -> Option<&'static str> {
    match effect {
        DispatchEffect::Create | DispatchEffect::Delete => Some("id"),
        DispatchEffect::Part(change) => member_change(change).map(|_| "guild_id"),
        _ => None,
    }
}
