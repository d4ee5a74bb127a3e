//! Brings an operator's request to the leader's loop, on this node or another.

use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use apolo_base::log::warn;
use apolo_base::model::NodeId;
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::transport::{self, Peer, Protocol, StreamRefused, Transport};

use super::admin_request::{AdminRefusal, AdminRequest, AdminResponse, AdminResult};

/// How long an admin request may take. This is less than an HTTP client waits.
const WITHIN: Duration = Duration::from_secs(9);

/// How long to look for a leader.
const FIND_WITHIN: Duration = Duration::from_secs(3);

/// The pause between two attempts.
const FIND_EVERY: Duration = Duration::from_millis(50);

/// How many requests may wait. Operators are few, so any more are refused, and can be sent again.
const WAITING_MAX: usize = 8;

/// An admin request, and the channel for its answer.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) request: AdminRequest,
    pub(super) reply: oneshot::Sender<AdminResult>,
}

/// Accepts admin requests on this node, and forwards them to the leader.
#[derive(Clone, Debug)]
pub struct AdminServer {
    raft: RaftHandle,
    transport: Option<Transport>,
    asks: mpsc::Sender<PendingRequest>,
}

/// Why a request failed.
#[derive(Clone, Debug, Error)]
pub enum AdminError {
    /// The leader has refused the request.
    #[error("{0}")]
    Refused(AdminRefusal),
    /// There is no leader.
    #[error(
        "there is no leader at the moment; `apolo status` says which nodes are missing, and why"
    )]
    NoLeader,
    /// There is a leader, but this node can't reach it.
    #[error("the leader, node {leader}, does not answer ({why}); ask it directly with --endpoint")]
    Unreached {
        /// The leader.
        leader: NodeId,
        /// The reason.
        why: String,
    },
}

impl AdminServer {
    pub(super) fn new(
        raft: RaftHandle,
        transport: Option<Transport>,
    ) -> (Self, mpsc::Receiver<PendingRequest>) {
        let (asks, inbox) = mpsc::channel(WAITING_MAX);
        (Self { raft, transport, asks }, inbox)
    }

    /// Serves the admin requests that operators send to other nodes.
    pub(super) fn serve(&self, transport: &Transport) {
        // The handler must not hold the transport, which holds the handler.
        let admin = Self { transport: None, ..self.clone() };
        transport.register(
            Protocol::AdminRequest,
            transport::answer(move |peer: Peer, request: Bytes| {
                let admin = admin.clone();
                async move {
                    let request = AdminRequest::decode(&request).map_err(|error| {
                        warn!(node = %peer.node, %error, "received a malformed admin request");
                        StreamRefused::Failed
                    })?;
                    Ok(admin.ask_here(request).await.encode().into())
                }
            }),
        );
    }

    /// Sends a request to the leader, which may be this node.
    ///
    /// # Errors
    ///
    /// [`AdminError`].
    pub async fn ask(&self, request: AdminRequest) -> Result<AdminResponse, AdminError> {
        let deadline = Instant::now() + FIND_WITHIN;
        let mut error = AdminError::NoLeader;
        loop {
            let answer = match *self.raft.leadership().borrow() {
                Leadership::Leading { .. } => Ok((self.raft.id(), None)),
                Leadership::Following { leader: Some(leader) } => Ok((leader, Some(leader))),
                Leadership::Following { leader: None } => Err(AdminError::NoLeader),
            };
            let answer = match answer {
                Ok((_, None)) => Ok(self.ask_here(request).await),
                Ok((_, Some(leader))) => self.forward(leader, request).await,
                Err(none) => Err(none),
            };
            match answer {
                Ok(AdminResult::Done(done)) => return Ok(done),
                Ok(AdminResult::Refused(refusal)) => return Err(AdminError::Refused(refusal)),
                Ok(AdminResult::NotLeader { .. }) => {}
                Err(unheard) => error = unheard,
            }
            if Instant::now() >= deadline {
                return Err(error);
            }
            sleep(FIND_EVERY).await;
        }
    }

    async fn ask_here(&self, request: AdminRequest) -> AdminResult {
        let leader = match *self.raft.leadership().borrow() {
            Leadership::Leading { .. } => None,
            Leadership::Following { leader } => Some(leader),
        };
        if let Some(leader) = leader {
            return AdminResult::NotLeader { leader };
        }
        let (reply, answer) = oneshot::channel();
        if self.asks.try_send(PendingRequest { request, reply }).is_err() {
            let why = "the leader is busy with other requests".to_owned();
            return AdminResult::Refused(AdminRefusal::Failed(why));
        }
        match timeout(WITHIN, answer).await {
            Ok(Ok(answer)) => answer,
            // The loop has ended, because this node is stopping.
            Ok(Err(_)) => AdminResult::NotLeader { leader: None },
            Err(_) => AdminResult::Refused(AdminRefusal::Failed("it took too long".to_owned())),
        }
    }

    async fn forward(
        &self,
        leader: NodeId,
        request: AdminRequest,
    ) -> Result<AdminResult, AdminError> {
        let unreached = |why: String| AdminError::Unreached { leader, why };
        let Some(transport) = &self.transport else {
            return Err(unreached("this node has no connection to other nodes".to_owned()));
        };
        let asked =
            transport.request(leader, Protocol::AdminRequest, &request.encode(), WITHIN).await;
        let answer = asked.map_err(|error| unreached(error.to_string()))?;
        AdminResult::decode(&answer).map_err(|error| unreached(error.to_string()))
    }
}
