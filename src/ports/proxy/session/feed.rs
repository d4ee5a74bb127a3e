//! A session's subscription to one shard, and how far its process has come there.
//!
//! When a shard moves, the new owner does not know which events the process has. So the session remembers that in a
//! `ShardFeed`, and subscribes at the new owner from there. The process notices nothing.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use crate::relay::{Listing, Outlet, ToOwner};
use apolo_base::model::Checkpoint;
use apolo_consensus::state::Assignment;
use apolo_shards::backlog::{Acknowledgement, Needs, WaitingEvent};

/// How often an owner hears that a process is reading, even if it has handled no event of that shard.
const ALIVE_EVERY: Duration = Duration::from_secs(1);

/// How many lent events of a shard a process that has handed over remembers. A failover replays about 2,000 at most.
const LENT_KEPT_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct ShardFeed {
    pub(super) channel: Option<Channel>,
    /// The owner that had sent the guilds, if its channel ended before the events started. While the shard stays at that
    /// owner, the next subscription can wait, so that an old process keeps getting the events.
    pub(super) loaded_from: Option<Assignment>,
    /// What the next subscription must ask for.
    pub(super) needs: Needs,
    pub(super) stage: FeedStage,
    /// All events up to this one have been written to the process, or passed over.
    pub(super) written: Checkpoint,
    pub(super) handled: Checkpoint,
    /// No owner has the events up to this one any more, because the shard has moved.
    pub(super) gone: Checkpoint,
    /// Events after `written` that were written ahead of their turn. A new owner sends them again, and they are then
    /// skipped.
    pub(super) early: BTreeSet<Checkpoint>,
    /// The early events that are handled, and not yet acknowledged to the owner.
    pub(super) singles: Vec<Checkpoint>,
    /// Whether the owner is in a hurry, because its shard stops or pauses for a resharding. An event then counts as
    /// handled once the process has read it and has answered a probe, without the usual second.
    pub(super) needs_acknowledgement: bool,
    /// Whether the owner lists the guilds only after a survey.
    pub(super) awaits_survey: bool,
    /// Under `--repeats off`, whether an old process may have got events after `written`. Only their owner knows which.
    pub(super) may_be_lent: bool,
    /// Whether an owner may have dropped events after `written`, without a note for the next one.
    pub(super) may_have_gap: bool,
    pub(super) missed: MissedChanges,
}

/// The changes that an owner sends before its listing, to a process that goes on after its successor has failed.
#[derive(Debug, Default)]
pub(super) struct MissedChanges {
    pub(super) events: Vec<WaitingEvent>,
    /// Whether the owner has said that there are no others.
    pub(super) are_all: bool,
}

#[derive(Debug)]
pub(super) struct Channel {
    pub(super) tag: u64,
    pub(super) owner: Assignment,
    pub(super) outlet: Outlet<ToOwner>,
    /// How many bytes of its events have been written since the last acknowledgement.
    pub(super) credit: u32,
    pub(super) told: LastAcknowledgement,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct LastAcknowledgement {
    pub(super) written: Checkpoint,
    pub(super) handled: Checkpoint,
    pub(super) at: Instant,
}

#[derive(Debug)]
pub(super) enum FeedStage {
    /// The owner has not answered yet, or there is no channel.
    Asked,
    /// The guilds wait for their turn.
    Listed(Listing),
    Loading,
    /// The guilds are written.
    Loaded,
    /// Events flow.
    Started,
    /// The owner was told that the process gets no more events.
    Releasing,
    /// The owner has confirmed that. A predecessor still gets some.
    Released,
    /// A predecessor gets no more, and must settle those that it has by this time.
    Relieved(Instant),
}

impl ShardFeed {
    pub(super) fn new(needs: Needs) -> Self {
        let (written, handled, gone) = Default::default();
        let (early, singles) = Default::default();
        Self {
            channel: None,
            loaded_from: None,
            needs,
            stage: FeedStage::Asked,
            written,
            handled,
            gone,
            early,
            singles,
            needs_acknowledgement: false,
            awaits_survey: false,
            may_be_lent: false,
            may_have_gap: false,
            missed: MissedChanges::default(),
        }
    }

    /// Records that the process has handled an event.
    pub(super) fn handle(&mut self, position: Checkpoint, is_early: bool) {
        if is_early {
            self.singles.push(position);
            // `early` keeps the lent events, so that the process does not get them again if the claim returns after a
            // failover. A process may assist for long, so the oldest ones are forgotten.
            if self.is_released() && self.early.len() > LENT_KEPT_MAX {
                self.early.pop_first();
            }
        } else {
            self.handled = self.handled.max(position);
        }
    }

    /// Records that an event is written. Returns `false` if the process has it already.
    pub(super) fn write(&mut self, position: Checkpoint, is_early: bool) -> bool {
        if position <= self.written {
            return false;
        }
        if is_early {
            return self.early.insert(position);
        }
        self.written = position;
        let is_new = !self.early.contains(&position);
        while self.early.first().is_some_and(|first| *first <= position) {
            self.early.pop_first();
        }
        is_new
    }

    /// Takes the missed changes, without those that the process was lent. `None` if it needs its guilds anew.
    pub(super) fn take_missed(&mut self) -> Option<Vec<WaitingEvent>> {
        let MissedChanges { mut events, are_all } = std::mem::take(&mut self.missed);
        events.retain(|event| !self.early.contains(&event.position));
        are_all.then_some(events)
    }

    /// The process needs no events up to this one, because its guilds contain them.
    pub(super) fn begin_after(&mut self, position: Checkpoint) {
        if self.handled == self.written {
            self.handled = self.handled.max(position);
        }
        self.written = self.written.max(position);
    }

    /// Acknowledges if there is an update for the owner. `read_at` is when the process last answered a ping.
    pub(super) fn acknowledge_progress(&mut self, read_at: Instant, now: Instant) {
        let Some(Channel { told, .. }) = self.channel else { return };
        let has_advanced = told.written != self.written || told.handled != self.handled;
        let is_alive = read_at > told.at && now >= told.at + ALIVE_EVERY;
        // An owner that has not answered the subscription yet would take any message for the subscription's end.
        if !matches!(self.stage, FeedStage::Asked)
            && (is_alive || has_advanced || !self.singles.is_empty())
        {
            self.acknowledge(now);
        }
    }

    /// Tells the owner how far the process has come.
    pub(super) fn acknowledge(&mut self, now: Instant) {
        let Some(channel) = &mut self.channel else { return };
        let written = self.written;
        let handled = self.handled;
        let singles = std::mem::take(&mut self.singles);
        let credit = std::mem::take(&mut channel.credit);
        channel.told = LastAcknowledgement { written, handled, at: now };
        channel.outlet.send(ToOwner::Acknowledge(Acknowledgement {
            written,
            handled,
            singles,
            credit,
        }));
    }

    pub(super) fn send(&self, message: ToOwner) {
        if let Some(channel) = &self.channel {
            channel.outlet.send(message);
        }
    }

    pub(super) const fn is_released(&self) -> bool {
        matches!(self.stage, FeedStage::Released | FeedStage::Relieved(_))
    }

    pub(super) fn has_tag(&self, tag: u64) -> bool {
        self.channel.as_ref().is_some_and(|channel| channel.tag == tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{Sequence, SessionNumber};

    #[test]
    fn no_event_is_written_twice_whether_it_comes_early_or_in_order() {
        let mut feed = ShardFeed::new(Needs::Nothing);
        let events = [
            (1, false),
            (3, true),
            (1, false),
            (3, true),
            (2, false),
            (3, false),
            (3, true),
            (4, false),
        ];

        let written = events.map(|(sequence, is_early)| {
            feed.write(
                Checkpoint { session: SessionNumber(1), sequence: Sequence(sequence) },
                is_early,
            )
        });

        assert_eq!(written, [true, true, false, false, true, false, false, true]);
        assert!(feed.early.is_empty());
    }

    #[test]
    fn a_process_that_has_handed_over_remembers_only_its_newest_lent_events() {
        let mut feed = ShardFeed { stage: FeedStage::Released, ..ShardFeed::new(Needs::Nothing) };
        let at = |sequence| Checkpoint { session: SessionNumber(1), sequence: Sequence(sequence) };

        for sequence in 1..=LENT_KEPT_MAX as u64 + 1 {
            feed.write(at(sequence), true);
            feed.handle(at(sequence), true);
        }

        assert_eq!([1, 2].map(|sequence| feed.write(at(sequence), false)), [true, false]);
    }
}
