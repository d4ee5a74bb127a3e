//! The guilds in a bot's cache, to compare them with those at Discord.

use std::collections::BTreeMap;

use apolo::{ShardId, ShardTotal, simulator::Simulator};
use serde_json::Value;

type Names = BTreeMap<String, String>;

#[derive(Clone, Debug, Eq, PartialEq)]
struct Guild {
    name: String,
    members: u64,
    channels: Names,
    roles: Names,
}

impl Guild {
    /// Describes how `other` differs from this guild, which is the correct one.
    fn difference(&self, other: &Self) -> String {
        let lacks = |right: &Names, wrong: &Names| {
            let lost = right.iter().filter(|(id, name)| wrong.get(*id) != Some(name));
            lost.map(|(id, name)| format!("{id} {name:?}")).collect::<Vec<_>>()
        };
        format!(
            "{:?} with {} members should be {:?} with {}; channels missing {:?}, too many {:?}; roles missing {:?}, too many {:?}",
            other.name,
            other.members,
            self.name,
            self.members,
            lacks(&self.channels, &other.channels),
            lacks(&other.channels, &self.channels),
            lacks(&self.roles, &other.roles),
            lacks(&other.roles, &self.roles),
        )
    }
}

/// Guilds by id.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Guilds(BTreeMap<String, Guild>);

impl Guilds {
    /// Reads the guilds from a bot's report of its cache.
    pub(super) fn reported(report: &Value) -> Self {
        let guilds = report["guilds"].as_array().into_iter().flatten();
        let guild = |guild: &Value| {
            let names = |key: &str| {
                let names = guild[key].as_object().into_iter().flatten();
                names.map(|(id, name)| (id.clone(), text(name))).collect()
            };
            let channels = names("channels");
            let roles = names("roles");
            let members = guild["members"].as_u64().unwrap_or_default();
            (text(&guild["id"]), Guild { name: text(&guild["name"]), members, channels, roles })
        };
        Self(guilds.map(guild).collect())
    }

    /// The guilds of these shards as Discord has them.
    pub(super) fn real(
        discord: &Simulator,
        shards: impl IntoIterator<Item = ShardId>,
        total: ShardTotal,
    ) -> Self {
        let ids = shards.into_iter().flat_map(|shard| discord.guild_ids(shard, total));
        let guild = |guild: Value| {
            let names = |key: &str| {
                let list = guild[key].as_array().into_iter().flatten();
                list.map(|one| (text(&one["id"]), text(&one["name"]))).collect()
            };
            let channels = names("channels");
            let roles = names("roles");
            let members = guild["member_count"].as_u64().unwrap_or_default();
            (text(&guild["id"]), Guild { name: text(&guild["name"]), members, channels, roles })
        };
        Self(ids.filter_map(|id| discord.guild(id)).map(guild).collect())
    }

    /// Adds the guilds of another bot. Returns the ids that both bots have.
    pub(super) fn add(&mut self, other: Self) -> Vec<String> {
        let twice = other.0.keys().filter(|id| self.has(id)).cloned().collect();
        self.0.extend(other.0);
        twice
    }

    /// Those of these guilds that belong to some of `total` shards.
    pub(super) fn of_shards(mut self, shards: &[u32], total: u32) -> Self {
        let shard = |id: &str| (id.parse::<u64>().expect("an id") >> 22) % u64::from(total);
        self.0.retain(|id, _| shards.iter().any(|own| u64::from(*own) == shard(id)));
        self
    }

    /// The same guilds without their member counts.
    pub(super) fn without_members(mut self) -> Self {
        self.0.values_mut().for_each(|guild| guild.members = 0);
        self
    }

    /// Whether this guild is in the set.
    pub(super) fn has(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }

    /// Describes how `other` differs from these guilds. Empty if it does not.
    pub(super) fn difference(&self, other: &Self) -> String {
        let missing = self.0.keys().filter(|id| !other.0.contains_key(*id)).count();
        let unknown = other.0.keys().filter(|id| !self.0.contains_key(*id)).count();
        let wrong = self.0.iter().filter_map(|(id, guild)| {
            let cached = other.0.get(id).filter(|cached| *cached != guild)?;
            Some(format!("guild {id}: {}", guild.difference(cached)))
        });
        let wrong: Vec<_> = wrong.collect();
        match (missing, unknown, wrong.first()) {
            (0, 0, None) => String::new(),
            (_, _, first) => format!(
                "{missing} guilds are missing, {unknown} should not be there, {} differ; {}",
                wrong.len(),
                first.map_or("", |first| first)
            ),
        }
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
