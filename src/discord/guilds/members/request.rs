//! Parses REQUEST_GUILD_MEMBERS, and creates the answer in Discord's form.

use std::{fmt::Write as _, io};

use serde::Deserialize;
use serde_json::Value;

use super::MemberList;
use apolo_base::model::{GuildId, Sequence};

/// The number of members in all chunks except the last one. discord.js considers a smaller chunk the last one (Gateway
/// docs, "Guild Members Chunk").
const CHUNK: usize = 1_000;

/// The maximum number of users that a request can name, or find by a prefix.
const FOUND_MAX: usize = 100;

/// How many blocks of a list are kept in memory, so that they need not be read twice. They take about 4 MB.
const BLOCKS_KEPT: usize = 16;

/// A request that the node can answer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MemberRequest {
    pub(crate) guild: GuildId,
    /// Repeated in each chunk. As JSON.
    pub(crate) nonce: Option<String>,
    /// The answer has the members as they were before this event.
    pub(crate) before: Sequence,
    wanted: Wanted,
}

#[derive(Clone, Debug, Eq, PartialEq)]
enum Wanted {
    /// At most this many members. 0 for all.
    Any(usize),
    /// Members with a name that begins with this text, in lower case.
    Named(String, usize),
    Users(Vec<u64>),
}

/// Requests with other fields are left to Discord.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    #[serde(rename = "guild_id")]
    _guild: Value,
    query: Option<String>,
    #[serde(default)]
    limit: usize,
    #[serde(default)]
    presences: Option<bool>,
    user_ids: Option<Value>,
    nonce: Option<String>,
}

impl MemberRequest {
    /// Parses the frame of a request about this guild. `None` if only Discord can answer it.
    pub fn read(guild: GuildId, frame: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Frame {
            op: u64,
            d: Value,
        }
        let Frame { op: 8, d } = serde_json::from_str(frame).ok()? else { return None };
        let asked: Asked = serde_json::from_value(d).ok()?;
        let wanted = match (asked.user_ids, asked.query) {
            (Some(Value::Array(ids)), _) => {
                Wanted::Users(ids.iter().map(user).collect::<Option<_>>()?)
            }
            (Some(id), _) if !id.is_null() => Wanted::Users(vec![user(&id)?]),
            (_, Some(query)) if query.is_empty() => Wanted::Any(asked.limit),
            (_, Some(query)) => Wanted::Named(query.to_lowercase(), asked.limit),
            (_, None) => return None,
        };
        let can_answer = match &wanted {
            Wanted::Users(ids) => (1..=FOUND_MAX).contains(&ids.len()),
            Wanted::Any(_) | Wanted::Named(..) => true,
        };
        // Discord ignores a longer nonce.
        let nonce = asked.nonce.filter(|nonce| nonce.len() <= 32);
        let nonce = nonce.map(|nonce| Value::String(nonce).to_string());
        let can_answer = can_answer && asked.presences != Some(true);
        can_answer.then_some(Self { guild, nonce, before: Sequence(u64::MAX), wanted })
    }

    /// Asks for the members as they were before this event, instead of the current ones.
    #[must_use]
    pub fn before(self, before: Sequence) -> Self {
        Self { before, ..self }
    }

    /// Whether the request is for all members of the guild.
    pub const fn is_for_all(&self) -> bool {
        matches!(self.wanted, Wanted::Any(0))
    }

    /// Calls `send` with the data of each chunk, until it returns `false`. Reads from the disk.
    pub(crate) fn answer(
        &self,
        list: &MemberList,
        mut send: impl FnMut(String) -> bool,
    ) -> io::Result<()> {
        match &self.wanted {
            Wanted::Any(limit) => return self.page(list, *limit, send),
            Wanted::Users(users) => {
                let mut found = Vec::new();
                let mut not_found = Vec::new();
                for user in users {
                    match list.read(list.block_of(*user))?.remove(user) {
                        Some(member) => found.push(member),
                        None => not_found.push(*user),
                    }
                }
                send(self.chunk(&found, &not_found, 0, 1));
            }
            Wanted::Named(start, limit) => {
                let limit = if *limit == 0 { FOUND_MAX } else { FOUND_MAX.min(*limit) };
                let mut found = Vec::new();
                for block in 0..list.blocks() {
                    let members = list.read(block)?.into_values();
                    found.extend(members.filter(|member| is_named(member, start)));
                    if found.len() >= limit {
                        break;
                    }
                }
                found.truncate(limit);
                send(self.chunk(&found, &[], 0, 1));
            }
        }
        Ok(())
    }

    /// Sends a list of members in chunks. Each chunk contains the number of chunks, so the members are counted first.
    fn page(
        &self,
        list: &MemberList,
        limit: usize,
        mut send: impl FnMut(String) -> bool,
    ) -> io::Result<()> {
        let mut left = 0;
        let mut kept = Vec::new();
        for block in 0..list.blocks() {
            let members = list.read(block)?;
            left += members.len();
            if kept.len() < BLOCKS_KEPT {
                kept.push(members);
            }
        }
        left = if limit == 0 { left } else { left.min(limit) };
        let count = left.div_ceil(CHUNK).max(1);
        let again = (kept.len()..list.blocks()).map(|block| list.read(block));
        let mut blocks = kept.into_iter().map(Ok).chain(again);
        let mut members = Vec::new();
        for index in 0..count {
            let wanted = left.min(CHUNK);
            while members.len() < wanted
                && let Some(block) = blocks.next()
            {
                members.extend(block?.into_values());
            }
            let rest = members.split_off(wanted.min(members.len()));
            if !send(self.chunk(&members, &[], index, count)) {
                break;
            }
            members = rest;
            left -= wanted;
        }
        Ok(())
    }

    fn chunk(&self, members: &[String], not_found: &[u64], index: usize, count: usize) -> String {
        let not_found = not_found.iter().map(|id| format!("\"{id}\"")).collect::<Vec<_>>();
        let mut chunk = format!(
            r#"{{"guild_id":"{}","members":[{}],"not_found":[{}],"chunk_index":{index},"chunk_count":{count}"#,
            self.guild,
            members.join(","),
            not_found.join(","),
        );
        if let Some(nonce) = &self.nonce {
            let _ = write!(chunk, r#","nonce":{nonce}"#);
        }
        chunk.push('}');
        chunk
    }
}

/// A user id, as text or as a number.
fn user(id: &Value) -> Option<u64> {
    id.as_u64().or_else(|| id.as_str()?.parse().ok())
}

/// Whether one of the member's names begins with this text.
fn is_named(member: &str, start: &str) -> bool {
    #[derive(Deserialize)]
    struct Member {
        user: User,
        nick: Option<String>,
    }
    #[derive(Deserialize)]
    struct User {
        username: String,
        global_name: Option<String>,
    }
    let Ok(Member { user, nick }) = serde_json::from_str(member) else { return false };
    let names = [Some(user.username), user.global_name, nick];
    names.into_iter().flatten().any(|name| name.to_lowercase().starts_with(start))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const GUILD: GuildId = GuildId(7);

    fn read(d: Value) -> Option<MemberRequest> {
        MemberRequest::read(GUILD, &json!({ "op": 8, "d": d }).to_string())
    }

    fn request(wanted: Wanted) -> Option<MemberRequest> {
        Some(MemberRequest {
            guild: GUILD,
            nonce: Some("\"n\"".to_owned()),
            before: Sequence(u64::MAX),
            wanted,
        })
    }

    #[test]
    fn requests_are_understood_as_libraries_send_them() {
        let python =
            json!({ "guild_id": 7, "presences": false, "limit": 0, "nonce": "n", "query": "" });
        let javascript =
            json!({ "guild_id": "7", "user_ids": ["8", "9"], "nonce": "n", "limit": 0 });
        let by_name = json!({ "guild_id": "7", "query": "Lu", "nonce": "n", "limit": 5 });
        let one = json!({ "guild_id": "7", "user_ids": 8, "query": "", "nonce": "n", "limit": 1 });

        assert_eq!(read(python), request(Wanted::Any(0)));
        assert_eq!(read(javascript), request(Wanted::Users(vec![8, 9])));
        assert_eq!(read(by_name), request(Wanted::Named("lu".to_owned(), 5)));
        assert_eq!(read(one), request(Wanted::Users(vec![8])));
    }

    #[test]
    fn a_member_request_that_the_node_does_not_understand_is_left_to_discord() {
        let cases = [
            json!({ "guild_id": "7", "query": "", "limit": 0, "presences": true }),
            json!({ "guild_id": "7", "query": "", "limit": 0, "unheard_of": 1 }),
            json!({ "guild_id": "7", "limit": 0 }),
            json!({ "guild_id": "7", "user_ids": [] }),
            json!({ "guild_id": "7", "user_ids": ["x"] }),
            json!({ "guild_id": "7", "user_ids": (0..101).collect::<Vec<_>>() }),
            json!({ "guild_id": "7", "query": "", "limit": -1 }),
        ];
        for case in cases {
            assert_eq!(read(case.clone()), None, "{case}");
        }
        assert_eq!(MemberRequest::read(GUILD, r#"{"op":4,"d":{"guild_id":"7"}}"#), None);
    }

    #[test]
    fn a_chunk_has_discords_form() {
        let request = request(Wanted::Any(0)).unwrap();

        let chunk = request.chunk(&["{}".to_owned(), "{}".to_owned()], &[8], 1, 2);

        let expected = json!({
            "guild_id": "7", "members": [{}, {}], "not_found": ["8"], "chunk_index": 1, "chunk_count": 2, "nonce": "n",
        });
        assert_eq!(serde_json::from_str::<Value>(&chunk).unwrap(), expected);
    }

    #[test]
    fn a_member_is_found_by_each_of_its_names() {
        let member = r#"{"user":{"username":"luna","global_name":"Ada L."},"nick":"Zoé"}"#;

        for (start, finds) in [("lu", true), ("ada l", true), ("zoé", true), ("una", false)] {
            assert_eq!(is_named(member, start), finds, "{start}");
        }
    }
}
