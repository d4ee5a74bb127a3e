//! Batches of changes that count once, however often they are proposed.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use apolo_base::model::{BootEpoch, NodeId};

/// Names a node's batch.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct BatchSender {
    /// The node.
    pub node: NodeId,
    /// Which start of it.
    pub boot: BootEpoch,
    /// Grows from batch to batch within that start.
    pub number: u64,
}

/// Each node's last batch, with the outcomes of its changes. A node has one batch under way, so the last one is enough
/// to know a batch that comes again.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct LastBatches<T>(RedBlackTreeMapSync<NodeId, LastBatch<T>>);

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
struct LastBatch<T> {
    boot: BootEpoch,
    number: u64,
    outcomes: Arc<[T]>,
}

impl<T> Default for LastBatches<T> {
    fn default() -> Self {
        Self(RedBlackTreeMapSync::default())
    }
}

impl<T: Clone> LastBatches<T> {
    /// The outcomes of a batch that was applied before, or that was overtaken by a later one of its node. `None` if the
    /// batch is new.
    pub(super) fn answered(
        &self,
        sent: BatchSender,
        changes: usize,
        overtaken: impl FnOnce() -> T,
    ) -> Option<Vec<T>> {
        let last = self.0.get(&sent.node)?;
        let this = (sent.boot, sent.number);
        let known = (last.boot, last.number);
        if this == known {
            return Some(last.outcomes.to_vec());
        }
        (this < known).then(|| vec![overtaken(); changes])
    }

    pub(super) fn note(&mut self, sent: BatchSender, outcomes: &[T]) {
        let BatchSender { node, boot, number } = sent;
        self.0.insert_mut(node, LastBatch { boot, number, outcomes: Arc::from(outcomes) });
    }

    /// Forgets a node that never comes back.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove_mut(&node);
    }
}
