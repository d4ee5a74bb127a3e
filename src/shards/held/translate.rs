//! Decides what a bot's call with a marked token becomes at Discord, and what the bot is told. Pure.
//!
//! The rules are those of Discord's documentation: "Receiving and Responding", "Webhook" and "Message".

use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::interaction::{HeldInteraction, add_interaction};
use apolo_base::config::{HoldNotes, Note};

/// The types of callbacks.
pub(super) const MESSAGE: u64 = 4;
pub(super) const MESSAGE_LATER: u64 = 5;
pub(super) const UPDATE_LATER: u64 = 6;
const UPDATE: u64 = 7;
const MODAL: u64 = 9;
const PREMIUM_REQUIRED: u64 = 10;
const ACTIVITY: u64 = 12;

/// The flags of a message.
pub(super) const EPHEMERAL: u64 = 1 << 6;
const LOADING: u64 = 1 << 7;
const VOICE: u64 = 1 << 13;

/// The flags that an edit takes: no embeds, and components V2.
const EDITABLE: u64 = (1 << 2) | (1 << 15);

/// An error as Discord gives it: the status, the code and the message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct ApiError(pub(super) StatusCode, pub(super) u32, pub(super) &'static str);

pub(super) const UNKNOWN_WEBHOOK: ApiError =
    ApiError(StatusCode::NOT_FOUND, 10_015, "Unknown Webhook");
const UNKNOWN_MESSAGE: ApiError = ApiError(StatusCode::NOT_FOUND, 10_008, "Unknown Message");
const INVALID_FORM: ApiError = ApiError(StatusCode::BAD_REQUEST, 50_035, "Invalid Form Body");
const ANSWERED_TWICE: ApiError =
    ApiError(StatusCode::BAD_REQUEST, 40_060, "Interaction has already been acknowledged.");

/// What a bot does with a token.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum BotCall {
    Callback,
    FollowUp,
    /// Reads, edits or deletes a message.
    Message(Method, MessageName),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum MessageName {
    /// `@original`.
    Original,
    Id(u64),
}

/// What a node knows about a held command that it has written to a process.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) held: HeldInteraction,
    original: Original,
    /// The id that the bot was told for its deferred answer. A poll ends up in another message.
    deferred: Option<u64>,
    /// Whether the note has yet to say how the command has ended. A deferral does not show that, because the bot may send
    /// its answer past this node, where the marked token does not work.
    is_note_open: bool,
}

/// What the bot means by `@original`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Original {
    /// It has not answered yet.
    Unanswered,
    /// Nothing, as after a modal.
    Missing,
    /// The message with the component.
    Source,
    Message(u64),
    /// A message of apolo's that stands for a deferred answer.
    Placeholder {
        id: u64,
        is_private: bool,
    },
}

/// What a call becomes.
#[derive(Debug)]
pub(super) struct Translation {
    /// The request to the interaction's webhook. Without a name, it is a follow-up.
    pub(super) request: Option<(Method, Option<MessageName>, Value)>,
    /// Whether the request has the bot's message, and so its files.
    pub(super) has_files: bool,
    effect: Effect,
    /// An edit of the note, for the time in which a shared limit holds the request back. It is only the second choice,
    /// because the user may have dismissed the note, and nothing shows that.
    pub(super) instead: Option<Box<Self>>,
}

/// A change that a message of apolo's needs after a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Cleanup {
    Edit(u64, Note),
    Delete(u64),
}

/// What `@original` is after a request has succeeded.
#[derive(Clone, Copy, Debug)]
enum Effect {
    Keeps,
    Becomes(Original),
    /// The message that Discord returns.
    Answers,
    Defers {
        is_private: bool,
    },
}

impl Translation {
    /// The message that the request reads, edits or deletes.
    pub(super) fn message(&self) -> Option<MessageName> {
        self.request.as_ref().and_then(|(_, name, _)| *name)
    }

    fn or_else(self, instead: Self) -> Self {
        Self { instead: Some(Box::new(instead)), ..self }
    }
}

impl Record {
    pub(super) const fn new(held: HeldInteraction) -> Self {
        Self { held, original: Original::Unanswered, deferred: None, is_note_open: true }
    }

    pub(super) fn is_answered(&self) -> bool {
        self.original != Original::Unanswered
    }

    pub(super) const fn is_note_open(&self) -> bool {
        self.is_note_open
    }

    const fn public_placeholder(&self) -> Option<u64> {
        let Original::Placeholder { id, is_private: false } = self.original else { return None };
        Some(id)
    }

    /// The public placeholder that this follow-up would fill with a private text, as it does at Discord, or would delete.
    /// The bot may have filled it in a way that this record does not show. So read it first, and pass it to
    /// [`Self::inspect`].
    pub(super) fn endangered_by(&self, call: &BotCall, json: &Value) -> Option<u64> {
        let may_harm = *call == BotCall::FollowUp && (is_private(json) || !fits_an_edit(json));
        if may_harm { self.public_placeholder() } else { None }
    }

    /// Takes the placeholder as Discord has it, or `null` if it could not be read.
    pub(super) fn inspect(&mut self, id: u64, message: &Value) {
        if id_of(message) != Some(id) || !message["edited_timestamp"].is_null() {
            self.original = Original::Message(id);
        }
    }

    /// Translates a call with this JSON object.
    pub(super) fn translate(
        &self,
        call: &BotCall,
        json: Value,
        notes: &HoldNotes,
    ) -> Result<Translation, ApiError> {
        match (call, self.original) {
            (BotCall::Callback, Original::Unanswered) => self.callback(json, notes),
            (BotCall::Callback, _) => Err(ANSWERED_TWICE),
            (_, Original::Unanswered) => Err(UNKNOWN_WEBHOOK),
            (BotCall::FollowUp, Original::Placeholder { id, is_private }) => {
                Ok(fill(id, is_private, json))
            }
            (BotCall::FollowUp, _) => Ok(follow_up(json, Effect::Keeps)),
            (BotCall::Message(method, name), _) => self.message(method, *name, json),
        }
    }

    /// Learns that a translation has succeeded, and makes its `message` look as the bot expects it. Returns what must become
    /// of apolo's own messages.
    pub(super) fn succeeded(
        &mut self,
        translation: &Translation,
        message: &mut Value,
    ) -> Vec<Cleanup> {
        let before = self.original;
        let id = id_of(message);
        self.original = match (translation.effect, id) {
            (Effect::Keeps, _) => self.original,
            (Effect::Becomes(original), _) => original,
            (Effect::Answers, Some(id)) => Original::Message(id),
            (Effect::Defers { is_private }, Some(id)) => Original::Placeholder { id, is_private },
            (_, None) => Original::Missing,
        };
        if id.is_some() && id == self.placeholder() {
            self.deferred = id;
            let flags = flags(message) | LOADING;
            message["content"] = "".into();
            message["flags"] = flags.into();
        }
        add_interaction(message);
        if self.placeholder().is_some() {
            return Vec::new();
        }
        let mut cleanups = Vec::from_iter(self.close_note(translation));
        if let Original::Placeholder { id, is_private } = before
            && id != self.held.note
            && translation.message() != Some(MessageName::Id(id))
        {
            let done = Cleanup::Edit(id, Note::Done);
            cleanups.push(if is_private { done } else { Cleanup::Delete(id) });
        }
        cleanups
    }

    /// Returns the note's last edit, if this call shows how the command has ended, and has not replaced the note.
    fn close_note(&mut self, translation: &Translation) -> Option<Cleanup> {
        let text = match &translation.request {
            Some((method, ..)) if *method != Method::GET => Note::Done,
            None if self.original == Original::Missing => Note::Retry,
            _ => return None,
        };
        let was_open = std::mem::take(&mut self.is_note_open);
        let is_replaced = translation.message() == Some(MessageName::Id(self.held.note));
        (was_open && !is_replaced).then_some(Cleanup::Edit(self.held.note, text))
    }

    /// The body of the answer to a callback of this type ("Interaction Callback Response Object").
    pub(super) fn callback_response(&self, kind: u64, message: Value) -> Value {
        let interaction = &self.held.interaction;
        let mut about = json!({ "id": interaction.id.to_string(), "type": interaction.kind() });
        let mut resource = json!({ "type": kind });
        if message.is_object() && self.original != Original::Missing {
            about["response_message_id"] = message["id"].clone();
            about["response_message_loading"] = (flags(&message) & LOADING != 0).into();
            about["response_message_ephemeral"] = is_private(&message).into();
            resource["message"] = message;
        }
        json!({ "interaction": about, "resource": resource })
    }

    const fn placeholder(&self) -> Option<u64> {
        let Original::Placeholder { id, .. } = self.original else { return None };
        Some(id)
    }

    fn callback(&self, mut json: Value, notes: &HoldNotes) -> Result<Translation, ApiError> {
        let mut data =
            Some(json["data"].take()).filter(Value::is_object).unwrap_or_else(|| json!({}));
        let note = self.held.note;
        let is_component = self.held.interaction.is_component;
        let is_private = is_private(&data);
        if is_private {
            data["flags"] = flags(&data).into();
        }
        let thinking =
            |flags: u64| json!({ "content": notes.text(Note::Thinking), "flags": flags });
        let defers = Effect::Defers { is_private };
        let without_files = |translation| Translation { has_files: false, ..translation };
        Ok(match json["type"].as_u64().unwrap_or_default() {
            MESSAGE if is_private && data["tts"] != true && fits_an_edit(&data) => {
                follow_up(data.clone(), Effect::Answers).or_else(replace(note, data))
            }
            MESSAGE => follow_up(data, Effect::Answers),
            MESSAGE_LATER if is_private => without_files(follow_up(thinking(EPHEMERAL), defers))
                .or_else(without_files(edit(MessageName::Id(note), thinking(0), defers))),
            MESSAGE_LATER => without_files(follow_up(thinking(0), defers)),
            UPDATE_LATER if is_component => no_request(Original::Source),
            UPDATE if is_component => {
                edit(MessageName::Original, data, Effect::Becomes(Original::Source))
            }
            // The bot gets success, as for a modal that the user has dismissed. An error would crash many bots.
            MODAL | PREMIUM_REQUIRED | ACTIVITY => no_request(Original::Missing),
            _ => return Err(INVALID_FORM),
        })
    }

    fn message(
        &self,
        method: &Method,
        name: MessageName,
        json: Value,
    ) -> Result<Translation, ApiError> {
        let name = match (name, self.original) {
            (MessageName::Id(id), _) if Some(id) != self.deferred => name,
            (_, Original::Source) => name,
            (_, Original::Message(id) | Original::Placeholder { id, .. }) => MessageName::Id(id),
            (_, Original::Unanswered | Original::Missing) => return Err(UNKNOWN_MESSAGE),
        };
        let mut effect = Effect::Keeps;
        if let Original::Placeholder { id, is_private } = self.original
            && name == MessageName::Id(id)
        {
            if *method == Method::PATCH {
                return Ok(fill(id, is_private, json));
            } else if *method == Method::DELETE {
                effect = Effect::Becomes(Original::Message(id));
            }
        }
        let has_files = *method == Method::PATCH;
        let json = if has_files { json } else { Value::Null };
        let request = Some((method.clone(), Some(name), json));
        Ok(Translation { request, has_files, effect, instead: None })
    }
}

/// The id of a message.
pub(super) fn id_of(message: &Value) -> Option<u64> {
    message["id"].as_str()?.parse().ok()
}

/// Puts the first message after a deferral in the place of its placeholder.
fn fill(placeholder: u64, is_private: bool, mut json: Value) -> Translation {
    if fits_an_edit(&json) {
        return replace(placeholder, json);
    }
    json["flags"] = ((flags(&json) & !EPHEMERAL) | if is_private { EPHEMERAL } else { 0 }).into();
    follow_up(json, Effect::Answers)
}

/// Replaces a message of apolo's, of whose text nothing may stay.
fn replace(message: u64, mut json: Value) -> Translation {
    json["content"] = json["content"].take();
    edit(MessageName::Id(message), json, Effect::Becomes(Original::Message(message)))
}

fn edit(name: MessageName, mut json: Value, effect: Effect) -> Translation {
    if !json["flags"].is_null() {
        json["flags"] = (flags(&json) & EDITABLE).into();
    }
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|key, _| key != "tts" && key != "poll");
    }
    let request = Some((Method::PATCH, Some(name), json));
    Translation { request, has_files: true, effect, instead: None }
}

const fn follow_up(json: Value, effect: Effect) -> Translation {
    Translation {
        request: Some((Method::POST, None, json)),
        has_files: true,
        effect,
        instead: None,
    }
}

const fn no_request(original: Original) -> Translation {
    Translation {
        request: None,
        has_files: false,
        effect: Effect::Becomes(original),
        instead: None,
    }
}

fn fits_an_edit(json: &Value) -> bool {
    json["poll"].is_null() && flags(json) & VOICE == 0
}

fn is_private(json: &Value) -> bool {
    flags(json) & EPHEMERAL != 0
}

/// Forms have their flags as text. Flags that can't be read count as private.
fn flags(json: &Value) -> u64 {
    match &json["flags"] {
        Value::Null => 0,
        Value::String(digits) => digits.parse().unwrap_or(EPHEMERAL),
        number => number.as_u64().unwrap_or(EPHEMERAL),
    }
}
