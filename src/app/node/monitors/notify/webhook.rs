//! Sends messages to a webhook, and keeps the newest ones while it fails. No error shows the URL.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use reqwest::{
    Client, Response, StatusCode,
    header::{CONTENT_TYPE, RETRY_AFTER},
};
use serde_json::Value;
use thiserror::Error;
use tokio::{sync::Notify, time::sleep};
use url::Url;

use apolo_base::config::NotifyUrl;
use apolo_base::log::{info, warn};
use apolo_base::model::{Mention, Unpoisoned as _, escaped};
use apolo_discord::gateway::dial::{cause_on_way_to, client_for};
use apolo_ports::api::WebhookMessage;

/// The time limit of a request, and the pause after one that has failed.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const REPEAT_AFTER: Duration = Duration::from_secs(10);

/// The shortest pause, even if `Retry-After` asks for less.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The longest pause. For a URL without an API version, Discord gives `Retry-After` in milliseconds, which would be hours
/// as seconds. One request a minute harms no limit.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The most that is read of a failure's body, and shown of its `message`. Discord's are one sentence.
const BODY_BYTES_MAX: usize = 16 * 1024;
const EXPLANATION_CHARS_MAX: usize = 200;

/// A shorter part of a URL is no secret, and may be an ordinary word of an explanation.
const SECRET_CHARS_MIN: usize = 9;

/// How many messages wait. Older ones are outdated by the time that sending works again.
const WAITING_MAX: usize = 3;

pub(super) struct Webhook {
    url: Url,
    client: Client,
    mention: Option<Mention>,
}

/// Who has accepted a message. It is never sent again, because it may have arrived.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Receipt {
    Webhook,
    /// The answer is HTML, as for the link to a channel.
    WebPage,
}

/// Why a message was not sent. `explanation` is the `message` of Discord's answer.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub(crate) enum WebhookError {
    #[error("it can't be reached: {0}")]
    Unreached(String),
    #[error("it answers {status}{}", quoted(explanation.as_deref()))]
    Failed { status: StatusCode, explanation: Option<String>, retry_after: Option<Duration> },
    #[error("it has refused a message with 400 Bad Request{}", quoted(explanation.as_deref()))]
    Refused { explanation: Option<String> },
    #[error("it answers {0}, so it was deleted, or its URL is wrong")]
    Gone(StatusCode),
}

/// The messages that wait, and why they do.
#[derive(Default)]
pub(super) struct Outbox {
    waiting: Mutex<VecDeque<WebhookMessage>>,
    failure: Mutex<Option<WebhookError>>,
    pushed: Notify,
}

/// Sends one message that says that it is a test.
pub(crate) async fn send_test(
    url: &NotifyUrl,
    mention: Option<Mention>,
    node: &str,
) -> Result<Receipt, WebhookError> {
    let content =
        format!("apolo: this is a test. {node} can tell you here when the bot has a trouble.");
    Webhook::new(url.expose(), mention).post(WebhookMessage { content, is_silent: false }).await
}

impl Webhook {
    pub(super) fn new(mut url: Url, mention: Option<Mention>) -> Self {
        // Without this, Discord answers before it has stored the message, and reports no failure.
        let others: Vec<_> =
            url.query_pairs().into_owned().filter(|(name, _)| name != "wait").collect();
        url.query_pairs_mut().clear().extend_pairs(others).append_pair("wait", "true");
        let client = client_for(&url).timeout(REQUEST_TIME_MAX).build();
        Self { client: client.expect("the roots were checked when they were read"), url, mention }
    }

    pub(super) async fn post(&self, message: WebhookMessage) -> Result<Receipt, WebhookError> {
        let request = self.client.post(self.url.clone()).json(&message.body(self.mention));
        let answer = request.send().await.map_err(|error| {
            WebhookError::Unreached(cause_on_way_to(&self.url, &error.without_url()))
        })?;
        let header = |name| answer.headers().get(name).and_then(|value| value.to_str().ok());
        let is_html = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
        let seconds = header(RETRY_AFTER).and_then(|text| text.parse().ok());
        let retry_after = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        match answer.status() {
            // The body is not read, so that its failure can't cause a second message.
            status if status.is_success() => {
                Ok(if is_html { Receipt::WebPage } else { Receipt::Webhook })
            }
            StatusCode::BAD_REQUEST => {
                Err(WebhookError::Refused { explanation: self.explanation(answer).await })
            }
            status @ (StatusCode::UNAUTHORIZED | StatusCode::NOT_FOUND) => {
                Err(WebhookError::Gone(status))
            }
            status => {
                let explanation = self.explanation(answer).await;
                Err(WebhookError::Failed { status, explanation, retry_after })
            }
        }
    }

    /// The `message` in the JSON of a failure. Some servers repeat the request's URL there, so its parts are hidden.
    async fn explanation(&self, mut answer: Response) -> Option<String> {
        let mut body = Vec::new();
        while let Some(chunk) = answer.chunk().await.ok()? {
            body.extend_from_slice(&chunk);
            if body.len() > BODY_BYTES_MAX {
                return None;
            }
        }
        let mut text = serde_json::from_slice::<Value>(&body).ok()?["message"].as_str()?.to_owned();
        let url = &self.url;
        let values = url.query()?.split('&').filter_map(|pair| Some(pair.split_once('=')?.1));
        let parts = [url.path()].into_iter().chain(url.path().split('/')).chain(values);
        for secret in parts.filter(|part| part.len() >= SECRET_CHARS_MIN).chain(url.password()) {
            text = text.replace(secret, "<redacted>");
        }
        Some(escaped(&text).chars().take(EXPLANATION_CHARS_MAX).collect())
    }
}

impl WebhookError {
    /// Whether the log has to name only one of the two. `Retry-After` differs in each answer.
    fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Failed { status, .. }, Self::Failed { status: other, .. }) => status == other,
            _ => self == other,
        }
    }

    /// What the owner can do.
    pub(crate) const fn fix(&self) -> &'static str {
        match self {
            Self::Unreached(_) => "check the network, and the host in APOLO_NOTIFY_URL",
            Self::Refused { .. } => {
                "use the webhook of a text channel; for a forum, add ?thread_id= and a post's ID to the URL"
            }
            Self::Failed { .. } => {
                "try again later; if it stays, copy the webhook's URL into APOLO_NOTIFY_URL again"
            }
            Self::Gone(_) => "create a webhook in Discord, and copy its URL into APOLO_NOTIFY_URL",
        }
    }
}

fn quoted(explanation: Option<&str>) -> String {
    explanation.map(|text| format!(" (\"{text}\")")).unwrap_or_default()
}

impl Outbox {
    pub(super) fn push(&self, message: WebhookMessage) {
        let mut waiting = self.waiting();
        waiting.push_back(message);
        if waiting.len() > WAITING_MAX {
            waiting.pop_front();
            count("dropped");
        }
        self.pushed.notify_one();
    }

    /// Why the last request has failed, and what follows.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.lock().unpoisoned().as_ref().map(|error| match error {
            WebhookError::Gone(_) => {
                format!("{error}; correct APOLO_NOTIFY_URL, and restart the node")
            }
            WebhookError::Refused { .. } => format!("{error}; try `apolo doctor --notify`"),
            WebhookError::Unreached(_) | WebhookError::Failed { .. } => {
                format!("{error}; apolo tries again")
            }
        })
    }

    /// Sends the messages in order. It never returns.
    pub(super) async fn deliver<F>(&self, post: impl Fn(WebhookMessage) -> F)
    where
        F: Future<Output = Result<Receipt, WebhookError>>,
    {
        loop {
            let oldest = self.waiting().front().cloned();
            let Some(message) = oldest else {
                self.pushed.notified().await;
                continue;
            };
            let result = post(message.clone()).await;
            self.record(&result);
            match result {
                // A newer message may have displaced it in the meantime.
                Ok(_) | Err(WebhookError::Refused { .. }) => {
                    drop(self.waiting().pop_front_if(|first| *first == message))
                }
                // Discord restricts addresses that go on after these answers.
                Err(WebhookError::Gone(_)) => std::future::pending().await,
                Err(WebhookError::Failed { retry_after: Some(pause), .. }) => {
                    sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await
                }
                Err(WebhookError::Failed { .. } | WebhookError::Unreached(_)) => {
                    sleep(REPEAT_AFTER).await
                }
            }
        }
    }

    fn record(&self, result: &Result<Receipt, WebhookError>) {
        count(if result.is_ok() { "sent" } else { "failed" });
        let before =
            std::mem::replace(&mut *self.failure.lock().unpoisoned(), result.clone().err());
        match result {
            Ok(Receipt::Webhook) => info!("sent a message to the webhook"),
            Ok(Receipt::WebPage) => {
                warn!(
                    "a web page has answered instead of a webhook, so the message is probably lost; check APOLO_NOTIFY_URL"
                );
            }
            Err(error) if before.is_none_or(|last| !last.is_like(error)) => {
                warn!("failed to send a message to the webhook: {error}");
            }
            Err(_) => {}
        }
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<WebhookMessage>> {
        self.waiting.lock().unpoisoned()
    }
}

fn count(outcome: &'static str) {
    metrics::counter!("apolo_notifications_total", "outcome" => outcome).increment(1);
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
        time::{Instant, timeout},
    };

    use super::*;

    fn message(content: &str) -> WebhookMessage {
        WebhookMessage { content: content.to_owned(), is_silent: false }
    }

    fn limited(retry_after: u64) -> WebhookError {
        let retry_after = Some(Duration::from_secs(retry_after));
        WebhookError::Failed {
            status: StatusCode::TOO_MANY_REQUESTS,
            explanation: None,
            retry_after,
        }
    }

    /// Posts a message to a server that gives this answer, and keeps the connection open.
    async fn posted(answer: String) -> Result<Receipt, WebhookError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/api/webhooks/1/long-s3cret", listener.local_addr().unwrap());
        let webhook = Webhook::new(url.parse().unwrap(), None);
        let serve = async {
            let mut socket = listener.accept().await.unwrap().0;
            assert!(socket.read(&mut [0; 4_096]).await.unwrap() > 0);
            socket.write_all(answer.as_bytes()).await.unwrap();
            socket
        };
        tokio::join!(webhook.post(message("a")), serve).0
    }

    fn answer(status: u16, body: &str) -> String {
        format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }

    /// Each request of an hour, as its second and its text, if the first ones fail like this. And the failure that is left.
    async fn requests(texts: &[&str], errors: Vec<WebhookError>) -> (Vec<String>, Option<String>) {
        let outbox = Outbox::default();
        let began = Instant::now();
        let errors = Mutex::new(errors.into_iter());
        let seen = Mutex::new(Vec::new());
        texts.iter().for_each(|text| outbox.push(message(text)));
        let post = |message: WebhookMessage| {
            seen.lock().unwrap().push(format!("{} {}", began.elapsed().as_secs(), message.content));
            std::future::ready(errors.lock().unwrap().next().map_or(Ok(Receipt::Webhook), Err))
        };
        timeout(Duration::from_hours(1), outbox.deliver(post)).await.unwrap_err();
        (seen.into_inner().unwrap(), outbox.failure())
    }

    #[tokio::test(start_paused = true)]
    async fn the_three_newest_messages_are_repeated_in_order_and_as_late_as_the_webhook_asks() {
        let errors = vec![WebhookError::Unreached(String::new()), limited(40)];

        let (seen, failure) = requests(&["a", "b", "c", "d"], errors).await;

        assert_eq!(seen, ["0 b", "10 b", "50 b", "50 c", "50 d"]);
        assert_eq!(failure, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_after_in_milliseconds_delays_a_message_by_a_minute() {
        let (seen, _) = requests(&["a"], vec![limited(14_400)]).await;

        assert_eq!(seen, ["0 a", "60 a"]);
    }

    #[tokio::test]
    async fn a_refusal_has_discords_explanation_but_no_part_of_the_url() {
        let forum = "Webhooks posted to forum channels must have a thread_name or thread_id";
        for (status, said, shown) in [
            (400, forum, forum),
            (403, "no POST:/api/webhooks/1/long-s3cret", "no POST:<redacted>"),
            (400, "bad token long-s3cret", "bad token <redacted>"),
        ] {
            let body = serde_json::json!({ "message": said, "code": 220_001 }).to_string();

            let error = posted(answer(status, &body)).await.unwrap_err();

            assert!(error.to_string().ends_with(&format!(" (\"{shown}\")")), "{error}");
            assert!(!error.fix().contains("network"));
        }
        assert_eq!(
            posted(answer(400, "<html>")).await,
            Err(WebhookError::Refused { explanation: None })
        );
    }

    #[tokio::test]
    async fn any_2xx_counts_as_sent_even_if_its_body_never_comes() {
        let stalled =
            |kind| format!("HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\ncontent-length: 9\r\n\r\n");

        assert_eq!(posted(answer(204, "")).await, Ok(Receipt::Webhook));
        assert_eq!(posted(stalled("application/json")).await, Ok(Receipt::Webhook));
        assert_eq!(posted(stalled("text/html; charset=utf-8")).await, Ok(Receipt::WebPage));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_message_is_dropped_and_a_deleted_webhook_gets_no_more() {
        let errors = vec![
            WebhookError::Refused { explanation: None },
            WebhookError::Gone(StatusCode::NOT_FOUND),
        ];

        let (seen, failure) = requests(&["a", "b", "c"], errors).await;

        assert_eq!(seen, ["0 a", "0 b"]);
        assert!(failure.unwrap().ends_with("restart the node"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_webhook_that_hangs_fails_in_time_and_without_its_url() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/s3cret?wait=false&thread_id=1", silent.local_addr().unwrap());
        let webhook = Webhook::new(url.parse().unwrap(), None);
        let began = Instant::now();

        let error = webhook.post(message("a")).await.unwrap_err().to_string();

        assert_eq!(webhook.url.query(), Some("thread_id=1&wait=true"));
        assert!(began.elapsed() <= REQUEST_TIME_MAX && !error.contains("s3cret"), "{error}");
    }
}
