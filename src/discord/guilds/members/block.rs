//! The members in one block of a list, and how events change them. Pure.

use std::collections::BTreeMap;

use crate::guilds::{
    change::{
        apply::without,
        fold::text,
        json::{JsonNode, elements, field},
    },
    shard::id,
};

/// Members by user id. Each is the JSON object that Discord sent.
pub(crate) type Members = BTreeMap<u64, String>;

/// An event that changes members. The numbers are stored in the files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum MemberChange {
    /// Members that Discord sent on request. If one has changed since the request, the change is kept.
    Chunk = 1,
    /// GUILD_MEMBER_ADD.
    Add = 2,
    /// GUILD_MEMBER_UPDATE.
    Update = 3,
    /// GUILD_MEMBER_REMOVE.
    Remove = 4,
    /// GUILD_ROLE_DELETE. Discord does not say which members had the role.
    RoleDelete = 5,
    /// USER_UPDATE, which only concerns the bot's own user.
    OwnUser = 6,
}

impl MemberChange {
    pub(super) const fn new(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Chunk,
            2 => Self::Add,
            3 => Self::Update,
            4 => Self::Remove,
            5 => Self::RoleDelete,
            6 => Self::OwnUser,
            _ => return None,
        })
    }
}

/// The id of the user that a member object is about, or an event with a `user`.
pub(super) fn user_of(member: &str) -> Option<u64> {
    Some(id(field(member, "user")?, "id")?.0)
}

/// The block that a user belongs to, in a list with this many blocks. It must not change, because files depend on it.
pub(super) const fn of(user: u64, blocks: u32) -> u32 {
    // Fibonacci hashing, because ids that were created at the same time only differ in their last bits.
    let hash = user.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    (hash % blocks as u64) as u32
}

/// Reads a JSON list of members.
pub(super) fn read(list: &str) -> Members {
    let members = elements(list).unwrap_or_default();
    members.into_iter().filter_map(|member| Some((user_of(member)?, member.to_owned()))).collect()
}

/// Writes members as a JSON list.
pub(super) fn write<'a>(members: impl IntoIterator<Item = &'a str>) -> String {
    let mut list = "[".to_owned();
    for member in members {
        list.push_str(if list.len() > 1 { "," } else { "" });
        list.push_str(member);
    }
    list.push(']');
    list
}

/// Applies an event. `data` is its `d`, or a list of members for a chunk. If a field is missing that is needed, nothing
/// changes.
pub(super) fn apply(members: &mut Members, change: MemberChange, data: &str) -> Option<()> {
    match change {
        MemberChange::Chunk => {
            for (user, mut member) in read(data) {
                if let Some(newer) = members.get(&user) {
                    member = merged(&member, JsonNode::Raw(newer));
                }
                members.insert(user, member);
            }
        }
        MemberChange::Add => {
            members.insert(user_of(data)?, text(&without(data, &["guild_id"])));
        }
        MemberChange::Update => {
            let user = user_of(data)?;
            let update = without(data, &["guild_id"]);
            let member = members.get(&user).map_or("{}", |member| member);
            members.insert(user, merged(member, update));
        }
        MemberChange::Remove => drop(members.remove(&user_of(data)?)),
        MemberChange::RoleDelete => {
            let role = field(data, "role_id")?;
            for member in members.values_mut() {
                if field(member, "roles").is_some_and(|roles| roles.contains(role)) {
                    let mut changed = JsonNode::Raw(member);
                    changed.list("roles")?.retain(|other| other.at(&[]) != Some(role));
                    *member = text(&changed);
                }
            }
        }
        MemberChange::OwnUser => {
            let member = members.get_mut(&id(data, "id")?.0)?;
            let mut changed = JsonNode::Raw(member);
            // Only known fields, because a member's user has no e-mail address.
            changed.member("user")?.merge_known(data);
            *member = text(&changed);
        }
    }
    Some(())
}

fn merged<'a>(member: &'a str, newer: JsonNode<'a>) -> String {
    let mut merged = JsonNode::Raw(member);
    merged.merge(newer);
    text(&merged)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(changes: &[(MemberChange, &str)]) -> String {
        let mut members = Members::new();
        for (change, data) in changes {
            apply(&mut members, *change, data);
        }
        write(members.values().map(|member| &**member))
    }

    #[test]
    fn each_dispatch_changes_what_it_names_and_nothing_else() {
        use MemberChange::*;
        let came = r#"[{"user":{"id":"7","new":[1.0]},"roles":["1","2"],"nick":"a","deaf":false}]"#;
        let joined = r#"{"guild_id":"1","user":{"id":"8"},"roles":[]}"#;
        let update = r#"{"guild_id":"1","user":{"id":"7"},"roles":["2","3"],"nick":null}"#;

        assert_eq!(after(&[(Chunk, came)]), came);
        assert_eq!(
            after(&[(Chunk, came), (Add, joined), (Remove, r#"{"user":{"id":"7"}}"#)]),
            r#"[{"user":{"id":"8"},"roles":[]}]"#
        );
        let updated = r#"[{"user":{"id":"7"},"roles":["2","3"],"nick":null,"deaf":false}]"#;
        assert_eq!(after(&[(Chunk, came), (Update, update)]), updated);
        assert_eq!(after(&[(Update, update), (Chunk, came)]), updated, "what is newer stays");
        let role = r#"{"guild_id":"1","role_id":"2"}"#;
        let left = r#""roles":["1"]"#;
        assert_eq!(
            after(&[(Chunk, came), (RoleDelete, role)]),
            came.replace(r#""roles":["1","2"]"#, left)
        );
        let own = r#"{"id":"7","new":2,"email":null}"#;
        assert_eq!(after(&[(Chunk, came), (OwnUser, own)]), came.replace("[1.0]", "2"));
    }

    #[test]
    fn a_dispatch_without_a_user_changes_nothing() {
        let came = r#"[{"user":{"id":"7"}}]"#;
        for data in ["{}", "[]", r#"{"user":null}"#, r#"{"user":{"id":7}}"#, ""] {
            for change in (1..=6).filter_map(MemberChange::new) {
                assert_eq!(after(&[(MemberChange::Chunk, came), (change, data)]), came, "{data}");
            }
        }
    }
}
