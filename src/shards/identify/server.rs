//! Gets identify permits for the shards of other nodes, from the leader's loop in this process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use apolo_base::log::warn;
use apolo_base::model::{NodeId, ShardId, Unpoisoned as _};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::transport::{self, Peer, Protocol, StreamRefused, Transport};
use apolo_discord::gateway::{Permit, Permits as _};

use super::{
    LocalPermits,
    wire::{self, PermitAnswer, PermitGrant, PermitRequest},
};

/// How long a request waits if there is no permit yet. It is short because a shard that begins to wait is only
/// included in the node's next request.
const REQUEST_WAITS_MAX: Duration = Duration::from_millis(100);

/// How often to check for new permits while a request waits. Each turn of a bucket is up to this much longer.
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// How many shards of one node can wait at the same time: as many as a bot can have.
const WAITING_MAX: usize = apolo_base::model::SHARDS_MAX as usize;

/// Answers requests for permits on the leader.
#[derive(Clone, Debug)]
pub(crate) struct PermitServer {
    raft: RaftHandle,
    local: LocalPermits,
    nodes: Arc<Mutex<BTreeMap<NodeId, BTreeMap<ShardId, RemoteShard>>>>,
}

/// A shard of another node.
#[derive(Debug)]
enum RemoteShard {
    /// It waits for a permit.
    Waiting(oneshot::Receiver<Permit>),
    /// It was given this permit.
    Used(Permit),
}

impl PermitServer {
    pub(crate) fn new(raft: RaftHandle, local: LocalPermits) -> Self {
        Self { raft, local, nodes: Arc::default() }
    }

    pub(crate) fn serve(&self, transport: &Transport) {
        let permits = self.clone();
        transport.register(
            Protocol::Permit,
            transport::answer(move |peer: Peer, request: Bytes| {
                let permits = permits.clone();
                async move { permits.answer(peer.node, &request).await }
            }),
        );
    }

    async fn answer(&self, node: NodeId, request: &[u8]) -> Result<Bytes, StreamRefused> {
        let received = Instant::now();
        let ask: PermitRequest = wire::decode(request).map_err(|error| {
            warn!(%node, %error, "received a malformed request for identify permits");
            StreamRefused::Failed
        })?;
        let answer = match ask {
            _ if !self.raft.is_leader() => PermitAnswer::NotLeader,
            PermitRequest::Waiting(shards) if shards.len() > WAITING_MAX => {
                return Err(StreamRefused::TooLarge);
            }
            PermitRequest::Waiting(shards) => {
                PermitAnswer::Granted(self.wait(node, &shards, received).await)
            }
            PermitRequest::Sent(shard) => {
                self.pass_to_issuer(node, shard, |permit| permit.sent.take());
                PermitAnswer::Noted
            }
            PermitRequest::Answered(shard) => {
                self.pass_to_issuer(node, shard, |permit| permit.answered.take());
                PermitAnswer::Noted
            }
        };
        Ok(wire::encode(&answer).into())
    }

    async fn wait(&self, node: NodeId, shards: &[ShardId], received: Instant) -> Vec<PermitGrant> {
        self.queue(node, shards);
        let until = received + REQUEST_WAITS_MAX;
        loop {
            let granted = self.granted(node, received);
            if !granted.is_empty() || Instant::now() >= until {
                return granted;
            }
            sleep_until(until.min(Instant::now() + LOOK_EVERY)).await;
        }
    }

    /// Makes exactly these shards of the node wait. Shards that already have a permit keep it until they ask for
    /// another.
    fn queue(&self, node: NodeId, shards: &[ShardId]) {
        // A node that was cut off may still ask for shards that it has lost. It must not get their owners' permits.
        let state = Arc::clone(&self.raft.states().borrow());
        let is_own = |id: &ShardId| state.shard(*id).is_some_and(|shard| shard.is_owned_by(node));
        let named: BTreeSet<_> = shards.iter().copied().filter(is_own).collect();
        let mut nodes = self.nodes();
        let places = nodes.entry(node).or_default();
        places
            .retain(|shard, place| matches!(place, RemoteShard::Used(_)) || named.contains(shard));
        for shard in named {
            if !matches!(places.get(&shard), Some(RemoteShard::Waiting(_))) {
                places.insert(shard, RemoteShard::Waiting(self.ask(shard)));
            }
        }
    }

    fn ask(&self, shard: ShardId) -> oneshot::Receiver<Permit> {
        let (reply, permit) = oneshot::channel();
        let asked = self.local.acquire(shard);
        tokio::spawn(async move {
            let mut reply = reply;
            tokio::select! {
                permit = asked => if let Ok(permit) = permit { drop(reply.send(permit)) },
                () = reply.closed() => {}
            }
        });
        permit
    }

    fn granted(&self, node: NodeId, received: Instant) -> Vec<PermitGrant> {
        let mut nodes = self.nodes();
        let Some(places) = nodes.get_mut(&node) else { return Vec::new() };
        let mut grants = Vec::new();
        let mut void = Vec::new();
        for (shard, place) in places.iter_mut() {
            let RemoteShard::Waiting(waiting) = place else { continue };
            let permit = match waiting.try_recv() {
                Ok(permit) => permit,
                Err(oneshot::error::TryRecvError::Empty) => continue,
                Err(oneshot::error::TryRecvError::Closed) => {
                    void.push(*shard);
                    continue;
                }
            };
            let valid = permit.expires.saturating_duration_since(received);
            *place = RemoteShard::Used(permit);
            let valid_ms = u64::try_from(valid.as_millis()).unwrap_or(0);
            if valid_ms > 0 {
                grants.push(PermitGrant { shard: *shard, valid_ms });
            }
        }
        for shard in void {
            places.remove(&shard);
        }
        grants
    }

    fn pass_to_issuer(
        &self,
        node: NodeId,
        shard: ShardId,
        which: impl FnOnce(&mut Permit) -> Option<oneshot::Sender<()>>,
    ) {
        let mut nodes = self.nodes();
        let place = nodes.get_mut(&node).and_then(|places| places.get_mut(&shard));
        if let Some(RemoteShard::Used(permit)) = place
            && let Some(told) = which(permit)
        {
            // The leader's loop may have ended, and then the report does not matter.
            let _ = told.send(());
        }
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, BTreeMap<ShardId, RemoteShard>>> {
        self.nodes.lock().unpoisoned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::raft::fixtures::Cluster;

    #[tokio::test(start_paused = true)]
    async fn a_node_gets_no_place_in_the_queue_for_a_shard_that_it_does_not_own() {
        let cluster = Cluster::formed(1, 1).await;
        let (local, asks) = LocalPermits::new();
        let server = PermitServer::new(cluster.leader().await, local);

        server.wait(NodeId(2), &[ShardId(1)], Instant::now()).await;

        assert!(asks.is_empty());
    }
}
