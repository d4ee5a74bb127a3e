//! Reads a single guild for the API.

use std::sync::Arc;

use super::changes::name_of;
use crate::agent::ShardRegistry;
use crate::api::GuildProblem;
use crate::model::{GuildId, Sequence, shard_for_guild};
use crate::state::{Shard, State};

/// Returns a guild as it is now, if its shard runs on this node.
pub(in crate::app::node) async fn show(
    state: Arc<State>,
    registry: &ShardRegistry,
    guild: GuildId,
) -> Result<String, GuildProblem> {
    let Some(cluster_config) = state.cluster_config() else {
        let why = "the number of shards is not known yet";
        return Err(GuildProblem::Unavailable(why.to_owned()));
    };
    let shard = shard_for_guild(guild, cluster_config.total);
    let Some(guilds) = registry.guilds(shard) else {
        let owner = state.shards().get(&shard).and_then(Shard::assignment);
        let node = owner.map(|owner| name_of(&state, owner.node));
        return Err(GuildProblem::Elsewhere { shard, node });
    };
    guilds.guild(guild, Sequence(u64::MAX)).await.ok_or(GuildProblem::Unknown(shard))
}
