//! Whether this node's disk keeps the cluster from committing.

use super::{handle::RaftHandle, propose::PROPOSE_WITHIN};

impl RaftHandle {
    /// Whether this node's writes wait for room on its disk.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.pulse.is_full()
    }

    /// Why nothing can be committed, if this node is the only voter and its disk is the cause.
    pub(crate) fn blocking_disk(&self) -> Option<&'static str> {
        let cause = if self.is_disk_full() {
            "the node's disk is full"
        } else if self.write_under_way()? >= PROPOSE_WITHIN {
            "the node's disk does not answer"
        } else {
            return None;
        };
        self.members.borrow().voters.iter().eq([&self.node]).then_some(cause)
    }
}
