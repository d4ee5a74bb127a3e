//! Which node leads and whether Raft is still running, as values to watch.

use openraft::{
    RaftMetrics, ServerState, async_runtime::watch::WatchReceiver as _,
    type_config::alias::WatchReceiverOf,
};
use thiserror::Error;
use tokio::sync::watch;

use crate::store::WriteError;
use apolo_base::hooks::{PausePoint, pause};
use apolo_base::model::NodeId;

use super::{members::ClusterMembers, types::Types};

/// Which node leads, as far as this node knows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Leadership {
    /// This node leads, and has applied an entry of its own term. So its state contains everything that was ever
    /// committed.
    Leading {
        /// Its term.
        term: u64,
    },
    /// This node does not lead, or was elected but has not applied an entry of its own term yet.
    Following {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
}

/// Why Raft has stopped. It can't be restarted within this process, so the node must end.
#[derive(Clone, Debug, Error)]
pub enum RaftFailure {
    /// The store failed.
    #[error("the store failed: {0}")]
    Store(#[from] WriteError),
    /// openraft's core stopped on its own.
    #[error("raft stopped: {0}")]
    Core(String),
}

/// Publishes the leadership, the members and the first failure, from openraft's metrics and the store. Ends when Raft
/// stops.
pub(super) async fn observe(
    mut metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
    mut store: watch::Receiver<Option<WriteError>>,
    leadership: watch::Sender<Leadership>,
    members: watch::Sender<ClusterMembers>,
    failure: watch::Sender<Option<RaftFailure>>,
) {
    loop {
        // The guard must be dropped before the next await, because it blocks openraft's core.
        let (seen, belong, stopped) = {
            let metrics = metrics.borrow_watched();
            let stopped = metrics.running_state.as_ref().err().map(ToString::to_string);
            (judge(&metrics), ClusterMembers::of(&metrics), stopped)
        };
        members.send_if_modified(|known| {
            let changed = *known != belong;
            *known = belong;
            changed
        });
        pause(PausePoint::BetweenMembersAndLeadership).await;
        leadership.send_if_modified(|known| std::mem::replace(known, seen) != seen);
        let broken = store.borrow_and_update().clone().map(RaftFailure::Store);
        if let Some(why) = broken.or_else(|| stopped.map(RaftFailure::Core)) {
            failure.send_replace(Some(why));
            break;
        }
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { break },
            changed = store.changed() => if changed.is_err() { break },
        }
    }
    leadership.send_replace(Leadership::Following { leader: None });
    let ended = RaftFailure::Core("its core has ended".to_owned());
    failure.send_if_modified(|known| {
        let first = known.is_none();
        known.get_or_insert(ended);
        first
    });
}

fn judge(metrics: &RaftMetrics<Types>) -> Leadership {
    let applied_own =
        metrics.last_applied.as_ref().is_some_and(|id| id.leader_id.term == metrics.current_term);
    if metrics.state == ServerState::Leader && applied_own {
        return Leadership::Leading { term: metrics.current_term };
    }
    let other = metrics.current_leader.filter(|leader| *leader != metrics.id);
    Leadership::Following { leader: other }
}
