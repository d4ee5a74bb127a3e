//! Gets identify permits for a node's shards from the leader, on whichever node that is.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use apolo_base::log::debug;
use apolo_base::model::{NodeId, ShardId, Unpoisoned as _};
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::transport::{Protocol, Transport};
use apolo_discord::gateway::{Permit, PermitError, Permits};

use super::wire::{self, PermitAnswer, PermitGrant, PermitRequest};

/// How long a request may take. The leader answers after 0.1 s at the latest.
const ASK_WITHIN: Duration = Duration::from_secs(1);

/// The pause after a request that failed.
const RETRY: Duration = Duration::from_millis(50);

/// Gets permits from the present leader.
#[derive(Clone)]
pub struct ClusterPermits(Arc<PermitClientState>);

struct PermitClientState {
    raft: RaftHandle,
    transport: Option<Transport>,
    /// Gets permits from the leader's loop in this process.
    here: Arc<dyn Permits>,
    waiting: Mutex<BTreeMap<ShardId, oneshot::Sender<Permit>>>,
    began: Notify,
}

impl fmt::Debug for ClusterPermits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterPermits").finish_non_exhaustive()
    }
}

impl ClusterPermits {
    /// Uses `here` while this node leads, and otherwise asks the leader.
    #[must_use]
    pub fn new(raft: RaftHandle, transport: Option<Transport>, here: Arc<dyn Permits>) -> Self {
        let waiting = Mutex::default();
        let began = Notify::new();
        Self(Arc::new(PermitClientState { raft, transport, here, waiting, began }))
    }

    /// Asks the leader on another node as long as shards wait, until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.ask_on()).await;
    }

    async fn ask_on(&self) {
        let mut leadership = self.0.raft.leadership();
        loop {
            // 1. Wait until a shard needs a permit.
            let shards: Vec<_> = {
                let mut waiting = self.0.waiting();
                waiting.retain(|_, reply| !reply.is_closed());
                waiting.keys().copied().collect()
            };
            if shards.is_empty() {
                self.0.began.notified().await;
                continue;
            }
            // 2. Wait until another node leads.
            let seen = *leadership.borrow_and_update();
            let Leadership::Following { leader: Some(leader) } = seen else {
                // If this node becomes the leader, `acquire` asks the loop in this process instead.
                if leadership.changed().await.is_err() {
                    return;
                }
                continue;
            };
            // 3. Ask it for permits for all waiting shards.
            if let Err(error) = self.ask(leader, shards).await {
                debug!(%leader, error, "the leader did not answer a request for identify permits");
                sleep(RETRY).await;
            }
        }
    }

    async fn ask(&self, leader: NodeId, shards: Vec<ShardId>) -> Result<(), &'static str> {
        let transport = self.0.transport.as_ref().ok_or("no transport")?;
        let sent = Instant::now();
        let request = wire::encode(&PermitRequest::Waiting(shards));
        let asked = transport.request(leader, Protocol::Permit, &request, ASK_WITHIN);
        let answer = asked.await.map_err(|_| "unreachable")?;
        match wire::decode(&answer).map_err(|_| "malformed")? {
            PermitAnswer::Granted(grants) => {
                for grant in grants {
                    self.hand_over(leader, sent, grant);
                }
                Ok(())
            }
            PermitAnswer::Noted | PermitAnswer::NotLeader => Err("it is not the leader"),
        }
    }

    fn hand_over(&self, leader: NodeId, asked: Instant, grant: PermitGrant) {
        let Some(reply) = self.0.waiting().remove(&grant.shard) else { return };
        let (sent, was_sent) = oneshot::channel();
        let (answered, was_answered) = oneshot::channel();
        let expires = asked + Duration::from_millis(grant.valid_ms);
        let permit = Permit { expires, sent: Some(sent), answered: Some(answered) };
        if reply.send(permit).is_err() {
            // The grant is spent even though no connection uses it. Its bucket reopens by itself.
            return;
        }
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            if was_sent.await.is_ok() {
                shared.notify_leader(leader, PermitRequest::Sent(grant.shard)).await;
            }
            if was_answered.await.is_ok() {
                shared.notify_leader(leader, PermitRequest::Answered(grant.shard)).await;
            }
        });
    }
}

impl PermitClientState {
    fn waiting(&self) -> MutexGuard<'_, BTreeMap<ShardId, oneshot::Sender<Permit>>> {
        self.waiting.lock().unpoisoned()
    }

    /// If the message does not arrive, the leader keeps the bucket closed for longer than necessary.
    async fn notify_leader(&self, leader: NodeId, what: PermitRequest) {
        if let Some(transport) = &self.transport {
            let told = wire::encode(&what);
            let _ = transport.request(leader, Protocol::Permit, &told, ASK_WITHIN).await;
        }
    }

    async fn acquire(self: Arc<Self>, shard: ShardId) -> Result<Permit, PermitError> {
        let mut leadership = self.raft.leadership();
        loop {
            let leads = matches!(*leadership.borrow_and_update(), Leadership::Leading { .. });
            let permit = if leads { self.here.acquire(shard) } else { self.elsewhere(shard) };
            tokio::select! {
                permit = permit => match permit {
                    Ok(permit) => return Ok(permit),
                    // Another request for the same shard has taken its place in the queue, and may be withdrawn again.
                    Err(PermitError) => sleep(RETRY).await,
                },
                changed = leadership.changed() => if changed.is_err() { return Err(PermitError) },
            }
        }
    }

    fn elsewhere(&self, shard: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>> {
        let (reply, permit) = oneshot::channel();
        self.waiting().insert(shard, reply);
        self.began.notify_one();
        async move { permit.await.map_err(|_| PermitError) }.boxed()
    }
}

impl Permits for ClusterPermits {
    fn acquire(&self, shard: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>> {
        Arc::clone(&self.0).acquire(shard).boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::identify::LocalPermits;
    use apolo_consensus::raft::fixtures::Cluster;

    #[tokio::test(start_paused = true)]
    async fn a_shard_of_the_leader_asks_again_when_another_request_has_displaced_its_own() {
        let cluster = Cluster::formed(1, 1).await;
        let (here, mut asks) = LocalPermits::new();
        let permits = ClusterPermits::new(cluster.leader().await, None, Arc::new(here));
        let waiting = tokio::spawn(permits.acquire(ShardId(1)));

        drop(asks.recv().await);

        let again = timeout(ASK_WITHIN, asks.recv()).await.expect("it asks again").unwrap();
        let permit = Permit { expires: Instant::now(), sent: None, answered: None };
        again.reply.send(permit).unwrap();
        assert!(waiting.await.unwrap().is_ok());
    }
}
