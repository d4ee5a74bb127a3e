//! Recognises a GUILD_MEMBER_ADD for a member that is there already, without a list of the guild's members.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use super::change::json::{field, fields};

/// How many joins a shard remembers. They take 4 KiB, and a repeated event follows the first one soon.
const REMEMBERED_MAX: usize = 256;

/// The latest joins of a shard's guilds.
#[derive(Debug, Default)]
pub struct RecentJoins(VecDeque<Join>);

/// Both fields are hashes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Join {
    member: u64,
    joined_at: u64,
}

impl RecentJoins {
    /// Takes the payload of a GUILD_MEMBER_ADD. Returns whether the same join was reported before.
    pub fn is_repeated(&mut self, payload: &str) -> bool {
        let Some(data) = field(payload, "d") else { return false };
        let [guild, user, joined_at] = fields(data, ["guild_id", "user", "joined_at"]);
        let [id, is_bot] = user.map(|user| fields(user, ["id", "bot"])).unwrap_or_default();
        let join = Join::new(guild, id, joined_at);
        let is_own = is_bot == Some("true") && self.0.contains(&Join::new(guild, None, joined_at));
        let is_repeated = is_own || self.0.contains(&join);
        if id.is_some() && !is_repeated {
            self.remember(join);
        }
        id.is_some() && is_repeated
    }

    /// Takes the payload of a GUILD_MEMBER_REMOVE.
    pub fn left(&mut self, payload: &str) {
        let Some(data) = field(payload, "d") else { return };
        let [guild, user] = fields(data, ["guild_id", "user"]);
        let Join { member, .. } = Join::new(guild, user.and_then(|user| field(user, "id")), None);
        self.0.retain(|join| join.member != member);
    }

    /// Takes the payload of the GUILD_CREATE of a guild that the bot has joined. Its count includes the bot.
    pub fn bot_joined(&mut self, payload: &str) {
        let Some(data) = field(payload, "d") else { return };
        if let [guild, Some(joined_at)] = fields(data, ["id", "joined_at"]) {
            self.remember(Join::new(guild, None, Some(joined_at)));
        }
    }

    fn remember(&mut self, join: Join) {
        if self.0.len() == REMEMBERED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(join);
    }
}

impl Join {
    /// Without a `user`, it is the bot's own join.
    fn new(guild: Option<&str>, user: Option<&str>, joined_at: Option<&str>) -> Self {
        Self { member: hash(&[guild, user]), joined_at: hash(&[joined_at]) }
    }
}

fn hash(parts: &[Option<&str>]) -> u64 {
    let mut hasher = DefaultHasher::new();
    parts.hash(&mut hasher);
    hasher.finish()
}
