//! The answer to REQUEST_GUILD_MEMBERS.

use super::{
    payload::member::user_name,
    profile::{Guild, User},
};
use apolo_base::model::GuildId;

/// A REQUEST_GUILD_MEMBERS.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MembersQuery {
    /// The guild.
    pub guild: GuildId,
    /// Only members whose user name begins with this. Empty for all.
    pub prefix: String,
    /// The maximum number of members. 0 for all.
    pub limit: u32,
    /// Only these users. The prefix and the limit are ignored then. Empty for all.
    pub users: Vec<u64>,
    /// Returned with every chunk.
    pub nonce: Option<String>,
}

/// The contents of one chunk.
#[derive(Debug)]
pub(super) struct Chunk {
    /// Whether the bot itself comes first.
    pub(super) has_bot: bool,
    pub(super) users: Vec<User>,
    pub(super) not_found: Vec<u64>,
    /// The number of chunks in the answer.
    pub(super) count: u32,
}

/// The maximum number of members in a chunk (Gateway docs, "Guild Members Chunk").
const CHUNK: u32 = 1_000;

/// The maximum number of users that a request can name, or find by a prefix (Gateway docs, "Request Guild Members").
const ASKED_FOR_MAX: usize = 100;

/// How many members are searched for a prefix. This limits the cost of a request.
const SEARCHED_MAX: u32 = 20_000;

/// The chunk with this index in the answer. `bot` is the bot's user id.
pub(super) fn chunk(guild: &Guild, query: &MembersQuery, index: u32, bot: u64) -> Option<Chunk> {
    let chunk = if !query.users.is_empty() {
        by_id(guild, &query.users, bot)
    } else if query.prefix.is_empty() {
        page(guild, query.limit, index)
    } else {
        by_prefix(guild, &query.prefix, query.limit)
    };
    (index < chunk.count).then_some(chunk)
}

fn by_id(guild: &Guild, ids: &[u64], bot: u64) -> Chunk {
    let mut chunk = Chunk { has_bot: false, users: Vec::new(), not_found: Vec::new(), count: 1 };
    for id in ids.iter().take(ASKED_FOR_MAX) {
        match guild.find_member(*id) {
            None if *id == bot => chunk.has_bot = true,
            Some(user) => chunk.users.push(user),
            None => chunk.not_found.push(*id),
        }
    }
    chunk
}

fn by_prefix(guild: &Guild, prefix: &str, limit: u32) -> Chunk {
    let limit = if limit == 0 { ASKED_FOR_MAX } else { ASKED_FOR_MAX.min(limit as usize) };
    let users = (0..guild.members.min(SEARCHED_MAX))
        .map(|n| guild.member(n))
        .filter(|user| user_name(*user).starts_with(prefix))
        .take(limit)
        .collect();
    Chunk { has_bot: false, users, not_found: Vec::new(), count: 1 }
}

/// One chunk of all members. The bot comes first.
fn page(guild: &Guild, limit: u32, index: u32) -> Chunk {
    let wanted = if limit == 0 { guild.member_count() } else { guild.member_count().min(limit) };
    let first = index.saturating_mul(CHUNK);
    let places = first.max(1)..first.saturating_add(CHUNK).min(wanted);
    let users = places.map(|place| guild.member(place - 1)).collect();
    Chunk { has_bot: first == 0, users, not_found: Vec::new(), count: wanted.div_ceil(CHUNK) }
}
