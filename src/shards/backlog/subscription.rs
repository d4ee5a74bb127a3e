//! The side of a backlog that an entry node uses, through the relay.

use std::sync::Arc;

use tokio::time::Instant;

use super::{
    Acknowledgement, SharedBacklog,
    queue::EventQueue,
    queue::{ReaderId, Sink},
};
use apolo_base::model::{BotShard, Checkpoint, ShardId};
use apolo_discord::gateway::Intents;

/// A place in a shard's backlog. When it is dropped, nothing is known about the events that were sent last.
#[derive(Debug)]
pub struct Subscription {
    pub(super) shared: Arc<SharedBacklog>,
    pub(super) shard: ShardId,
    pub(super) bot_shard: BotShard,
    pub(super) id: ReaderId,
}

impl Subscription {
    /// The process has its guilds, and gets events from now on.
    pub fn start(&self) {
        self.shared.lock().refuse_waiting(Instant::now());
        self.change(|queue, now| queue.start(self.id, now));
    }

    /// The process gets its guilds from an incomplete copy, and so can't resume until it has got them anew.
    pub fn note_incomplete_guilds(&self) {
        self.change(|queue, _| queue.note_incomplete_guilds(self.id));
    }

    /// The process gets no more events, and has not got these interactions.
    pub fn give_back(&self, events: &[Checkpoint]) {
        self.shared.lock().give_back((self.bot_shard, self.id), events);
    }

    pub fn acknowledge(&self, acknowledgement: &Acknowledgement) {
        self.shared.lock().acknowledge((self.bot_shard, self.id), acknowledgement, Instant::now());
        self.shared.changed.notify_one();
    }

    /// The process gets no more events. If it has crashed, those that it had are suspected.
    pub fn release(&self, has_crashed: bool) {
        self.change(|queue, _| drop(queue.release(self.id, self.shard, has_crashed)));
    }

    /// The process has handed over. From now on, `sink` gets the events that need not wait for its successor.
    pub fn assist(&self, intents: Intents, sink: Sink) {
        // Without a backlog, the successor catches up by itself, and would answer a lent message again.
        let intents = if self.shared.lock().time.is_zero() { Intents::empty() } else { intents };
        let sink = self.shared.marking(sink);
        self.change(|queue, now| {
            if let Some(reader) = queue.release(self.id, self.shard, false) {
                queue.assist(reader.with_sink(sink), intents, now);
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut EventQueue, Instant)) {
        let mut backlog = self.shared.lock();
        let now = Instant::now();
        if let Some(queue) = backlog.queue(self.bot_shard) {
            change(queue, now);
        }
        backlog.lend(now);
        self.shared.changed.notify_one();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.change(|queue, now| queue.leave(self.id, now));
        self.shared.lock().end_former(|former| former.id() == self.id, Instant::now());
    }
}
