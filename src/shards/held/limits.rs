//! Keeps the requests about held commands within Discord's limits, and repeats those that fail.
//!
//! All follow-ups in a channel share the limits of its webhooks, reportedly 5 in 2 s and 30 a minute. No header announces
//! these limits. They show only as a 429 with the scope `shared`, which does not count towards a ban.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use http::{Response, StatusCode, header};
use serde_json::{Value, json};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep, sleep_until, timeout_at},
};

use apolo_base::model::Unpoisoned as _;

/// How long a user may be kept waiting for a follow-up that a limit holds back. discord.js gives up after 15 s.
pub(super) const HELD_BACK_MAX: Duration = Duration::from_secs(5);

/// How long apolo repeats a request of its own. The command may have waited as long, and its token works for 15 minutes.
pub(super) const REPEATED_FOR: Duration = Duration::from_mins(5);

/// The pause before the first repeat. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The range in which the wait of a 429 is believed. No token works for longer.
const WAIT_MIN: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_mins(15);

/// How many clicks in one channel wait for their notes. Discord takes about this many in a minute.
const UNSENT_NOTES_MAX: usize = 30;

const SCOPE: &str = "x-ratelimit-scope";
const SHARED: &str = "shared";

/// The channels that have follow-ups on their way, or whose limit is used up.
#[derive(Default)]
pub(super) struct ChannelLimits(Mutex<BTreeMap<u64, Arc<ChannelLimit>>>);

/// What a node knows about the follow-ups in one channel.
pub(super) struct ChannelLimit {
    /// Follow-ups go one at a time, so they keep their order, and only one of them runs into the limit.
    turn: Semaphore,
    unsent_notes: Semaphore,
    paused_until: Mutex<Instant>,
}

impl ChannelLimits {
    pub(super) fn of(&self, channel: u64, now: Instant) -> Arc<ChannelLimit> {
        let mut channels = self.0.lock().unpoisoned();
        channels.retain(|_, limit| Arc::strong_count(limit) > 1 || limit.paused_until() > now);
        let unused = || ChannelLimit {
            turn: Semaphore::new(1),
            unsent_notes: Semaphore::new(UNSENT_NOTES_MAX),
            paused_until: Mutex::new(now),
        };
        Arc::clone(channels.entry(channel).or_insert_with(|| Arc::new(unused())))
    }
}

impl ChannelLimit {
    /// A place for the note of a click. `None` if that note could not be sent soon.
    pub(super) fn admit_note(&self, now: Instant) -> Option<SemaphorePermit<'_>> {
        if self.paused_until() > now + HELD_BACK_MAX {
            return None;
        }
        self.unsent_notes.try_acquire().ok()
    }

    /// Sends a follow-up in its turn, and again after each shared 429. If the limit lasts beyond `deadline`, the answer
    /// is such a 429.
    pub(super) async fn send<F>(&self, deadline: Instant, send: impl Fn() -> F) -> Response<Bytes>
    where
        F: Future<Output = Response<Bytes>>,
    {
        let mut turn = None;
        loop {
            let until = self.paused_until();
            let now = Instant::now();
            if until > deadline.max(now) {
                return too_many_requests(SHARED, until - now);
            }
            if turn.is_none() {
                // At the deadline, it goes on without its turn. The follow-up before it may be a slow upload.
                turn = Some(timeout_at(deadline, self.turn.acquire()).await);
                continue;
            }
            if until > now {
                sleep_until(until).await;
            }
            let answer = send().await;
            if !is_shared_limit(&answer) {
                return answer;
            }
            *self.paused_until.lock().unpoisoned() = Instant::now() + wait_of(&answer);
        }
    }

    fn paused_until(&self) -> Instant {
        *self.paused_until.lock().unpoisoned()
    }
}

/// Repeats a request after a 429 or a server error, for at most [`REPEATED_FOR`]. Returns the last answer.
pub(super) async fn repeat<F>(send: impl Fn() -> F) -> Response<Bytes>
where
    F: Future<Output = Response<Bytes>>,
{
    let deadline = Instant::now() + REPEATED_FOR;
    let mut pause = FIRST_PAUSE;
    loop {
        let answer = send().await;
        let wait = match answer.status() {
            StatusCode::TOO_MANY_REQUESTS => pause.max(wait_of(&answer)),
            status if status.is_server_error() => pause,
            _ => return answer,
        };
        if Instant::now() + wait > deadline {
            return answer;
        }
        sleep(wait).await;
        pause *= 2;
    }
}

pub(super) fn is_shared_limit(answer: &Response<Bytes>) -> bool {
    answer.status() == StatusCode::TOO_MANY_REQUESTS
        && answer.headers().get(SCOPE).is_some_and(|scope| scope == SHARED)
}

/// A 429 in Discord's form, for a request that is not sent.
pub(super) fn too_many_requests(scope: &str, wait: Duration) -> Response<Bytes> {
    let seconds = wait.as_secs_f64();
    let body = json!({
        "message": "You are being rate limited.", "retry_after": seconds, "global": false,
    });
    Response::builder()
        .status(StatusCode::TOO_MANY_REQUESTS)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::RETRY_AFTER, seconds.ceil() as u64)
        // discord.py takes a 429 without this header for a ban.
        .header(header::VIA, "1.1 apolo")
        .header(SCOPE, scope)
        .body(Bytes::from(body.to_string()))
        .expect("the headers are plain text")
}

/// The wait that a 429 names. Its header has only whole seconds.
fn wait_of(answer: &Response<Bytes>) -> Duration {
    let body: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    let in_header = || answer.headers().get(header::RETRY_AFTER)?.to_str().ok()?.parse().ok();
    let seconds = body["retry_after"].as_f64().or_else(in_header);
    let wait = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    wait.unwrap_or(FIRST_PAUSE).clamp(WAIT_MIN, WAIT_MAX)
}
