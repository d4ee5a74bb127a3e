//! Feeds the shard's backlog, and knows the limits that it sets.

use std::{future::pending, sync::Arc};

use tokio::time::Instant;

use crate::backlog::{Arrival, BacklogFeed, BacklogLimits, KeptByDiscord};
use crate::bot::EventPosition;
use apolo_base::model::{Checkpoint, Sequence};
use apolo_discord::gateway::EventName;

/// A deliverer's link to the backlog, which keeps the events for processes on the cluster's gateway.
#[derive(Debug, Default)]
pub(super) enum BacklogLink {
    /// The bot runs in the node, or this is a side shard.
    #[default]
    Absent,
    /// The events go to another kind of process so far.
    Idle(BacklogFeed),
    /// The backlog gets the events.
    Serving { feed: BacklogFeed, limits: BacklogLimits },
}

impl BacklogLink {
    pub(super) fn new(feed: Option<BacklogFeed>) -> Self {
        feed.map_or(Self::Absent, Self::Idle)
    }

    pub(super) const fn feed(&self) -> Option<&BacklogFeed> {
        match self {
            Self::Absent => None,
            Self::Idle(feed) | Self::Serving { feed, .. } => Some(feed),
        }
    }

    /// Gives an event to the backlog.
    pub(super) fn push(&mut self, at: EventPosition, name: &EventName, raw: &Arc<String>) {
        let (Self::Idle(feed) | Self::Serving { feed, .. }) = self else { return };
        feed.push(Arrival {
            position: Checkpoint { session: at.session, sequence: at.sequence },
            name: name.clone(),
            raw: Arc::clone(raw),
            is_repeated: at.redelivered,
            at: Instant::now(),
        });
    }

    pub(super) fn note_kept(&self, kept: KeptByDiscord) {
        if let Some(feed) = self.feed() {
            feed.note_kept(kept);
        }
    }

    /// Asks the backlog for its limits. Returns how far the checkpoint may go.
    pub(super) fn read_limits(&mut self, handled: Checkpoint) -> Sequence {
        if let Self::Idle(mut feed) | Self::Serving { mut feed, .. } = std::mem::take(self) {
            *self = match feed.limits(handled) {
                Some(limits) => Self::Serving { feed, limits },
                None => Self::Idle(feed),
            };
        }
        self.limits().map_or(handled.sequence, |limits| handled.sequence.min(limits.checkpoint))
    }

    pub(super) const fn is_serving(&self) -> bool {
        matches!(self, Self::Serving { .. })
    }

    pub(super) fn is_full(&self) -> bool {
        self.queue_bytes_max().is_some()
    }

    /// How many bytes may wait in the shard's queue, if the backlog is full.
    pub(super) fn queue_bytes_max(&self) -> Option<usize> {
        self.limits()?.queue_bytes
    }

    /// The earliest event after which the guild copy must still be able to show its guilds.
    pub(super) fn oldest_needed(&self, committed: Sequence) -> Sequence {
        self.limits().map_or(committed, |limits| committed.min(limits.oldest))
    }

    /// Waits until the limits may have changed. Cancel safe.
    pub(super) async fn changed(&self) {
        match self.feed() {
            Some(feed) => feed.changed().await,
            None => pending().await,
        }
    }

    /// Waits until the processes have acknowledged the events of a stopping shard.
    pub(super) async fn stop(&self) {
        if let Some(feed) = self.feed() {
            feed.stop().await;
        }
    }

    const fn limits(&self) -> Option<&BacklogLimits> {
        match self {
            Self::Absent | Self::Idle(_) => None,
            Self::Serving { limits, .. } => Some(limits),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;
    use crate::backlog::Backlogs;
    use apolo_base::model::{Epoch, SessionNumber, ShardId, ShardTotal};

    const START: Checkpoint = Checkpoint { session: SessionNumber(1), sequence: Sequence(10) };

    fn open() -> (Backlogs, BacklogFeed) {
        let backlogs = Backlogs::new(1 << 20, watch::Sender::default().subscribe());
        let feed = backlogs.open((ShardId(0), ShardTotal::ONE, Epoch::default()), START);
        (backlogs, feed)
    }

    #[test]
    fn a_backlog_that_is_absent_or_idle_sets_no_limits() {
        let (_backlogs, feed) = open();

        for mut link in [None, Some(feed)].map(BacklogLink::new) {
            assert_eq!(link.read_limits(START), START.sequence);
            assert_eq!(link.oldest_needed(Sequence(7)), Sequence(7));
            assert_eq!((link.is_serving(), link.is_full()), (false, false));
        }
    }

    #[test]
    fn a_backlog_that_begins_to_serve_holds_the_checkpoint_and_the_copy_back() {
        let (backlogs, feed) = open();
        let mut link = BacklogLink::new(Some(feed));
        let sequence = START.sequence.next();
        let position = EventPosition { session: START.session, sequence, redelivered: false };
        let raw = Arc::new(r#"{"d":{"guild_id":"1"}}"#.to_owned());
        link.push(position, &EventName::new("MESSAGE_CREATE"), &raw);
        link.read_limits(START);

        backlogs.serve(true);

        assert_eq!(link.read_limits(Checkpoint { sequence, ..START }), START.sequence);
        assert_eq!(link.oldest_needed(sequence), START.sequence);
        assert!(link.is_serving());
    }
}
