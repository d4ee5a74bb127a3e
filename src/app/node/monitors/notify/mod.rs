//! Tells the bot's owner of lasting troubles, through the webhook in `APOLO_NOTIFY_URL`.
//!
//! This loop looks at the status once a second, and applies the rules of `api/notify`. `webhook` sends the messages,
//! without the bot's token and rate limits. A webhook that hangs delays nothing else. Without the URL, nothing runs.

mod webhook;

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use super::health::WebhookSign;
use crate::app::node::admin::startup_status::StartupStatus;
use apolo_base::config::Config;
use apolo_base::model::{SkippedEvent, Token};
use apolo_base::vital::vital;
use apolo_ports::api::{Notifier, Source as _, StatusView, is_speaker};
use webhook::{Outbox, Webhook};

pub(crate) use webhook::{Receipt, send_test};

/// The health monitor has news this often.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How long a message waits for the bot's output. A silent node must not hold it up.
const OUTPUT_WITHIN: Duration = Duration::from_secs(3);

/// How many dropped events wait for a message, and for how long. Crashes are told at most once an hour.
const UNTOLD_MAX: usize = 32;
const UNTOLD_FOR: Duration = Duration::from_mins(65);

struct OwnerWatch {
    notifier: Notifier,
    outbox: Arc<Outbox>,
    /// The number of crashes at the last look.
    crashes: u32,
    /// The error of the last crash. The output of a later process could hide it by the time that it is told.
    crash_error: Option<String>,
    /// The events that the nodes have named at the last look, because the bot has crashed on them.
    skipped: Vec<SkippedEvent>,
    /// Such events that no message has named yet, and since when.
    untold: Vec<(Instant, SkippedEvent)>,
}

/// Starts the loop, which ends with the status. A simulated bot, as under `apolo dev`, sends no notifications.
pub(in crate::app::node) fn start(config: &Config, status: &Arc<StartupStatus>) {
    if config.token.as_ref().is_some_and(Token::is_simulated) {
        return;
    }
    let Some(url) = &config.notify_url else { return };
    let webhook = Webhook::new(url.expose(), config.notify_mention.and_then(Result::ok));
    let outbox = Arc::<Outbox>::default();
    let watch = OwnerWatch {
        notifier: Notifier::new(config.notify_after, Instant::now()),
        outbox: Arc::clone(&outbox),
        crashes: 0,
        crash_error: None,
        skipped: Vec::new(),
        untold: Vec::new(),
    };
    let watching = watch.run(Arc::downgrade(status));
    tokio::spawn(vital("the task that tells the owner", async move {
        tokio::select! {
            () = watching => {}
            () = outbox.deliver(|message| webhook.post(message)) => {}
        }
    }));
}

impl OwnerWatch {
    async fn run(mut self, status: Weak<StartupStatus>) {
        loop {
            sleep(LOOK_EVERY).await;
            let Some(status) = status.upgrade() else { return };
            let view = status.view();
            // A new node that waits for its peers is being set up, and one that stops has no trouble.
            if status.has_been_member() && !view.draining {
                self.look(&status, &view).await;
            }
        }
    }

    async fn look(&mut self, status: &StartupStatus, view: &StatusView) {
        let mut others = Vec::new();
        let mut crashes = 0;
        if let Some(node) = status.running() {
            let sign = WebhookSign { failure: self.outbox.failure() };
            others = node.health.exchange_webhooks(sign, &node.raft.cluster_states().borrow());
            let all = node.health.crashes();
            crashes = all - std::mem::replace(&mut self.crashes, all);
        }
        let speaks = is_speaker(view, &others);
        if let Some(node) = status.running() {
            self.note_skipped(node.health.skipped_events(), speaks);
        }
        if crashes > 0 && speaks {
            self.crash_error = last_error(status, view).await;
        }
        let Some(due) = self.notifier.observe(view, crashes, speaks, Instant::now()) else {
            return;
        };
        if due.shows_error()
            && view.crashed_output().is_some()
            && let Some(error) = last_error(status, view).await
        {
            self.crash_error = Some(error);
        }
        let untold: Vec<_> = self.untold.iter().map(|(_, event)| event.clone()).collect();
        self.outbox.push(due.message(view, self.crash_error.as_deref(), &untold));
        if due.settles_crashes() {
            self.crash_error = None;
            self.untold.clear();
        }
    }

    /// Keeps the new ones of these events for a message. A node that does not speak counts them as told.
    fn note_skipped(&mut self, skipped: Vec<SkippedEvent>, speaks: bool) {
        let now = Instant::now();
        self.untold.retain(|(since, _)| now - *since < UNTOLD_FOR);
        if speaks {
            let new = skipped.iter().filter(|event| !self.skipped.contains(event));
            self.untold.extend(new.map(|event| (now, event.clone())));
            self.untold.truncate(UNTOLD_MAX);
        }
        self.skipped = skipped;
    }
}

async fn last_error(status: &StartupStatus, view: &StatusView) -> Option<String> {
    let logs = status.operations().logs(view.crashed_output().unwrap_or_default());
    timeout(OUTPUT_WITHIN, logs).await.ok()?.ok()?.error_line()
}
