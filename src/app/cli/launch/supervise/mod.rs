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
pub(in crate::app::cli) use terminal::{TerminalUse, is_in_background};

use std::{ffi::OsStr, io, net::SocketAddr};

use futures_util::future::BoxFuture;

use super::{BotCommand, silence};
use crate::app::cli::CommandFailure;
use crate::app::supervisor::{
    LaunchedProcess, Launcher, ProcessStart, ProcessUsage, SupervisorError,
};
use apolo_base::config::{BOT_URL_VARIABLE, Environment};
use apolo_base::log::warn;
use apolo_base::model::BotShard;
use output::OutputCapture;
use tree::ProcessGroup;

impl Launcher for BotCommand {
    fn start(&self, start: ProcessStart<'_>) -> io::Result<Box<dyn LaunchedProcess>> {
        let ProcessStart { id, shard, node } = start;
        let mut told = vec![("APOLO_START_ID", id.0.to_string().into())];
        if Environment::of_process().raw(BOT_URL_VARIABLE).is_none() {
            let url = node.websocket_url(id);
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
        if self.sandbox.is_some() {
            node.connections.keep_dispatch_files_in(self.reports.path());
        }
        let reports = self.processes.add().ok();
        told.extend(reports.as_ref().map(|folder| ("APOLO_PROCESS_REPORTS", folder.path().into())));
        let mut process = self.process_with(&["--own-session"], told);
        let reads_input = shard.is_none_or(|shard| shard.index == 0);
        let terminal = if reads_input { TerminalUse::begin() } else { None };
        let capture = OutputCapture::of(&mut process)
            .inspect_err(|error| warn!(%error, "`apolo logs` will lack this process's output"));
        let mut group = ProcessGroup::start(process, reads_input, terminal, reports)?;
        self.commits.note(group.id(), super::bot_folder());
        if let Ok(capture) = capture {
            let bot_shard = shard.map(|shard| shard.index);
            group.output = capture.start(&node.output, group.id(), bot_shard)?;
        }
        Ok(Box::new(group))
    }

    fn note_deploy(&self) {
        if let Some(sandbox) = &self.sandbox
            && let Err(error) = sandbox.forget_changes()
        {
            warn!(%error, "the bot's earlier changes to its files stay, and may hide your edits");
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
