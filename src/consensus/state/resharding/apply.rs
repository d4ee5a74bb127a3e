//! Applies the commands of a resharding.

use std::collections::{BTreeMap, BTreeSet};

use super::{Attempt, CallChanges, ReshardCommand, ReshardOptions, Resharding, SideSet, Switch};
use crate::state::{ClusterConfig, Command, Outcome, Shard, Stale, State, shared::CopyOnWrite};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{
    Epoch, LogIndex, Sequence, SessionNumber, ShardId, ShardSet, UnixMillis, shard_for_guild,
};

/// How many former configurations are remembered. Few manifests are further behind.
const FORMER_MAX: usize = 8;

impl State {
    pub(in crate::state) fn apply_resharding(
        &mut self,
        index: LogIndex,
        command: ReshardCommand,
    ) -> Outcome {
        let applied = match command {
            ReshardCommand::Begin { from, to, options, at } => self.begin(from, to, options, at),
            ReshardCommand::NoteProgress(set, progress) => {
                self.attempt_of(set).map(|attempt| attempt.progress = progress).ok_or(Stale)
            }
            ReshardCommand::NoteCalls(shard, epoch, changes) => {
                self.note_calls(shard, epoch, changes)
            }
            ReshardCommand::Pause(set) => self.pause(index, set),
            ReshardCommand::CancelPause(pause) if self.resharding.pause() == Some(pause) => {
                self.cancel_pause();
                Ok(())
            }
            ReshardCommand::Switch(switch) => self.switch(index, switch),
            ReshardCommand::Close(set, reason) if self.has_side(set) => {
                self.close_side(reason);
                Ok(())
            }
            ReshardCommand::CancelPause(_) | ReshardCommand::Close(..) => Err(Stale),
            ReshardCommand::CloseIdle(set, shards) => self.close_idle(set, &shards),
            ReshardCommand::Skip(shard, epoch, session, events) => {
                self.skip_events(shard, epoch, session, &events)
            }
            ReshardCommand::Replace { from, to } => self.replace(from, to),
            ReshardCommand::Narrow { from, removed } => self.narrow(from, removed),
        };
        applied.into()
    }

    /// Ends a pause if the command may change an owner, a session or the leader. Call this before applying it.
    pub(in crate::state) fn cancel_pause_for(&mut self, command: &Command) {
        let disturbs = matches!(
            command,
            Command::StartNode { .. }
                | Command::Assign(_)
                | Command::Release(_)
                | Command::StartSession { .. }
                | Command::LoseSession { .. }
                | Command::Halt { .. }
                | Command::Lead { .. }
                | Command::LoseNode { .. }
                | Command::HandOff(_)
                | Command::YieldLead { .. }
                | Command::Recover { .. }
        );
        if disturbs && self.resharding.pause().is_some() {
            self.cancel_pause();
        }
    }

    /// Notes that a shard has begun or lost a session.
    pub(in crate::state) fn follow_side_session(&mut self, id: ShardId) {
        let has_session = self.shard(id).is_some_and(|shard| shard.session().is_some());
        if !id.is_side() {
            return;
        }
        match self.resharding.side.as_mut().and_then(|side| side.attempt.as_mut()) {
            Some(attempt) => attempt.is_proven |= has_session,
            // The calls of an old shard have ended with its session, and it needs no other one.
            None => self.remove_old_shards(&BTreeSet::from([id])),
        }
    }

    /// Forgets everything about the present sessions, because all of them are dropped.
    pub(in crate::state) fn abandon_resharding(&mut self) {
        if self.resharding.side.is_some() {
            self.close_side("a node was started with --new-sessions and other settings".to_owned());
        }
        self.resharding.skipped.clear();
    }

    fn begin(
        &mut self,
        from: ClusterConfig,
        config: ClusterConfig,
        options: ReshardOptions,
        since: UnixMillis,
    ) -> Result<(), Stale> {
        let fits = self.cluster_config == Some(from) && config.application == from.application;
        if !fits || self.resharding.side.is_some() {
            return Err(Stale);
        }
        let resharding = &mut *self.resharding;
        let set = resharding.next_set();
        let mut shards = CopyOnWrite::<BTreeMap<_, _>>::default();
        shards.extend(config.total.shards().map(|id| (id.side(), Shard::default())));
        let (is_proven, pause, pauses, progress) = Default::default();
        let attempt = Some(Attempt { options, is_proven, pause, pauses, progress });
        let (calls, bot_user) = Default::default();
        resharding.side = Some(SideSet { set, config, shards, since, calls, bot_user, attempt });
        resharding.last = set;
        resharding.aborted = None;
        Ok(())
    }

    fn note_calls(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        changes: CallChanges,
    ) -> Result<(), Stale> {
        if !shard.is_side() || self.shard(shard).ok_or(Stale)?.epoch() != Some(epoch) {
            return Err(Stale);
        }
        let side = self.resharding.side.as_mut().ok_or(Stale)?;
        side.bot_user = side.bot_user.max(changes.user);
        for (guild, is_in_call) in changes.calls {
            if is_in_call {
                side.calls.insert(guild);
            } else {
                side.calls.remove(&guild);
            }
        }
        Ok(())
    }

    fn skip_events(
        &mut self,
        id: ShardId,
        epoch: Epoch,
        session: SessionNumber,
        events: &[Sequence],
    ) -> Result<(), Stale> {
        let checkpoint = self
            .shards
            .get(&id)
            .filter(|shard| shard.epoch() == Some(epoch))
            .ok_or(Stale)?
            .checkpoint();
        if checkpoint.session != session {
            return Err(Stale);
        }
        let before = self.skipped_by(id).cloned().unwrap_or_default();
        let skipped = before.with(checkpoint.sequence, events);
        self.resharding.skipped.insert(id, (session, skipped));
        Ok(())
    }

    fn pause(&mut self, index: LogIndex, set: ShardSet) -> Result<(), Stale> {
        let is_steady = |shard: &Shard| {
            shard.assignment().is_some() && shard.session().is_some() && shard.handoff().is_none()
        };
        if !self.all_shards().all(|(_, shard)| is_steady(shard)) {
            return Err(Stale);
        }
        let attempt =
            self.attempt_of(set).filter(|attempt| attempt.pause.is_none()).ok_or(Stale)?;
        attempt.pause = Some(index);
        attempt.pauses += 1;
        Ok(())
    }

    fn cancel_pause(&mut self) {
        if let Some(attempt) = self.resharding.side.as_mut().and_then(|side| side.attempt.as_mut())
        {
            attempt.pause = None;
        }
    }

    fn switch(&mut self, index: LogIndex, switch: Switch) -> Result<(), Stale> {
        // 1. Check that nothing has changed since the leader's comparison.
        let Switch { pause, delivered, skipped, at } = switch;
        let (new, attempt) = self.resharding.pending().ok_or(Stale)?;
        let old_config = self.cluster_config.ok_or(Stale)?;
        let mut resumes =
            new.shards.values().map(|shard| shard.checkpoint().sequence).zip(&skipped);
        let fits = (attempt.pause == Some(pause) || is_planted(PlantedFault::LateSwitch))
            && (delivered.len(), skipped.len()) == (self.shards.len(), new.shards.len())
            && resumes.all(|(checkpoint, skipped)| checkpoint < skipped.first_kept());
        if !fits {
            return Err(Stale);
        }
        let may_repeat = attempt.options.allows_repeats;
        let new = self.resharding.side.take().ok_or(Stale)?;

        // 2. Give the new shards their plain ids, a new epoch and a new session number.
        self.note_sessions(0);
        let epoch = Epoch { generation: self.generation, index };
        let session = self.sessions_before.next();
        let old_shards = std::mem::take(&mut *self.shards);
        let mut counts = std::mem::take(&mut *self.guild_counts);
        self.resharding.skipped.clear();
        for ((id, shard), skipped) in new.shards.iter().zip(skipped) {
            self.shards.insert(id.number(), shard.made_live(epoch, session, may_repeat));
            self.resharding.skipped.insert(id.number(), (session, skipped));
            let counts = counts.remove(id).map(|counts| counts.renumbered(session));
            self.guild_counts.extend(counts.map(|counts| (id.number(), counts)));
        }
        self.cluster_config = Some(new.config);
        self.backlog_notes.clear();
        self.jobs.forget_events();

        // 3. Keep the old shards whose sessions hold a voice call.
        let resharding = &mut *self.resharding;
        let set = std::mem::replace(&mut resharding.live, new.set);
        let config = old_config;
        let mut old = SideSet {
            set,
            config,
            since: at,
            shards: CopyOnWrite::default(),
            attempt: None,
            ..new
        };
        let kept = old.shards_with_calls();
        let old_shards =
            old_shards.into_iter().zip(delivered).filter(|((id, _), _)| kept.contains(&id.side()));
        old.shards.extend(
            old_shards.map(|((id, shard), last)| (id.side(), shard.set_aside(epoch, last))),
        );
        resharding.side = Some(old).filter(|old| !old.shards.is_empty());
        resharding.remember(old_config);
        Ok(())
    }

    /// Nothing can be compared with a closed shard. To the nodes this looks like a switch, after which every session is lost.
    fn replace(&mut self, from: ClusterConfig, to: ClusterConfig) -> Result<(), Stale> {
        let fits = self.cluster_config == Some(from) && to.application == from.application;
        if !fits || !self.is_mended_by(to.total) {
            return Err(Stale);
        }
        self.reshard(from.total, to);
        self.shards.values_mut().for_each(|shard| *shard = Shard::default());
        self.ledger.unhalt();
        let resharding = &mut *self.resharding;
        let set = resharding.next_set();
        resharding.live = set;
        resharding.last = set;
        resharding.aborted = None;
        resharding.remember(from);
        Ok(())
    }

    fn narrow(&mut self, from: ClusterConfig, removed: u64) -> Result<(), Stale> {
        if self.cluster_config != Some(from) {
            return Err(Stale);
        }
        if self.resharding.pending().is_some() {
            self.close_side("Discord has withdrawn an intent".to_owned());
        }
        self.cluster_config = Some(ClusterConfig { intents: from.intents & !removed, ..from });
        self.resharding.remember(from);
        Ok(())
    }

    fn close_side(&mut self, reason: String) {
        let side = self.resharding.side.take();
        if side.is_some_and(|side| side.attempt.is_some()) {
            self.resharding.aborted = Some(reason);
        }
        self.guild_counts.retain(|id, _| !id.is_side());
    }

    fn close_idle(&mut self, set: ShardSet, shards: &[ShardId]) -> Result<(), Stale> {
        let old = self
            .resharding
            .side
            .as_ref()
            .filter(|side| side.set == set && side.attempt.is_none())
            .ok_or(Stale)?;
        let idle = &BTreeSet::from_iter(shards.iter().copied()) - &old.shards_with_calls();
        self.remove_old_shards(&idle);
        Ok(())
    }

    fn remove_old_shards(&mut self, ids: &BTreeSet<ShardId>) {
        self.resharding.side.take_if(|SideSet { shards, calls, config, .. }| {
            shards.retain(|id, _| !ids.contains(id));
            calls.retain(|guild| !ids.contains(&shard_for_guild(*guild, config.total).side()));
            shards.is_empty()
        });
    }

    fn has_side(&self, set: ShardSet) -> bool {
        self.resharding.side.as_ref().is_some_and(|side| side.set == set)
    }

    fn attempt_of(&mut self, set: ShardSet) -> Option<&mut Attempt> {
        self.resharding.side.as_mut().filter(|side| side.set == set)?.attempt.as_mut()
    }
}

impl Resharding {
    fn next_set(&self) -> ShardSet {
        let next = |set: ShardSet| ShardSet(set.0.wrapping_add(1));
        Some(next(self.last)).filter(|set| *set != self.live).unwrap_or_else(|| next(self.live))
    }

    fn remember(&mut self, former: ClusterConfig) {
        self.former.push(former);
        self.former.drain(..self.former.len().saturating_sub(FORMER_MAX));
    }
}
