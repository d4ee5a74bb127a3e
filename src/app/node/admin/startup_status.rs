//! The API's source from the start of the process. It shows what the node waits for, and later the running node.

use std::sync::{Arc, OnceLock};

use futures_util::future::{BoxFuture, FutureExt as _, ready};
use tokio::{sync::watch, time::Instant};

use super::{gauges, peer_status::OwnStatus, view::NodeView};
use crate::app::node::{
    NodeError,
    history::SaveFailure,
    monitors::{clocks::NodeClocks, health::troubles_at_start, ticks::Ticks},
};
use apolo_base::config::Config;
use apolo_base::model::{DiskSpace, NodeId, UnixMillis, whole_millis};
use apolo_base::telemetry::Metrics;
use apolo_base::vital::VitalTasks;
use apolo_consensus::cluster::Waiting;
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_ports::api::{self, NodeDiagnosis, NotStarted, Operations, Source, StatusView};
use apolo_ports::timeline::Timeline;

/// The source of the API's data. It works from the beginning, and passes requests on to the [`NodeView`] once there is
/// one.
#[derive(Debug)]
pub(in crate::app::node) struct StartupStatus {
    name: String,
    metrics: Option<Metrics>,
    waiting: watch::Receiver<Option<Waiting>>,
    core: watch::Receiver<Option<NodeCore>>,
    clocks: NodeClocks,
    timeline: Timeline,
    started: Instant,
    node: OnceLock<NodeView>,
    pub(crate) history_failure: SaveFailure,
}

impl StartupStatus {
    pub(in crate::app::node) fn new(
        config: &Config,
        metrics: Option<Metrics>,
        waiting: watch::Receiver<Option<Waiting>>,
        core: watch::Receiver<Option<NodeCore>>,
        clocks: NodeClocks,
    ) -> Self {
        let timeline = Timeline::new(UnixMillis::now());
        let started = Instant::now();
        Self {
            name: config.name.clone(),
            metrics,
            waiting,
            core,
            clocks,
            timeline,
            started,
            node: OnceLock::new(),
            history_failure: SaveFailure::default(),
        }
    }

    /// The node, once it has started.
    pub(in crate::app::node) fn running(&self) -> Option<&NodeView> {
        self.node.get()
    }

    /// Whether the node belongs to a cluster, even if it does not reach it.
    pub(in crate::app::node) fn has_been_member(&self) -> bool {
        self.running().is_some() || self.core.borrow().is_some()
    }

    /// What other nodes are told about this one.
    pub(in crate::app::node) fn own_status(&self) -> OwnStatus {
        self.node.get().map(NodeView::own_status).unwrap_or_default()
    }

    /// The timeline, which records events of the cluster.
    pub(in crate::app::node) fn told(&self) -> Timeline {
        self.timeline.clone()
    }

    /// The clocks of the other nodes.
    pub(in crate::app::node) fn clocks(&self) -> NodeClocks {
        self.clocks.clone()
    }

    /// Shows the node from now on.
    pub(in crate::app::node) fn open(&self, node: NodeView) {
        let _opened_once = self.node.set(node);
    }

    /// Adds the notes that concern only this process.
    fn with_own_notes(&self, mut view: StatusView) -> StatusView {
        let unsaved =
            self.history_failure.reason().map(|why| NodeDiagnosis::HistoryUnsaved { why });
        view.troubles.extend(unsaved.map(|diagnosis| diagnosis.trouble(&self.name)));
        view
    }

    fn starting_view(&self) -> StatusView {
        let waiting = self.waiting.borrow().clone();
        let started = waiting != Some(Waiting::Opening);
        let let_in = matches!(waiting, Some(Waiting::Discord { .. }));
        let waiting = waiting.map(|waiting| waiting.after(self.started.elapsed()));
        let core = self.core.borrow().clone();
        // There is no lease yet that would prove that the leader still leads. So it is only shown if it has admitted
        // this node and a quorum is in reach.
        let state = core.as_ref().map(|core| Arc::clone(&core.raft.states().borrow()));
        let led = core.as_ref().filter(|core| let_in && core.raft.reaches_quorum());
        StatusView {
            started,
            troubles: core
                .iter()
                .flat_map(|core| troubles_at_start(&self.name, &core.raft.pulse()))
                .collect(),
            wrong_clocks: self.clocks.wrong(state.as_deref()),
            leader: led.and_then(NodeCore::leader_name),
            node: api::NodeStatus {
                name: self.name.clone(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                commit: crate::app::commit::own_commit(),
                uptime_ms: whole_millis(self.started.elapsed()),
                ..api::NodeStatus::default()
            },
            waiting: Some(waiting.unwrap_or_else(|| {
                "found its cluster; waiting for the leader to admit this node".to_owned()
            })),
            ..core.as_ref().map(NodeCore::pulse).unwrap_or_default()
        }
    }
}

impl Source for StartupStatus {
    fn view(&self) -> StatusView {
        self.with_own_notes(self.node.get().map_or_else(|| self.starting_view(), NodeView::view))
    }

    fn survey(&self) -> BoxFuture<'_, StatusView> {
        match self.node.get() {
            Some(node) => node.survey().map(|view| self.with_own_notes(view)).boxed(),
            None => ready(self.view()).boxed(),
        }
    }

    fn timeline(&self) -> Timeline {
        self.told()
    }

    fn metrics(&self) -> String {
        match self.node.get() {
            Some(node) => node.metrics(),
            None => {
                gauges::publish_waiting(&self.view());
                self.metrics.as_ref().map(Metrics::render).unwrap_or_default()
            }
        }
    }

    fn operations(&self) -> &dyn Operations {
        self.node.get().map_or(&NotStarted, |node| node)
    }
}

#[derive(Clone, Debug)]
pub(in crate::app::node) struct NodeCore {
    pub(crate) raft: RaftHandle,
    pub(crate) ticks: Ticks,
    pub(crate) space: watch::Receiver<Option<DiskSpace>>,
    pub(crate) vital: VitalTasks,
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
        let leader = self.leader()?;
        let states = self.raft.states();
        let state = states.borrow();
        let known = state.nodes().get(&leader);
        Some(known.map_or_else(|| leader.to_string(), |node| node.name.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_node_counts_as_started_once_its_store_is_open() {
        let waiting = watch::Sender::new(Some(Waiting::Opening));
        let nobody = watch::Sender::new(None);
        let clocks = NodeClocks::new("apolo-0".to_owned());
        let startup_status = StartupStatus::new(
            &Config::default(),
            None,
            waiting.subscribe(),
            nobody.subscribe(),
            clocks,
        );
        assert!(!startup_status.view().started);

        for next in [Some(Waiting::Looking), Some(Waiting::Discord { problem: None }), None] {
            waiting.send_replace(next);
            let view = startup_status.view();
            assert!(view.started && view.waiting.is_some(), "{view:?}");
        }
    }
}
