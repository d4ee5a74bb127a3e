//! The replicated record of a node: its current start, whether it is present, and whether it is being drained.

use serde::{Deserialize, Serialize};

use apolo_base::model::BootEpoch;

/// A node in the replicated state.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The name that people use for the node.
    pub name: String,
    /// The boot epoch of its current process.
    pub boot: BootEpoch,
    /// Whether it renews its lease.
    pub presence: NodePresence,
    /// How often the node was lost. The command for a loss contains this count, so that it takes effect only once if it
    /// is proposed again.
    pub losses: u32,
    /// Whether the node is being drained.
    pub drain: Drain,
}

/// Whether a node renews its lease.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum NodePresence {
    /// It does, or it has just started.
    #[default]
    Present,
    /// It has not renewed its lease for longer than a lease lasts. It owns no shards.
    Lost,
}

/// Whether a node is being drained.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum Drain {
    /// The node is not drained, and may get shards.
    #[default]
    No,
    /// The node's process is about to end. After a restart it may get shards again, unless an operator wants it drained
    /// as well.
    Stopping {
        /// Whether an operator wants the node drained.
        wanted: bool,
    },
    /// An operator wants the node drained. This stays in effect after a restart.
    Wanted,
}

impl NodeRecord {
    pub(super) const fn new(name: String, boot: BootEpoch, losses: u32) -> Self {
        Self { name, boot, presence: NodePresence::Present, losses, drain: Drain::No }
    }

    /// Whether shards of other nodes may be moved to this node.
    #[must_use]
    pub const fn takes_shards(&self) -> bool {
        matches!((self.presence, self.drain), (NodePresence::Present, Drain::No))
    }

    /// Whether this node may get shards that have no owner. A node that an operator has drained may: otherwise these
    /// shards could stay down. A node that is stopping may not, because it would only have to release them again.
    #[must_use]
    pub const fn takes_orphans(&self) -> bool {
        matches!((self.presence, self.drain), (NodePresence::Present, Drain::No | Drain::Wanted))
    }

    /// Whether an operator wants the node drained, which outlasts a restart.
    #[must_use]
    pub const fn stays_drained(&self) -> bool {
        matches!(self.drain, Drain::Wanted | Drain::Stopping { wanted: true })
    }

    /// The record after a restart of the node.
    pub(super) fn restarted(&self, name: String, boot: BootEpoch) -> Self {
        let drain = match self.drain {
            Drain::No | Drain::Stopping { wanted: false } => Drain::No,
            Drain::Wanted | Drain::Stopping { wanted: true } => Drain::Wanted,
        };
        Self { drain, ..Self::new(name, boot, self.losses) }
    }

    pub(super) const fn want_empty(&mut self, wanted: bool) {
        self.drain = match self.drain {
            Drain::Stopping { .. } => Drain::Stopping { wanted },
            Drain::No | Drain::Wanted if wanted => Drain::Wanted,
            Drain::No | Drain::Wanted => Drain::No,
        };
    }

    pub(super) const fn stop(&mut self) {
        self.drain = Drain::Stopping { wanted: self.stays_drained() };
    }
}
