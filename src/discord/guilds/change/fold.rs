//! The text of a guild: the part of a GUILD_CREATE that is kept, and how changes are applied to it.

use std::{borrow::Cow, collections::BTreeSet};

use super::{
    apply::{apply, count_members},
    json::{JsonNode, elements, field, fields},
    table::Change,
};

/// The part of a GUILD_CREATE's `d` that is kept. Without the intent for presences, Discord sends only the bot and the
/// members in voice channels, and nothing has to be cut.
///
/// With that intent, only the bot's own presence is kept. A large guild loses its other members. A small one keeps all
/// of them, and always has a presence of the bot, by which it is recognised later.
pub(in crate::guilds) fn trim(data: &str, own: Option<u64>) -> Cow<'_, str> {
    let Some(own) = own.map(quoted) else { return Cow::Borrowed(data) };
    let [large, lists @ ..] = fields(data, ["large", "members", "voice_states", "presences"]);
    let [members, voice_states, presences] =
        lists.map(|list| list.and_then(elements).unwrap_or_default());
    let voice_states = voice_states.into_iter();
    let mut kept: BTreeSet<_> = voice_states.filter_map(|state| field(state, "user_id")).collect();
    kept.insert(&own);
    let is_kept =
        |member: &JsonNode<'_>| member.at(&["user", "id"]).is_some_and(|user| kept.contains(user));
    let has_presences = !presences.is_empty();
    if !has_presences && members.into_iter().map(JsonNode::Raw).all(|member| is_kept(&member)) {
        return Cow::Borrowed(data);
    }
    let mut guild = JsonNode::Raw(data);
    let mut own_presence = presences
        .into_iter()
        .map(JsonNode::Raw)
        .find(|presence| presence.has_at(&["user", "id"], &own));
    if large == Some("false") {
        // Discord lists no presence of an invisible bot.
        own_presence.get_or_insert_with(|| JsonNode::Made(plain_presence(&own, "offline")));
    } else if let Some(members) = guild.list("members") {
        members.retain(is_kept);
    }
    if has_presences || own_presence.is_some() {
        guild.set("presences", JsonNode::List(own_presence.into_iter().collect()));
    }
    Cow::Owned(text(&guild))
}

/// A presence without activities. `user` is quoted as in JSON.
pub(in crate::guilds) fn plain_presence(user: &str, status: &str) -> String {
    format!(
        r#"{{"user":{{"id":{user}}},"status":"{status}","client_status":{{}},"activities":[]}}"#
    )
}

/// Applies changes to a guild, and then `finish`, so that it is parsed once. Changes that lack a field that is needed change nothing.
pub(in crate::guilds) fn fold(
    guild: String,
    changes: &[(Change, String)],
    own: Option<u64>,
    finish: impl FnOnce(&mut JsonNode<'_>),
) -> String {
    let own = own.map(quoted).unwrap_or_default();
    let mut node = JsonNode::Raw(&guild);
    for (change, data) in changes {
        let _ = apply(&mut node, *change, data, &own);
    }
    finish(&mut node);
    if matches!(node, JsonNode::Raw(_)) {
        return guild;
    }
    let mut text = String::with_capacity(guild.len() + guild.len() / 4);
    node.write(&mut text);
    text
}

/// Makes a guild as Discord would send it after an IDENTIFY. If `unavailable` were missing, it would look as if the bot had
/// just joined the guild.
pub(in crate::guilds) fn show(guild: &mut JsonNode<'_>) {
    if guild.at(&["unavailable"]).is_none() {
        guild.set("unavailable", JsonNode::Raw("false"));
    }
}

/// The `d` of READY without its guilds.
pub(in crate::guilds) fn without_guilds(ready: &str) -> String {
    let mut ready = JsonNode::Raw(ready);
    ready.set("guilds", JsonNode::Raw("[]"));
    text(&ready)
}

/// The `d` of READY with the id of another session of the same shard.
pub(in crate::guilds) fn of_session(ready: &str, session: &str) -> String {
    let mut ready = JsonNode::Raw(ready);
    ready.set("session_id", JsonNode::Made(format!("{session:?}")));
    text(&ready)
}

/// A guild whose member count is changed by `more`.
pub(in crate::guilds) fn recounted(guild: &str, more: i64) -> String {
    let mut guild = JsonNode::Raw(guild);
    count_members(&mut guild, more);
    text(&guild)
}

pub(in crate::guilds) fn text(node: &JsonNode<'_>) -> String {
    let mut text = String::new();
    node.write(&mut text);
    text
}

pub(in crate::guilds) fn quoted(id: u64) -> String {
    format!("\"{id}\"")
}
