//! A shard's progress. The deliverer publishes it, and the reports are made from it.

use crate::model::{Checkpoint, Sequence, SessionNumber};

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
    /// The progress of a shard that starts at a checkpoint.
    pub(in crate::shards::agent) fn at(checkpoint: Checkpoint, totals: ShardGuildTotals) -> Self {
        let Checkpoint { session, sequence: handled } = checkpoint;
        Self { session, handled, totals, ..Self::default() }
    }

    /// The highest sequence that the bot may have got from any owner.
    pub(in crate::shards::agent) fn maybe_delivered(&self) -> Sequence {
        self.delivered.max(self.inherited)
    }

    /// How far the checkpoint may be committed: it must not pass the copy of the guilds.
    #[must_use]
    pub fn kept(&self) -> Sequence {
        self.written.map_or(self.handled, |written| self.handled.min(written))
    }
}
