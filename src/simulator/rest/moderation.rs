//! The everyday calls that change a guild: channels, roles, members and bans. No permission is checked.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Path, Query, State},
    http::{HeaderMap, Method, StatusCode},
    response::IntoResponse as _,
    routing::{get, patch, post, put},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Answer, ChannelPlace, Core, Refusal, body::Sent, compose::discords_time, guilds, invalid,
    no_content, ok, part_with, place, unknown, unknown_channel, unknown_guild,
};
use crate::{
    core::SimulatorCore,
    http::error,
    part::PartState,
    world::{
        EditedList::{self, Channels, Members, Roles},
        Edits, EventKind, HOME, bot_id, elements, id_of, user,
    },
};
use apolo_base::model::GuildId;

/// The fields that a request can set.
const CHANNEL_FIELDS: &str = "name type topic nsfw position parent_id rate_limit_per_user bitrate user_limit permission_overwrites";
const ROLE_FIELDS: &str = "name permissions color colors hoist mentionable unicode_emoji";
const MEMBER_FIELDS: &str = "nick roles mute deaf communication_disabled_until";

/// The longest name of a channel or a role, in characters.
const NAME_CHARS_MAX: usize = 100;

/// The most bans in an answer (API docs, "Get Guild Bans").
const BANS_MAX: usize = 1_000;

pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    Router::new()
        .route("/guilds/{guild}/channels", post(create_channel))
        .route("/channels/{channel}", patch(change_channel).delete(delete_channel))
        .route("/channels/{channel}/permissions/{target}", put(overwrite).delete(overwrite))
        .route("/guilds/{guild}/roles", post(create_role))
        .route("/guilds/{guild}/roles/{role}", get(role).patch(change_role).delete(delete_role))
        .route("/guilds/{guild}/members/{user}", patch(change_member).delete(kick))
        .route("/guilds/{guild}/members/{user}/roles/{role}", put(assign).delete(assign))
        .route("/guilds/{guild}/bans", get(bans))
        .route("/guilds/{guild}/bans/{user}", get(read_ban).put(ban).delete(unban))
}

/// A guild that is locked, so that a change and its event are one step.
struct LockedGuild<'a> {
    core: &'a SimulatorCore,
    id: GuildId,
    part: &'a mut PartState,
    /// The data of its GUILD_CREATE before the change.
    whole: Value,
}

fn in_guild(
    core: &SimulatorCore,
    id: u64,
    act: impl FnOnce(&mut LockedGuild<'_>) -> Answer,
) -> Answer {
    let id = GuildId(id);
    let part = part_with(core, id).ok_or_else(unknown_guild)?;
    let part = &mut *part.lock();
    let whole = part.world.guild_value(id).ok_or_else(unknown_guild)?;
    act(&mut LockedGuild { core, id, part, whole })
}

fn guild_of(core: &SimulatorCore, channel: u64) -> Result<u64, Refusal> {
    match place(core, channel) {
        Some(ChannelPlace::Guild(guild)) => Ok(guild.0),
        _ => Err(unknown_channel().into()),
    }
}

impl LockedGuild<'_> {
    fn find(&self, list: EditedList, id: u64) -> Result<Value, Refusal> {
        let listed =
            elements(&self.whole[list.key()]).iter().find(|object| id_of(object) == Some(id));
        Ok(match list {
            Channels => listed.cloned().ok_or_else(unknown_channel)?,
            Roles => listed.cloned().ok_or_else(|| unknown(10_011, "Role"))?,
            Members => self
                .part
                .world
                .members(self.id, vec![id])
                .pop()
                .ok_or_else(|| unknown(10_007, "Member"))?,
        })
    }

    fn edits(&mut self) -> &mut Edits {
        self.part.world.edits_mut(self.id).expect("the guild is locked")
    }

    fn check_room(&mut self, id: u64) -> Result<(), Refusal> {
        if self.edits().is_full() && !self.edits().objects.contains_key(&id) {
            let text = "the simulator has no room for more changes to this guild";
            return Err(error(StatusCode::BAD_REQUEST, 0, text).into());
        }
        Ok(())
    }

    /// Stores or removes an object, and sends the event of this kind.
    fn commit(&mut self, kind: EventKind, mut object: Value) -> Answer {
        let id = id_of(&object).unwrap_or(0);
        let (list, stays, event) = match kind {
            EventKind::RoleCreate | EventKind::RoleUpdate => {
                (Roles, true, json!({ "role": object }))
            }
            EventKind::RoleDelete => (Roles, false, json!({ "role_id": object["id"] })),
            EventKind::MemberUpdate | EventKind::OwnMemberUpdate => (Members, true, object.clone()),
            EventKind::MemberRemove => (Members, false, json!({ "user": object["user"] })),
            _ => (Channels, kind != EventKind::ChannelDelete, object.clone()),
        };
        self.check_room(id)?;
        self.edits().objects.insert(id, (list, stays.then(|| object.clone())));
        self.announce(kind, event, &object);
        if list == Channels {
            object["guild_id"] = self.id.to_string().into();
        }
        Ok(ok(object))
    }

    fn announce(&self, kind: EventKind, mut event: Value, about: &Value) {
        event["guild_id"] = self.id.to_string().into();
        self.part.announce(self.id, kind, &event.to_string().into());
        if self.id == HOME {
            let name = about.get("name").unwrap_or_else(|| &about["user"]["username"]);
            self.core.chat.moderated(kind.name(), name);
        }
    }

    fn is_bot(&self, user: u64) -> bool {
        user == bot_id(self.core.options.seed).0
    }

    fn commit_member(&mut self, member: Value) -> Answer {
        let is_own = id_of(&member).is_some_and(|id| self.is_bot(id));
        self.commit(
            if is_own { EventKind::OwnMemberUpdate } else { EventKind::MemberUpdate },
            member,
        )
    }

    /// No permission allows a bot to remove itself or the owner.
    fn check_removal(&self, user: u64) -> Result<(), Refusal> {
        if self.is_bot(user) || id_of(&self.whole["owner_id"]) == Some(user) {
            return Err(error(StatusCode::FORBIDDEN, 50_013, "Missing Permissions").into());
        }
        Ok(())
    }
}

/// The object with these fields of the request. Some libraries send ids and permissions as numbers.
fn merged(mut object: Value, given: &Value, fields: &str) -> Result<Value, Refusal> {
    let digits = |value: &Value| Value::from(id_of(value).unwrap_or(0).to_string());
    let overwrite = |overwrite: &Value| {
        let kind = overwrite["type"].as_u64().unwrap_or(0);
        json!({ "id": digits(overwrite), "type": kind, "allow": digits(&overwrite["allow"]), "deny": digits(&overwrite["deny"]) })
    };
    for (key, value) in fields.split(' ').filter_map(|key| Some((key, given.get(key)?))) {
        object[key] = match (key, value) {
            ("communication_disabled_until", _) => discords_time(key, value)?,
            ("topic" | "nick" | "unicode_emoji", Value::Null | Value::String(_))
            | ("name", Value::String(_))
            | ("parent_id", Value::Null)
            | ("nsfw" | "hoist" | "mentionable" | "mute" | "deaf", Value::Bool(_))
            | (
                "type" | "position" | "rate_limit_per_user" | "bitrate" | "user_limit",
                Value::Number(_),
            ) => value.clone(),
            (_, Value::Null) => continue,
            ("parent_id" | "permissions", _) => digits(value),
            ("roles", Value::Array(ids)) => ids.iter().map(digits).collect(),
            ("permission_overwrites", Value::Array(list)) => list.iter().map(overwrite).collect(),
            ("color" | "colors", _) => {
                let color = value.get("primary_color").unwrap_or(value).as_u64().unwrap_or(0);
                object["color"] = color.into();
                object["colors"]["primary_color"] = color.into();
                continue;
            }
            _ => {
                return Err(
                    invalid(key, "MODEL_TYPE_CONVERT", "The value has the wrong type.").into()
                );
            }
        };
    }
    match object["name"].as_str().map(|name| name.chars().count()) {
        None | Some(1..=NAME_CHARS_MAX) => Ok(object),
        _ => {
            Err(invalid("name", "BASE_TYPE_BAD_LENGTH", "Must be between 1 and 100 in length.")
                .into())
        }
    }
}

async fn create_channel(State(core): Core, Path(guild): Path<u64>, sent: Sent) -> Answer {
    in_guild(&core, guild, |guild| {
        let mut new = json!({
            "id": core.rest.new_id().to_string(), "type": 0, "name": "", "flags": 0, "parent_id": null, "topic": null,
            "position": elements(&guild.whole["channels"]).len(), "nsfw": false, "rate_limit_per_user": 0,
            "last_message_id": null, "permission_overwrites": [],
        });
        // A voice channel or a stage.
        if matches!(sent.json["type"].as_u64(), Some(2 | 13)) {
            new["bitrate"] = 64_000.into();
            new["user_limit"] = 0.into();
        }
        let new = merged(new, &sent.json, CHANNEL_FIELDS)?;
        Ok((StatusCode::CREATED, guild.commit(EventKind::ChannelCreate, new)?).into_response())
    })
}

async fn change_channel(State(core): Core, Path(id): Path<u64>, sent: Sent) -> Answer {
    let known = guilds::channel_value(&core, id).ok_or_else(unknown_channel)?;
    if known.get("permission_overwrites").is_none() {
        core.chat
            .warn_once("the simulator accepts edits of threads, but changes nothing".to_owned());
        return Ok(ok(known));
    }
    in_guild(&core, guild_of(&core, id)?, |guild| {
        let channel = merged(guild.find(Channels, id)?, &sent.json, CHANNEL_FIELDS)?;
        guild.commit(EventKind::ChannelUpdate, channel)
    })
}

async fn delete_channel(State(core): Core, Path(id): Path<u64>) -> Answer {
    in_guild(&core, guild_of(&core, id)?, |guild| {
        let deleted = guild.commit(EventKind::ChannelDelete, guild.find(Channels, id)?)?;
        let channels = guild.whole["channels"].take();
        for child in
            elements(&channels).iter().filter(|channel| id_of(&channel["parent_id"]) == Some(id))
        {
            let child = merged(child.clone(), &json!({ "parent_id": null }), CHANNEL_FIELDS)?;
            guild.commit(EventKind::ChannelUpdate, child)?;
        }
        Ok(deleted)
    })
}

async fn overwrite(
    State(core): Core,
    Path((id, target)): Path<(u64, u64)>,
    method: Method,
    Sent { json, .. }: Sent,
) -> Answer {
    in_guild(&core, guild_of(&core, id)?, |guild| {
        let channel = guild.find(Channels, id)?;
        let mut list = elements(&channel["permission_overwrites"]).to_vec();
        list.retain(|overwrite| id_of(overwrite) != Some(target));
        if method == Method::PUT {
            list.push(json!({ "id": target, "type": json["type"], "allow": json["allow"], "deny": json["deny"] }));
        }
        let channel = merged(channel, &json!({ "permission_overwrites": list }), CHANNEL_FIELDS)?;
        guild.commit(EventKind::ChannelUpdate, channel).map(|_| no_content())
    })
}

async fn create_role(State(core): Core, Path(guild): Path<u64>, sent: Sent) -> Answer {
    let new = json!({
        "id": core.rest.new_id().to_string(), "name": "new role", "permissions": "0", "position": 1, "color": 0,
        "colors": { "primary_color": 0, "secondary_color": null, "tertiary_color": null }, "flags": 0,
        "hoist": false, "mentionable": false, "managed": false, "icon": null, "unicode_emoji": null,
    });
    let new = merged(new, &sent.json, ROLE_FIELDS)?;
    in_guild(&core, guild, |guild| guild.commit(EventKind::RoleCreate, new))
}

async fn role(State(core): Core, Path((guild, id)): Path<(u64, u64)>) -> Answer {
    in_guild(&core, guild, |guild| guild.find(Roles, id).map(ok))
}

async fn change_role(State(core): Core, Path((guild, id)): Path<(u64, u64)>, sent: Sent) -> Answer {
    in_guild(&core, guild, |guild| {
        guild
            .commit(EventKind::RoleUpdate, merged(guild.find(Roles, id)?, &sent.json, ROLE_FIELDS)?)
    })
}

async fn delete_role(State(core): Core, Path((guild, id)): Path<(u64, u64)>) -> Answer {
    in_guild(&core, guild, |guild| {
        let role = guild.find(Roles, id)?;
        if id == guild.id.0 || role["managed"] == true {
            return Err(error(StatusCode::BAD_REQUEST, 50_028, "Invalid Role").into());
        }
        guild.commit(EventKind::RoleDelete, role).map(|_| no_content())
    })
}

async fn change_member(
    State(core): Core,
    Path((guild, user)): Path<(u64, String)>,
    sent: Sent,
) -> Answer {
    let user = if user == "@me" { bot_id(core.options.seed).0 } else { user.parse().unwrap_or(0) };
    in_guild(&core, guild, |guild| {
        let mut member = merged(guild.find(Members, user)?, &sent.json, MEMBER_FIELDS)?;
        if let Some(roles) = member["roles"].as_array_mut() {
            roles.retain(|role| {
                id_of(role).is_some_and(|id| id != guild.id.0 && guild.find(Roles, id).is_ok())
            });
        }
        guild.commit_member(member)
    })
}

async fn assign(
    State(core): Core,
    Path((guild, user, role)): Path<(u64, u64, u64)>,
    method: Method,
) -> Answer {
    in_guild(&core, guild, |guild| {
        let mut member = guild.find(Members, user)?;
        let role = guild.find(Roles, role)?;
        let is_wanted = method == Method::PUT;
        // Without a change there is no event, or a bot that assigns roles at each update would never stop.
        if let Some(roles) =
            member["roles"].as_array_mut().filter(|roles| roles.contains(&role["id"]) != is_wanted)
        {
            roles.retain(|id| *id != role["id"]);
            if is_wanted {
                roles.push(role["id"].clone());
            }
            guild.commit_member(member)?;
        }
        Ok(no_content())
    })
}

async fn kick(State(core): Core, Path((guild, user)): Path<(u64, u64)>) -> Answer {
    in_guild(&core, guild, |guild| {
        guild.check_removal(user)?;
        guild.commit(EventKind::MemberRemove, guild.find(Members, user)?).map(|_| no_content())
    })
}

async fn ban(State(core): Core, Path((guild, id)): Path<(u64, u64)>, headers: HeaderMap) -> Answer {
    let reason = headers.get("x-audit-log-reason");
    let reason =
        reason.and_then(|reason| Some(url::form_urlencoded::parse(reason.as_bytes()).next()?.0));
    in_guild(&core, guild, |guild| {
        guild.check_removal(id)?;
        guild.check_room(id)?;
        let user = user(id).ok_or_else(|| unknown(10_013, "User"))?;
        let ban = json!({ "user": user, "reason": reason });
        if guild.edits().bans.insert(id, ban.clone()).is_none() {
            guild.announce(EventKind::BanAdd, json!({ "user": user }), &ban);
        }
        if let Ok(member) = guild.find(Members, id) {
            guild.commit(EventKind::MemberRemove, member)?;
        }
        Ok(no_content())
    })
}

async fn unban(State(core): Core, Path((guild, user)): Path<(u64, u64)>) -> Answer {
    in_guild(&core, guild, |guild| {
        let ban = guild.edits().bans.remove(&user).ok_or_else(|| unknown(10_026, "Ban"))?;
        guild.announce(EventKind::BanRemove, json!({ "user": ban["user"] }), &ban);
        Ok(no_content())
    })
}

async fn read_ban(State(core): Core, Path((guild, user)): Path<(u64, u64)>) -> Answer {
    in_guild(&core, guild, |guild| {
        Ok(guild.edits().bans.get(&user).cloned().map_or_else(|| unknown(10_026, "Ban"), ok))
    })
}

#[derive(Debug, Deserialize)]
struct BanPage {
    limit: Option<usize>,
    after: Option<u64>,
}

async fn bans(State(core): Core, Path(guild): Path<u64>, Query(page): Query<BanPage>) -> Answer {
    in_guild(&core, guild, |guild| {
        let later = guild.edits().bans.iter().filter(|(id, _)| Some(**id) > page.after);
        Ok(ok(later.take(page.limit.unwrap_or(BANS_MAX)).map(|(_, ban)| ban.clone()).collect()))
    })
}
