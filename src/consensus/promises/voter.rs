//! Answers requests for promises from memory, and sends them to other voters.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;

use super::{
    book::PromiseBook,
    wire::{Hearing, VoterAnswer, VoterRequest},
};
use crate::lease::{self, Moment, OwnLease};
use crate::raft::{Leadership, RaftHandle};
use crate::state::{NodeLoss, State};
use crate::transport::{self, Peer, Protocol, StreamRefused, Transport};
use apolo_base::log::{debug, warn};
use apolo_base::model::{BootEpoch, NodeId, Unpoisoned as _};

/// This node's part in the promises. A learner has one too, because it may become a voter. Clones share it.
#[derive(Clone, Debug)]
pub struct Voter {
    pub raft: RaftHandle,
    pub lease: OwnLease,
    pub transport: Option<Transport>,
    pub(super) boot: BootEpoch,
    book: Arc<Mutex<PromiseBook>>,
}

/// How a request to a voter has ended.
pub(super) struct Exchange {
    pub(super) voter: NodeId,
    pub(super) sent: Moment,
    pub(super) answer: Option<VoterAnswer>,
}

impl Voter {
    /// Serves the other nodes for as long as the transport runs.
    pub fn start(
        raft: RaftHandle,
        boot: BootEpoch,
        lease: OwnLease,
        transport: Option<Transport>,
    ) -> Self {
        let book = PromiseBook::new(raft.id(), boot, *lease.timing(), lease.clock().now());
        let voter = Self { raft, lease, transport, boot, book: Arc::new(Mutex::new(book)) };
        if let Some(transport) = &voter.transport {
            let voter = voter.clone();
            let serve = move |peer: Peer, request: Bytes| {
                std::future::ready(voter.serve(peer.node, &request))
            };
            transport.register(Protocol::Promise, transport::answer(serve));
        }
        voter
    }

    fn serve(&self, node: NodeId, request: &[u8]) -> Result<Bytes, StreamRefused> {
        match lease::decode(request) {
            Ok(VoterRequest::Renew(renewal)) if renewal.life.node != node => {
                Err(StreamRefused::NotAllowed)
            }
            Ok(request) => {
                let is_led = *self.raft.leadership().borrow()
                    == Leadership::Following { leader: Some(node) };
                if is_led && matches!(request, VoterRequest::Renew(_)) {
                    self.raft.beat().follow(self.lease.timing().renew_every);
                }
                Ok(lease::encode(&self.answer(request)).into())
            }
            Err(error) => {
                warn!(%node, %error, "received a malformed lease renewal");
                Err(StreamRefused::Failed)
            }
        }
    }

    fn answer(&self, request: VoterRequest) -> VoterAnswer {
        match request {
            VoterRequest::Renew(renewal) => {
                let electorate = self.raft.electorate();
                self.with_book(|book, now, state| {
                    book.renew(now, renewal, state, electorate.as_ref())
                })
            }
            VoterRequest::Inquire(lives) => VoterAnswer::Heard(self.hearings(lives)),
        }
    }

    pub(super) fn hearings(&self, lives: impl IntoIterator<Item = NodeLoss>) -> Vec<Hearing> {
        self.with_book(|book, now, state| {
            lives.into_iter().map(|life| book.hearing(now, life, state)).collect()
        })
    }

    /// The time since this node has heard a renewal of that life, if it has.
    pub fn silence(&self, life: NodeLoss) -> Option<Duration> {
        self.hearings([life])
            .pop()
            .map(|hearing| hearing.silence)
            .filter(|silence| *silence != Duration::MAX)
    }

    /// Reads the clock and the state under the lock, so that no promise follows a hearing that has ruled it out.
    fn with_book<T>(&self, act: impl FnOnce(&mut PromiseBook, Moment, &State) -> T) -> T {
        let mut book = self.book.lock().unpoisoned();
        act(&mut book, self.lease.clock().now(), &self.state())
    }

    pub(super) fn state(&self) -> Arc<State> {
        Arc::clone(&self.raft.states().borrow())
    }

    /// Asks a voter, which may be this node.
    pub(super) async fn ask(
        &self,
        voter: NodeId,
        request: VoterRequest,
        within: Duration,
    ) -> Exchange {
        let sent = self.lease.clock().now();
        let answer = match &self.transport {
            _ if voter == self.raft.id() => Some(self.answer(request)),
            Some(transport) => {
                let request = lease::encode(&request);
                let answer = transport.request(voter, Protocol::Promise, &request, within).await;
                let answer =
                    answer.inspect_err(|error| debug!(%voter, %error, "a voter did not answer"));
                answer.ok().and_then(|bytes| lease::decode(&bytes).ok())
            }
            None => None,
        };
        Exchange { voter, sent, answer }
    }
}
