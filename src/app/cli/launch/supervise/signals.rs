//! Gives a bot the signals that it would get alone.

use std::{
    fs::File,
    io,
    sync::{Arc, LazyLock, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream};
use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::app::cli::{CommandFailure, launch::not_started};
use crate::app::supervisor::ReceivedSignals;
use apolo_base::log::info;
use apolo_base::model::Unpoisoned as _;
use apolo_base::system;

/// How often to check whether the terminal is still there.
const TERMINAL_EVERY: Duration = Duration::from_secs(1);

/// A shell sends SIGHUP before it ends, and the terminal is gone at most this long afterwards.
const CLOSES_WITHIN: Duration = Duration::from_millis(500);

/// How long after the terminal's end was noticed a SIGHUP may still come from it.
const HANGUP_WITHIN: Duration = Duration::from_secs(2);

/// Tells the SIGHUP of a closed terminal from one that a person has sent.
#[derive(Debug)]
pub(in crate::app::cli) struct TerminalWatch(AbortOnDropHandle<()>);

/// Whether this process was started with SIGHUP ignored.
pub(in crate::app::cli) fn is_under_nohup() -> bool {
    static AT_START: LazyLock<bool> = LazyLock::new(system::ignores_hangups);
    *AT_START
}

/// Catches these signals.
pub(in crate::app::cli) fn caught(
    kinds: &[Signal],
) -> io::Result<impl Stream<Item = Signal> + Unpin + use<>> {
    // This can't be found out once SIGHUP is caught.
    is_under_nohup();
    let mut streams = Vec::new();
    for &kind in kinds {
        let mut caught = signal(SignalKind::from_raw(kind.as_raw()))?;
        streams.push(stream::poll_fn(move |context| caught.poll_recv(context)).map(move |()| kind));
    }
    Ok(stream::select_all(streams))
}

/// Catches the signals for the rest of the process's life. Those that mean its end cancel `stop`.
pub(in crate::app::cli) fn catch_bot_signals(
    stop: &CancellationToken,
) -> Result<Arc<ReceivedSignals>, CommandFailure> {
    let terminal = TerminalWatch::start();
    let mut kinds = vec![Signal::INT, Signal::TERM, Signal::HUP, Signal::USR1, Signal::USR2];
    if terminal.is_some() {
        kinds.extend([Signal::TSTP, Signal::CONT, Signal::WINCH]);
    }
    let mut caught = caught(&kinds).map_err(|error| not_started(&error))?;
    let signals = Arc::<ReceivedSignals>::default();
    let own = signals.clone();
    let stop = stop.clone();
    tokio::spawn(async move {
        while let Some(kind) = caught.next().await {
            take(&own, kind, terminal.as_ref(), &stop).await;
        }
    });
    Ok(signals)
}

/// The process groups of the running bots.
pub(super) fn bot_groups() -> MutexGuard<'static, Vec<Pid>> {
    static GROUPS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
    GROUPS.lock().unpoisoned()
}

async fn take(
    received: &ReceivedSignals,
    kind: Signal,
    terminal: Option<&TerminalWatch>,
    stop: &CancellationToken,
) {
    match kind {
        Signal::HUP if !TerminalWatch::has_hung_up(terminal).await => received.deploy.notify_one(),
        Signal::HUP if is_under_nohup() => {
            info!("the terminal has closed, and the bot goes on")
        }
        Signal::HUP | Signal::INT | Signal::TERM => {
            if received.ending.set(kind).is_ok() {
                info!("stopping the bot, and then the node");
            }
            stop.cancel();
        }
        Signal::TSTP => {
            send(kill_process_group, Signal::STOP);
            let _ = kill_process(getpid(), Signal::STOP);
        }
        Signal::CONT | Signal::WINCH => {
            super::output::resize_terminals();
            send(kill_process_group, kind);
        }
        _ => send(kill_process, kind),
    }
}

fn send(kill: fn(Pid, Signal) -> rustix::io::Result<()>, kind: Signal) {
    bot_groups().iter().for_each(|group| _ = kill(*group, kind));
}

impl TerminalWatch {
    /// `None` if this process has no terminal.
    pub(in crate::app::cli) fn start() -> Option<Self> {
        let watching = async {
            while has_terminal() {
                sleep(TERMINAL_EVERY).await;
            }
            sleep(HANGUP_WITHIN).await;
        };
        has_terminal().then(|| Self(AbortOnDropHandle::new(tokio::spawn(watching))))
    }

    /// Whether the SIGHUP that has just come is that of the terminal's end.
    pub(in crate::app::cli) async fn has_hung_up(watch: Option<&Self>) -> bool {
        if watch.is_none_or(|watch| watch.0.is_finished()) {
            return false;
        }
        if has_terminal() {
            sleep(CLOSES_WITHIN).await;
        }
        !has_terminal()
    }
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}
