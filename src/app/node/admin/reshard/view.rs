//! Shows the sets of shards to operators.

use crate::base::model::ShardStatus;
use crate::consensus::state::{Shard, State, resharding::SideSet};
use crate::ports::api::{FullestShard, ReshardStage, ReshardView, SideSetView, SideShardRow};

/// `None` until the number of shards is known.
pub(crate) fn view(state: &State, obstacle: Option<String>) -> Option<ReshardView> {
    let (config, resharding) = (state.cluster_config()?, state.resharding());
    let sizes = state
        .shards()
        .iter()
        .map(|(id, it)| FullestShard { shard: *id, guilds: it.health().guild_count });
    let has_reported =
        |it: &&Shard| it.health().status == ShardStatus::Ready && it.health().last_check.is_some();
    Some(ReshardView {
        set: resharding.live.0,
        total: config.total.get(),
        intents: config.intents,
        delivering: state.shards().values().filter(has_reported).count(),
        recommended: state.gateway().map(|it| it.recommended.get()),
        fullest: sizes.max_by_key(|it| it.guilds)?,
        side: resharding.side.as_ref().map(|side| side_set(state, side)),
        aborted: resharding.aborted.clone(),
        obstacle,
    })
}

fn side_set(state: &State, side: &SideSet) -> SideSetView {
    let rows = side.shards().iter().map(|(id, shard)| SideShardRow {
        shard: id.number(),
        node: shard.assignment().and_then(|it| Some(state.nodes().get(&it.node)?.name.clone())),
        status: shard.health().status,
        guilds: shard.health().guild_count,
    });
    let shards: Vec<_> = rows.collect();
    let connected = shards.iter().filter(|row| row.status == ShardStatus::Ready).count();
    let progress = side.attempt.as_ref().map(|it| it.progress.clone()).unwrap_or_default();
    let stage = match &side.attempt {
        None => ReshardStage::Calls,
        Some(attempt) if attempt.pause.is_some() => ReshardStage::Pausing,
        Some(_) if connected < shards.len() => ReshardStage::Connecting,
        Some(_) => ReshardStage::Comparing,
    };
    SideSetView {
        set: side.set.0,
        total: side.config.total.get(),
        intents: side.config.intents,
        stage,
        connected,
        paired: progress.paired,
        problem: progress.problem,
        calls: side.calls.len(),
        shards,
    }
}
