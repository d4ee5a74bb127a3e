//! Keeps a node that stops or leaves until the new owners of its shards have fetched their guilds and lists.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{fetch::ask_reaches, lists::ask_stored_lists, others};
use apolo_base::model::{NodeId, ShardId};
use apolo_consensus::state::{Drain, State};
use apolo_consensus::transport::Transport;
use apolo_discord::guilds::{GuildCopyPosition, Guilds};

/// The longest wait. A fetch usually takes a fraction of a second.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// How often an owner is asked whether it has its copies.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// This node's copies, which other nodes may still need. It keeps their files open.
#[derive(Debug)]
pub struct GuildCopyHandover {
    pub(super) me: NodeId,
    pub(super) guilds: Guilds,
    pub(super) transport: Transport,
}

impl GuildCopyHandover {
    /// Waits until no owner in this state needs a copy from this one.
    pub fn wait(&self, state: &State) -> impl Future<Output = ()> + use<> {
        let owners = others(state, self.me).into_iter().map(|owner| {
            let guilds = self.guilds.clone();
            let transport = self.transport.clone();
            let needs = needs(state, owner);
            // An owner that is stopping too will fetch no lists.
            let stays = state.nodes().get(&owner).is_some_and(|node| node.drain == Drain::No);
            let shards: Vec<_> =
                if stays { needs.iter().map(|(shard, _)| *shard).collect() } else { Vec::new() };
            async move {
                wait_for_owner(&guilds, &transport, owner, needs).await;
                wait_for_lists(&guilds, &transport, owner, shards).await;
            }
        });
        let owners = join_all(owners.collect::<Vec<_>>());
        async move { drop(timeout(WAIT_MAX, owners).await) }
    }
}

/// How far the copies of a node's shards have to reach.
fn needs(state: &State, owner: NodeId) -> Vec<(ShardId, GuildCopyPosition)> {
    let needs = state.all_owned_by(owner).filter_map(|(id, shard)| {
        let session = shard.session()?.id.clone();
        let position = shard.checkpoint().sequence;
        Some((state.key_of(id), GuildCopyPosition { session, position }))
    });
    needs.collect()
}

async fn wait_for_owner(
    guilds: &Guilds,
    transport: &Transport,
    owner: NodeId,
    mut needs: Vec<(ShardId, GuildCopyPosition)>,
) {
    while !needs.is_empty() && is_connected(transport, owner) {
        let shards = needs.iter().map(|(shard, _)| *shard).collect();
        let Some(reaches) = ask_reaches(transport, owner, shards).await else { return };
        for (shard, need) in std::mem::take(&mut needs) {
            let has_it = reaches.iter().any(|(id, reach)| {
                *id == shard && reach.session == need.session && reach.position >= need.position
            });
            if !has_it && guilds.reach(shard).await.is_some_and(|own| own.session == need.session) {
                needs.push((shard, need));
            }
        }
        if !needs.is_empty() {
            sleep(ASK_EVERY).await;
        }
    }
}

/// Waits while an owner may still fetch lists of members that this node has.
async fn wait_for_lists(
    guilds: &Guilds,
    transport: &Transport,
    owner: NodeId,
    shards: Vec<ShardId>,
) {
    for shard in shards {
        while is_connected(transport, owner) && guilds.list_status(shard).await.has_lists {
            match ask_stored_lists(transport, owner, shard).await {
                Some(stored) if !stored.is_settled => sleep(ASK_EVERY).await,
                Some(_) => break,
                None => return,
            }
        }
    }
}

fn is_connected(transport: &Transport, node: NodeId) -> bool {
    transport.connected().iter().any(|peer| peer.node == node)
}
