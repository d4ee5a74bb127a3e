//! Measures a copy's processes, and renews them if they stay above `--bot-memory`.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

use super::{
    BotState, ProcessUsage, Supervisor,
    handle::{DeployRequest, request_deploy},
    start_trial::StartVerdict,
};
use crate::app::node::DeployOptions;
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;
use apolo_base::model::{BotShard, CopyUsage, FolderSigns, whole_millis};

/// Each measurement reads all of `/proc`.
const MEASURE_EVERY: Duration = Duration::from_secs(5);

/// A ready process still fills its caches for this long. If that takes it above the limit, it would take the next one too.
const WARMS_UP_FOR: Duration = Duration::from_secs(30);

/// A shorter time above the limit may end with the next garbage collection.
const ABOVE_FOR: Duration = Duration::from_secs(10);

/// The pause after a renewal that has failed, for example because the code on the disk is broken.
const RETRY_AFTER: Duration = Duration::from_mins(10);

/// Reads after "the bot".
const UNKNOWN_LIBRARY: &str = "uses a library that apolo does not recognise, so its events do not wait for its ready listeners, and an error in those fails no deploy: load its commands before the login";

/// The measurements of one process. Pure.
#[derive(Debug, Default)]
struct ProcessMeter {
    pid: Option<u32>,
    usage: CopyUsage,
    ready_for: Duration,
    above_for: Option<Duration>,
    /// Whether it has been below the limit after it has warmed up.
    has_fit: bool,
}

impl ProcessMeter {
    /// Takes a measurement, `passed` after the last one.
    fn take(&mut self, measured: Option<ProcessUsage>, is_ready: bool, passed: Duration) {
        let usage = &mut self.usage;
        let before =
            std::mem::replace(&mut usage.processor_ms, measured.map(|usage| usage.processor_ms));
        let used = usage.processor_ms.zip(before).map(|(now, before)| now.saturating_sub(before));
        usage.processor_percent = used.and_then(|ms| (100 * ms).checked_div(whole_millis(passed)));
        usage.uptime_ms += whole_millis(passed);
        usage.memory_bytes = measured.map(|usage| usage.memory_bytes);

        self.ready_for += if is_ready { passed } else { Duration::ZERO };
        if usage.memory_limit_bytes.is_none() || self.ready_for < WARMS_UP_FOR {
            return;
        }
        let is_above = usage.memory_bytes > usage.memory_limit_bytes;
        self.above_for =
            is_above.then(|| self.above_for.map_or(Duration::ZERO, |duration| duration + passed));
        self.has_fit |= !is_above && measured.is_some();
        if usage.memory_bytes.is_none() && before.is_none() {
            usage.warning = Some("is not limited, because --bot-memory needs Linux".to_owned());
        } else if !self.has_fit {
            usage.warning = Some(
                "is above --bot-memory from its start, so it is not renewed: raise the limit"
                    .to_owned(),
            );
        } else if !is_above {
            usage.warning = None;
        }
    }

    fn needs_renewal(&self) -> bool {
        self.has_fit && self.above_for >= Some(ABOVE_FOR)
    }
}

impl Supervisor {
    /// Passes on to the status what was found in the bot's folder.
    pub(crate) fn show_folder(&self, observation: FolderSigns) {
        self.node.signs.show_folder(observation);
    }
}

/// Runs until the copy has ended.
pub(super) async fn measure(
    supervisor: Supervisor,
    shard: Option<BotShard>,
    mut states: watch::Receiver<BotState>,
    verdict: watch::Receiver<StartVerdict>,
    deploys: mpsc::Sender<DeployRequest>,
) {
    let node = &supervisor.node;
    let shown = node.signs.show_usage(shard);
    let memory_limit_bytes = supervisor.rules.memory;
    let mut meter = ProcessMeter::default();
    let mut at = Instant::now();
    let mut retry_at = Instant::now();
    states.mark_changed();
    while !matches!(timeout(MEASURE_EVERY, states.changed()).await, Ok(Err(_))) {
        // 1. Measure the present process.
        let (pid, is_ready) = match *states.borrow() {
            // A bot on the WebSocket API never counts as ready.
            BotState::Starting { pid } => (Some(pid), node.claims().total().is_none()),
            BotState::Ready { pid, .. } => (Some(pid), true),
            BotState::Crashed { .. } | BotState::Stopped | BotState::Ended(_) => (None, false),
        };
        if pid != meter.pid {
            let mut usage = CopyUsage::default();
            usage.pid = pid;
            usage.memory_limit_bytes = memory_limit_bytes;
            usage.renewals = meter.usage.renewals;
            usage.commit = pid.and_then(|process| supervisor.launcher.commit(process));
            meter = ProcessMeter { pid, usage, ..ProcessMeter::default() };
            at = Instant::now();
        }
        let launcher = Arc::clone(&supervisor.launcher);
        let had_warning = meter.usage.warning.is_some();
        let measure = move || {
            (pid.and_then(|process| launcher.usage(process)), launcher.has_unknown_library())
        };
        let (measured, is_unknown) = spawn_blocking(measure).await.unwrap_or_default();
        meter.take(measured, is_ready, std::mem::replace(&mut at, Instant::now()).elapsed());
        // One note is enough for all bot shards.
        if is_unknown && pid.is_some() && shard.is_none_or(|shard| shard.index == 0) {
            meter.usage.warning.get_or_insert_with(|| UNKNOWN_LIBRARY.to_owned());
        }
        if !had_warning && let Some(warning) = &meter.usage.warning {
            warn!("the bot {warning}");
        }
        let verdict = verdict.borrow().clone();
        if verdict.pid == pid {
            // A bot on the WebSocket API never gets ready for a trial.
            meter.usage.on_trial = verdict.is_pending && node.claims().total().is_some();
            meter.usage.trial_failure = verdict.failure;
        }
        shown.send_replace(pid.map(|_| meter.usage.clone()));
        supervisor.check_lost_port().await;

        // 2. Renew it, unless a deploy or a move does that anyway.
        if meter.needs_renewal() && at >= retry_at && !node.replaces_copies() {
            warn!(
                mib = meter.usage.memory_bytes.map(|bytes| bytes >> 20),
                "the bot stays above --bot-memory, so it is renewed"
            );
            metrics::counter!("apolo_bot_renewals_total").increment(1);
            match request_deploy(&deploys, None, DeployOptions::default()).await {
                Ok(()) => {
                    meter.pid = None;
                    meter.usage.renewals += 1;
                }
                Err(why) => {
                    retry_at = Instant::now() + RETRY_AFTER;
                    meter.usage.warning =
                        Some(format!("is above --bot-memory, and its renewal has failed: {why}"));
                }
            }
        }
    }
}
