//! A Discord that knows the rules of interactions, and fails on request.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Request, Response};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::held::{HeldCommands, body, json::write_value};
use apolo_base::config::HoldNotes;
use apolo_discord::gateway::DiscordClock;

/// The public message with the button.
pub(super) const SOURCE: u64 = 1;

/// How long each answer takes.
const LATENCY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub(crate) struct FakeDiscord(Arc<Mutex<FakeWorld>>);

#[derive(Debug, Default)]
pub(crate) struct FakeWorld {
    pub(crate) messages: BTreeMap<u64, Value>,
    /// What `@original` is for each acknowledged token.
    originals: BTreeMap<String, u64>,
    /// What happens to the next requests.
    pub(crate) faults: VecDeque<Fault>,
    pub(crate) requests: usize,
    /// Each content that a public message has ever had.
    pub(crate) published: Vec<Value>,
    /// Whether messages don't show that they were edited.
    pub(crate) hides_edits: bool,
    /// When the follow-ups came. If this is set, they all have the limits of one channel.
    pub(crate) follow_ups: Option<Vec<Instant>>,
    pub(crate) shared_429s: usize,
    made: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fault {
    None,
    /// The request gets this status, and has no effect.
    Refused(u16),
    /// The request takes effect, and its answer is lost.
    Lost,
    /// The request gets a 429 with the scope `shared`, and a wait of so many seconds.
    Shared(u64),
}

impl FakeDiscord {
    /// A node that holds commands for a minute, and talks to this Discord.
    pub(crate) fn node(&self) -> HeldCommands {
        let this = self.clone();
        let send = move |request: Request<Bytes>| this.clone().serve(request).boxed();
        let within = Duration::from_secs(60);
        let clock = DiscordClock::default();
        HeldCommands::new(within, HoldNotes::default(), clock, Box::new(send))
    }

    pub(crate) fn world(&self) -> MutexGuard<'_, FakeWorld> {
        self.0.lock().unwrap()
    }

    /// The beginning of each message's content, in order. That of a private one is in brackets.
    pub(crate) fn shown(&self) -> Vec<String> {
        let shown = |message: &Value| {
            let content = message["content"].as_str().unwrap_or_default();
            let start = content.split(['.', ',']).next().unwrap();
            if is_private(message) { format!("({start})") } else { start.to_owned() }
        };
        self.world().messages.values().map(shown).collect()
    }

    pub(super) async fn serve(self, request: Request<Bytes>) -> Response<Bytes> {
        let (head, bytes) = request.into_parts();
        let content_type =
            head.headers.get("content-type").map_or("", |kind| kind.to_str().unwrap());
        let (mut json, files) = body::read(content_type, bytes).await.unwrap();
        json["files"] = files
            .iter()
            .map(|file| String::from_utf8_lossy(&file.1[..file.1.len().min(9)]).into_owned())
            .collect();
        let segments: Vec<_> = head.uri.path().split('/').skip(3).collect();
        let (status, answer) = self.world().take(head.method.as_str(), &segments, &json);
        tokio::time::sleep(LATENCY).await;
        let body = if answer.is_null() { String::new() } else { write_value(&answer) };
        let mut response = Response::builder().status(status).header("x-ratelimit-limit", "5");
        if answer["retry_after"].is_number() {
            response = response.header("x-ratelimit-scope", "shared");
        }
        response.body(Bytes::from(body)).unwrap()
    }
}

impl FakeWorld {
    /// Edits a message. `None` if there is none.
    pub(super) fn edit(&mut self, id: u64, json: &Value) -> Option<Value> {
        assert!(json["tts"].is_null(), "an edit can't have this: {json}");
        let message = self.messages.get_mut(&id)?;
        for key in
            ["content", "components", "files"].into_iter().filter(|key| json.get(*key).is_some())
        {
            message[key] = json[key].clone();
        }
        if !self.hides_edits {
            message["edited_timestamp"] = "now".into();
        }
        if !is_private(message) {
            self.published.push(message["content"].clone());
        }
        Some(message.clone())
    }

    fn take(&mut self, method: &str, segments: &[&str], json: &Value) -> (u16, Value) {
        self.requests += 1;
        let fault = self.faults.pop_front().unwrap_or(Fault::None);
        if let Fault::Refused(status) = fault {
            return (status, json!({ "code": 0 }));
        }
        let wait = match fault {
            Fault::Shared(seconds) => Some(Duration::from_secs(seconds)),
            _ if (method, segments[0]) == ("POST", "webhooks") => self.count_follow_up(),
            _ => None,
        };
        if let Some(wait) = wait {
            self.shared_429s += 1;
            return (429, json!({ "retry_after": wait.as_secs_f64() }));
        }
        let answer = self.act(method, segments, json);
        match answer {
            _ if fault == Fault::Lost => (502, json!({ "code": 0 })),
            Some(answer) => (if answer.is_null() { 204 } else { 200 }, answer),
            None => (404, json!({ "code": 10_008 })),
        }
    }

    /// Returns the wait if a limit is used up.
    fn count_follow_up(&mut self) -> Option<Duration> {
        let times = self.follow_ups.as_mut()?;
        let now = Instant::now();
        let waits = [(5, 2), (30, 60)].into_iter().filter_map(|(size, seconds)| {
            Some(*times.iter().nth_back(size - 1)? + Duration::from_secs(seconds) - now)
        });
        let wait = waits.max().filter(|wait| !wait.is_zero());
        if wait.is_none() {
            times.push(now);
        }
        wait
    }

    /// How many interactions are acknowledged.
    pub(super) fn acknowledged(&self) -> usize {
        self.originals.len()
    }

    fn act(&mut self, method: &str, segments: &[&str], json: &Value) -> Option<Value> {
        let token = segments[2];
        assert!(token.starts_with("real-"), "Discord has got the token {token}");
        if segments[0] == "interactions" {
            if self.originals.contains_key(token) {
                return None;
            }
            let message = if json["type"] == 4 {
                self.create(&json["data"])
            } else {
                self.messages
                    .entry(SOURCE)
                    .or_insert_with(|| json!({ "id": "1", "content": "menu" }))
                    .clone()
            };
            self.originals.insert(token.to_owned(), message["id"].as_str()?.parse().ok()?);
            return Some(json!({ "resource": { "message": message } }));
        }
        let original = *self.originals.get(token)?;
        let Some(name) = segments.get(4) else { return Some(self.create(json)) };
        let id = name.parse().unwrap_or(original);
        match method {
            "PATCH" => self.edit(id, json),
            "DELETE" => self.messages.remove(&id).map(|_| Value::Null),
            _ => self.messages.get(&id).cloned(),
        }
    }

    fn create(&mut self, json: &Value) -> Value {
        self.made += 1;
        let id = SOURCE + self.made;
        let mut message = json.clone();
        message["id"] = id.to_string().into();
        message["interaction_metadata"] = json!({ "id": "7", "type": 2, "user": { "id": "9" } });
        if !is_private(&message) {
            self.published.push(message["content"].clone());
        }
        self.messages.insert(id, message.clone());
        message
    }
}

fn is_private(message: &Value) -> bool {
    message["flags"].as_u64().unwrap_or(0) & 64 != 0
}
