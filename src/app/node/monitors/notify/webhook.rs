//! Sends messages to a webhook, and keeps the newest ones while it fails. No error shows the URL.

use std::{
    collections::VecDeque,
    error::Error,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use reqwest::{Client, StatusCode, header::RETRY_AFTER};
use thiserror::Error;
use tokio::{sync::Notify, time::sleep};
use url::Url;

use apolo_base::config::NotifyUrl;
use apolo_base::log::{info, warn};
use apolo_base::model::Unpoisoned as _;
use apolo_discord::gateway::dial::client_for;
use apolo_ports::api::WebhookMessage;

/// The time limit of a request, and the pause after one that has failed.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const REPEAT_AFTER: Duration = Duration::from_secs(10);

/// The shortest pause, even if `Retry-After` asks for less.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// How many messages wait. Older ones are outdated by the time that sending works again.
const WAITING_MAX: usize = 3;

pub(super) struct Webhook {
    url: Url,
    client: Client,
}

/// Why a message was not sent.
#[derive(Clone, Debug, Error)]
pub(crate) enum WebhookError {
    #[error("it can't be reached: {0}")]
    Unreached(String),
    #[error("it answers {status}")]
    Failed { status: StatusCode, retry_after: Option<Duration> },
    #[error("it has refused a message with 400 Bad Request")]
    Refused,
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
pub(crate) async fn send_test(url: &NotifyUrl, node: &str) -> Result<(), WebhookError> {
    let content =
        format!("apolo: this is a test. {node} can tell you here when the bot has a trouble.");
    Webhook::new(url.expose()).post(WebhookMessage { content, is_silent: false }).await
}

impl Webhook {
    pub(super) fn new(mut url: Url) -> Self {
        // Without this, Discord answers before it has stored the message, and reports no failure.
        let others: Vec<_> =
            url.query_pairs().into_owned().filter(|(name, _)| name != "wait").collect();
        url.query_pairs_mut().clear().extend_pairs(others).append_pair("wait", "true");
        let client = client_for(&url).timeout(REQUEST_TIME_MAX).build();
        Self { client: client.expect("the roots were checked when they were read"), url }
    }

    pub(super) async fn post(&self, message: WebhookMessage) -> Result<(), WebhookError> {
        let answer = self.client.post(self.url.clone()).json(&message.body()).send().await;
        let answer =
            answer.map_err(|error| WebhookError::Unreached(root_cause(&error.without_url())))?;
        match answer.status() {
            status if status.is_success() => Ok(()),
            StatusCode::BAD_REQUEST => Err(WebhookError::Refused),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::NOT_FOUND) => {
                Err(WebhookError::Gone(status))
            }
            status => {
                let seconds =
                    answer.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
                let retry_after = seconds.and_then(|it| Duration::try_from_secs_f64(it).ok());
                Err(WebhookError::Failed { status, retry_after })
            }
        }
    }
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
            WebhookError::Refused => format!("{error}; try `apolo doctor --notify`"),
            WebhookError::Unreached(_) | WebhookError::Failed { .. } => {
                format!("{error}; apolo tries again")
            }
        })
    }

    /// Sends the messages in order. It never returns.
    pub(super) async fn deliver<F>(&self, post: impl Fn(WebhookMessage) -> F)
    where
        F: Future<Output = Result<(), WebhookError>>,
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
                Ok(()) | Err(WebhookError::Refused) => {
                    drop(self.waiting().pop_front_if(|it| *it == message))
                }
                // Discord restricts addresses that go on after these answers.
                Err(WebhookError::Gone(_)) => std::future::pending().await,
                Err(WebhookError::Failed { retry_after: Some(pause), .. }) => {
                    sleep(pause.max(PAUSE_MIN)).await
                }
                Err(WebhookError::Failed { .. } | WebhookError::Unreached(_)) => {
                    sleep(REPEAT_AFTER).await
                }
            }
        }
    }

    fn record(&self, result: &Result<(), WebhookError>) {
        count(if result.is_ok() { "sent" } else { "failed" });
        let before =
            std::mem::replace(&mut *self.failure.lock().unpoisoned(), result.clone().err());
        match result {
            Ok(()) => info!("sent a message to the webhook"),
            Err(error) if before.is_none_or(|it| it.to_string() != error.to_string()) => {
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

fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use tokio::{
        net::TcpListener,
        time::{Instant, timeout},
    };

    use super::*;

    fn message(content: &str) -> WebhookMessage {
        WebhookMessage { content: content.to_owned(), is_silent: false }
    }

    /// Each request of an hour, as its second and its text, if the first ones fail like this. And the failure that is left.
    async fn requests(texts: &[&str], errors: Vec<WebhookError>) -> (Vec<String>, Option<String>) {
        let (outbox, began) = (Outbox::default(), Instant::now());
        let (errors, seen) = (Mutex::new(errors.into_iter()), Mutex::new(Vec::new()));
        texts.iter().for_each(|it| outbox.push(message(it)));
        let post = |message: WebhookMessage| {
            seen.lock().unwrap().push(format!("{} {}", began.elapsed().as_secs(), message.content));
            std::future::ready(errors.lock().unwrap().next().map_or(Ok(()), Err))
        };
        timeout(Duration::from_hours(1), outbox.deliver(post)).await.unwrap_err();
        (seen.into_inner().unwrap(), outbox.failure())
    }

    #[tokio::test(start_paused = true)]
    async fn the_three_newest_messages_are_repeated_in_order_and_as_late_as_the_webhook_asks() {
        let retry_after = Some(Duration::from_secs(90));
        let limited = WebhookError::Failed { status: StatusCode::TOO_MANY_REQUESTS, retry_after };
        let errors = vec![WebhookError::Unreached(String::new()), limited];

        let (seen, failure) = requests(&["a", "b", "c", "d"], errors).await;

        assert_eq!(seen, ["0 b", "10 b", "100 b", "100 c", "100 d"]);
        assert_eq!(failure, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_message_is_dropped_and_a_deleted_webhook_gets_no_more() {
        let errors = vec![WebhookError::Refused, WebhookError::Gone(StatusCode::NOT_FOUND)];

        let (seen, failure) = requests(&["a", "b", "c"], errors).await;

        assert_eq!(seen, ["0 a", "0 b"]);
        assert!(failure.unwrap().ends_with("restart the node"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_webhook_that_hangs_fails_in_time_and_without_its_url() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/s3cret?wait=false&thread_id=1", silent.local_addr().unwrap());
        let (webhook, began) = (Webhook::new(url.parse().unwrap()), Instant::now());

        let error = webhook.post(message("a")).await.unwrap_err().to_string();

        assert_eq!(webhook.url.query(), Some("thread_id=1&wait=true"));
        assert!(began.elapsed() <= REQUEST_TIME_MAX && !error.contains("s3cret"), "{error}");
    }
}
