//! The state of an open copy, also while the node has suspended its copies.

use std::{io, path::Path, sync::Arc};

use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::{
    change::table::{Change, DispatchEffect, VolatileChange},
    file::record::READY,
    joins::RecentJoins,
    lend::{Arrival, Follower, StandbyRequest},
    members::{self, MemberLists},
    queue::{Fill, GuildCopyCondition, GuildCopyWork, WriteProgress},
    shard::ShardCopy,
    volatile::VolatileParts,
    writer::path,
};
use apolo_base::log::warn;
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

/// An open copy.
pub(super) struct OpenCopy {
    pub(super) shard: ShardId,
    /// `None` if its file can't be used.
    pub(super) copy: Option<ShardCopy>,
    /// The member lists. `None` until the copy is opened.
    pub(super) members: Option<MemberLists>,
    /// Empty on a standby.
    pub(super) volatile: VolatileParts,
    joins: RecentJoins,
    session: Option<SessionId>,
    /// How many sessions have started since the copy was opened.
    sessions: u64,
    taken: Sequence,
    /// Whether events were lost, so that the copy no longer has everything of its session.
    pub(super) has_gap: bool,
    pub(super) written: watch::Sender<WriteProgress>,
    standing: watch::Sender<GuildCopyCondition>,
    /// How often guilds have been added from elsewhere.
    fills: u32,
    /// Whether the shard runs on another node.
    pub(super) is_standby: bool,
    follower: Option<Follower>,
    /// Set while the checkpoint waits for the first follower.
    arrival: Option<Arrival>,
    /// Flush requests that also wait for the follower.
    flushing: Vec<oneshot::Sender<()>>,
}

impl OpenCopy {
    pub(super) fn new(
        shard: ShardId,
        session: Option<SessionId>,
        checkpoint: Sequence,
        written: watch::Sender<WriteProgress>,
        standing: watch::Sender<GuildCopyCondition>,
        is_standby: bool,
    ) -> Self {
        Self {
            shard,
            copy: None,
            members: None,
            volatile: VolatileParts::default(),
            joins: RecentJoins::default(),
            session,
            sessions: 0,
            taken: checkpoint,
            has_gap: false,
            written,
            standing,
            fills: 0,
            is_standby,
            follower: None,
            arrival: None,
            flushing: Vec::new(),
        }
    }

    /// Takes the shard's file of guilds, and opens that of its members.
    pub(super) fn open(
        &mut self,
        folder: &Path,
        file: io::Result<ShardCopy>,
        is_given_up: bool,
    ) -> io::Result<()> {
        let path = members::path(folder, self.shard);
        let session = self.session.clone();
        let mut members = MemberLists::open(self.shard, path, session, self.taken, self.is_standby);
        if is_given_up {
            members.clear();
        }
        self.members = Some(members);
        let copy = self.copy.insert(file?);
        self.has_gap = !copy.fits(self.session.as_ref(), self.taken);
        if is_given_up {
            give_up(&self.written, &self.standing);
            if self.has_gap {
                copy.set_back();
            }
        } else if std::mem::take(&mut self.has_gap) {
            copy.begin(self.session.as_ref(), self.taken)?;
        }
        if self.is_standby {
            copy.await_commit();
        } else {
            copy.commit(self.taken);
        }
        Ok(())
    }

    /// Resumes after the copies were suspended. If no guild has changed in the meantime, the copy is still complete.
    pub(super) fn start_again(&mut self, folder: &Path) -> io::Result<()> {
        let copy = match &mut self.copy {
            Some(copy) => copy,
            none => none.insert(ShardCopy::open(&path(folder, self.shard), self.shard)?),
        };
        copy.mend()?;
        if self.has_gap {
            copy.begin(self.session.as_ref(), self.taken)?;
            self.has_gap = false;
        }
        copy.pass(self.taken);
        Ok(())
    }

    pub(super) fn work(&mut self, mut work: GuildCopyWork, is_given_up: bool) -> io::Result<()> {
        if !self.is_standby {
            work = self.note(work);
        }
        if let Some(members) = &mut self.members {
            members.follow(&work);
        }
        if let GuildCopyWork::Omit(last) = work
            && self.copy.as_ref().is_some_and(|copy| copy.position() >= last)
        {
            work = GuildCopyWork::Pass(last);
        }
        self.discount_repeated_join(&mut work);
        self.pass_on(&work);
        self.work_on_file(work, is_given_up)?;
        if !is_given_up {
            // At once, because a reader that gets an answer may check the condition next.
            self.show_condition();
        }
        Ok(())
    }

    fn show_condition(&self) {
        let Some(copy) = &self.copy else { return };
        let whole = GuildCopyCondition::Whole { fills: self.fills };
        stand(&self.standing, if copy.is_lacking() { GuildCopyCondition::Lacking } else { whole });
    }

    /// Keeps up with the session, also while there is no file.
    fn follow(&mut self, work: &GuildCopyWork) {
        match work {
            GuildCopyWork::AwaitStandby { checkpoint, events_max } => {
                // The file may reach further, and what was published is never taken back.
                if let WriteProgress::UpTo { sequence, .. } = *self.written.borrow() {
                    let position = sequence.max(*checkpoint);
                    self.arrival =
                        Some(Arrival { position, at: Instant::now(), events_max: *events_max });
                }
            }
            // A shard that stops needs its last checkpoint, and the next owner can fetch the guilds from this node.
            GuildCopyWork::Flush(_) => self.arrival = None,
            GuildCopyWork::Begin(session) => {
                self.session = Some(session.clone());
                self.sessions += 1;
                self.taken = Sequence::default();
                self.arrival = None;
            }
            GuildCopyWork::Take { sequence, .. }
            | GuildCopyWork::Pass(sequence)
            | GuildCopyWork::Omit(sequence)
            | GuildCopyWork::Miss(sequence) => {
                self.taken = self.taken.max(*sequence);
            }
            _ => {}
        }
    }

    fn work_on_file(&mut self, work: GuildCopyWork, is_given_up: bool) -> io::Result<()> {
        self.follow(&work);
        let is_change = matches!(
            work,
            GuildCopyWork::Begin(_)
                | GuildCopyWork::Take { .. }
                | GuildCopyWork::Miss(_)
                | GuildCopyWork::Omit(_)
        );
        let Some(copy) = &mut self.copy else {
            self.has_gap |= is_change;
            return Ok(());
        };
        if is_given_up && is_change {
            self.has_gap = true;
            if matches!(work, GuildCopyWork::Begin(_)) {
                copy.set_back();
            }
            return Ok(());
        }
        match work {
            GuildCopyWork::Begin(session) => copy.begin(Some(&session), Sequence::default())?,
            GuildCopyWork::Take { effect, sequence, payload } => {
                copy.take(effect, sequence, &payload)?
            }
            GuildCopyWork::Pass(sequence) if !is_given_up => copy.pass(sequence),
            GuildCopyWork::Miss(sequence) => {
                warn_of_first_miss(self.shard, copy);
                copy.begin(self.session.as_ref(), sequence)?;
            }
            GuildCopyWork::Omit(last) => copy.begin(self.session.as_ref(), last)?,
            GuildCopyWork::Commit(checkpoint) if !is_given_up => copy.commit(checkpoint),
            GuildCopyWork::Fill(Fill::Finish(done)) => {
                let is_filled = !is_given_up && copy.finish()?;
                let is_whole = !is_given_up && !copy.is_lacking();
                if is_filled {
                    self.fills += 1;
                    self.publish()?;
                }
                let _ = done.send(is_whole);
            }
            GuildCopyWork::Fill(fill) if !is_given_up => copy.fill(fill)?,
            GuildCopyWork::Flush(done) => {
                if !is_given_up {
                    self.flushing.push(done);
                    self.publish()?;
                }
            }
            GuildCopyWork::Guild { id, before, has_presences, answer } => {
                drop(answer.send(self.show(id, before, has_presences)?));
            }
            GuildCopyWork::Presences { id, guild, answer } => {
                drop(answer.send(self.with_presences(id, guild)?));
            }
            GuildCopyWork::Ids { before, answer } => drop(answer.send(copy.ids(before))),
            GuildCopyWork::HasGuild(guild, answer) => drop(answer.send(copy.holds(guild))),
            GuildCopyWork::Pass(_) | GuildCopyWork::Commit(_) | GuildCopyWork::Fill(_) => {}
            GuildCopyWork::Open { .. }
            | GuildCopyWork::AwaitStandby { .. }
            | GuildCopyWork::Note { .. }
            | GuildCopyWork::Unknown { .. }
            | GuildCopyWork::Lend(..)
            | GuildCopyWork::LendLists(..)
            | GuildCopyWork::NoteSets(_)
            | GuildCopyWork::Members(_)
            | GuildCopyWork::Close => {}
        }
        Ok(())
    }

    /// Updates what is kept in memory. Returns the work that is left for the files.
    fn note(&mut self, work: GuildCopyWork) -> GuildCopyWork {
        let GuildCopyWork::Note { change, sequence, payload } = work else {
            self.volatile.follow(&work);
            return work;
        };
        match change {
            VolatileChange::Message => self.volatile.note_message(sequence, &payload),
            VolatileChange::Presence => {
                let own = self.copy.as_ref().and_then(|copy| copy.session.own);
                if let Some(presence) = self.volatile.note_presence(&payload, own) {
                    // The bot has the same presence in all guilds of a shard, so it is written once, into READY. As a
                    // GUILD_UPDATE it reaches the file and the standby, and every version can read it.
                    let payload = format!(r#"{{"d":{{"id":"{READY}","presences":[{presence}]}}}}"#);
                    let effect = DispatchEffect::Part(Change::GuildUpdate);
                    return GuildCopyWork::Take { effect, sequence, payload: Arc::new(payload) };
                }
            }
        }
        GuildCopyWork::Pass(sequence)
    }

    /// Turns a join that was reported before into an update of the member, which changes no count.
    fn discount_repeated_join(&mut self, work: &mut GuildCopyWork) {
        let GuildCopyWork::Take { effect: DispatchEffect::Part(change), sequence, payload } = work
        else {
            return;
        };
        if *sequence <= self.taken {
            return;
        }
        match change {
            Change::MemberAdd if self.joins.is_repeated(payload) => *change = Change::MemberUpdate,
            Change::MemberRemove => self.joins.left(payload),
            _ => {}
        }
    }

    /// A guild as it was before an event, with the parts that are kept in memory.
    fn show(
        &mut self,
        id: GuildId,
        before: Sequence,
        has_presences: bool,
    ) -> io::Result<Option<String>> {
        let Some(copy) = &mut self.copy else { return Ok(None) };
        let guild =
            copy.guild_with(id, before, |guild| self.volatile.set_last_messages(id, before, guild));
        let Some(guild) = guild? else { return Ok(None) };
        if id == READY {
            return Ok(Some(VolatileParts::without_own_presence(guild)));
        }
        Ok(Some(if has_presences { self.with_presences(id, guild)? } else { guild }))
    }

    fn with_presences(&mut self, id: GuildId, guild: String) -> io::Result<String> {
        let Some(copy) = &mut self.copy else { return Ok(guild) };
        let Some(own) = copy.session.own else { return Ok(guild) };
        let ready = copy.guild(READY, Sequence(u64::MAX))?.unwrap_or_default();
        Ok(self.volatile.with_presences(id, &guild, own, &ready))
    }

    pub(super) fn give_up(&mut self) {
        self.members.iter_mut().for_each(MemberLists::clear);
        self.unfollow();
        give_up(&self.written, &self.standing);
    }

    /// Passes an event on to the follower. Stops following if the follower can't keep up or the session has ended. The
    /// other node then has to start again.
    fn pass_on(&mut self, work: &GuildCopyWork) {
        let Some(follower) = &self.follower else { return };
        let follows = match work {
            GuildCopyWork::Take { effect, sequence, payload } => match effect.name() {
                Some(name) if *sequence > self.taken => follower.change(name, *sequence, payload),
                _ => true,
            },
            GuildCopyWork::Begin(_) | GuildCopyWork::Miss(_) | GuildCopyWork::Omit(_) => false,
            _ => true,
        };
        if !follows {
            self.unfollow();
        }
    }

    fn unfollow(&mut self) {
        self.follower.take().into_iter().for_each(Follower::end);
        self.arrival = None;
        self.flushing.clear();
    }

    /// Answers another node.
    pub(super) fn lend(&mut self, lend: StandbyRequest) -> io::Result<()> {
        let Some(copy) = &mut self.copy else { return Ok(()) };
        match lend {
            StandbyRequest::Snapshot { have, feed: Some(feed), answer } => {
                let snapshot = copy.snapshot(have.as_ref());
                if let Some(snapshot) = &snapshot {
                    self.flushing.clear();
                    self.follower = Some(Follower::new(feed, snapshot.reach.position));
                }
                let _ = answer.send(snapshot);
            }
            StandbyRequest::Acknowledged(position) => {
                let Some(follower) = &mut self.follower else { return Ok(()) };
                follower.acknowledged(Instant::now(), position);
                self.arrival = None;
                self.publish()?;
            }
            lend => copy.lend(lend)?,
        }
        Ok(())
    }

    /// Writes everything that has been collected, and publishes the progress.
    pub(super) fn publish(&mut self) -> io::Result<()> {
        self.members.iter_mut().for_each(MemberLists::flush);
        let Some(copy) = &mut self.copy else {
            self.arrival = None;
            self.flushing.clear();
            return Ok(());
        };
        copy.mend()?;
        let flushed = copy.flush()?;
        let now = Instant::now();
        let committed = copy.checkpoint();
        self.arrival = self.arrival.filter(|arrival| arrival.delays_checkpoint(now, flushed));
        let mut sequence = self.arrival.map_or(flushed, |arrival| flushed.min(arrival.position));
        if let Some(follower) = &mut self.follower {
            if follower.send_position(now, flushed, committed) {
                sequence = follower.allows(now, sequence);
                if let Some(offer) = self.members.as_ref().and_then(|lists| lists.offer(flushed)) {
                    follower.offer_lists(offer);
                }
            } else {
                self.follower.take().into_iter().for_each(Follower::end);
            }
        }
        let written = WriteProgress::UpTo { sessions: self.sessions, sequence };
        self.show_condition();
        self.written.send_if_modified(|before| std::mem::replace(before, written) != written);
        if !self.awaits_standby() {
            for done in self.flushing.drain(..) {
                let _ = done.send(());
            }
        }
        Ok(())
    }

    /// Whether the checkpoint waits for another node.
    pub(super) fn awaits_standby(&self) -> bool {
        self.arrival.is_some()
            || self.follower.as_ref().is_some_and(|follower| follower.is_awaited(Instant::now()))
    }

    /// Cleans up. Returns whether there are more guilds to fold. Only one file is rewritten at a time.
    pub(super) fn tidy(&mut self, is_rewritten: &mut bool, has_room: bool) -> io::Result<bool> {
        let members = self.members.as_mut();
        let is_behind = members.is_some_and(|members| members.tidy(is_rewritten));
        let Some(copy) = &mut self.copy else { return Ok(is_behind) };
        let is_behind = copy.fold_some()? || is_behind;
        if !*is_rewritten && copy.is_obsolete(has_room) {
            *is_rewritten = true;
            copy.rewrite()?;
        }
        Ok(is_behind)
    }
}

fn warn_of_first_miss(shard: ShardId, copy: &ShardCopy) {
    if !copy.is_lacking() {
        warn!(
            shard = shard.number().0,
            "guilds arrived faster than this node could write them, so it fetches them again; give it more processor time or a faster disk"
        );
    }
}

fn give_up(written: &watch::Sender<WriteProgress>, standing: &watch::Sender<GuildCopyCondition>) {
    written.send_replace(WriteProgress::GivenUp);
    stand(standing, GuildCopyCondition::GivenUp);
}

fn stand(shown: &watch::Sender<GuildCopyCondition>, standing: GuildCopyCondition) {
    shown.send_if_modified(|before| std::mem::replace(before, standing) != standing);
}
