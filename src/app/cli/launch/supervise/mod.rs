//! Gives the supervisor real processes.
//!
//! `tree` is a process with its children, and `recipients` are those of them that are asked to end first. Only `signals`
//! catches signals. `output`, `log_file` and `lines` keep what a process writes, `terminal` follows its terminal's modes,
//! and `reports` has what its scripts say.

mod family;
mod lines;
mod log_file;
mod output;
mod recipients;
mod reports;
mod signals;
mod terminal;
mod tree;

pub(in crate::app::cli) use output::flush_bot_output;
pub(super) use reports::RunningReports;
pub(in crate::app::cli) use signals::{TerminalWatch, catch_bot_signals, caught, is_under_nohup};

use std::{ffi::OsStr, io, net::SocketAddr};

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::{BotCommand, silence};
use crate::app::cli::CommandFailure;
use crate::app::supervisor::{
    CopyOptions, LaunchedProcess, Launcher, ProcessStart, ProcessUsage, SupervisedBot, Supervisor,
    SupervisorError,
};
use apolo_base::config::{BOT_URL_VARIABLE, Environment};
use apolo_base::log::warn;
use apolo_base::model::BotShard;
use output::OutputCapture;
use terminal::TerminalUse;
use tree::ProcessGroup;

impl Launcher for BotCommand {
    fn start(&self, start: ProcessStart<'_>) -> io::Result<Box<dyn LaunchedProcess>> {
        let ProcessStart { id, shard, node } = start;
        let mut told = vec![("APOLO_START_ID", id.0.to_string().into())];
        if Environment::of_process().raw(BOT_URL_VARIABLE).is_none() {
            let url = node.and_then(|node| node.websocket_url(id));
            told.extend(url.map(|url| (BOT_URL_VARIABLE, url.into())));
        }
        if let Some(BotShard { index, total }) = shard {
            told.extend([
                ("SHARD_ID", index.to_string().into()),
                ("SHARDS", format!("[{index}]").into()),
                ("SHARD_COUNT", total.to_string().into()),
                ("APOLO_BOT_SHARD", format!("{index}/{total}").into()),
            ]);
        }
        let reports = self.processes.add().ok();
        told.extend(reports.as_ref().map(|folder| ("APOLO_PROCESS_REPORTS", folder.path().into())));
        let mut process = self.process_with(&["--own-session"], told);
        let reads_input = shard.is_none_or(|shard| shard.index == 0);
        let terminal = if reads_input { TerminalUse::begin() } else { None };
        let capture = node.and_then(|node| {
            let unkept =
                |error: &io::Error| warn!(%error, "`apolo logs` will lack this process's output");
            Some((OutputCapture::of(&mut process).inspect_err(unkept).ok()?, &node.output))
        });
        let mut group = ProcessGroup::start(process, reads_input, terminal, reports)?;
        self.commits.note(group.id(), super::bot_folder());
        if let Some((capture, output)) = capture {
            group.output = capture.start(output, group.id(), shard.map(|shard| shard.index))?;
        }
        Ok(Box::new(group))
    }

    fn note_deploy(&self) {
        if let Some(sandbox) = &self.sandbox {
            sandbox.forget_changes();
        }
    }

    fn command(&self) -> Option<Vec<u8>> {
        Some(self.words.join(OsStr::new("\0")).into_encoded_bytes())
    }

    fn commit(&self, id: u32) -> Option<String> {
        self.commits.of(id)
    }

    fn usage(&self, id: u32) -> Option<ProcessUsage> {
        family::usage(id)
    }

    fn has_unknown_library(&self) -> bool {
        self.processes.show_unknown_library()
    }

    fn listening_ports(&self, id: Option<u32>) -> Vec<u16> {
        family::listening_ports(id)
    }

    fn peers(&self, id: u32) -> Vec<SocketAddr> {
        family::peers(id)
    }

    fn explain_silence(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(silence::explain(self))
    }
}

impl From<SupervisorError> for CommandFailure {
    fn from(error: SupervisorError) -> Self {
        match error {
            SupervisorError::NotRunnable { reason, status } => {
                Self::failed(reason).with_status(status)
            }
            SupervisorError::Node(error) => (*error).into(),
        }
    }
}

/// Runs `nodes` to their end, and the bot until then, or until its [`Supervisor::last_call`]. If the bot ends for good,
/// `stop` is cancelled. `started` gets the bot, and a `runner` shows it to its node.
#[cfg(feature = "simulator")]
pub(in crate::app::cli) async fn beside<T>(
    bot: Option<Supervisor>,
    runner: Option<crate::app::supervisor::CopyRunner>,
    started: &std::sync::OnceLock<SupervisedBot>,
    stop: &CancellationToken,
    nodes: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    let Some(bot) = bot else { return nodes.await };
    let signals = catch_bot_signals(stop)?;
    let open_ports = bot.last_call.keep_ports_open();
    let bot = bot.clone().with_signals(signals.clone());
    let nodes = async {
        let _ended = bot.last_call.begun.drop_guard_ref();
        nodes.await
    };
    let running = async {
        let _ended = (stop.drop_guard_ref(), open_ports);
        // The chat and `apolo deploy` deploy, so SIGHUP ends the run.
        let hangup = async {
            signals.deploy.notified().await;
            if !is_under_nohup() {
                stop.cancel();
            }
        };
        let started = started.get_or_init(|| bot.start(CopyOptions::default()));
        // The runner holds the node's store open, so it ends with the bot.
        let adopt = async move {
            if let Some(runner) = runner {
                Box::pin(runner.adopt(started)).await;
            }
        };
        started.run_until(&bot.last_call.begun, async { tokio::join!(hangup, adopt).0 }).await
    };
    let (nodes, bot) = tokio::join!(nodes, Box::pin(running));
    bot?;
    nodes
}
