//! Answers the Raft requests of other nodes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{LogIdOptionExt as _, Raft, raft::AppendEntriesRequest};
use tokio::time::timeout;

use crate::state::decode_state;
use crate::transport::{self, Peer, Protocol, Stream, StreamError, StreamRefused, Transport};
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::{debug, info, warn};
use apolo_base::model::NodeId;

use super::super::{
    error::ProposeError,
    handle::RaftHandle,
    leadership::Leadership,
    machine::{Machine, SnapshotState},
    start::VOTE_MS,
    types::{Proposal, Types},
};
use super::wire::{self, Candidacy, Forwarded, RaftReply, RaftRequest, SnapshotHead};
use super::{pipeline, time_limits::append_within};

/// The longest snapshot that is accepted, in bytes. This is about a hundred times the state of the largest bot.
const SNAPSHOT_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// How long one part of a snapshot may take to arrive.
const CHUNK_WITHIN: Duration = Duration::from_secs(10);

/// The server side of one node's Raft.
#[derive(Clone)]
pub(in super::super) struct RaftServer {
    pub(crate) raft: Raft<Types, Machine>,
    pub(crate) handle: RaftHandle,
}

/// Serves Raft's protocols on `transport`.
pub(in super::super) fn serve(transport: &Transport, server: RaftServer) {
    let handle = server.handle.clone();
    let asked = Arc::new(server.clone());
    transport.register(
        Protocol::Raft,
        transport::answer(move |peer: Peer, request: Bytes| {
            let server = Arc::clone(&asked);
            async move { server.ask(peer.node, &request).await.map(|reply| wire::encode(&reply).into()) }
        }),
    );
    let appending = handle.clone();
    transport.register(Protocol::Appends, move |peer: Peer, _: Protocol, stream: Stream| {
        pipeline::serve(appending.clone(), peer.node, stream)
    });
    let server = Arc::new(server);
    transport.register(Protocol::Snapshot, move |peer: Peer, _: Protocol, stream: Stream| {
        let server = Arc::clone(&server);
        async move { server.snapshot(peer.node, stream).await }
    });
    transport.register(
        Protocol::Propose,
        transport::answer(move |peer: Peer, request: Bytes| {
            let handle = handle.clone();
            async move {
                if handle.is_gone(peer.node) {
                    return Err(StreamRefused::NotAllowed);
                }
                propose(&handle, &request).await.map(|reply| wire::encode(&reply).into())
            }
        }),
    );
}

impl RaftServer {
    async fn ask(&self, node: NodeId, request: &[u8]) -> Result<RaftReply, StreamRefused> {
        let ask: RaftRequest = wire::decode(request).map_err(|error| malformed(node, &error))?;
        if ask.sender() != node {
            warn!(%node, claims = %ask.sender(), "a peer sent a request in another node's name");
            return Err(StreamRefused::NotAllowed);
        }
        let failed = |error: &dyn std::fmt::Display| {
            debug!(%node, %error, "raft could not answer a request");
            StreamRefused::Failed
        };
        if self.handle.is_gone(node) {
            return Ok(RaftReply::Gone);
        }
        match ask {
            RaftRequest::Append(request) => {
                refuse_gap(node, &request)?;
                let within = append_within(&request);
                let appended = async {
                    self.handle.hear_leader(&request.vote).await;
                    self.raft.append_entries(request).await
                };
                // Requests that the leader has given up must not use up the streams while the disk stalls.
                let done = timeout(within, appended).await.map_err(|error| failed(&error))?;
                done.map(|response| RaftReply::Append(response.into()))
                    .map_err(|error| failed(&error))
            }
            RaftRequest::Vote(_) | RaftRequest::PreVote(_)
                if let Some(index) = self.stranger(node) =>
            {
                Ok(RaftReply::NotMember(index))
            }
            RaftRequest::Vote(request) => self.vote(request, false).await,
            RaftRequest::PreVote(request) => self.vote(request, true).await,
            RaftRequest::Standing(_) => {
                Ok(self.stranger(node).map_or(RaftReply::Member, RaftReply::NotMember))
            }
            RaftRequest::ReadIndex(_) => {
                let index = self.handle.read_index_here().await;
                Ok(index.map_or_else(RaftReply::AskElsewhere, RaftReply::ReadAt))
            }
            RaftRequest::Admit(node) => Ok(self.admit(node).await),
            RaftRequest::Transfer(request) => {
                let done = self.raft.handle_transfer_leader(request).await;
                done.map(RaftReply::Transfer).map_err(|error| failed(&error))
            }
        }
    }

    async fn vote(
        &self,
        request: Candidacy,
        is_pre_vote: bool,
    ) -> Result<RaftReply, StreamRefused> {
        match timeout(Duration::from_millis(VOTE_MS), self.handle.vote(request, is_pre_vote)).await
        {
            Ok(Ok(answer)) => Ok(answer.map_or(RaftReply::NotYet, RaftReply::Vote)),
            Ok(Err(_)) | Err(_) => Err(StreamRefused::Failed),
        }
    }

    async fn admit(&self, node: NodeId) -> RaftReply {
        if self.stranger(node).is_none() && self.handle.members().borrow().contains(node) {
            return RaftReply::Admitted;
        }
        if !self.handle.is_leader() {
            let leader = match *self.handle.leadership().borrow() {
                Leadership::Following { leader } => leader,
                Leadership::Leading { .. } => None,
            };
            return RaftReply::AskElsewhere(leader);
        }
        let format = self.handle.states().borrow().format();
        if self.handle.reads(node).is_some_and(|reads| reads < format) {
            warn!(%node, %format, "a node can't read the cluster's data format; update apolo there");
            return RaftReply::AskElsewhere(None);
        }
        match self.handle.add_learner(node).await {
            Ok(()) => {
                info!(%node, "a node joins as a learner");
                RaftReply::Admitted
            }
            // The node asks several times a second, and the log already says that the quorum is lost.
            Err(error) if !self.handle.reaches_quorum() => {
                debug!(%node, %error, "could not admit the node without a quorum");
                RaftReply::AskElsewhere(None)
            }
            Err(error) => {
                warn!(%node, %error, "could not admit the node; it will ask again");
                RaftReply::AskElsewhere(None)
            }
        }
    }

    /// The index of the committed membership, if it does not contain `node`.
    fn stranger(&self, node: NodeId) -> Option<u64> {
        use openraft::async_runtime::watch::WatchReceiver as _;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = &metrics.committed_membership_config;
        let index = committed.log_id().as_ref()?.index;
        let known = committed.membership().get_node(&node).is_some();
        (!known).then_some(index)
    }

    async fn snapshot(&self, node: NodeId, mut stream: Stream) {
        match self.receive(node, &mut stream).await {
            Ok(reply) => {
                if let Err(error) = stream.send(&reply, CHUNK_WITHIN).await {
                    debug!(%node, %error, "could not confirm a snapshot");
                }
                stream.finish();
            }
            Err(refused) => stream.refuse(refused),
        }
    }

    async fn receive(&self, node: NodeId, stream: &mut Stream) -> Result<Vec<u8>, StreamRefused> {
        // 1. Check the header.
        let head = frame(node, stream).await?.ok_or(StreamRefused::Failed)?;
        let head: SnapshotHead = wire::decode(&head).map_err(|error| malformed(node, &error))?;
        if self.handle.is_gone(node) {
            return Err(StreamRefused::NotAllowed);
        }
        if head.vote.leader_id.voted_for != node {
            warn!(%node, "a peer sent a snapshot in another node's name");
            return Err(StreamRefused::NotAllowed);
        }
        if head.bytes > SNAPSHOT_BYTES_MAX {
            return Err(StreamRefused::TooLarge);
        }
        // 2. Receive the bytes.
        let mut bytes = Vec::with_capacity(usize::try_from(head.bytes).unwrap_or_default());
        while let Some(chunk) = frame(node, stream).await? {
            if (bytes.len() + chunk.len()) as u64 > head.bytes {
                return Err(StreamRefused::TooLarge);
            }
            bytes.extend_from_slice(&chunk);
        }
        // 3. Decode the state. openraft can't refuse an unreadable snapshot, so this has to be done first.
        let decoded = spawn_blocking(move || (decode_state(&bytes), bytes)).await;
        let (state, bytes) = decoded.map_err(|_| StreamRefused::Failed)?;
        let state = match state {
            Ok(state) if bytes.len() as u64 == head.bytes => state,
            _ => {
                warn!(%node, "received an incomplete or unreadable snapshot");
                return Err(StreamRefused::Failed);
            }
        };
        // 4. Let openraft install it.
        self.handle.hear_leader(&head.vote).await;
        let snapshot = SnapshotState::Received(bytes, state.into());
        let installed = self.handle.install_snapshot(head.vote, head.meta, snapshot).await;
        installed.map(|reply| wire::encode(&reply)).map_err(|error| {
            warn!(%node, %error, "could not install a snapshot");
            StreamRefused::Failed
        })
    }
}

async fn frame(node: NodeId, stream: &mut Stream) -> Result<Option<Bytes>, StreamRefused> {
    stream.receive(CHUNK_WITHIN).await.map_err(|error: StreamError| {
        debug!(%node, %error, "the transfer of a snapshot broke off");
        StreamRefused::GivenUp
    })
}

pub(super) fn malformed(node: NodeId, error: &dyn std::fmt::Display) -> StreamRefused {
    warn!(%node, %error, "received a malformed raft request");
    StreamRefused::Failed
}

/// openraft would append entries that follow a gap.
pub(super) fn refuse_gap(
    leader: NodeId,
    request: &AppendEntriesRequest<Types>,
) -> Result<(), StreamRefused> {
    let next = request.prev_log_id.next_index();
    if request.entries.first().is_some_and(|first| first.log_id.index != next) {
        return Err(malformed(leader, &format_args!("entry {next} is missing")));
    }
    Ok(())
}

async fn propose(handle: &RaftHandle, request: &[u8]) -> Result<Forwarded, StreamRefused> {
    let Proposal(command) = wire::decode(request).map_err(|error| {
        warn!(%error, "received a malformed forwarded command");
        StreamRefused::Failed
    })?;
    Ok(match handle.propose_here(command, None).await {
        Ok((index, outcome)) => Forwarded::Applied { index, outcome },
        Err(ProposeError::NotLeader { leader }) => Forwarded::NotLeader { leader },
        Err(ProposeError::Overloaded) => Forwarded::Overloaded,
        Err(ProposeError::Unknown { .. }) => Forwarded::Unknown,
        Err(ProposeError::TooLong { .. } | ProposeError::Stopped(_)) => {
            return Err(StreamRefused::Failed);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        raft::{self, types::Vote},
        state::{Command, Outcome},
        store::{MemoryStore, Recovered},
    };
    use apolo_base::model::{BootEpoch, ClusterId, Profile};

    const GONE: NodeId = NodeId(2);

    async fn leader() -> RaftServer {
        let options = raft::RaftOptions {
            node: NodeId(1),
            store: Arc::new(MemoryStore::default()),
            recovered: Recovered::default(),
            transport: None,
            profile: Profile::Lan,
            standings: None,
        };
        let handle = RaftHandle::start(options).await.unwrap();
        handle.form([NodeId(1)]).await.unwrap();
        let mut leadership = handle.leadership();
        leadership.wait_for(|seen| matches!(seen, Leadership::Leading { .. })).await.unwrap();
        RaftServer { raft: handle.raft().clone(), handle }
    }

    fn leads(node: NodeId) -> RaftRequest {
        let vote = Vote::new_committed(99, node);
        RaftRequest::Append(AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: vec![],
            leader_commit: None,
        })
    }

    /// The sender in a request must match the peer's certificate.
    #[tokio::test]
    async fn a_peer_that_speaks_for_another_node_is_refused_and_changes_nothing() {
        let server = leader().await;
        let before = server.handle.states().borrow().applied();
        let vote = Vote::new(99, NodeId(3));
        let votes = || Candidacy { vote, last_log_id: None, is_transfer: false };

        for ask in [
            leads(NodeId(3)),
            RaftRequest::Vote(votes()),
            RaftRequest::PreVote(votes()),
            RaftRequest::Admit(NodeId(3)),
        ] {
            let reply = server.ask(GONE, &wire::encode(&ask)).await;
            assert!(matches!(reply, Err(StreamRefused::NotAllowed)), "{reply:?}");
        }

        assert!(server.handle.is_leader());
        assert_eq!(server.handle.states().borrow().applied(), before);
        assert!(!server.handle.members().borrow().contains(NodeId(3)));
        server.handle.shutdown().await;
    }

    /// A removed node may have a valid certificate for another day, and its own log still lists it as a member.
    #[tokio::test]
    async fn a_removed_node_neither_leads_nor_becomes_a_member_again() {
        let server = leader().await;
        for command in [
            Command::Form { cluster: ClusterId::mint() },
            Command::StartNode { node: GONE, name: "gone".to_owned(), boot: BootEpoch(1) },
            Command::RemoveNode { node: GONE },
        ] {
            assert_eq!(server.handle.propose(command).await, Ok(Outcome::Applied));
        }

        for ask in [leads(GONE), RaftRequest::Admit(GONE)] {
            let reply = server.ask(GONE, &wire::encode(&ask)).await;
            assert!(matches!(reply, Ok(RaftReply::Gone)), "{reply:?}");
        }

        assert!(server.handle.is_leader());
        assert!(!server.handle.members().borrow().contains(GONE));
        server.handle.shutdown().await;
    }
}
