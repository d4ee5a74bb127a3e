//! Reads a single guild for the API.

use std::{sync::Arc, time::Duration};

use super::changes::name_of;
use crate::base::model::{Format, GuildId, Sequence, shard_for_guild};
use crate::consensus::state::{Shard, State};
use crate::ports::api::GuildProblem;
use crate::shards::agent::ShardRegistry;
use crate::shards::lookup::{GuildLookup, LookupError};

/// Long enough for a failover, and shorter than the patience of `apolo guild`.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// Returns a guild as it is now.
pub(in crate::app::node) async fn show(
    state: Arc<State>,
    registry: &ShardRegistry,
    lookup: &GuildLookup,
    guild: GuildId,
) -> Result<String, GuildProblem> {
    let Some(cluster_config) = state.cluster_config() else {
        let why = "the number of shards is not known yet";
        return Err(GuildProblem::Unavailable(why.to_owned()));
    };
    let shard = shard_for_guild(guild, cluster_config.total);
    // An operator also sees a copy that is outdated, or whose node has no lease.
    if let Some(guilds) = registry.guilds(shard) {
        if let Some(found) = guilds.guild(guild, Sequence(u64::MAX)).await {
            return Ok(found);
        }
    } else if state.format() < Format::LOOKUPS {
        let owner = state.shards().get(&shard).and_then(Shard::assignment);
        let node = owner.map(|owner| name_of(&state, owner.node));
        return Err(GuildProblem::Elsewhere { shard, node });
    }
    lookup.stored_guild(guild, ANSWER_WITHIN).await.map_err(|error| match error {
        LookupError::UnknownGuild => GuildProblem::Unknown(shard),
        other => GuildProblem::Unavailable(other.to_string()),
    })
}
