//! Handles the operating system's signals to stop.

use std::time::Duration;

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use apolo_base::log::{info, warn};

/// The exit status that shells report for a process that SIGINT has ended.
const EXIT_INTERRUPTED: i32 = 130;

/// Signals within this time count as one. A wrapper such as `npx` passes on a Ctrl-C that the terminal has sent to this
/// process too.
pub(crate) const SAME_SIGNAL_WITHIN: Duration = Duration::from_millis(300);

/// Cancels `stop` on the first SIGTERM or SIGINT, and exits on the second.
///
/// Exiting at once is safe: the last commit has the sessions and checkpoints, from which the next start resumes.
pub async fn shutdown_requested(stop: CancellationToken) {
    follow_stop_signals(stop, watch::Sender::default()).await;
}

/// The same, but while `hurry` has a receiver, a further signal only goes there.
pub(crate) async fn follow_stop_signals(stop: CancellationToken, hurry: watch::Sender<()>) {
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        warn!("signals can't be caught; only SIGKILL will end this process");
        return;
    };
    let mut next = async || {
        tokio::select! {
            _ = terminate.recv() => Instant::now(),
            _ = interrupt.recv() => Instant::now(),
        }
    };
    let mut last = next().await;
    info!("received a signal to stop");
    stop.cancel();
    loop {
        while next().await < last + SAME_SIGNAL_WITHIN {}
        if hurry.send(()).is_err() {
            break;
        }
        last = Instant::now();
    }
    warn!("received a second signal: ending at once");
    apolo_base::telemetry::flush_logs();
    std::process::exit(EXIT_INTERRUPTED);
}
