//! The leases that the leader grants below data format 10. From that format on, the voters grant them (`promises`),
//! and this folder is idle. Upgrades need it, and so does each new cluster until its format is raised.
//!
//! ```text
//!  node: renew_with_leader ──reports, 4 a second──▶ leader: LeaderLeases::grant ──▶ LeaseAnswer::Granted
//!        OwnLease::grant, once the leader's index is applied ◀──────────────────────┘
//! ```
//!
//! It promises that a leader declares a node lost only when no lease of that node can be valid. A renewal is the
//! message that carries a node's reports, so `agent` sends it and `control` receives it.
//!
//! On the leader, the order of calls is `begin_term`, then `grant` for each renewal and `follow` in each round of the
//! loop, and `end_term`.

mod leader_term;
mod losses;
mod renewal;

pub(crate) use renewal::renew_with_leader;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::Notify;

use apolo_base::hooks::{PausePoint, pause};
use apolo_base::model::{BootEpoch, NodeId, Unpoisoned as _};
use apolo_consensus::lease::{LeaseAnswer, LeaseRefusal, OwnLease, Translation};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{NodePresence, NodeRecord};

use leader_term::{KnownNode, LeaderTerm, NoGrant, Quorum};

/// Grants leases, and finds the nodes whose leases have expired. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct LeaderLeases {
    raft: RaftHandle,
    lease: OwnLease,
    term: Arc<Mutex<Option<ServedTerm>>>,
    back: Arc<Notify>,
}

/// The state of a term in which this node leads.
#[derive(Debug)]
struct ServedTerm {
    leader_term: LeaderTerm,
    /// The nodes as last seen: boot epoch, number of losses, presence.
    nodes: BTreeMap<NodeId, (BootEpoch, u32, NodePresence)>,
    /// Nodes that are recorded as lost, but have renewed their lease.
    back: BTreeSet<NodeId>,
    translation: Translation,
}

impl LeaderLeases {
    pub(crate) fn new(raft: RaftHandle, lease: OwnLease) -> Self {
        Self { raft, lease, term: Arc::default(), back: Arc::default() }
    }

    /// Begins to grant leases. `before` is the node that led before this term.
    pub(crate) fn begin_term(&self, term: u64, before: Option<NodeId>) {
        let predecessor = before.filter(|before| *before != self.raft.id());
        *self.term() = Some(ServedTerm {
            leader_term: LeaderTerm::new(term, predecessor, self.lease.clock().now()),
            nodes: BTreeMap::new(),
            back: BTreeSet::new(),
            translation: Translation::new(self.lease.clock()),
        });
    }

    /// Grants no more leases, and declares no node lost, because another node is about to lead.
    pub(crate) fn begin_transfer(&self) {
        if let Some(term) = self.term().as_mut() {
            term.leader_term.begin_transfer();
        }
    }

    pub(crate) fn end_term(&self) {
        *self.term() = None;
    }

    /// Waits until a lost node asks for a lease.
    pub(crate) async fn back(&self) {
        self.back.notified().await;
    }

    /// Answers a renewal while this node leads `term`.
    pub(crate) async fn grant(&self, term: u64, node: NodeId, boot: BootEpoch) -> LeaseAnswer {
        let timing = *self.lease.timing();
        let now = self.lease.clock().now();
        pause(PausePoint::LeaseServerAfterClock).await;
        let mut held = self.term();
        let Some(begun) = held.as_mut().filter(|begun| begun.leader_term.term() == term) else {
            return LeaseAnswer::Refused(LeaseRefusal::NotSure);
        };
        let quorum = self.quorum(term, &mut begun.translation);
        let (known, index) = {
            let states = self.raft.states();
            let state = states.borrow();
            (state.nodes().get(&node).map(known), state.applied())
        };
        match begun.leader_term.grant(&timing, now, quorum, node, boot, known) {
            Ok(()) => LeaseAnswer::Granted { term, index },
            Err(NoGrant::OtherBoot) => LeaseAnswer::Refused(LeaseRefusal::NotStarted),
            Err(NoGrant::NoQuorum | NoGrant::Transferring) => {
                LeaseAnswer::Refused(LeaseRefusal::NotSure)
            }
            Err(NoGrant::Lost) => {
                if known.is_some_and(|known| known.lost) && begun.back.insert(node) {
                    self.back.notify_one();
                }
                LeaseAnswer::Refused(LeaseRefusal::Lost)
            }
        }
    }

    /// When a quorum last confirmed that this node leads `term`.
    fn quorum(&self, term: u64, translation: &mut Translation) -> Quorum {
        let seen = self.raft.quorum();
        if seen.term != term {
            return Quorum::Unknown;
        }
        if seen.alone {
            return Quorum::Alone;
        }
        let at = seen.at.and_then(|at| translation.moment(at));
        at.map_or(Quorum::Unknown, Quorum::Acknowledged)
    }

    fn term(&self) -> MutexGuard<'_, Option<ServedTerm>> {
        self.term.lock().unpoisoned()
    }
}

fn known(node: &NodeRecord) -> KnownNode {
    KnownNode { boot: node.boot, lost: node.presence == NodePresence::Lost }
}
