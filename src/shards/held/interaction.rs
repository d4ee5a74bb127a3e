//! Reads interactions, and marks their tokens. Pure.

use std::{fmt, time::Duration};

use serde::Deserialize;
use serde_json::{Value, json};

use super::json::{read_object, write_value};

/// A marked token is this, the note's id, how many milliseconds the command may wait, and the real token, with `-`
/// between them. Libraries leave these characters alone.
const MARK: &str = "apolo-held-";

/// Discord's types of interactions, and its type of the command that launches an activity.
const COMMAND: u8 = 2;
const COMPONENT: u8 = 3;
const ENTRY_POINT: u8 = 4;

/// An interaction of a kind that may be held.
#[derive(Clone)]
pub(super) struct Interaction {
    pub(super) id: u64,
    pub(super) application: u64,
    pub(super) user: u64,
    /// 0 if Discord names none.
    pub(super) channel: u64,
    pub(super) is_component: bool,
    /// The message with the component.
    pub(super) source: Option<u64>,
    pub(super) token: String,
}

/// An interaction that apolo has acknowledged. It has its real token.
#[derive(Clone, Debug)]
pub(super) struct HeldInteraction {
    pub(super) interaction: Interaction,
    /// The id of the note.
    pub(super) note: u64,
    /// How long it may wait after its arrival. This is no date, because the nodes' clocks may differ.
    pub(super) within: Duration,
}

#[derive(Deserialize)]
struct Payload {
    d: InteractionData,
}

#[derive(Deserialize)]
struct InteractionData {
    id: String,
    application_id: String,
    #[serde(rename = "type")]
    kind: u8,
    token: String,
    channel_id: Option<String>,
    member: Option<Member>,
    user: Option<Identified>,
    message: Option<Identified>,
    data: CommandData,
}

#[derive(Deserialize)]
struct Member {
    user: Identified,
}

#[derive(Deserialize)]
struct Identified {
    id: String,
}

#[derive(Deserialize)]
struct CommandData {
    #[serde(rename = "type")]
    kind: Option<u8>,
}

impl Interaction {
    /// Reads a whole payload. `None` for autocomplete, a modal's submission, an entry point, and anything unknown.
    pub(super) fn read(raw: &str) -> Option<Self> {
        let Payload { d } = serde_json::from_str(raw).ok()?;
        let is_command = d.kind == COMMAND && d.data.kind != Some(ENTRY_POINT);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let is_usable = !d.token.is_empty() && d.token.bytes().all(is_plain);
        let interaction = Self {
            id: d.id.parse().ok()?,
            application: d.application_id.parse().ok()?,
            user: d.member.map(|member| member.user).or(d.user)?.id.parse().ok()?,
            channel: d.channel_id.and_then(|id| id.parse().ok()).unwrap_or_default(),
            is_component: d.kind == COMPONENT,
            source: d.message.and_then(|message| message.id.parse().ok()),
            token: d.token,
        };
        (is_usable && (is_command || interaction.is_component)).then_some(interaction)
    }

    /// Discord's number for its type.
    pub(super) const fn kind(&self) -> u8 {
        if self.is_component { COMPONENT } else { COMMAND }
    }
}

impl fmt::Debug for Interaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interaction").field("id", &self.id).finish_non_exhaustive()
    }
}

impl HeldInteraction {
    /// Reads a payload that [`Self::mark`] has made.
    pub(super) fn read(raw: &str) -> Option<Self> {
        let mut interaction = Interaction::read(raw)?;
        let marked = std::mem::take(&mut interaction.token);
        let mut parts = marked.strip_prefix(MARK)?.splitn(3, '-');
        let note = parts.next()?.parse().ok()?;
        let within_ms = parts.next()?.parse::<u32>().ok()?;
        interaction.token.push_str(parts.next()?);
        Some(Self { interaction, note, within: Duration::from_millis(within_ms.into()) })
    }

    pub(super) fn marked_token(&self) -> String {
        format!("{MARK}{}-{}-{}", self.note, self.within.as_millis(), self.interaction.token)
    }

    /// The payload with the marked token.
    pub(super) fn mark(&self, raw: &str) -> String {
        let [real, marked] =
            [&self.interaction.token, &self.marked_token()].map(|token| format!("\"{token}\""));
        raw.replace(&real, &marked)
    }
}

/// Whether a path of Discord's API may have a marked token. This is quick, because every request is checked.
pub fn is_marked(path: &str) -> bool {
    let mut segments = path.split('/');
    path.contains(MARK)
        && segments.any(|segment| matches!(segment, "interactions" | "webhooks"))
        && segments.nth(1).is_some_and(|token| token.starts_with(MARK))
}

/// The id of the note that a marked token names.
pub(super) fn note_of(token: &str) -> Option<u64> {
    token.strip_prefix(MARK)?.split('-').next()?.parse().ok()
}

/// The `d` of an interaction, if its message lacks the field `interaction`, and can be given one.
pub fn with_interaction(data: &str) -> Option<String> {
    if !data.contains(r#""interaction_metadata""#) || data.contains(r#""interaction":"#) {
        return None;
    }
    let mut data = read_object(data.as_bytes())?;
    add_interaction(data.get_mut("message")?).then(|| write_value(&data))
}

/// Makes a follow-up look like the first answer to its command. Many bots read `interaction.user` to see who may click.
/// Returns whether the message has changed.
pub(super) fn add_interaction(message: &mut Value) -> bool {
    let about = &message["interaction_metadata"];
    let lacks_it = about["type"] == COMMAND && message["interaction"].is_null();
    if lacks_it {
        let name = about["name"].as_str().unwrap_or_default();
        let added =
            json!({ "id": about["id"], "type": COMMAND, "name": name, "user": about["user"] });
        message["interaction"] = added;
    }
    lacks_it
}
