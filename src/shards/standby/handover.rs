//! Keeps a node that stops or leaves until the new owners of its shards have fetched their guilds.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{fetch::ask_reaches, others};
use apolo_base::model::{NodeId, ShardId};
use apolo_consensus::state::State;
use apolo_consensus::transport::Transport;
use apolo_discord::guilds::{CopyPosition, Guilds};

/// The longest wait. A fetch usually takes a fraction of a second.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// How often an owner is asked whether it has its copies.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// This node's copies, which other nodes may still need. It keeps their files open.
#[derive(Debug)]
pub struct CopyHandover {
    pub(super) me: NodeId,
    pub(super) guilds: Guilds,
    pub(super) transport: Transport,
}

impl CopyHandover {
    /// Waits until no owner in this state needs a copy from this one.
    pub fn wait(&self, state: &State) -> impl Future<Output = ()> + use<> {
        let owners = others(state, self.me).into_iter().map(|owner| {
            wait_for_owner(self.guilds.clone(), self.transport.clone(), owner, needs(state, owner))
        });
        let owners = join_all(owners.collect::<Vec<_>>());
        async move { drop(timeout(WAIT_MAX, owners).await) }
    }
}

/// How far the copies of a node's shards have to reach.
fn needs(state: &State, owner: NodeId) -> Vec<(ShardId, CopyPosition)> {
    let needs = state.all_owned_by(owner).filter_map(|(id, shard)| {
        let (session, position) = (shard.session()?.id.clone(), shard.checkpoint().sequence);
        Some((state.key_of(id), CopyPosition { session, position }))
    });
    needs.collect()
}

async fn wait_for_owner(
    guilds: Guilds,
    transport: Transport,
    owner: NodeId,
    mut needs: Vec<(ShardId, CopyPosition)>,
) {
    while !needs.is_empty() && transport.connected().iter().any(|peer| peer.node == owner) {
        let shards = needs.iter().map(|(shard, _)| *shard).collect();
        let Some(reaches) = ask_reaches(&transport, owner, shards).await else { return };
        for (shard, need) in std::mem::take(&mut needs) {
            let has_it = reaches.iter().any(|(id, reach)| {
                *id == shard && reach.session == need.session && reach.position >= need.position
            });
            if !has_it && guilds.held(shard).await.is_some_and(|own| own.session == need.session) {
                needs.push((shard, need));
            }
        }
        if !needs.is_empty() {
            sleep(ASK_EVERY).await;
        }
    }
}
