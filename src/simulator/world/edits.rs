//! What the bot has changed in a guild over REST. It is kept as JSON, and laid over what is derived from the guild's id.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{event::WorldEvent, kind::EventKind, lookup::id_of};

/// The most objects and bans that are kept for a guild. Discord allows 500 channels and 250 roles.
const EDITS_MAX: usize = 5_000;

/// A list of a guild that the bot can change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum EditedList {
    Channels,
    Roles,
    Members,
}

/// The bot's changes to one guild.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Edits {
    /// Whole objects by their id. `None` for one that was removed.
    pub objects: BTreeMap<u64, (EditedList, Option<Value>)>,
    /// Ban objects by their user's id.
    pub bans: BTreeMap<u64, Value>,
}

impl EditedList {
    /// Its field in GUILD_CREATE.
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::Channels => "channels",
            Self::Roles => "roles",
            Self::Members => "members",
        }
    }
}

impl Edits {
    pub(crate) fn is_full(&self) -> bool {
        self.objects.len() + self.bans.len() >= EDITS_MAX
    }

    /// Applies the changes to the data of GUILD_CREATE or GUILD_MEMBERS_CHUNK.
    pub(super) fn apply(&self, text: &mut String) {
        let mut data: Value = serde_json::from_str(text).expect("the world writes JSON");
        for key in ["channels", "threads", "roles", "members", "presences", "voice_states"] {
            if let Some(Value::Array(list)) = data.get_mut(key) {
                self.apply_to_list(key, list);
            }
        }
        if let Some(count) = data["member_count"].as_u64() {
            let gone =
                self.objects.values().filter(|edit| matches!(edit, (EditedList::Members, None)));
            data["member_count"] = count.saturating_sub(gone.count() as u64).into();
        }
        *text = data.to_string();
    }

    fn apply_to_list(&self, key: &str, list: &mut Vec<Value>) {
        for (id, (edited, object)) in &self.objects {
            if edited.key() != key {
                continue;
            }
            let Some(object) = object else { continue };
            match list.iter_mut().find(|known| id_of(known) == Some(*id)) {
                Some(known) => known.clone_from(object),
                // A payload has only some of the members.
                None if *edited == EditedList::Members => {}
                None => list.push(object.clone()),
            }
        }
        let is_gone = |object: &Value| {
            matches!(id_of(object).and_then(|id| self.objects.get(&id)), Some((_, None)))
        };
        list.retain(|object| {
            ![object, &object["user_id"], &object["channel_id"]].into_iter().any(is_gone)
        });
        list.retain(|object| key != "threads" || !is_gone(&object["parent_id"]));
        for object in list {
            if let Some(Value::Array(roles)) = object.get_mut("roles") {
                roles.retain(|role| !is_gone(role));
            }
        }
    }

    /// Whether a random event would undo a change, or bring back something that was removed.
    pub(super) fn contradicts(&self, event: &WorldEvent, bot: u64) -> bool {
        if event.kind == EventKind::GuildUpdate {
            return self.objects.values().any(|(list, _)| *list == EditedList::Roles);
        }
        let mut ids = event.data.split('"').filter_map(|word| word.parse::<u64>().ok());
        ids.any(|id| match self.objects.get(&id) {
            None => self.bans.contains_key(&id),
            Some((_, None)) => true,
            Some((EditedList::Members, _)) => id != bot || event.kind == EventKind::OwnMemberUpdate,
            Some((EditedList::Channels, _)) => event.name.starts_with("CHANNEL_"),
            Some((EditedList::Roles, _)) => event.name.starts_with("GUILD_ROLE_"),
        })
    }
}
