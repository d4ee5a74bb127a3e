//! The requests that apolo sends on its own: acknowledgements, notices, and edits of notes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use serde_json::{Value, json};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, timeout, timeout_at},
};

use super::{
    COMMAND_BYTES_MIN, HELD_BEFORE, HeldCommands, HoldOutcome, body,
    interaction::{HeldInteraction, Interaction},
    limits::{REPEATED_FOR, is_shared_limit, repeat, too_many_requests},
    translate::{EPHEMERAL, MESSAGE, UPDATE_LATER, id_of},
};
use apolo_base::config::Note;
use apolo_base::log::debug;
use apolo_base::model::Unpoisoned as _;

/// How long Discord may take to answer. After that, it is in doubt what it has done.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// How long apolo sends nothing of its own after an answer that counts towards a ban.
const PAUSE_AFTER_INVALID: Duration = Duration::from_secs(10);

/// The time in a note is this much after the deadline. It is rounded down, and the command has to reach the bot.
const TIME_MARGIN: Duration = Duration::from_secs(2);

/// The owner's link to the task that looks after a note.
#[derive(Debug)]
pub(super) struct NoteTask {
    /// Brings the payload with the marked token, or closes if the acknowledgement fails.
    pub(super) marked: oneshot::Receiver<Arc<String>>,
    /// Says that a process may have the command. If this is dropped instead, the note says that it did not run.
    pub(super) passed_on: Option<oneshot::Sender<()>>,
}

impl HeldCommands {
    /// Acknowledges an interaction that has arrived at `at`. `None` if there is no room for it.
    pub(super) fn keep(
        &self,
        interaction: Interaction,
        raw: Arc<String>,
        at: Instant,
    ) -> Option<NoteTask> {
        let this = self.clone();
        let room = self.take_room(raw.len())?;
        let (send_marked, marked) = oneshot::channel();
        let (passed_on, is_passed_on) = oneshot::channel::<()>();
        self.0.tasks.spawn(async move {
            let _room = room;
            let Some(note) = this.acknowledge(&interaction, at).await else {
                return this.count(HoldOutcome::Failed);
            };
            let held = HeldInteraction { interaction, note, within: this.0.within };
            drop(send_marked.send(Arc::new(held.mark(&raw))));
            drop(raw);
            if this.while_waiting(is_passed_on).await.is_err() {
                this.give_up(held, HoldOutcome::Expired, Note::Expired);
            }
        });
        Some(NoteTask { marked, passed_on: Some(passed_on) })
    }

    /// Tells a user that this interaction will not run, because an earlier one waits.
    pub(super) fn refuse(&self, interaction: Interaction, at: Instant) {
        let (this, Some(room)) = (self.clone(), self.take_room(0)) else { return };
        self.0.tasks.spawn(async move {
            let _room = room;
            let data = json!({ "content": this.0.notes.text(Note::Busy), "flags": EPHEMERAL });
            let told =
                this.callback(&interaction, &json!({ "type": MESSAGE, "data": data }), at).await;
            let is_told = told.is_some_and(|answer| answer.status().is_success());
            this.count(if is_told { HoldOutcome::Refused } else { HoldOutcome::Failed });
        });
    }

    /// Tells the user that a command did not run.
    pub(super) fn give_up(&self, held: HeldInteraction, outcome: HoldOutcome, note: Note) {
        self.count(outcome);
        let this = self.clone();
        self.0.tasks.spawn(async move { this.edit(&held.interaction, held.note, note).await });
    }

    /// Replaces the text of one of apolo's own messages. The old text may ask the user to try again, so a failed edit is
    /// repeated.
    pub(super) async fn edit(&self, interaction: &Interaction, message: u64, note: Note) {
        repeat(|| self.edit_once(interaction, message, note)).await;
    }

    pub(super) async fn edit_once(
        &self,
        interaction: &Interaction,
        message: u64,
        note: Note,
    ) -> Response<Bytes> {
        let _turn = self.0.edits.acquire().await;
        let path = format!("{}/messages/{message}", webhook(interaction));
        let json = json!({ "content": self.0.notes.text(note) });
        self.ask(body::request(Method::PATCH, &path, &json, &[])).await
    }

    /// Deletes a public placeholder. A note is never deleted, because that stops the collectors of discord.js.
    pub(super) async fn delete(&self, interaction: &Interaction, message: u64) {
        let path = format!("{}/messages/{message}", webhook(interaction));
        repeat(|| self.ask(body::request(Method::DELETE, &path, &Value::Null, &[]))).await;
    }

    /// The age of an interaction that has arrived at `at`. It may have been late by then.
    pub(super) fn age(&self, interaction: &Interaction, at: Instant, now: Instant) -> Duration {
        self.0.clock.age(interaction.id, now).max(now.saturating_duration_since(at))
    }

    fn take_room(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes.max(COMMAND_BYTES_MIN)).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.0.room).try_acquire_many_owned(bytes);
        room.inspect_err(|_| self.count(HoldOutcome::Failed)).ok()
    }

    /// Returns the id of the note.
    async fn acknowledge(&self, interaction: &Interaction, at: Instant) -> Option<u64> {
        let left = (at + self.0.within + TIME_MARGIN).saturating_duration_since(Instant::now());
        // Each user sees this in their own time zone.
        let time = format!("<t:{}:T>", self.0.clock.now().plus(left).0 / 1_000);
        let text = self.0.notes.text(Note::Waiting).replace("{time}", &time);
        let note = json!({ "content": text, "flags": EPHEMERAL });
        if !interaction.is_component {
            let answer =
                self.callback(interaction, &json!({ "type": MESSAGE, "data": note }), at).await?;
            return id_of(&accepted(&answer)?["resource"]["message"]);
        }
        // The acknowledgement of a click shows nothing. If no note can follow, Discord's own failure tells the user more.
        let limit = self.0.channels.of(interaction.channel, Instant::now());
        let _place = limit.admit_note(Instant::now())?;
        // Only after this type can the bot still update the message with the component.
        let answer = self.callback(interaction, &json!({ "type": UPDATE_LATER }), at).await?;
        // After a server error, the click may be acknowledged. Discord takes the note only if it is.
        if answer.status().is_client_error() {
            return None;
        }
        let path = format!("{}?wait=true", webhook(interaction));
        let post = || self.ask(body::request(Method::POST, &path, &note, &[]));
        let deadline = Instant::now() + REPEATED_FOR;
        id_of(&accepted(&repeat(|| limit.send(deadline, post)).await)?)
    }

    /// `None` if it is too late.
    async fn callback(
        &self,
        interaction: &Interaction,
        json: &Value,
        at: Instant,
    ) -> Option<Response<Bytes>> {
        let _turn = timeout_at(at + HELD_BEFORE, self.0.acknowledgements.acquire()).await.ok()?;
        if self.age(interaction, at, Instant::now()) >= HELD_BEFORE {
            return None;
        }
        let Interaction { id, token, .. } = interaction;
        let path = format!("interactions/{id}/{token}/callback?with_response=true");
        Some(self.ask(body::request(Method::POST, &path, json, &[])).await)
    }

    /// Sends a request once. The answer is apolo's own 429 if the request would risk a ban, and a 504 if Discord is silent.
    pub(super) async fn ask(&self, request: Request<Bytes>) -> Response<Bytes> {
        let invalid_at = *self.0.invalid_at.lock().unpoisoned();
        let pause = invalid_at
            .map_or(Duration::ZERO, |at| PAUSE_AFTER_INVALID.saturating_sub(at.elapsed()));
        if !pause.is_zero() {
            return too_many_requests("user", pause);
        }
        let Ok(answer) = timeout(ANSWER_WITHIN, (self.0.discord)(request)).await else {
            let mut silence = Response::default();
            *silence.status_mut() = StatusCode::GATEWAY_TIMEOUT;
            return silence;
        };
        let status = answer.status();
        if status.is_success() {
            return answer;
        }
        debug!(status = status.as_u16(), "Discord has refused a request about a held command");
        let invalid =
            [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::TOO_MANY_REQUESTS];
        if invalid.contains(&status) && !is_shared_limit(&answer) {
            *self.0.invalid_at.lock().unpoisoned() = Some(Instant::now());
        }
        answer
    }
}

/// The body of a successful answer.
fn accepted(answer: &Response<Bytes>) -> Option<Value> {
    answer.status().is_success().then(|| serde_json::from_slice(answer.body()).unwrap_or_default())
}

/// The path of an interaction's webhook.
pub(super) fn webhook(Interaction { application, token, .. }: &Interaction) -> String {
    format!("webhooks/{application}/{token}")
}
