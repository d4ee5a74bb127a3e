//! What the supervisor needs of a machine: to start a process, signal it, wait for its end, and read its reports.

use std::{
    fmt, io, net::SocketAddr, os::unix::process::ExitStatusExt as _, process::ExitStatus,
    sync::Arc, time::SystemTime,
};

use futures_util::future::BoxFuture;

use super::Signal;
use crate::app::node::{OwnBotLink, StartId};
use apolo_base::model::BotShard;

/// The exit statuses of shells for a command that can't be run, and for one that does not exist.
pub(crate) const NOT_RUNNABLE: u8 = 126;
pub(crate) const NOT_FOUND: u8 = 127;

/// Starts the bot's command.
pub trait Launcher: fmt::Debug + Send + Sync {
    /// # Errors
    ///
    /// If no process could be created.
    fn start(&self, start: ProcessStart<'_>) -> io::Result<Box<dyn LaunchedProcess>>;

    /// Called when a deploy begins, before its new process starts.
    fn note_deploy(&self) {}

    /// Bytes that tell the command from others, also after a restart of the node.
    fn command(&self) -> Option<Vec<u8>> {
        None
    }

    /// The git commit from which a running process has started.
    fn commit(&self, _id: u32) -> Option<String> {
        None
    }

    /// What a process and its descendants use. `None` if this machine can't tell. It may block.
    fn usage(&self, _id: u32) -> Option<ProcessUsage> {
        None
    }

    /// Whether the bot has connected with a library that the scripts don't know. It may block.
    fn has_unknown_library(&self) -> bool {
        false
    }

    /// The TCP ports on which they listen, or without an id, any process. It may block.
    fn listening_ports(&self, _id: Option<u32>) -> Vec<u16> {
        Vec::new()
    }

    /// The addresses to which a process and its descendants have TCP connections. It may block.
    fn peers(&self, _id: u32) -> Vec<SocketAddr> {
        Vec::new()
    }

    /// Waits for the time in which a bot should connect. Returns the likely cause if it has not.
    fn explain_silence(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }
}

/// What a new process is told.
#[derive(Clone, Copy, Debug)]
pub struct ProcessStart<'a> {
    /// It names this when it connects.
    pub id: StartId,
    /// Set under `--bot-shards`.
    pub shard: Option<BotShard>,
    pub(crate) node: &'a OwnBotLink,
}

/// A process of the bot, with the processes that it starts.
pub trait LaunchedProcess: fmt::Debug + Send + Sync {
    fn id(&self) -> u32;

    /// Sends a signal to all of them.
    fn signal(&mut self, signal: Signal);

    /// Sends a signal to those that are known to be the bot, and not to wrappers such as npm. The first call decides which
    /// they are.
    fn signal_bot(&mut self, _signal: StopSignal) {}

    /// Sends SIGINT after SIGTERM, or the reverse, to those that have another handler for it. Returns whether there is any.
    fn send_other_signal(&mut self) -> bool {
        false
    }

    /// Waits for the end of those. Cancel safe.
    fn bot_ended(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Waits for the end of the first one. Cancel safe.
    fn wait(&mut self) -> BoxFuture<'_, io::Result<ExitStatus>>;

    /// Sends a signal to the descendants in other process groups, such as a browser, unless an earlier call has found
    /// them. From then on, they count as survivors, and SIGKILL reaches them. Returns whether it has found any.
    fn signal_detached(&mut self, _signal: Signal) -> bool {
        false
    }

    /// Whether any has outlived the first one.
    fn has_survivors(&self) -> bool {
        false
    }

    /// `None` if they report nothing.
    fn reports(&self) -> Option<ReportReader> {
        None
    }
}

/// The signal that asks the bot to end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StopSignal {
    /// Each process gets the one that it is known to handle, and otherwise this one.
    Usual(Signal),
    /// Each process gets this one.
    Fixed(Signal),
}

/// Reads what a process has reported, also after its end. It may block.
pub type ReportReader = Arc<dyn Fn() -> ProcessReport + Send + Sync>;

/// What the scripts have seen of a process.
#[derive(Debug, Default)]
pub struct ProcessReport {
    /// The TCP ports that it has bound, and those that it has found in use.
    pub bound: Vec<u16>,
    pub refused: Vec<u16>,
    /// When it has last posted a message that answers no event.
    pub posted_at: Option<SystemTime>,
    /// The type of an error in the work of its start that shows broken code, and that of any other.
    pub code_error: Option<String>,
    pub other_error: Option<String>,
}

/// What some processes use together.
#[derive(Clone, Copy, Debug)]
pub struct ProcessUsage {
    pub memory_bytes: u64,
    pub processor_ms: u64,
}

/// The exit status that a shell would report.
pub(crate) fn shell_status(status: ExitStatus) -> u8 {
    let status = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    status.and_then(|status| u8::try_from(status).ok()).unwrap_or(1)
}
