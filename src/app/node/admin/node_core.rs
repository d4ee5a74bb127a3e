//! Raft, its threads and the disk of a member. This is shown before the node is ready, because a disk may hang during
//! the start.

use tokio::sync::watch;

use crate::app::node::{NodeError, monitors::ticks::Ticks};
use crate::base::model::{DiskSpace, NodeId, whole_millis};
use crate::base::vital::VitalTasks;
use crate::consensus::raft::{Leadership, RaftHandle};
use crate::ports::api::StatusView;

#[derive(Clone, Debug)]
pub(in crate::app::node) struct NodeCore {
    pub(in crate::app::node) raft: RaftHandle,
    pub(in crate::app::node) ticks: Ticks,
    pub(in crate::app::node) space: watch::Receiver<Option<DiskSpace>>,
    pub(in crate::app::node) vital: VitalTasks,
}

impl NodeCore {
    /// The state of the disk and of the node's loops. The rest of the view is empty.
    pub(super) fn pulse(&self) -> StatusView {
        let ended = || self.vital.panicked().map(|task| NodeError::Ended(task).to_string());
        StatusView {
            store_failure: self.raft.failure().map(|failure| failure.to_string()).or_else(ended),
            write_under_way_ms: self.raft.write_under_way().map(whole_millis),
            silent_ms: whole_millis(self.ticks.silent()),
            disk: *self.space.borrow(),
            ..StatusView::default()
        }
    }

    /// The last known leader.
    pub(in crate::app::node) fn leader(&self) -> Option<NodeId> {
        match *self.raft.leadership().borrow() {
            Leadership::Leading { .. } => Some(self.raft.id()),
            Leadership::Following { leader } => leader,
        }
    }

    pub(super) fn leader_name(&self) -> Option<String> {
        let (leader, states) = (self.leader()?, self.raft.states());
        let state = states.borrow();
        let known = state.nodes().get(&leader);
        Some(known.map_or_else(|| leader.to_string(), |node| node.name.clone()))
    }
}
