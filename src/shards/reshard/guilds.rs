//! Compares the guilds of the two sets, by their committed counts. Pure.

use std::collections::BTreeSet;

use apolo_base::model::GuildId;
use apolo_consensus::state::State;

/// How many guilds the live shards are asked about. Each costs a read of their guild copies.
const DOUBTED_MAX: usize = 16;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct GuildDifference {
    /// The guilds that only one set has, or that have been available to the new shards alone. A guild that the bot has
    /// just joined or left is among them for a moment.
    pub(super) differing: BTreeSet<GuildId>,
    /// Some guilds that have been available to the old shards alone. That is right if they have an outage now.
    pub(super) doubted: Vec<GuildId>,
}

impl GuildDifference {
    /// This takes a tenth of a second for a million guilds.
    pub(super) fn of(state: &State) -> Self {
        let mut all = Vec::new();
        for (shard, counts) in state.guild_counts() {
            all.extend(
                counts
                    .guilds()
                    .iter()
                    .map(|guild| (guild.guild, shard.is_side(), guild.members.is_some())),
            );
        }
        all.sort_unstable();
        let mut difference = Self::default();
        for seen in all.chunk_by(|one, other| one.0 == other.0) {
            match *seen {
                [(_, false, old), (_, true, new)] if old == new => {}
                [(guild, false, true), (_, true, false)] => difference.doubted.push(guild),
                _ => drop(difference.differing.insert(seen[0].0)),
            }
        }
        difference.doubted.truncate(DOUBTED_MAX);
        difference
    }
}
