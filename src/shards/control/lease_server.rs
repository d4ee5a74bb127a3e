//! Answers lease renewals on the leader. This does not happen in the leader's loop, which may be waiting for a commit.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};

use crate::base::hooks::{PausePoint, pause};
use crate::base::log::warn;
use crate::base::model::{NodeId, Unpoisoned as _};
use crate::consensus::lease::{
    self, KnownNode, LeaderTerm, LeaseAnswer, LeaseRefusal, LeaseRenewal, NoGrant, OwnLease,
    Quorum, Translation,
};
use crate::consensus::raft::{Leadership, RaftHandle};
use crate::consensus::state::{NodePresence, NodeRecord, ShardReport};
use crate::consensus::transport::{self, Peer, Protocol, StreamRefused, Transport};

/// How many batches of reports may wait for the loop: a few from each of a hundred nodes. If there are more, they are
/// dropped, because the next reports contain the same.
const REPORTS_MAX: usize = 512;

/// Answers renewals. The state is shared with the leader's loop.
#[derive(Clone, Debug)]
pub(super) struct LeaseServer(Arc<LeaseServerState>);

#[derive(Debug)]
struct LeaseServerState {
    raft: RaftHandle,
    lease: OwnLease,
    term: Mutex<Option<ServedTerm>>,
    reports: mpsc::Sender<Vec<ShardReport>>,
    /// Wakes the loop when a lost node is back.
    back: Notify,
}

/// The state of a term in which this node leads.
#[derive(Debug)]
pub(super) struct ServedTerm {
    pub(super) leader_term: LeaderTerm,
    /// Nodes that are recorded as lost, but have renewed their lease.
    pub(super) back: BTreeSet<NodeId>,
    translation: Translation,
}

impl LeaseServer {
    pub(super) fn new(
        raft: RaftHandle,
        lease: OwnLease,
    ) -> (Self, mpsc::Receiver<Vec<ShardReport>>) {
        let (reports, inbox) = mpsc::channel(REPORTS_MAX);
        let shared =
            LeaseServerState { raft, lease, term: Mutex::default(), reports, back: Notify::new() };
        (Self(Arc::new(shared)), inbox)
    }

    /// The channel for reports of this node's own shards.
    pub(super) fn reports(&self) -> mpsc::Sender<Vec<ShardReport>> {
        self.0.reports.clone()
    }

    /// Answers renewals of other nodes.
    pub(super) fn serve(&self, transport: &Transport) {
        let lease_server = self.clone();
        transport.register(
            Protocol::Lease,
            transport::answer(move |peer: Peer, request: Bytes| {
                let lease_server = lease_server.clone();
                async move { lease_server.renewal(peer.node, &request).await }
            }),
        );
    }

    /// Begins a term as the leader. `None` means that this node does not lead.
    pub(super) fn begin(&self, leader_term: Option<LeaderTerm>) {
        let translation = Translation::new(self.0.lease.clock());
        *self.term() = leader_term.map(|leader_term| ServedTerm {
            leader_term,
            back: BTreeSet::new(),
            translation,
        });
    }

    pub(super) fn term(&self) -> MutexGuard<'_, Option<ServedTerm>> {
        self.0.term.lock().unpoisoned()
    }

    pub(super) async fn back(&self) {
        self.0.back.notified().await;
    }

    /// When a quorum last confirmed that this node leads `term`.
    fn quorum(&self, term: u64, translation: &mut Translation) -> Quorum {
        let seen = self.0.raft.quorum();
        if seen.term != term {
            return Quorum::Unknown;
        }
        if seen.alone {
            return Quorum::Alone;
        }
        let at = seen.at.and_then(|at| translation.moment(at));
        at.map_or(Quorum::Unknown, Quorum::Acknowledged)
    }

    async fn renewal(&self, node: NodeId, request: &[u8]) -> Result<Bytes, StreamRefused> {
        let LeaseRenewal { boot, reports } = lease::decode(request).map_err(|error| {
            warn!(%node, %error, "received a malformed lease renewal");
            StreamRefused::Failed
        })?;
        if !reports.is_empty() {
            // If the loop is busy, these are dropped, because the next reports contain the same.
            let _ = self.0.reports.try_send(reports);
        }
        let leadership = *self.0.raft.leadership().borrow();
        let answer = match leadership {
            Leadership::Leading { term } => self.grant(term, node, boot).await,
            Leadership::Following { leader } => LeaseAnswer::NotLeader { leader },
        };
        Ok(lease::encode(&answer).into())
    }

    async fn grant(
        &self,
        term: u64,
        node: NodeId,
        boot: crate::base::model::BootEpoch,
    ) -> LeaseAnswer {
        let timing = *self.0.lease.timing();
        let now = self.0.lease.clock().now();
        pause(PausePoint::LeaseServerAfterClock).await;
        let mut held = self.term();
        let Some(begun) = held.as_mut().filter(|begun| begun.leader_term.term() == term) else {
            return LeaseAnswer::Refused(LeaseRefusal::NotSure);
        };
        let quorum = self.quorum(term, &mut begun.translation);
        let (known, index) = {
            let states = self.0.raft.states();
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
                    self.0.back.notify_one();
                }
                LeaseAnswer::Refused(LeaseRefusal::Lost)
            }
        }
    }
}

fn known(node: &NodeRecord) -> KnownNode {
    KnownNode { boot: node.boot, lost: node.presence == NodePresence::Lost }
}
