//! A shard's progress. The deliverer publishes it, and the reports are made from it.

use std::sync::{Arc, Mutex};

use apolo_base::model::{Checkpoint, Sequence, SessionNumber, Unpoisoned as _};
use apolo_consensus::state::Shard;

use super::outcome::OutcomeTotals;
use crate::agent::report::live_guild_counts::ShardGuildTotals;

/// A shard's progress.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// The current session.
    pub session: SessionNumber,
    /// All events up to this one have been handled.
    pub handled: Sequence,
    /// How far the copy of the guilds has been written. `None` if the checkpoint need not wait for it.
    pub written: Option<Sequence>,
    /// The highest sequence that was passed to the bot.
    pub delivered: Sequence,
    /// The highest sequence that an earlier owner may have passed to the bot.
    pub inherited: Sequence,
    /// Guilds and members after the last received event.
    pub totals: ShardGuildTotals,
    /// Received events that are not covered by `handled` yet.
    pub open: usize,
    /// How the handlers ended.
    pub outcomes: OutcomeTotals,
}

impl Progress {
    /// The progress of a shard that starts here. If its last owner has not stopped in an orderly way, that one may have
    /// delivered any event, until the deliverer says more. It may be stopped before it does.
    pub(in crate::agent) fn at_start(shard: &Shard, totals: ShardGuildTotals) -> Self {
        let Checkpoint { session, sequence: handled } = shard.checkpoint();
        let inherited = Sequence(if shard.health().last_check.is_some() { u64::MAX } else { 0 });
        Self { session, handled, inherited, totals, ..Self::default() }
    }

    /// The highest sequence that the bot may have got from any owner.
    pub(in crate::agent) fn maybe_delivered(&self) -> Sequence {
        self.delivered.max(self.inherited)
    }

    /// How far the checkpoint may be committed: it must not pass the copy of the guilds.
    #[must_use]
    pub fn kept(&self) -> Sequence {
        self.written.map_or(self.handled, |written| self.handled.min(written))
    }
}

/// Shows a shard's progress to the agent.
#[derive(Debug)]
pub(super) struct ProgressPublisher {
    shared: Arc<Mutex<Progress>>,
    waits_for_copy: bool,
}

impl ProgressPublisher {
    pub(super) const fn new(shared: Arc<Mutex<Progress>>) -> Self {
        Self { shared, waits_for_copy: false }
    }

    pub(super) fn publish(&mut self, progress: Progress) {
        *self.shared.lock().unpoisoned() = progress;
        self.waits_for_copy = progress.kept() < progress.handled;
    }

    /// The bot has got no event after `last` that the next owner will deliver.
    pub(super) fn limit_delivered(&self, last: Sequence) {
        let mut progress = self.shared.lock().unpoisoned();
        progress.delivered = progress.delivered.min(last);
    }

    /// The same for the events that earlier owners have delivered.
    pub(super) fn limit_inherited(&self, last: Sequence) {
        let mut progress = self.shared.lock().unpoisoned();
        progress.inherited = progress.inherited.min(last);
    }

    /// Whether the published progress has handled events that the guild copy had not written by then.
    pub(super) const fn waits_for_copy(&self) -> bool {
        self.waits_for_copy
    }

    /// How far the published progress lets the checkpoint go.
    pub(super) fn kept(&self) -> Sequence {
        self.shared.lock().unpoisoned().kept()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checkpoint_waits_only_for_a_copy_that_is_behind_the_handlers() {
        let mut publisher = ProgressPublisher::new(Arc::default());

        for (written, kept, waits) in [(Some(7), 7, true), (Some(12), 10, false), (None, 10, false)]
        {
            let written = written.map(Sequence);
            publisher.publish(Progress { handled: Sequence(10), written, ..Progress::default() });

            assert_eq!((publisher.kept(), publisher.waits_for_copy()), (Sequence(kept), waits));
        }
    }
}
