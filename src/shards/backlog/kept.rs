//! Which waiting events survive a move of their shard, and how the others are counted. Pure.
//!
//! The next owner gets only the events after the checkpoint, and only if Discord has kept them. So the checkpoint waits
//! for at most half of Discord's buffer, and not for events that a heartbeat has acknowledged. Older ones wait in memory
//! alone. Before the checkpoint passes them, the cluster commits a note, from which the next owner counts them.

use tokio::time::Instant;

use super::{
    queue::EventQueue,
    shard::{Run, ShardBacklog},
};
use apolo_base::model::{BotShard, Checkpoint, Sequence};
use apolo_consensus::state::claims::BacklogNote;
use apolo_discord::gateway::ReplayBuffer;

/// Which events Discord can still repeat.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct KeptByDiscord {
    pub(crate) buffer: ReplayBuffer,
    /// The last event that a heartbeat or a RESUME has let it forget.
    pub(crate) named: Checkpoint,
}

impl Default for KeptByDiscord {
    fn default() -> Self {
        Self { buffer: ReplayBuffer::LARGEST, named: Checkpoint::default() }
    }
}

impl ShardBacklog {
    /// How far the checkpoint may go. It waits for unhandled events as long as Discord can repeat them, and for
    /// unwritten ones until the cluster knows that they may be lost.
    pub(super) fn checkpoint(&self) -> Sequence {
        let session = self.taken.session;
        let unwritten = self.queues.values().filter_map(|queue| queue.unnoted_after(session));
        let replayed = self.before_last(self.kept.buffer.half()).max(self.named());
        let checkpoint = self.oldest().max(unwritten.fold(replayed, Sequence::min));
        // A stopping shard commits its note itself, and a RESUME before a named event would cost the session.
        let is_final = matches!(self.run, Run::Stopping | Run::Stopped);
        if is_final { checkpoint.max(self.named()) } else { checkpoint }
    }

    /// The note for the next owner, if it resumes at `checkpoint`. Queues that have caught up are no longer noted.
    pub(super) fn note(&mut self, checkpoint: Sequence) -> Option<BacklogNote> {
        let counted = Checkpoint { sequence: checkpoint, ..self.taken };
        // The note comes early, so that its commit ends before the checkpoint needs it. A stopping shard's is final.
        let far = self.before_last(self.kept.buffer.quarter()).max(self.named());
        let far = if self.run == Run::Running { far.max(checkpoint) } else { checkpoint };
        let far = Checkpoint { sequence: far, ..self.taken };
        let mut behind = Vec::new();
        let held = self.held_for();
        for queue in self.queues.values_mut() {
            let held = held.iter().filter(|bot_shard| **bot_shard == queue.bot_shard()).count();
            if let Some(lost) = queue.note(counted, far, held) {
                behind.push((queue.bot_shard(), u32::try_from(lost).unwrap_or(u32::MAX)));
            }
        }
        (!behind.is_empty()).then_some(BacklogNote { counted, behind })
    }

    /// Follows which processes are connected to this node, and are thus lost with it.
    pub(super) fn follow_entry_nodes(&mut self, is_here: impl Fn(BotShard) -> bool, now: Instant) {
        if matches!(self.run, Run::Running | Run::Paused) {
            for queue in self.queues.values_mut() {
                queue.follow_entry_node(is_here(queue.bot_shard()), now);
            }
        }
    }

    /// The cluster has committed this note.
    pub(super) fn noted(&mut self, note: &BacklogNote) {
        for (bot_shard, _) in &note.behind {
            if let Some(queue) = self.queue(*bot_shard) {
                queue.noted();
            }
        }
    }

    /// Counts the events that the last owner has taken with it.
    pub(super) fn inherit(&mut self, note: &BacklogNote) {
        // After a crash, the note is up to a second older than the checkpoint, or a little newer. The events between
        // the two are divided evenly among the losers.
        let has_lost = note.behind.iter().any(|(_, events)| *events > 0);
        let is_loser = |events: u32| events > 0 || !has_lost;
        let losers = note.behind.iter().filter(|(_, events)| is_loser(*events)).count().max(1);
        let is_same = note.counted.session == self.taken.session;
        let between = |from: Checkpoint, to: Checkpoint| {
            if is_same { to.sequence.0.saturating_sub(from.sequence.0) } else { 0 }
        };
        let since = between(note.counted, self.taken);
        let repeated = between(self.taken, note.counted);
        self.repeats_until = (repeated > 0).then_some(note.counted);
        let mut earlier_losers = 0;
        for (bot_shard, events) in &note.behind {
            // If the total has changed since, the first bot shard gets the blame.
            let mut queues = self.queues.values_mut();
            let is_known = bot_shard.total == self.total;
            let Some(queue) = queues.find(|queue| !is_known || queue.bot_shard() == *bot_shard)
            else {
                continue;
            };
            queue.inherit_gap(self.taken);
            if !is_loser(*events) {
                continue;
            }
            // The last losers get the remainder, so that every event is counted.
            let share = |events: u64| (events + earlier_losers) / losers as u64;
            queue.inherit_loss(u64::from(*events) + share(since), share(repeated));
            earlier_losers += 1;
        }
    }

    /// Once the replay has passed the note, counts the events that it was expected to bring, and has not. Their numbers
    /// belonged to a RESUMED, or to another bot shard.
    pub(super) fn settle_inherited_loss(&mut self) {
        if self.repeats_until.take_if(|until| self.taken > *until).is_some() {
            self.queues.values_mut().for_each(EventQueue::settle_loss);
        }
    }

    /// The event before the last `count`, or the one after which the backlog has begun.
    fn before_last(&self, count: u64) -> Sequence {
        let at = self.recent.len().saturating_sub(count as usize + 1);
        self.recent.get(at).copied().unwrap_or(self.taken.sequence)
    }

    /// The last taken event that Discord may have forgotten.
    fn named(&self) -> Sequence {
        let named = self.kept.named;
        if named.session == self.taken.session {
            named.min(self.taken).sequence
        } else {
            Sequence(0)
        }
    }
}
