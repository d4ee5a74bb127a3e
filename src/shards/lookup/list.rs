//! Lists guilds from the committed guild counts. Pure. The result is `None` while a shard that matters has no counts.

use std::{cmp::Reverse, collections::BinaryHeap};

use apolo_base::model::{GuildId, shard_for_guild};
use apolo_consensus::state::{GuildSize, State};

/// The most guilds on a page.
pub const PAGE_MAX: usize = 1_000;

/// Listing this many guilds counts as one query, and so does adding up the members of this many shards.
const LISTED_A_QUERY: usize = 200;
const SHARDS_A_QUERY: usize = 16;

/// A guild that the bot is in.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ListedGuild {
    /// Its id.
    pub id: GuildId,
    /// The number of its members. `None` until Discord has sent the guild.
    pub member_count: Option<u32>,
}

/// A part of the list of all guilds.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct GuildPage {
    /// The guilds, in the order of their ids.
    pub guilds: Vec<ListedGuild>,
    /// The value of `after` for the next page, unless this is the last one.
    pub next: Option<GuildId>,
    /// The number of guilds on all pages.
    pub total_guilds: u64,
    /// The number of their members.
    pub total_members: u64,
}

pub(super) fn among(state: &State, guilds: &[GuildId]) -> Option<Vec<ListedGuild>> {
    let total = state.cluster_config()?.total;
    let mut found = Vec::new();
    for guild in guilds {
        let known = state.guild_counts().get(&shard_for_guild(*guild, total))?.guilds();
        found.extend(
            known.binary_search_by_key(guild, |guild| guild.guild).map(|at| listed(known[at])),
        );
    }
    Some(found)
}

pub(super) fn page(state: &State, after: Option<GuildId>, limit: usize) -> Option<GuildPage> {
    let shards = state.cluster_config()?.total.shards();
    let lists = shards.map(|shard| Some(state.guild_counts().get(&shard)?.guilds()));
    let lists: Vec<_> = lists.collect::<Option<_>>()?;
    let head = |list: usize, at: usize| Some(Reverse((lists[list].get(at)?.guild, list, at)));
    let first =
        |list: usize| head(list, lists[list].partition_point(|guild| Some(guild.guild) <= after));
    let mut heads: BinaryHeap<_> = (0..lists.len()).filter_map(first).collect();
    let mut guilds = Vec::new();
    while guilds.len() < limit
        && let Some(Reverse((_, list, at))) = heads.pop()
    {
        guilds.push(listed(lists[list][at]));
        heads.extend(head(list, at + 1));
    }
    let members = lists.iter().copied().flatten().filter_map(|guild| guild.members);
    Some(GuildPage {
        next: if heads.is_empty() { None } else { guilds.last().map(|last| last.id) },
        guilds,
        total_guilds: lists.iter().map(|list| list.len() as u64).sum(),
        total_members: members.map(u64::from).sum(),
    })
}

/// As how many queries a page counts.
pub(super) fn page_cost(state: &State, limit: usize) -> u32 {
    (limit.div_ceil(LISTED_A_QUERY) + state.shards().len() / SHARDS_A_QUERY) as u32
}

const fn listed(size: GuildSize) -> ListedGuild {
    ListedGuild { id: size.guild, member_count: size.members }
}
