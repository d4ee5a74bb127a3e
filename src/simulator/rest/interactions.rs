//! Answers to interactions, and follow-up messages.

use std::sync::Arc;

use axum::{
    Router,
    body::Bytes,
    extract::{Path, RawQuery, State},
    http::{HeaderMap, StatusCode},
    routing::{get, post},
};
use serde_json::{Value, json};

use super::{
    Answer, ChannelPlace, Core, Refusal,
    body::Sent,
    compose::{EPHEMERAL, LOADING, flags, number_components},
    messages::{self, unknown_message},
    no_content, ok, unknown,
    uses::answered_twice,
};
use crate::{
    chat::EntryKind,
    core::{SimulatorCore, lock},
    http::error,
    truth::InteractionTruth,
    world::{direct_recipient, place_of_token},
};
use apolo_base::model::GuildId;

/// Types of answers (API docs, "Interaction Callback Type").
mod answer {
    pub(super) const MESSAGE: u64 = 4;
    pub(super) const MESSAGE_LATER: u64 = 5;
    pub(super) const UPDATE_LATER: u64 = 6;
    pub(super) const UPDATE: u64 = 7;
    pub(super) const AUTOCOMPLETE: u64 = 8;
    pub(super) const MODAL: u64 = 9;
}

pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    Router::new()
        .route("/interactions/{id}/{token}/callback", post(callback))
        .route("/webhooks/{application}/{token}", post(follow_up))
        .route(
            "/webhooks/{application}/{token}/messages/{message}",
            get(read).patch(change).delete(remove),
        )
}

async fn callback(
    State(core): Core,
    Path((id, token)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    bytes: Bytes,
) -> Answer {
    id.parse::<u64>().map_err(|_| unknown(10_062, "interaction"))?;
    let Sent { mut json, files } = Sent::read(&headers, &bytes).unwrap_or_default();
    let Some(kind) = json["type"].as_u64() else {
        return Err(error(StatusCode::BAD_REQUEST, 50_035, "Invalid Form Body").into());
    };
    lock(&core.rest.uses).acknowledge(&token)?;
    if core.chat.set_acknowledged(&token, true) {
        return Err(answered_twice().into());
    }
    let message =
        act(&core, &token, kind, Sent { json: json["data"].take(), files }).inspect_err(|_| {
            core.chat.set_acknowledged(&token, false);
            lock(&core.rest.uses).reopen(&token);
        })?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let truth = InteractionTruth { at_ms: core.now_ms(), id: id.clone(), kind, body: text };
    lock(&core.log).answered(truth);
    let wants_answer = |pair: &str| matches!(pair, "with_response=true" | "with_response=1");
    if !query.is_some_and(|query| query.to_lowercase().split('&').any(wants_answer)) {
        return Ok(no_content());
    }
    Ok(ok(response(&id, kind, &message)))
}

/// Carries out the first answer to an interaction. Returns its message, or `null`.
fn act(core: &SimulatorCore, token: &str, kind: u64, mut sent: Sent) -> Result<Value, Refusal> {
    let turn = core.chat.turn(token);
    let shown = match (kind, source(core, token)) {
        (answer::MESSAGE, _) => {
            return messages::send(core, place(token), &sent, Some(token), true);
        }
        (answer::UPDATE, Some(source)) => return messages::edit(core, source, &sent, Some(token)),
        (answer::UPDATE_LATER, source) if turn.is_some() || source.is_some() => EntryKind::Deferred,
        // The message of an invented button is not kept, so a new one stands in for it.
        (answer::MESSAGE_LATER | answer::UPDATE_LATER | answer::UPDATE, _) => {
            sent.json = json!({ "flags": flags(&sent.json) | LOADING });
            return messages::send(core, place(token), &sent, Some(token), true);
        }
        (answer::AUTOCOMPLETE, _) => EntryKind::Choices,
        (answer::MODAL, _) => EntryKind::Modal,
        _ => {
            sent.json = json!({ "type": kind, "data": sent.json });
            EntryKind::Other
        }
    };
    if turn.is_some() {
        number_components(&mut sent.json, &mut 0);
        core.chat.answer(shown, sent.json, Some(token));
    }
    Ok(Value::Null)
}

/// The message whose component was used.
fn source(core: &SimulatorCore, token: &str) -> Option<u64> {
    core.chat
        .turn(token)
        .and_then(|turn| turn.source)
        .or_else(|| lock(&core.rest.uses).source(token))
}

/// The answer to a callback ("Interaction Callback Response Object").
fn response(id: &str, kind: u64, message: &Value) -> Value {
    let of = match kind {
        answer::UPDATE | answer::UPDATE_LATER => 3,
        answer::AUTOCOMPLETE => 4,
        _ => 2,
    };
    let mut interaction = json!({ "id": id, "type": of });
    if message.is_null() {
        return json!({ "interaction": interaction, "resource": { "type": kind } });
    }
    let flags = flags(message);
    interaction["response_message_id"] = message["id"].clone();
    interaction["response_message_loading"] = (flags & LOADING != 0).into();
    interaction["response_message_ephemeral"] = (flags & EPHEMERAL != 0).into();
    json!({ "interaction": interaction, "resource": { "type": kind, "message": message } })
}

/// Where an interaction happened. Unknown if the token is not one of the simulator's.
fn place(token: &str) -> (u64, ChannelPlace) {
    match place_of_token(token) {
        Some((channel, 0)) => {
            (channel, direct_recipient(channel).map_or(ChannelPlace::Unknown, ChannelPlace::Direct))
        }
        Some((channel, guild)) => (channel, ChannelPlace::Guild(GuildId(guild))),
        None => (0, ChannelPlace::Unknown),
    }
}

async fn follow_up(
    State(core): Core,
    Path((_, token)): Path<(String, String)>,
    sent: Sent,
) -> Answer {
    lock(&core.rest.uses).check_webhook(&token)?;
    let is_loading = |id: &u64| {
        lock(&core.rest.messages).find(*id).is_some_and(|message| flags(&message) & LOADING != 0)
    };
    // The first follow-up takes the place of a deferred answer.
    match named(&core, &token, "@original").ok().filter(is_loading) {
        Some(id) => messages::edit(&core, id, &sent, Some(&token)).map(ok),
        None => messages::send(&core, place(&token), &sent, Some(&token), false).map(ok),
    }
}

/// The id of a message. `@original` is the first answer, or else the message whose component was used.
fn named(core: &SimulatorCore, token: &str, name: &str) -> Result<u64, Refusal> {
    lock(&core.rest.uses).check_webhook(token)?;
    let original = lock(&core.rest.messages).original(token);
    let id = match name {
        "@original" => original.or_else(|| source(core, token)),
        _ => name.parse().ok(),
    };
    Ok(id.ok_or_else(unknown_message)?)
}

/// The application, the token and the message.
type MessagePath = Path<(String, String, String)>;

async fn read(State(core): Core, Path((_, token, name)): MessagePath) -> Answer {
    let id = named(&core, &token, &name)?;
    Ok(lock(&core.rest.messages).find(id).map_or_else(unknown_message, ok))
}

async fn change(State(core): Core, Path((_, token, name)): MessagePath, sent: Sent) -> Answer {
    messages::edit(&core, named(&core, &token, &name)?, &sent, Some(&token)).map(ok)
}

async fn remove(State(core): Core, Path((_, token, name)): MessagePath) -> Answer {
    Ok(messages::delete(&core, place(&token).0, named(&core, &token, &name)?))
}
