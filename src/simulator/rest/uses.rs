//! Interactions that a test causes as one of many users. Their tokens follow all of Discord's rules ("Receiving and
//! Responding"), and the simulator knows what each of these users sees.

use std::{collections::BTreeMap, time::Duration};

use axum::{http::StatusCode, response::Response};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Refusal, unknown};
use crate::{
    core::{SimulatorCore, lock},
    http::error,
    world::{EventKind, HappenError, WorldEvent, id_of, id_of_token, is_altered_token, token_of},
};
use apolo_base::model::{GuildId, UnixMillis};

/// How long the first answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// How many are kept. Older ones follow only the rules of invented interactions.
const KEPT_MAX: usize = 20_000;

/// The interactions by their ids.
#[derive(Debug, Default)]
pub(crate) struct Uses(BTreeMap<u64, Use>);

#[derive(Debug)]
struct Use {
    /// The `interaction_metadata` of its answers.
    about: Value,
    /// The message whose component was used.
    source: Option<u64>,
    at: Instant,
    is_acknowledged: bool,
    /// The messages that were sent with its token.
    messages: Vec<u64>,
}

impl Uses {
    /// Takes a callback.
    pub(super) fn acknowledge(&mut self, token: &str) -> Result<(), Refusal> {
        let expired = || Refusal::from(unknown(10_062, "interaction"));
        if is_altered_token(token) {
            return Err(expired());
        }
        match self.find(token) {
            None => Ok(()),
            Some(used) if used.is_acknowledged => Err(answered_twice().into()),
            Some(used) if used.at.elapsed() > ANSWER_WITHIN => Err(expired()),
            Some(used) => {
                used.is_acknowledged = true;
                Ok(())
            }
        }
    }

    /// A callback that was refused does not count.
    pub(super) fn reopen(&mut self, token: &str) {
        self.find(token).into_iter().for_each(|used| used.is_acknowledged = false);
    }

    /// A token works as a webhook only after its callback.
    pub(super) fn check_webhook(&mut self, token: &str) -> Result<(), Refusal> {
        if is_altered_token(token) || self.find(token).is_some_and(|used| !used.is_acknowledged) {
            return Err(unknown(10_015, "Webhook").into());
        }
        Ok(())
    }

    pub(super) fn source(&mut self, token: &str) -> Option<u64> {
        self.find(token)?.source
    }

    /// Marks a new message as an answer, and remembers it.
    pub(super) fn mark(&mut self, token: &str, message: &mut Value) {
        let Some(used) = self.find(token) else { return };
        used.messages.extend(id_of(message));
        if used.source.is_none() {
            message["interaction"] = used.about.clone();
        }
        message["interaction_metadata"] = used.about.clone();
        message["application_id"] = message["author"]["id"].clone();
        message["webhook_id"] = message["author"]["id"].clone();
    }

    fn find(&mut self, token: &str) -> Option<&mut Use> {
        self.0.get_mut(&id_of_token(token)?)
    }
}

pub(super) fn answered_twice() -> Response {
    error(StatusCode::BAD_REQUEST, 40_060, "Interaction has already been acknowledged.")
}

/// Sends an interaction with this `data`, and returns its id. With a `message`, it is the use of a component.
pub(crate) fn interact(
    core: &SimulatorCore,
    (guild, user): (GuildId, u64),
    data: &Value,
    message: Option<&Value>,
) -> Result<u64, HappenError> {
    let part = core.part_of(guild).ok_or(HappenError::NotJoined)?;
    let id = core.rest.new_id();
    let sent = part.lock().cause(|world| {
        let invented = world.happen(guild, EventKind::InteractionCreate, UnixMillis::now())?;
        let mut event: Value = serde_json::from_str(&invented.data).expect("events are JSON");
        let channel = id_of(&message.unwrap_or(&event)["channel_id"]).unwrap_or(0);
        event["id"] = id.to_string().into();
        event["type"] = json!(if message.is_some() { 3 } else { 2 });
        event["token"] = token_of(id, (channel, guild.0), id).into();
        event["data"] = data.clone();
        event["member"]["user"]["id"] = user.to_string().into();
        event["channel_id"] = channel.to_string().into();
        event["channel"]["id"] = channel.to_string().into();
        if let Some(fields) = event.as_object_mut() {
            fields.remove("message");
            fields.extend(message.map(|message| ("message".to_owned(), message.clone())));
        }
        let mut about = json!({
            "id": event["id"], "type": event["type"], "name": data["name"], "user": event["member"]["user"],
            "authorizing_integration_owners": event["authorizing_integration_owners"],
        });
        if let Some(message) = message {
            about["interacted_message_id"] = message["id"].clone();
        }
        let source = message.and_then(id_of);
        let at = Instant::now();
        let mut uses = lock(&core.rest.uses);
        uses.0.insert(id, Use { about, source, at, is_acknowledged: false, messages: Vec::new() });
        if uses.0.len() > KEPT_MAX {
            uses.0.pop_first();
        }
        Ok::<_, HappenError>(WorldEvent::of(EventKind::InteractionCreate, &event))
    });
    sent.map(|_| id)
}

/// The messages that were sent for an interaction, as they are now. `None` until its first answer.
pub(crate) fn seen(core: &SimulatorCore, id: u64) -> Option<Vec<Value>> {
    let ids = lock(&core.rest.uses)
        .0
        .get(&id)
        .filter(|interaction| interaction.is_acknowledged)?
        .messages
        .clone();
    let messages = lock(&core.rest.messages);
    Some(ids.into_iter().filter_map(|id| messages.find_shown(id)).collect())
}
