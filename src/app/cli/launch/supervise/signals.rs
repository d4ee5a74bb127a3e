//! Gives a bot the signals that it would get alone.

use std::{
    fs::File,
    io,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream};
use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::app::cli::{CommandFailure, launch::not_started};
use crate::base::log::info;
use crate::base::model::Unpoisoned as _;
use crate::base::system;

/// How often to check whether the terminal is still there.
const TERMINAL_EVERY: Duration = Duration::from_secs(1);

/// A shell sends SIGHUP before it ends, and the terminal is gone at most this long afterwards.
const CLOSES_WITHIN: Duration = Duration::from_millis(500);

/// A later SIGHUP does not come from the terminal's end: the process was disowned.
const HANGUP_WITHIN: Duration = Duration::from_secs(3);

/// What the signals of this process mean for its bots. The default gets none.
#[derive(Clone, Debug, Default)]
pub(in crate::app::cli) struct BotSignals(Arc<ReceivedSignals>);

#[derive(Debug, Default)]
struct ReceivedSignals {
    ending: OnceLock<Signal>,
    deploy: Notify,
    /// The process groups of the running bots.
    groups: Mutex<Vec<Pid>>,
}

/// Catches these signals. Under `nohup`, SIGHUP stays ignored, also for child processes.
pub(in crate::app::cli) fn caught(
    kinds: &[Signal],
) -> io::Result<impl Stream<Item = Signal> + Unpin + use<>> {
    let mut streams = Vec::new();
    for &kind in kinds.iter().filter(|it| **it != Signal::HUP || !system::ignores_hangups()) {
        let mut caught = signal(SignalKind::from_raw(kind.as_raw()))?;
        streams.push(stream::poll_fn(move |it| caught.poll_recv(it)).map(move |()| kind));
    }
    Ok(stream::select_all(streams))
}

impl BotSignals {
    /// Catches the signals for the rest of the process's life. Those that mean its end cancel `stop`.
    pub(in crate::app::cli) fn catch(stop: &CancellationToken) -> Result<Self, CommandFailure> {
        let mut terminal_seen = has_terminal().then(Instant::now);
        let mut kinds = vec![Signal::INT, Signal::TERM, Signal::HUP, Signal::USR1, Signal::USR2];
        kinds
            .extend(terminal_seen.iter().flat_map(|_| [Signal::TSTP, Signal::CONT, Signal::WINCH]));
        let mut caught = caught(&kinds).map_err(|error| not_started(&error))?;
        let signals = Self::default();
        let (own, stop) = (signals.clone(), stop.clone());
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    kind = caught.next() => match kind {
                        Some(kind) => own.take(kind, terminal_seen.is_some(), &stop).await,
                        None => return,
                    },
                    () = sleep(TERMINAL_EVERY), if terminal_seen.is_some() => {
                        let lately = terminal_seen.filter(|seen| seen.elapsed() < HANGUP_WITHIN);
                        terminal_seen = has_terminal().then(Instant::now).or(lately);
                    }
                }
            }
        });
        Ok(signals)
    }

    /// Waits for a SIGHUP that does not come from a closed terminal.
    pub(in crate::app::cli) async fn deploy_requested(&self) {
        self.0.deploy.notified().await;
    }

    /// The signal that has told this process to end.
    pub(super) fn ending(&self) -> Option<Signal> {
        self.0.ending.get().copied()
    }

    pub(super) fn groups(&self) -> MutexGuard<'_, Vec<Pid>> {
        self.0.groups.lock().unpoisoned()
    }

    async fn take(&self, kind: Signal, had_terminal: bool, stop: &CancellationToken) {
        match kind {
            Signal::HUP if !(had_terminal && terminal_closes().await) => self.0.deploy.notify_one(),
            Signal::HUP | Signal::INT | Signal::TERM => {
                if self.0.ending.set(kind).is_ok() {
                    info!("stopping the bot, and then the node");
                }
                stop.cancel();
            }
            Signal::TSTP => {
                self.send(kill_process_group, Signal::STOP);
                let _ = kill_process(getpid(), Signal::STOP);
            }
            Signal::CONT | Signal::WINCH => self.send(kill_process_group, kind),
            _ => self.send(kill_process, kind),
        }
    }

    fn send(&self, kill: fn(Pid, Signal) -> rustix::io::Result<()>, kind: Signal) {
        self.groups().iter().for_each(|group| _ = kill(*group, kind));
    }
}

async fn terminal_closes() -> bool {
    if has_terminal() {
        sleep(CLOSES_WITHIN).await;
    }
    !has_terminal()
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}
