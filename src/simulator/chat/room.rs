//! The chat's guild as it is now, and the events that the user causes there.

use serde_json::{Value, json};

use super::transcript::{Turn, TurnKind};
use crate::{
    core::{SimulatorCore, lock},
    rest::{ChannelPlace, announce, compose, direct},
    world::{
        EventKind, HOME, HOME_CHANNEL, WorldEvent, bot_id, elements, id_of, owner_id, token_of,
        user,
    },
};
use apolo_base::model::UnixMillis;

/// All permissions, as bits. The owner and the bot have them.
const EVERYTHING: &str = "9007199254740991";

#[derive(Debug)]
pub(super) struct Room<'a> {
    pub core: &'a SimulatorCore,
    /// The `name`, and all `channels`, `roles` and `members`.
    pub guild: Value,
}

/// An interaction that is about to be sent.
#[derive(Debug)]
pub(super) struct Interaction {
    pub kind: TurnKind,
    pub data: Value,
    pub channel: Option<u64>,
    /// The message whose component was used.
    pub message: Option<Value>,
    /// The command's whole name, the component's label or the modal's title.
    pub label: String,
}

impl<'a> Room<'a> {
    /// Lets the bot join the guild if it has not. `None` until the guild's shard has a session.
    pub(super) fn enter(core: &'a SimulatorCore) -> Option<Self> {
        let part = core.part_of(HOME)?;
        let mut part = Some(part.lock()).filter(|part| part.generating)?;
        let _ = part.cause(|world| world.join_home(UnixMillis::now()).ok_or(()));
        let whole = part.world.guild_value(HOME)?;
        let members = part.world.members(HOME, Vec::new());
        let guild = json!({
            "name": whole["name"], "owner_id": whole["owner_id"], "channels": whole["channels"], "roles": whole["roles"],
            "members": members, "direct_id": direct(owner_id())["id"],
        });
        Some(Self { core, guild })
    }

    /// Finds an object in one of these lists by its id or its name, and adds it to an interaction's `resolved`.
    pub(super) fn resolve(
        &self,
        lists: &[&str],
        wanted: &Value,
        data: &mut Value,
    ) -> Result<Value, String> {
        let found = lists.iter().find_map(|list| Some((*list, self.find(list, wanted)?)));
        let (list, mut object) = found
            .ok_or_else(|| format!("{wanted} is not among the guild's {}", lists.join(" or ")))?;
        let id = id_of(&object).unwrap_or(0).to_string();
        if let Some(user) = object.as_object_mut().and_then(|fields| fields.remove("user")) {
            data["resolved"]["users"][&id] = user;
        }
        data["resolved"][list][&id] = object;
        Ok(id.into())
    }

    /// An object with the fields that it has in interactions.
    fn find(&self, list: &str, wanted: &Value) -> Option<Value> {
        let is_it = |object: &&Value| {
            id_of(object) == id_of(wanted)
                || object.get("name").or_else(|| object["user"].get("username")) == Some(wanted)
        };
        let mut object = elements(&self.guild[list]).iter().find(is_it)?.clone();
        let is_admin = [owner_id(), self.bot()].map(Some).contains(&id_of(&object));
        match list {
            "channels" => {
                object["permissions"] = EVERYTHING.into();
                object["guild_id"] = HOME.to_string().into();
            }
            "members" if is_admin => object["permissions"] = EVERYTHING.into(),
            "members" => object["permissions"] = self.guild["roles"][0]["permissions"].clone(),
            _ => {}
        }
        Some(object)
    }

    const fn bot(&self) -> u64 {
        bot_id(self.core.options.seed).0
    }

    fn channel(&self, id: Option<u64>) -> Result<(u64, ChannelPlace, Value), String> {
        let id = id.unwrap_or(HOME_CHANNEL);
        if id_of(&self.guild["direct_id"]) == Some(id) {
            return Ok((id, ChannelPlace::Direct(owner_id()), direct(owner_id())));
        }
        let channel = self.find("channels", &id.into());
        Ok((
            id,
            ChannelPlace::Guild(HOME),
            channel.ok_or_else(|| format!("the guild has no channel {id}"))?,
        ))
    }

    /// Sends a message, and returns its id.
    pub(super) fn write(&self, channel: Option<u64>, content: &str) -> Result<u64, String> {
        if content.trim().is_empty() || content.chars().count() > compose::CONTENT_CHARS_MAX {
            return Err("a message needs 1 to 2,000 characters".to_owned());
        }
        let id = self.core.rest.new_id();
        let (channel, place, _) = self.channel(channel)?;
        let mut message =
            compose::blank((id, channel), &user(owner_id()).into(), UnixMillis::now());
        let names = |sign: &str, id: u64| content.contains(&format!("<@{sign}{id}>"));
        let mentioned = |list: &str, sign| {
            elements(&self.guild[list])
                .iter()
                .filter(move |object| id_of(object).is_some_and(|id| names(sign, id)))
        };
        message["content"] = content.into();
        message["mentions"] = mentioned("members", "").cloned().map(as_mention).collect();
        message["mention_roles"] = mentioned("roles", "&").map(|role| role["id"].clone()).collect();
        message["mention_everyone"] = content.contains("@everyone").into();
        lock(&self.core.rest.messages).keep(&message, place, None);
        self.core.chat.begin(Turn::new(id, TurnKind::Message, channel), message.clone());
        if place != ChannelPlace::Guild(HOME) {
            message["channel_type"] = 1.into();
            announce(self.core, place, [EventKind::DirectMessageCreate; 2], &message);
        } else if let Some(part) = self.core.part_of(HOME) {
            let author = self.find("members", &owner_id().into()).map(as_mention);
            message["member"] = author.unwrap_or_default()["member"].take();
            message["guild_id"] = HOME.to_string().into();
            let mut event = WorldEvent::of(EventKind::MessageCreate, &message);
            if !names("", self.bot()) {
                event.protect(&message["content"]);
            }
            part.lock().cause(|_| Ok::<_, String>(event))?;
        }
        Ok(id)
    }

    /// Sends an interaction, and returns its id.
    pub(super) fn interact(&self, interaction: Interaction) -> Result<u64, String> {
        let Interaction { kind, data, channel, message, label } = interaction;
        let id = self.core.rest.new_id();
        let (channel, place, object) = self.channel(channel)?;
        let is_direct = place != ChannelPlace::Guild(HOME);
        let mut turn = Turn::new(id, kind, channel);
        turn.token = Some(token_of(id, (channel, if is_direct { 0 } else { HOME.0 }), id));
        turn.source = message.as_ref().and_then(id_of);
        turn.command = (kind == TurnKind::Command).then(|| label.clone());
        let mut event = json!({
            "id": id.to_string(), "application_id": self.bot().to_string(), "type": kind as u8, "data": data,
            "token": turn.token, "version": 1, "channel_id": object["id"], "channel": object, "locale": "en-US",
            "app_permissions": EVERYTHING, "entitlements": [], "attachment_size_limit": 10 << 20,
            "context": u8::from(is_direct), "authorizing_integration_owners": { "0": HOME.to_string() },
        });
        if is_direct {
            event["user"] = user(owner_id()).into();
        } else {
            event["member"] = self.find("members", &owner_id().into()).into();
            event["guild"] = json!({ "id": HOME.to_string(), "locale": "en-US", "features": [] });
            event["guild_locale"] = "en-US".into();
        }
        if let Some(message) = message {
            event["message"] = message;
        }
        let shown =
            json!({ "type": kind as u8, "label": label, "data": data, "channel_id": object["id"] });
        self.core.chat.begin(turn, shown);
        let kinds = [EventKind::InteractionCreate, EventKind::DirectInteractionCreate];
        announce(self.core, place, kinds, &event);
        Ok(id)
    }
}

/// Turns a member with a user into a user with a member.
fn as_mention(mut member: Value) -> Value {
    let mut user =
        member.as_object_mut().and_then(|fields| fields.remove("user")).unwrap_or_default();
    user["member"] = member;
    user
}
