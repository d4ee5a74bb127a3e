//! Answers a bot's requests that have a marked token, with the record of their command.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use reqwest::Body;
use serde_json::{Value, json};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    HeldCommands, HoldOutcome, UPLOAD_BYTES_MAX,
    body::{self, Upload},
    interaction::{HeldInteraction, Interaction, note_of},
    json::{read_object, write_value},
    limits::{HELD_BACK_MAX, is_shared_limit, repeat},
    notes::webhook,
    translate::{
        ApiError, BotCall, Cleanup, MESSAGE_LATER, MessageName, Record, Translation,
        UNKNOWN_WEBHOOK, UPDATE_LATER,
    },
};
use apolo_base::config::Note;
use apolo_base::model::Unpoisoned as _;

/// After this time without an answer, or with only a deferral, the note says that the command may have run.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// How long after its last call a handler may still edit the clicked message, which it can also do without the token.
pub(super) const EDITS_WITHIN: Duration = Duration::from_secs(1);

/// The same after a deferral. Some handlers send nothing else.
pub(super) const DEFERRED_EDITS_WITHIN: Duration = Duration::from_secs(3);

/// How long a token works.
const TOKEN_LIFE: Duration = Duration::from_mins(15);

/// The most records of a node. Each has about a kilobyte. Without its record, a command's token stops working.
const RECORDS_MAX: usize = 8_192;

/// A request that may be larger than this waits for its turn before it is read.
const SMALL_BYTES_MAX: usize = 64 * 1024;

const TOO_LARGE: ApiError =
    ApiError(StatusCode::PAYLOAD_TOO_LARGE, 40_005, "Request entity too large");
const MALFORMED: ApiError =
    ApiError(StatusCode::BAD_REQUEST, 50_109, "The request body contains invalid JSON.");

pub(super) struct SharedRecord {
    marked_token: String,
    /// Cancelled when a callback arrives.
    called_back: CancellationToken,
    /// Locked for a whole request, so that a token has one at a time.
    progress: Mutex<AnswerProgress>,
}

struct AnswerProgress {
    record: Record,
    /// Whether an edit of the note has failed in a way that leaves open what Discord has done.
    is_in_doubt: bool,
    is_counted: bool,
    /// When the handler counts as finished, unless it calls again.
    finished_at: Option<Instant>,
}

/// A request of the bot.
struct BotRequest {
    call: BotCall,
    json: Value,
    files: Vec<Upload>,
    /// Whether a callback has asked for a body in its answer.
    with_response: bool,
}

impl HeldCommands {
    /// Answers a request whose path has a marked token. `segments` is that path below the API's root. A node that holds
    /// no commands has no record, and forwards nothing either.
    pub async fn answer(
        held: Option<&Self>,
        head: &Parts,
        segments: &[&str],
        mut body: Body,
    ) -> Response<Bytes> {
        let answer = match held {
            Some(held) => held.try_answer(head, segments, &mut body).await,
            None => Err(UNKNOWN_WEBHOOK),
        };
        // A client that still writes would see a broken pipe instead of the refusal.
        while answer.is_err() && body.frame().await.is_some_and(|result| result.is_ok()) {}
        answer.unwrap_or_else(refusal)
    }

    /// Begins the record of a command that is written now. The result is cancelled when its callback arrives.
    pub(super) fn begin_record(&self, held: HeldInteraction) -> CancellationToken {
        let note = held.note;
        let marked_token = held.marked_token();
        let called_back = CancellationToken::new();
        let progress = AnswerProgress {
            record: Record::new(held),
            is_in_doubt: false,
            is_counted: false,
            finished_at: None,
        };
        let progress = Mutex::new(progress);
        let shared = SharedRecord { marked_token, called_back: called_back.clone(), progress };
        let mut records = self.0.records.lock().unpoisoned();
        if records.len() >= RECORDS_MAX {
            records.pop_first();
        }
        records.insert(note, Arc::new(shared));
        let this = self.clone();
        tokio::spawn(async move {
            sleep(ANSWER_WITHIN).await;
            this.report_silence(this.record(note)?).await;
            sleep(TOKEN_LIFE).await;
            this.0.records.lock().unpoisoned().remove(&note).map(drop)
        });
        called_back
    }

    /// Whether the handler of the command with this note has answered, and seems to have finished.
    pub(super) fn has_finished(&self, note: u64, now: Instant) -> bool {
        let finished_at =
            self.record(note).and_then(|record| record.progress.try_lock().ok()?.finished_at);
        finished_at.is_some_and(|at| now >= at)
    }

    fn record(&self, note: u64) -> Option<Arc<SharedRecord>> {
        self.0.records.lock().unpoisoned().get(&note).cloned()
    }

    async fn report_silence(&self, shared: Arc<SharedRecord>) {
        if !std::mem::replace(&mut shared.progress.lock().await.is_counted, true) {
            self.count(HoldOutcome::Unanswered);
        }
        repeat(|| self.tell_silence(&shared)).await;
    }

    /// Keeps the record locked, so that this edit can't overwrite a late answer.
    async fn tell_silence(&self, shared: &SharedRecord) -> Response<Bytes> {
        let progress = shared.progress.lock().await;
        // In doubt, the note may be the answer by now.
        if progress.is_in_doubt || !progress.record.is_note_open() {
            return Response::default();
        }
        let held = &progress.record.held;
        self.edit_once(&held.interaction, held.note, Note::Unanswered).await
    }

    async fn try_answer(
        &self,
        head: &Parts,
        segments: &[&str],
        body: &mut Body,
    ) -> Result<Response<Bytes>, ApiError> {
        // 1. Find the record.
        let (token, call) = call_of(&head.method, segments).ok_or(UNKNOWN_WEBHOOK)?;
        let shared = note_of(token).and_then(|note| self.record(note));
        let shared = shared.filter(|record| record.marked_token == token).ok_or(UNKNOWN_WEBHOOK)?;
        if call == BotCall::Callback {
            shared.called_back.cancel();
        }
        // 2. Read the body.
        let text =
            |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let length = text("content-length");
        let content_type = text("content-type");
        let is_chunked = head.headers.contains_key(header::TRANSFER_ENCODING);
        let length = length.parse().unwrap_or(if is_chunked { UPLOAD_BYTES_MAX } else { 0 });
        let turn = match length {
            ..=SMALL_BYTES_MAX => None,
            _ if length > UPLOAD_BYTES_MAX => return Err(TOO_LARGE),
            _ => Arc::clone(&self.0.uploads).acquire_many_owned(length as u32).await.ok(),
        };
        let (json, files) = body::read(content_type, whole(body).await?).await.ok_or(MALFORMED)?;
        let query = head.uri.query().unwrap_or_default().to_ascii_lowercase();
        let with_response =
            query.split('&').any(|pair| matches!(pair, "with_response=true" | "with_response=1"));
        // 3. Translate in a task, so that the record follows Discord even if the client leaves.
        let this = self.clone();
        let request = BotRequest { call, json, files, with_response };
        let task = self.0.tasks.spawn(async move {
            let _turn = turn;
            let mut progress = shared.progress.lock().await;
            this.carry_out(&mut progress, request).await
        });
        task.await.unwrap_or(Err(UNKNOWN_WEBHOOK))
    }

    async fn carry_out(
        &self,
        progress: &mut AnswerProgress,
        BotRequest { call, json, files, with_response }: BotRequest,
    ) -> Result<Response<Bytes>, ApiError> {
        let record = &mut progress.record;
        let kind = json["type"].as_u64().unwrap_or_default();
        let interaction = record.held.interaction.clone();
        // 1. Send what the call becomes.
        if let Some(id) = record.endangered_by(&call, &json) {
            let path = message_path(&interaction, MessageName::Id(id));
            let reading = body::request(Method::GET, &path, &Value::Null, &[]);
            let answer = (self.0.discord)(reading).await;
            record.inspect(id, &json_of(answer.body()));
        }
        let mut translation = record.translate(&call, json, &self.0.notes)?;
        let mut answer = self.send(&interaction, &translation, &files).await;
        if is_shared_limit(&answer)
            && let Some(instead) = translation.instead.take()
        {
            let edited = self.send(&interaction, &instead, &files).await;
            // If the note is gone, the 429 lets the bot's library try again.
            if edited.status() != StatusCode::NOT_FOUND {
                answer = edited;
                translation = *instead;
            }
        }
        if call == BotCall::Callback {
            remove_rate_limits(answer.headers_mut());
        }
        let names_note = translation.message() == Some(MessageName::Id(record.held.note));
        progress.is_in_doubt |= names_note && answer.status().is_server_error();
        if !answer.status().is_success() {
            return Ok(answer);
        }
        // 2. Tidy up, and answer as Discord would have.
        let defers = matches!(kind, MESSAGE_LATER | UPDATE_LATER);
        progress.finished_at =
            Some(Instant::now() + if defers { DEFERRED_EDITS_WITHIN } else { EDITS_WITHIN });
        let mut message = json_of(answer.body());
        for cleanup in record.succeeded(&translation, &mut message) {
            self.0.tasks.spawn(self.clone().clean_up(interaction.clone(), cleanup));
        }
        if record.is_answered() && !std::mem::replace(&mut progress.is_counted, true) {
            self.count(HoldOutcome::Answered);
        }
        if call == BotCall::Callback {
            message =
                if with_response { record.callback_response(kind, message) } else { Value::Null };
        }
        let status = if message.is_null() { StatusCode::NO_CONTENT } else { StatusCode::OK };
        Ok(reply(status, answer.into_parts().0.headers, &message))
    }

    /// Sends the request of a translation, if it has one.
    async fn send(
        &self,
        interaction: &Interaction,
        translation: &Translation,
        files: &[Upload],
    ) -> Response<Bytes> {
        let Some((method, name, json)) = &translation.request else { return Response::default() };
        let files = if translation.has_files { files } else { &[] };
        let send = |path: &str| (self.0.discord)(body::request(method.clone(), path, json, files));
        if let Some(name) = name {
            return send(&message_path(interaction, *name)).await;
        }
        // Discord does not limit callbacks, so the bot should not see a 429 that a short wait avoids.
        let path = format!("{}?wait=true", webhook(interaction));
        let now = Instant::now();
        let limit = self.0.channels.of(interaction.channel, now);
        limit.send(now + HELD_BACK_MAX, || send(&path)).await
    }

    async fn clean_up(self, interaction: Interaction, cleanup: Cleanup) {
        match cleanup {
            Cleanup::Edit(message, note) => self.edit(&interaction, message, note).await,
            Cleanup::Delete(message) => self.delete(&interaction, message).await,
        }
    }
}

fn message_path(interaction: &Interaction, name: MessageName) -> String {
    match name {
        MessageName::Original => format!("{}/messages/@original", webhook(interaction)),
        MessageName::Id(id) => format!("{}/messages/{id}", webhook(interaction)),
    }
}

/// The token of a request, and what it does.
fn call_of<'a>(method: &Method, segments: &[&'a str]) -> Option<(&'a str, BotCall)> {
    let is_post = *method == Method::POST;
    let names_message = [Method::GET, Method::PATCH, Method::DELETE].contains(method);
    match *segments {
        ["interactions", _, token, "callback"] if is_post => Some((token, BotCall::Callback)),
        ["webhooks", _, token] if is_post => Some((token, BotCall::FollowUp)),
        ["webhooks", _, token, "messages", name] if names_message => {
            let name = match name {
                "@original" | "%40original" => MessageName::Original,
                id => MessageName::Id(id.parse().ok()?),
            };
            Some((token, BotCall::Message(method.clone(), name)))
        }
        _ => None,
    }
}

async fn whole(body: &mut Body) -> Result<Bytes, ApiError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame.map_err(|_| MALFORMED)?.into_data().unwrap_or_default());
        if bytes.len() > UPLOAD_BYTES_MAX {
            return Err(TOO_LARGE);
        }
    }
    Ok(bytes.into())
}

fn json_of(body: &Bytes) -> Value {
    read_object(body).unwrap_or_default()
}

/// A library would apply a follow-up's limits to all callbacks.
fn remove_rate_limits(headers: &mut HeaderMap) {
    let names = headers.keys().filter(|name| name.as_str().starts_with("x-ratelimit-"));
    for name in names.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}

fn refusal(ApiError(status, code, message): ApiError) -> Response<Bytes> {
    reply(status, HeaderMap::new(), &json!({ "message": message, "code": code }))
}

/// An answer with this body, or with none for `null`.
fn reply(status: StatusCode, mut headers: HeaderMap, json: &Value) -> Response<Bytes> {
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::CONTENT_TYPE);
    let mut response = Response::new(Bytes::new());
    if !json.is_null() {
        // Some libraries compare the whole value.
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        *response.body_mut() = write_value(json).into();
    }
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}
