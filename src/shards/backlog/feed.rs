//! The side of a backlog that the shard's deliverer uses.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};

use super::{
    Arrival, BacklogFlow, Backlogs, ConsumerHistory, Delivery, KeptByDiscord, SharedBacklog,
};
use apolo_base::model::{Checkpoint, Sequence};
use apolo_consensus::state::claims::BacklogNote;

/// How often a stopping shard checks whether a process has fallen silent.
const SETTLED_EVERY: Duration = Duration::from_millis(100);

/// Puts a shard's events into its backlog. Dropping it ends the backlog's subscriptions.
#[derive(Debug)]
pub(crate) struct BacklogFeed {
    backlogs: Backlogs,
    shared: Arc<SharedBacklog>,
    /// Until the bot uses the cluster's gateway: the events that are not handled yet. The deliverer's window bounds them.
    unserved: Option<VecDeque<Arrival>>,
    /// The last event before them.
    handled: Checkpoint,
}

/// The limits that a backlog puts on its shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct BacklogLimits {
    /// The checkpoint must not pass this event.
    pub(crate) checkpoint: Sequence,
    /// The copy must be able to show its guilds as they were after this event.
    pub(crate) oldest: Sequence,
    /// Set if the backlog is full: how many bytes may wait in the shard's queue meanwhile.
    pub(crate) queue_bytes: Option<usize>,
}

impl BacklogFeed {
    pub(super) const fn new(
        backlogs: Backlogs,
        shared: Arc<SharedBacklog>,
        start: Checkpoint,
    ) -> Self {
        Self { backlogs, shared, unserved: Some(VecDeque::new()), handled: start }
    }

    pub(super) fn serving(backlogs: Backlogs, shared: Arc<SharedBacklog>) -> Self {
        Self { backlogs, shared, unserved: None, handled: Checkpoint::default() }
    }

    /// The earliest point at which the guild copy must still show guilds, if the shard starts after `start`.
    pub(crate) fn shown_from(&self, start: Checkpoint) -> Sequence {
        self.shared.lock().shown_from(start)
    }

    /// Takes an event. Call it for each one, in order.
    pub(crate) fn push(&mut self, arrival: Arrival) {
        match &mut self.unserved {
            Some(unserved) => unserved.push_back(arrival),
            None => {
                let now = arrival.at;
                self.shared.lock().push(arrival, now);
            }
        }
    }

    /// Takes what Discord can still repeat. Call it before [`Self::limits`].
    pub(crate) fn note_kept(&self, kept: KeptByDiscord) {
        self.shared.lock().kept = kept;
    }

    /// The present limits. `None` as long as the events go to another kind of process, which has handled them up to
    /// `handled`.
    pub(crate) fn limits(&mut self, handled: Checkpoint) -> Option<BacklogLimits> {
        if let Some(unserved) = &mut self.unserved {
            // Once the backlogs serve, an event counts as handled without having reached a process. So this check must
            // come after `handled` was read.
            if !self.backlogs.is_serving() {
                while unserved.pop_front_if(|arrival| arrival.position <= handled).is_some() {}
                self.handled = handled;
                return None;
            }
            let mut backlog = self.shared.lock();
            let now = Instant::now();
            backlog.is_serving = true;
            backlog.skip_to(self.handled);
            self.backlogs.follow_claims(&mut backlog, now);
            self.unserved
                .take()
                .into_iter()
                .flatten()
                .for_each(|arrival| backlog.push(arrival, now));
        }
        let mut backlog = self.shared.lock();
        let has_room = self.backlogs.make_room(&self.shared, &mut backlog, Instant::now());
        let queue_bytes = (!has_room).then(|| self.backlogs.queue_bytes());
        Some(BacklogLimits {
            checkpoint: backlog.checkpoint(),
            oldest: backlog.oldest(),
            queue_bytes,
        })
    }

    /// Whether another kind of process has taken the events over. The shard must then start again at its checkpoint.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.unserved.is_none() && !self.backlogs.is_serving()
    }

    /// Gives no process the guilds before the shard has taken this event.
    pub(crate) fn show_guilds_from(&self, position: Checkpoint) {
        self.shared.lock().shows_guilds_from = position;
    }

    /// No earlier owner has delivered an event after this one.
    pub(crate) fn note_replay(&self, last: Checkpoint) {
        if let Some(mark) = &self.shared.mark {
            let last = mark.note_replay(last);
            self.shared.lock().note_replay(last);
        }
    }

    /// Sets whether the processes acknowledge events as soon as they have read them.
    pub(crate) fn hurry(&self, needs_acknowledgement: bool) {
        self.shared.lock().tell_readers(&if needs_acknowledgement {
            Delivery::Hurry
        } else {
            Delivery::GoesOn
        });
    }

    pub(crate) fn flow(&self) -> BacklogFlow {
        self.shared.lock().flow(Instant::now())
    }

    /// Waits until the limits may have changed. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    /// The shard takes no more events. Waits until the processes that read have acknowledged theirs.
    pub(crate) async fn stop(&self) {
        self.shared.lock().stop();
        while !self.shared.lock().settle(Instant::now()) {
            let _ = timeout(SETTLED_EVERY, self.changed()).await;
        }
    }

    /// The events after `checkpoint` that are done with, in order. The next owner must skip them, if it resumes there.
    pub(crate) fn handled_early(&self, checkpoint: Sequence) -> Vec<Sequence> {
        self.shared.lock().handled_early(checkpoint)
    }

    /// Ends the backlog. Returns the events after `checkpoint` that are done with, if no process and no consumer can have
    /// got any other from this owner. Under `--repeats off`, that includes earlier owners.
    pub(crate) fn end_unread(&self, checkpoint: Sequence) -> Option<Vec<Sequence>> {
        let ConsumerHistory(had_consumers) = self.backlogs.0.consumers.get()?;
        if had_consumers() {
            return None;
        }
        self.shared.lock().end_unread(checkpoint, Instant::now())
    }

    pub(crate) fn forbids_repeats(&self) -> bool {
        self.backlogs.forbids_repeats()
    }

    /// The note for the next owner, if it resumes at `checkpoint`.
    pub(crate) fn final_note(&self, checkpoint: Sequence) -> Option<BacklogNote> {
        self.shared.lock().note(checkpoint)
    }
}

impl Drop for BacklogFeed {
    fn drop(&mut self) {
        self.shared.lock().end(Instant::now());
    }
}
