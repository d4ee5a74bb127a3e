//! Receives the other nodes' reports. This does not happen in the leader's loop, which may be waiting for a commit.

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::leader_leases::LeaderLeases;
use apolo_base::model::{Format, NodeId};
use apolo_consensus::lease::{self, LeaseAnswer, LeaseRefusal, LeaseRenewal};
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::state::ShardReport;
use apolo_consensus::transport::{self, Peer, Protocol, StreamRefused, Transport};

/// Operators filter by this target.
const TARGET: &str = "apolo::control::lease_server";

/// Passes reports to the leader's loop.
#[derive(Clone, Debug)]
pub(super) struct ReportReceiver {
    pub(super) raft: RaftHandle,
    pub(super) reports: mpsc::Sender<Vec<ShardReport>>,
    pub(super) leader_leases: LeaderLeases,
}

impl ReportReceiver {
    pub(super) fn serve(self, transport: &Transport) {
        let receive = move |peer: Peer, request: Bytes| self.clone().receive(peer.node, request);
        transport.register(Protocol::Lease, transport::answer(receive));
    }

    async fn receive(self, node: NodeId, request: Bytes) -> Result<Bytes, StreamRefused> {
        let LeaseRenewal { boot, reports } = lease::decode(&request).map_err(|error| {
            tracing::warn!(target: TARGET, %node, %error, "received a malformed lease renewal");
            StreamRefused::Failed
        })?;
        if !reports.is_empty() {
            // If the loop is busy, these are dropped, because the next reports contain the same.
            let _ = self.reports.try_send(reports);
        }
        let leadership = *self.raft.leadership().borrow();
        let format = self.raft.states().borrow().format();
        let answer = match leadership {
            Leadership::Following { leader } => LeaseAnswer::NotLeader { leader },
            Leadership::Leading { term } if format < Format::VOTER_LEASES => {
                self.leader_leases.grant(term, node, boot).await
            }
            // A sender that is still at an older format neither gains nor loses a lease by this answer.
            Leadership::Leading { .. } => LeaseAnswer::Refused(LeaseRefusal::NotSure),
        };
        Ok(lease::encode(&answer).into())
    }
}
