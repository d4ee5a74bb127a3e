//! openraft's network on top of the transport. Log entries share a stream (`pipeline`). Every other
//! request has a stream of its own, and so does each snapshot.

#[cfg(test)]
mod golden;
mod pipeline;
mod server;
mod time_limits;
mod wire;

#[cfg(any(test, feature = "testing"))]
pub use wire::fuzz;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::{Future, ready},
    sync::{Mutex, Weak},
    time::Duration,
};

use futures_util::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture};
use openraft::{
    EmptyNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::{sync::watch, time::timeout};

use crate::state::{Command, Outcome};
use crate::transport::{Protocol, Transport};
use apolo_base::model::{Format, LogIndex, NodeId};

use super::{
    log::Tail,
    machine::SnapshotState,
    types::{Proposal, Snapshot, Types, Vote},
};

pub(super) use server::{RaftServer, serve};
use time_limits::{append_within, time_for};
pub(super) use wire::Candidacy;
use wire::{Forwarded, RaftReply, RaftRequest, SnapshotHead, SnapshotReply};

/// The largest part of a snapshot in one frame, in bytes. This is half of what a frame may hold, so that its header
/// also fits.
const CHUNK: usize = 128 * 1024;

/// How long the peer may take to make an installed snapshot durable.
const INSTALL_WITHIN: Duration = Duration::from_secs(30);

/// Why a command that was forwarded to the leader has no outcome.
#[derive(Debug)]
pub(super) enum ForwardError {
    /// The other node does not lead.
    NotLeader,
    /// The leader has too many commands in flight. The command was not proposed.
    Overloaded,
    /// The command was not sent.
    Unreachable,
    /// The command may have been proposed.
    Unknown,
}

/// Stands for the index of a membership if this node was removed for good.
pub(super) const FOR_GOOD: u64 = u64::MAX;

/// Sends requests to all peers. Without a transport there are no peers.
#[derive(Clone, Debug)]
pub(super) struct PeerNetwork {
    transport: Option<Transport>,
    log: Weak<Mutex<Tail>>,
    /// The index of a membership without this node, if a peer has reported one. [`FOR_GOOD`] if this node was removed
    /// for good.
    removed: watch::Sender<Option<u64>>,
}

impl PeerNetwork {
    pub(super) fn new(transport: Option<Transport>, log: Weak<Mutex<Tail>>) -> Self {
        Self { transport, log, removed: watch::Sender::new(None) }
    }

    pub(super) const fn has_peers(&self) -> bool {
        self.transport.is_some()
    }

    /// The peers with an open connection.
    pub(super) fn connected(&self) -> BTreeSet<NodeId> {
        let peers = self.transport.iter().flat_map(Transport::connected);
        peers.map(|peer| peer.node).collect()
    }

    /// See [`Transport::why_unreached`].
    pub(super) fn why_unreached(&self, node: NodeId) -> Option<String> {
        self.transport.as_ref()?.why_unreached(node)
    }

    /// See [`Transport::allowed_formats`].
    pub(super) fn allowed_formats(&self) -> BTreeMap<NodeId, Format> {
        self.transport.as_ref().map(Transport::allowed_formats).unwrap_or_default()
    }

    /// The newest data format that `node` can read, if it is connected.
    pub(super) fn reads(&self, node: NodeId) -> Option<Format> {
        let connected = self.transport.as_ref()?.connected();
        connected.iter().find(|peer| peer.node == node).map(|peer| peer.reads)
    }

    pub(super) fn removed(&self) -> watch::Receiver<Option<u64>> {
        self.removed.subscribe()
    }

    /// Sends a command to the leader, which proposes it.
    pub(super) async fn forward(
        &self,
        leader: NodeId,
        command: &Command,
        within: Duration,
    ) -> Result<(LogIndex, Outcome), ForwardError> {
        let Some(transport) = &self.transport else { return Err(ForwardError::Unreachable) };
        let request = wire::encode(&Proposal(command.clone()));
        let answer = transport.request(leader, Protocol::Propose, &request, within).await;
        let answer = answer.map_err(|error| {
            if error.may_have_happened() {
                ForwardError::Unknown
            } else {
                ForwardError::Unreachable
            }
        })?;
        match wire::decode(&answer) {
            Ok(Forwarded::Applied { index, outcome }) => Ok((index, outcome)),
            Ok(Forwarded::NotLeader { .. }) => Err(ForwardError::NotLeader),
            Ok(Forwarded::Overloaded) => Err(ForwardError::Overloaded),
            Ok(Forwarded::Unknown) | Err(_) => Err(ForwardError::Unknown),
        }
    }
}

/// How long a peer may take to answer whether this node is a member. The answer needs no disk.
const STANDING_WITHIN: Duration = Duration::from_millis(800);

/// How long a leader may take to confirm its leadership with a quorum. The followers answer after the writes that they
/// have begun, which may take two slow commits.
pub(super) const READ_INDEX_WITHIN: Duration = Duration::from_secs(3);

/// How long a peer may take to admit this node. It has to change the members for that.
const ADMIT_WITHIN: Duration = Duration::from_secs(6);

impl PeerNetwork {
    /// Asks `peer` to make this node (`node`) a member. The error contains the leader, if `peer` knows it.
    pub(super) async fn ask_admission(
        &self,
        node: NodeId,
        peer: NodeId,
    ) -> Result<(), Option<NodeId>> {
        let Some(transport) = &self.transport else { return Err(None) };
        let request = wire::encode(&RaftRequest::Admit(node));
        let answer = transport.request(peer, Protocol::Raft, &request, ADMIT_WITHIN).await;
        match answer.ok().and_then(|answer| wire::decode(&answer).ok()) {
            Some(RaftReply::Admitted) => Ok(()),
            Some(RaftReply::AskElsewhere(leader)) => Err(leader),
            Some(RaftReply::Gone) => {
                self.removed.send_replace(Some(FOR_GOOD));
                Err(None)
            }
            _ => Err(None),
        }
    }

    /// Asks `leader` for its read index: the entry that this node (`node`) has to apply before it reads.
    pub(super) async fn ask_read_index(&self, node: NodeId, leader: NodeId) -> Option<LogIndex> {
        let transport = self.transport.as_ref()?;
        let request = wire::encode(&RaftRequest::ReadIndex(node));
        let asked = transport.request(leader, Protocol::Raft, &request, READ_INDEX_WITHIN);
        match wire::decode(&asked.await.ok()?) {
            Ok(RaftReply::ReadAt(index)) => Some(index),
            _ => None,
        }
    }

    /// Asks `peer` whether this node (`node`) is a member. Returns `true` if the peer has answered.
    pub(super) async fn ask_membership(&self, node: NodeId, peer: NodeId) -> bool {
        let Some(transport) = &self.transport else { return false };
        let request = wire::encode(&RaftRequest::Standing(node));
        let answer = transport.request(peer, Protocol::Raft, &request, STANDING_WITHIN).await;
        match answer.ok().and_then(|answer| wire::decode(&answer).ok()) {
            Some(RaftReply::NotMember(index)) => {
                self.removed.send_replace(Some(index));
            }
            Some(RaftReply::Gone) => {
                self.removed.send_replace(Some(FOR_GOOD));
            }
            Some(RaftReply::Member) => {}
            _ => return false,
        }
        true
    }
}

/// Sends openraft's requests to one peer.
#[derive(Debug)]
pub(super) struct RaftPeer {
    node: NodeId,
    network: PeerNetwork,
}

impl RaftNetworkFactory<Types> for PeerNetwork {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: NodeId, _node: &EmptyNode) -> RaftPeer {
        RaftPeer { node: target, network: self.clone() }
    }
}

impl RaftPeer {
    /// The error for every failed request. This is `Unreachable`, because after a `Network` error openraft would retry
    /// without a pause.
    fn unreachable(&self, why: impl std::fmt::Display) -> Unreachable<Types> {
        Unreachable::from_string(format!("node {}: {why}", self.node))
    }

    async fn ask(
        &self,
        ask: &RaftRequest,
        option: &RPCOption,
    ) -> Result<RaftReply, RPCError<Types>> {
        let Some(transport) = &self.network.transport else {
            return Err(self.unreachable("no transport").into());
        };
        let request = wire::encode(ask);
        let within = match ask {
            RaftRequest::Append(append) => append_within(append),
            _ => option.hard_ttl(),
        };
        let within = within + time_for(request.len());
        let asked = transport.request(self.node, Protocol::Raft, &request, within);
        let answer = asked.await.map_err(|error| self.unreachable(error))?;
        match wire::decode(&answer).map_err(|error| self.unreachable(error))? {
            RaftReply::NotYet => Err(self.unreachable("it gives no vote now").into()),
            RaftReply::NotMember(index) => {
                self.network.removed.send_replace(Some(index));
                Err(self.unreachable("it does not know this node as a member").into())
            }
            RaftReply::Gone => {
                self.network.removed.send_replace(Some(FOR_GOOD));
                Err(self.unreachable("this node was removed").into())
            }
            reply => Ok(reply),
        }
    }

    fn unexpected(&self) -> RPCError<Types> {
        self.unreachable("it sent an unexpected answer").into()
    }

    /// openraft sends the next heartbeat only after this one has ended. A peer whose disk delays the answer would hear
    /// none until then, and campaign.
    async fn send_heartbeat(
        &mut self,
        mut requests: impl Stream<Item = AppendEntriesRequest<Types>> + Unpin,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let request = requests.next().await.ok_or_else(|| self.unreachable("no heartbeat"))?;
        let answer = timeout(option.hard_ttl(), self.append_entries(request, option)).await;
        answer.map_err(|late| self.unreachable(late))?
    }

    async fn stream_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        within: Duration,
    ) -> Result<SnapshotReply, Unreachable<Types>> {
        let Some(transport) = &self.network.transport else {
            return Err(self.unreachable("no transport"));
        };
        let told = |error: &dyn std::fmt::Display| self.unreachable(error);
        // This may be a later snapshot than the requested one. It contains everything that the requested one does.
        let read = snapshot.snapshot.read(snapshot.meta).await;
        let (meta, state) = read.map_err(|error| told(&error))?;
        let mut stream = transport
            .open(self.node, Protocol::Snapshot, within)
            .await
            .map_err(|error| told(&error))?;
        let bytes = state.len() as u64;
        let head = wire::encode(&SnapshotHead { vote, meta, bytes });
        stream.send(&head, within).await.map_err(|error| told(&error))?;
        for chunk in state.chunks(CHUNK) {
            stream.send(chunk, within).await.map_err(|error| told(&error))?;
        }
        stream.finish();
        let answer = stream.receive(INSTALL_WITHIN).await.map_err(|error| told(&error))?;
        let answer = answer.ok_or_else(|| self.unreachable("no answer to the snapshot"))?;
        wire::decode(&answer).map_err(|error| told(&error))
    }
}

impl RaftNetworkV2<Types> for RaftPeer {
    type SnapshotData = SnapshotState;

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<pipeline::Answers<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if requests.size_hint().1 == Some(1) {
            let answer = self.send_heartbeat(requests, option);
            return ready(Ok(answer.into_stream().boxed())).boxed();
        }
        pipeline::send(self, Box::pin(requests)).boxed()
    }

    /// Only heartbeats come this way. Entries go through the pipeline.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        match self.ask(&RaftRequest::Append(request), &option).await? {
            RaftReply::Append(reply) => {
                reply.into_result(previous, last).ok_or_else(|| self.unexpected())
            }
            _ => Err(self.unexpected()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(&RaftRequest::Vote(request.into()), &option).await? {
            RaftReply::Vote(response) => Ok(response),
            _ => Err(self.unexpected()),
        }
    }

    /// This must be implemented, because the trait's default grants every pre-vote.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(&RaftRequest::PreVote(request.into()), &option).await? {
            RaftReply::Vote(response) => Ok(response),
            _ => Err(self.unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.stream_snapshot(vote, snapshot, option.hard_ttl()) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.ask(&RaftRequest::Transfer(request), &option).await? {
            RaftReply::Transfer(response) => Ok(response),
            _ => Err(self.unexpected()),
        }
    }
}
