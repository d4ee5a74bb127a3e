//! What was said in the chat, and which answer belongs to which turn of the user.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use serde::Serialize;
use serde_json::{Value, json};
use tokio::{sync::watch, time::Instant};

use crate::world::{HOME, ShardWorld, id_of, owner_id, user};
use apolo_base::model::{UnixMillis, whole_millis};

/// How many entries, turns and warnings are kept: more than a person scrolls back.
const KEPT_MAX: usize = 500;

/// A message that names no turn counts as an answer to the latest one for this long. A restart of the bot takes less.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// The chat's state. No other lock may be taken while it is borrowed.
#[derive(Debug, Default)]
pub(crate) struct Chat(pub(super) watch::Sender<Transcript>);

#[derive(Debug, Default)]
pub(super) struct Transcript {
    /// Grows with each change that the page shows.
    pub revision: u64,
    pub entries: VecDeque<Entry>,
    pub turns: VecDeque<Turn>,
    /// What `apolo dev` says about its processes, with the `buttons` that can be pressed now. Otherwise `null`.
    pub stage: Value,
    /// The buttons that `apolo dev` has yet to act on.
    pub pressed: BTreeSet<String>,
    /// Whether `apolo dev` runs a bot that has not connected yet.
    pub awaits_bot: bool,
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Entry {
    pub revision: u64,
    pub at: u64,
    pub kind: EntryKind,
    /// The id of its turn, and the time since that began.
    pub turn: Option<String>,
    pub after_ms: Option<u64>,
    /// Whether the bot has used the interaction's token. A plain message does not answer an interaction.
    pub is_by_token: bool,
    pub data: Value,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EntryKind {
    /// The user's message.
    Said,
    /// The user's interaction.
    Used,
    Message,
    Edit,
    Delete,
    /// The user has dismissed a private message.
    Dismissed,
    Reaction,
    /// The bot may edit the component's message later.
    Deferred,
    Modal,
    Choices,
    /// An answer of a type that the simulator does not know.
    Other,
    Moderation,
    Note,
}

/// Discord's types of interactions, and a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum TurnKind {
    Message = 0,
    Command = 2,
    Component = 3,
    Autocomplete = 4,
    Modal = 5,
}

/// A message or an interaction of the user.
#[derive(Clone, Debug)]
pub(crate) struct Turn {
    pub(super) id: u64,
    pub(super) kind: TurnKind,
    pub(super) channel: u64,
    pub(super) token: Option<String>,
    pub(super) command: Option<String>,
    /// The message whose component was used.
    pub source: Option<u64>,
    at: Instant,
    is_acknowledged: bool,
}

impl Turn {
    pub(super) fn new(id: u64, kind: TurnKind, channel: u64) -> Self {
        let at = Instant::now();
        Self {
            id,
            kind,
            channel,
            token: None,
            command: None,
            source: None,
            at,
            is_acknowledged: false,
        }
    }

    /// Marks a message as an answer to this interaction. Libraries find their collectors and views by that.
    pub(crate) fn mark(&self, message: &mut Value) {
        let mut about =
            json!({ "id": self.id.to_string(), "type": self.kind as u8, "user": user(owner_id()) });
        if let Some(name) = &self.command {
            about["name"] = name.as_str().into();
            message["interaction"] = about.clone();
        }
        about["authorizing_integration_owners"] = json!({ "0": HOME.to_string() });
        if let Some(source) = self.source
            && self.kind == TurnKind::Component
        {
            about["interacted_message_id"] = source.to_string().into();
        }
        message["interaction_metadata"] = about;
        message["application_id"] = message["author"]["id"].clone();
        message["webhook_id"] = message["author"]["id"].clone();
    }
}

impl Chat {
    /// Adapts a new part of the world to `apolo dev`. Elsewhere, the bot joins the chat's guild at its first use.
    pub(crate) fn prepare(&self, world: &mut ShardWorld) {
        let transcript = self.0.borrow();
        if !transcript.stage.is_null() {
            world.stop_inventing();
        }
        if transcript.awaits_bot {
            world.join_home(UnixMillis::now());
        }
    }

    pub(super) fn begin(&self, turn: Turn, shown: Value) {
        self.0.send_modify(|transcript| {
            match turn.kind {
                TurnKind::Message => transcript.push(EntryKind::Said, shown, Some(&turn)),
                TurnKind::Autocomplete => {}
                _ => transcript.push(EntryKind::Used, shown, Some(&turn)),
            }
            transcript.turns.truncate(KEPT_MAX - 1);
            transcript.turns.push_front(turn);
        });
    }

    /// The interaction with this token, if it comes from the chat.
    pub(crate) fn turn(&self, token: &str) -> Option<Turn> {
        self.0.borrow().turns.iter().find(|turn| turn.token.as_deref() == Some(token)).cloned()
    }

    /// Returns whether the interaction was acknowledged before.
    pub(crate) fn set_acknowledged(&self, token: &str, is: bool) -> bool {
        let mut was = false;
        self.0.send_if_modified(|transcript| {
            let turn =
                transcript.turns.iter_mut().find(|turn| turn.token.as_deref() == Some(token));
            was = turn.is_some_and(|turn| std::mem::replace(&mut turn.is_acknowledged, is));
            false
        });
        was
    }

    /// Records something that the bot has done, with the token of the interaction that it has used.
    pub(crate) fn answer(&self, kind: EntryKind, data: Value, token: Option<&str>) {
        let replied_to = id_of(&data["message_reference"]["message_id"]);
        let is_named = |turn: &&Turn| match token {
            Some(_) => turn.token.as_deref() == token,
            None => kind == EntryKind::Message && replied_to == Some(turn.id),
        };
        let is_recent = |turn: &&Turn| {
            turn.kind != TurnKind::Autocomplete && turn.at.elapsed() < ANSWERS_WITHIN
        };
        self.0.send_modify(|transcript| {
            let named = transcript.turns.iter().find(is_named);
            let latest = transcript.turns.iter().find(is_recent);
            // After a press, many bots edit the message with the token of the command that has sent it.
            let has_pressed = |turn: &&Turn| kind == EntryKind::Edit && turn.source == id_of(&data);
            let pressed = named.into_iter().chain(latest).find(has_pressed);
            let turn = pressed.or(named).or(latest).cloned();
            transcript.push(kind, data, turn.as_ref());
            if let Some(entry) = transcript.entries.back_mut() {
                entry.is_by_token =
                    token.is_some() && turn.is_some_and(|turn| turn.token.as_deref() == token);
            }
        });
    }

    /// Records that the bot has changed the guild.
    pub(crate) fn moderated(&self, event: &str, name: &Value) {
        let data = json!({ "event": event, "name": name });
        self.0.send_modify(|transcript| transcript.push(EntryKind::Moderation, data, None));
    }

    /// Tells the author in the chat and in the terminal, unless that was done before.
    pub(crate) fn warn_once(&self, text: String) {
        self.0.send_if_modified(|transcript| {
            let is_new =
                transcript.warnings.len() < KEPT_MAX && !transcript.warnings.contains(&text);
            if is_new {
                transcript.push(EntryKind::Note, json!({ "text": text, "state": "behind" }), None);
                transcript.warnings.push(text);
            }
            is_new
        });
    }

    /// Lets the page read the commands again.
    pub(crate) fn refresh(&self) {
        self.0.send_modify(|transcript| transcript.revision += 1);
    }
}

impl Transcript {
    pub(super) fn push(&mut self, kind: EntryKind, data: Value, turn: Option<&Turn>) {
        if self.entries.len() >= KEPT_MAX {
            self.entries.pop_front();
        }
        self.revision += 1;
        let (turn, after_ms) =
            turn.map(|turn| (turn.id.to_string(), whole_millis(turn.at.elapsed()))).unzip();
        let revision = self.revision;
        let at = UnixMillis::now().0;
        self.entries.push_back(Entry {
            revision,
            at,
            kind,
            turn,
            after_ms,
            is_by_token: false,
            data,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_with_an_older_token_belongs_to_the_press_but_does_not_acknowledge_it() {
        let chat = Chat::default();
        for (id, kind, source) in [(1, TurnKind::Command, None), (2, TurnKind::Component, Some(7))]
        {
            let token = Some(id.to_string());
            chat.begin(Turn { token, source, ..Turn::new(id, kind, 0) }, Value::Null);
        }

        for (message, turn, is_by_token) in [("7", "2", false), ("8", "1", true)] {
            chat.answer(EntryKind::Edit, json!({ "id": message }), Some("1"));

            let entry = chat.0.borrow().entries.back().cloned().unwrap();
            assert_eq!((entry.turn.as_deref(), entry.is_by_token), (Some(turn), is_by_token));
        }
    }
}
