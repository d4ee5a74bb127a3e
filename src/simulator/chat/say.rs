//! `POST /simulator/say`: one turn of the user, and the bot's answers to it.

use std::time::Duration;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    command, component,
    room::Room,
    transcript::{Entry, EntryKind},
};
use crate::{
    core::SimulatorCore,
    http::error,
    rest::{
        Core,
        compose::{LOADING, flags},
    },
    world::id_of,
};

/// How long the first answer may take by default. That is enough for a failover.
const WAIT_MS: u64 = 5_000;

/// How long each further answer may take by default.
const QUIET_MS: u64 = 300;

/// The most that a request may ask for, and how long it waits for the bot to start.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// How often a request checks whether the bot has started.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The request's body. `GET /simulator/` has an example of each form.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Say {
    content: Option<String>,
    command: Option<String>,
    pub options: Map<String, Value>,
    pub focused: Option<String>,
    pub target: Option<Value>,
    custom_id: Option<String>,
    pub message_id: Option<Value>,
    pub values: Vec<Value>,
    pub fields: Option<Map<String, Value>>,
    channel_id: Option<Value>,
    wait_ms: Option<u64>,
    quiet_ms: Option<u64>,
}

/// What the bot has done after a turn.
#[derive(Debug, Default, Serialize)]
struct Outcome {
    /// The id of the user's message or interaction.
    id: String,
    /// The messages that it has sent or edited, in their last state.
    answers: Vec<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reactions: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    modal: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    choices: Option<Value>,
}

pub(super) async fn say(State(core): Core, body: Bytes) -> Response {
    let say: Say = match serde_json::from_slice(&body) {
        Ok(say) => say,
        Err(wrong) => return error(StatusCode::BAD_REQUEST, 0, &wrong.to_string()),
    };
    let [wait, quiet] = [say.wait_ms.unwrap_or(WAIT_MS), say.quiet_ms.unwrap_or(QUIET_MS)]
        .map(Duration::from_millis);
    if wait.max(quiet) > WAIT_MAX {
        return error(StatusCode::BAD_REQUEST, 0, "wait_ms and quiet_ms must be at most 60,000");
    }
    // A script need not know when the bot has started, and when it has registered its commands.
    let is_started = || !core.chat.0.borrow().awaits_bot;
    until(if wait.is_zero() { wait } else { WAIT_MAX }, is_started).await;
    let is_known =
        || say.command_name().is_none_or(|name| command::find(&core, name, &say).is_some());
    until(wait, || is_known() && Room::enter(&core).is_some()).await;
    let room = match Room::enter(&core) {
        Some(room) if is_started() => room,
        _ => return error(StatusCode::SERVICE_UNAVAILABLE, 0, "the bot has not connected yet"),
    };
    match say.send(&room) {
        Ok(id) => Json(outcome(&core, id, wait, quiet).await).into_response(),
        Err(wrong) => error(StatusCode::BAD_REQUEST, 0, &wrong),
    }
}

async fn until(within: Duration, holds: impl Fn() -> bool) {
    let end = Instant::now() + within;
    while Instant::now() < end && !holds() {
        sleep(LOOK_EVERY).await;
    }
}

impl Say {
    pub(super) fn channel(&self) -> Option<u64> {
        self.channel_id.as_ref().map(|id| id_of(id).unwrap_or(0))
    }

    fn command_name(&self) -> Option<&str> {
        let command = self.command.as_deref().map(|name| name.trim_start_matches('/'));
        command.or_else(|| self.content.as_ref()?.strip_prefix('/'))
    }

    fn send(&self, room: &Room<'_>) -> Result<u64, String> {
        let name = self.command_name().unwrap_or_default();
        room.interact(match (&self.content, &self.command, &self.custom_id) {
            // As in Discord, `/word` is a message unless there is such a command.
            (Some(content), None, None) if command::find(room.core, name, self).is_none() => {
                return room.write(self.channel(), content);
            }
            (Some(_), None, None) | (None, Some(_), None) => {
                command::interaction(room, name, self)?
            }
            (None, None, Some(id)) if self.fields.is_some() => component::submit(room, id, self)?,
            (None, None, Some(id)) => component::press(room, id, self)?,
            _ => {
                return Err(
                    "expected exactly one of `content`, `command` and `custom_id`".to_owned()
                );
            }
        })
    }
}

/// Collects the answers until the bot is quiet. A deferred answer is waited for.
async fn outcome(core: &SimulatorCore, id: u64, wait: Duration, quiet: Duration) -> Outcome {
    let mut outcome = Outcome { id: id.to_string(), ..Outcome::default() };
    let mut changes = core.chat.0.subscribe();
    let limit = Instant::now() + wait;
    let mut seen = 0;
    let mut end = limit;
    loop {
        for entry in &changes.borrow_and_update().entries {
            if entry.revision > seen && entry.turn.as_ref() == Some(&outcome.id) {
                seen = entry.revision;
                outcome.add(entry);
                end = if outcome.is_pending() { limit } else { Instant::now().min(limit) + quiet };
            }
        }
        let is_final = outcome.modal.is_some() || outcome.choices.is_some();
        if is_final || timeout_at(end, changes.changed()).await.is_err() {
            return outcome;
        }
    }
}

impl Outcome {
    fn add(&mut self, entry: &Entry) {
        let mut data = entry.data.clone();
        match entry.kind {
            EntryKind::Message | EntryKind::Edit => {
                data["after_ms"] = entry.after_ms.into();
                match self.answers.iter_mut().find(|known| known["id"] == data["id"]) {
                    Some(known) => *known = data,
                    None => self.answers.push(data),
                }
            }
            EntryKind::Reaction => self.reactions.push(data["emoji"].take()),
            EntryKind::Modal => self.modal = Some(data),
            EntryKind::Choices => self.choices = Some(data["choices"].clone()),
            _ => {}
        }
    }

    fn is_pending(&self) -> bool {
        self.answers.is_empty() || self.answers.iter().any(|answer| flags(answer) & LOADING != 0)
    }
}
