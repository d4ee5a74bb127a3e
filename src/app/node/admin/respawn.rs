//! Restarts shards, on whichever nodes they run.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;

use super::peer_status::PeerStatus;
use crate::base::model::{NodeId, ShardId};
use crate::consensus::state::State;
use crate::ports::api::ChangeResult;
use crate::shards::agent::ShardRegistry;

/// Restarts the shard `wanted`, or all shards. Returns a sentence that says what was done, or why it was not.
pub(in crate::app::node) async fn respawn(
    state: Arc<State>,
    me: NodeId,
    registry: &ShardRegistry,
    peer_status: &PeerStatus,
    wanted: Option<ShardId>,
) -> Result<ChangeResult, String> {
    let total = state.shards().len();
    if let Some(shard) = wanted.filter(|shard| !state.shards().contains_key(shard)) {
        let last = total.saturating_sub(1);
        return Err(format!("there is no shard {shard}: they are numbered from 0 to {last}"));
    }
    let mut owners: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
    for (id, shard) in state.shards() {
        if let Some(held) = shard.assignment().filter(|_| wanted.is_none_or(|one| one == *id)) {
            owners.entry(held.node).or_default().push(*id);
        }
    }
    if owners.is_empty() {
        return Err(
            "no node owns a shard to restart at the moment; the leader will assign it".to_owned()
        );
    }
    let asked = owners.iter().map(async |(node, shards)| {
        if *node == me {
            let count = shards.iter().filter(|shard| registry.respawn(**shard)).count();
            return (node, Some(u32::try_from(count).unwrap_or(u32::MAX)));
        }
        (node, peer_status.respawn(*node, shards.clone()).await)
    });
    let answers = join_all(asked).await;
    let name = |node| state.nodes().get(node).map_or_else(String::new, |node| node.name.clone());
    let silent: Vec<_> =
        answers.iter().filter(|(_, count)| count.is_none()).map(|(node, _)| name(node)).collect();
    let count: u32 = answers.iter().filter_map(|(_, count)| *count).sum();
    match (count, silent.as_slice()) {
        (0, []) => {
            Err("there is nothing to restart, or it is restarting already: see `apolo shards`"
                .to_owned())
        }
        (_, []) => Ok(ChangeResult { done: done(count, wanted) }),
        (_, silent) => Err(format!(
            "{count} shards are being restarted; no answer came from {}: try again, or see `apolo status`",
            silent.join(", ")
        )),
    }
}

fn done(count: u32, wanted: Option<ShardId>) -> String {
    match wanted {
        Some(shard) => format!("shard {shard} is being restarted, and resumes its session"),
        None => format!("{count} shards are being restarted, and resume their sessions"),
    }
}
