//! The machine's end of the connection: stdin and stdout. Neither can hold up a step once the other side is gone.

use std::{
    io::{self, Write as _},
    thread,
    time::Duration,
};

use serde::de::DeserializeOwned;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::app::cli::ship::protocol::{self, Report, SILENCE_MAX, VERSION};

/// How many reports wait for a slow connection. Then the build waits.
const REPORTS_MAX: usize = 256;

/// The assignment and the first step arrive together. Later steps come one at a time.
const REQUESTS_MAX: usize = 2;

/// How long the last reports may take to leave.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Channel {
    pub(super) reporter: Reporter,
    requests: mpsc::Receiver<String>,
    written: oneshot::Receiver<()>,
    _watch: AbortOnDropHandle<()>,
}

#[derive(Clone)]
pub(super) struct Reporter {
    reports: mpsc::Sender<Report>,
    broken: CancellationToken,
}

impl Channel {
    /// Uses threads of its own, because the runtime would wait for a blocked read at its end.
    pub(super) fn open() -> io::Result<Self> {
        let mut hangup = signal(SignalKind::hangup())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let (reports, mut outgoing) = mpsc::channel(REPORTS_MAX);
        let (has_written, written) = oneshot::channel();
        thread::Builder::new().spawn(move || {
            // A profile may have left its last line open.
            let mut line = Some(format!("\n{}", protocol::line(&Report::Hello(VERSION))));
            while line.is_some_and(|line| io::stdout().write_all(line.as_bytes()).is_ok()) {
                line = outgoing.blocking_recv().as_ref().map(protocol::line);
            }
            let _ = has_written.send(());
        })?;
        let (read, mut lines) = mpsc::channel(1);
        thread::Builder::new().spawn(move || {
            io::stdin().lines().map_while(Result::ok).all(|line| read.blocking_send(line).is_ok())
        })?;
        let (incoming, requests) = mpsc::channel(REQUESTS_MAX);
        let broken = CancellationToken::new();
        let guard = broken.clone().drop_guard();
        let watch = tokio::spawn(async move {
            let _guard = guard;
            let listen = async {
                while let Ok(Some(line)) = timeout(SILENCE_MAX, lines.recv()).await {
                    if !line.is_empty() && incoming.try_send(line).is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                () = listen => {}
                _ = hangup.recv() => {}
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        let reporter = Reporter { reports, broken };
        Ok(Self { reporter, requests, written, _watch: AbortOnDropHandle::new(watch) })
    }

    /// `None` once the connection is broken. A newer version may send what this one can't read, which is refused.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        loop {
            match serde_json::from_str(&self.requests.recv().await?) {
                Ok(request) => return Some(request),
                Err(error) => {
                    let version = env!("CARGO_PKG_VERSION");
                    let why =
                        format!("its apolo {version} does not know this step ({error}); update it");
                    self.reporter.send(Report::Failed(why)).await;
                }
            }
        }
    }

    pub(super) async fn close(self) {
        drop(self.reporter);
        let _ = timeout(FLUSH_WITHIN, self.written).await;
    }
}

impl Reporter {
    /// One whose connection is broken.
    #[cfg(test)]
    pub(super) fn unheard() -> Self {
        Self { reports: mpsc::channel(1).0, broken: CancellationToken::new() }
    }

    /// Waits until the connection is broken.
    pub(super) async fn until_broken(&self) {
        self.broken.cancelled().await;
    }

    pub(super) async fn send(&self, report: Report) {
        tokio::select! {
            biased;
            _ = self.reports.send(report) => {}
            () = self.broken.cancelled() => {}
        }
    }

    pub(super) async fn doing(&self, text: impl Into<String>) {
        self.send(Report::Doing(text.into())).await;
    }
}
