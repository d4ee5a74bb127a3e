//! The member lists of one shard: takes events and requests, and returns lists. It is only used on the writer's thread.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs, io,
    path::PathBuf,
};

use tokio::{sync::oneshot, time::Instant};

use super::{
    block::{self, MemberChange},
    file::MemberFile,
    gather::{Chunk, PartialAnswer},
    list::MemberList,
};
use crate::guilds::{
    change::{
        json::checked_data,
        table::{Change, DispatchEffect},
    },
    damage::FileKind,
    queue::CopyWork,
    shard::id,
};
use apolo_base::log::warn;
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

/// The number of members in each chunk, except for the last one of an answer (Gateway docs, "Guild Members Chunk").
const CHUNK: usize = 1_000;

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
    /// Drops a list, because it can't be read.
    Forget(GuildId),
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
}

impl MemberLists {
    /// Opens the lists of an earlier process, if they belong to the session and reach the checkpoint.
    pub(in crate::guilds) fn open(
        shard: ShardId,
        path: PathBuf,
        session: Option<SessionId>,
        checkpoint: Sequence,
    ) -> Self {
        let (position, committed) = (checkpoint, checkpoint);
        let (file, gathers) = (None, BTreeMap::new());
        let mut lists = Self { shard, path, session, position, committed, file, gathers };
        let session = lists.session.as_ref();
        let opened = session.map_or(Ok(None), |it| MemberFile::open(&lists.path, it, checkpoint));
        match lists.checked(opened).flatten() {
            Some(file) => {
                lists.position = file.reaches();
                lists.file = Some(file);
                lists.commit(checkpoint);
            }
            None => lists.clear(),
        }
        lists
    }

    /// Drops all lists.
    pub(in crate::guilds) fn clear(&mut self) {
        (self.file, self.gathers) = (None, BTreeMap::new());
        let _ = fs::remove_file(&self.path);
    }

    /// Starts a new session, or continues one whose events up to `position` are unknown. The lists are dropped, because
    /// members may have left in the meantime.
    fn begin(&mut self, session: Option<SessionId>, position: Sequence) {
        if self.file.is_some() || !self.gathers.is_empty() {
            self.clear();
        }
        (self.session, self.position, self.committed) = (session, position, position);
    }

    /// Applies the work on a copy to the lists.
    pub(in crate::guilds) fn follow(&mut self, work: &CopyWork) {
        match work {
            CopyWork::Begin(session) => self.begin(Some(session.clone()), Sequence::default()),
            CopyWork::Miss(sequence) => self.begin(self.session.clone(), *sequence),
            CopyWork::Omit(last) if self.position < *last => {
                self.begin(self.session.clone(), *last)
            }
            CopyWork::Take { effect, sequence, payload } => self.take(*effect, *sequence, payload),
            CopyWork::Pass(sequence) => self.position = self.position.max(*sequence),
            CopyWork::Commit(checkpoint) => self.commit(*checkpoint),
            _ => {}
        }
    }

    /// Takes an event. Nothing changes if it was taken before.
    fn take(&mut self, effect: DispatchEffect, sequence: Sequence, payload: &str) {
        if sequence <= self.position {
            return;
        }
        self.position = sequence;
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
        }
        Ok(())
    }

    fn change(&mut self, sequence: Sequence, change: Change, data: &str) -> io::Result<()> {
        let change = match change {
            Change::MemberAdd => MemberChange::Add,
            Change::MemberUpdate => MemberChange::Update,
            Change::MemberRemove => MemberChange::Remove,
            Change::RoleDelete => MemberChange::RoleDelete,
            Change::UserUpdate => MemberChange::OwnUser,
            _ => return Ok(()),
        };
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
        let done = match work {
            MemberWork::Forget(guild) => {
                // Other lists may be damaged too.
                let mut unlimited = u64::MAX;
                self.begin_check();
                self.check(&mut unlimited);
                self.forget(guild)
            }
            MemberWork::Ask { guild, before, nonce, answer } => {
                let list = self.file.as_mut().map_or(Ok(None), |file| file.list(guild, before));
                let list = self.checked(list).flatten();
                if list.is_none()
                    && has_room
                    && let Some(nonce) = nonce
                {
                    self.expect(guild, &nonce);
                }
                let _ = answer.send(list);
                Ok(())
            }
        };
        self.checked(done);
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
    }

    /// Does a part of the cleanup. Returns whether there is more.
    pub(in crate::guilds) fn tidy(&mut self, is_rewritten: &mut bool) -> bool {
        let now = Instant::now();
        let late = self.gathers.iter().filter(|(_, gather)| gather.is_late(now));
        for guild in late.map(|(guild, _)| *guild).collect::<Vec<_>>() {
            let forgotten = self.forget(guild);
            self.checked(forgotten);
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
