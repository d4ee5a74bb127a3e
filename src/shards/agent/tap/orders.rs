//! What a resharding asks of a shard.
//!
//! The agent sets `compared` and `pause` from the replicated state. The sampler sets `passed` from the leader's request.
//! The deliverer follows only the latest orders.

use super::ShardTap;
use apolo_base::model::{Checkpoint, LogIndex};
use apolo_discord::gateway::Intents;

/// What a shard has to do for a resharding.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(in crate::agent) struct TapOrders {
    /// The intents of the old shards and of the new ones, while the events of both are compared.
    pub(in crate::agent) compared: Option<[Intents; 2]>,
    /// The pause that an old shard has to keep, named by the log entry that has begun it.
    pub(in crate::agent) pause: Option<LogIndex>,
    /// A new shard will never have to deliver its events up to this one, because the old shards have had them.
    pub(in crate::agent) passed: Checkpoint,
}

impl ShardTap {
    /// Lets the checkpoint of a side shard pass its events up to this one.
    pub(crate) fn pass(&self, position: Checkpoint) {
        self.orders.send_if_modified(|orders| {
            let is_news = position > orders.passed;
            orders.passed = orders.passed.max(position);
            is_news
        });
    }
}
