//! Saves the timeline and the bot's output in the data directory, so that they outlast a restart of the node.
//!
//! - The output is written when a process ends, the timeline after a notable event, and both at an orderly stop.
//! - A full, failing or hanging disk, or a damaged file, costs only this history.
//! - The files have no token, because the kept output has none. Only the node's user can read them.
//!
//! `file` has their format.

mod file;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::BotOutput;
use apolo_base::data_dir::{HISTORY, on_own_thread};
use apolo_base::log::warn;
use apolo_base::model::Unpoisoned as _;
use apolo_ports::timeline::Timeline;

const EVENTS: &str = "events.json";
const OUTPUT: &str = "output.json";

/// The least time between two writes of a file, so that a burst of events or crashes is one write.
const WRITE_EVERY: Duration = Duration::from_secs(2);

/// How long the node's start and its stop wait for the files.
pub(super) const FILES_WITHIN: Duration = Duration::from_secs(2);

/// What is saved, and where.
#[derive(Clone, Debug)]
pub(super) struct History {
    folder: PathBuf,
    timeline: Timeline,
    output: BotOutput,
    failure: SaveFailure,
}

/// The files whose last write has failed, and why. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct SaveFailure(Arc<Mutex<BTreeMap<&'static str, String>>>);

impl SaveFailure {
    pub(super) fn reason(&self) -> Option<String> {
        self.0.lock().unpoisoned().values().next().cloned()
    }
}

impl History {
    pub(super) fn new(
        data_dir: &Path,
        timeline: Timeline,
        output: BotOutput,
        failure: SaveFailure,
    ) -> Self {
        Self { folder: data_dir.join(HISTORY), timeline, output, failure }
    }

    /// Takes over what an earlier process has saved. Call it once, when this process has locked the data directory.
    pub(super) async fn restore(&self) {
        let (events, processes) = tokio::join!(self.read(EVENTS), self.read(OUTPUT));
        self.timeline.restore(events);
        self.output.restore(processes);
    }

    /// Keeps the files up to date, and writes them a last time after `stop`.
    pub(super) fn keep(self, stop: CancellationToken) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::join!(self.keep_events(&stop), self.keep_output(&stop));
        }))
    }

    async fn keep_events(&self, stop: &CancellationToken) {
        let mut last = self.timeline.last();
        let mut seen = self.timeline.first_id();
        let is_notable =
            |seen| self.timeline.since(seen).iter().any(|entry| entry.kind.is_notable());
        while !stop.is_cancelled() {
            let newest = *last.borrow_and_update();
            if is_notable(std::mem::replace(&mut seen, newest)) {
                self.write(EVENTS, self.timeline.entries()).await;
                stop.run_until_cancelled(sleep(WRITE_EVERY)).await;
            }
            stop.run_until_cancelled(last.changed()).await;
        }
        self.write(EVENTS, self.timeline.entries()).await;
    }

    async fn keep_output(&self, stop: &CancellationToken) {
        while stop.run_until_cancelled(self.output.process_ended()).await.is_some() {
            self.write(OUTPUT, self.output.saved()).await;
            stop.run_until_cancelled(sleep(WRITE_EVERY)).await;
        }
        self.write(OUTPUT, self.output.saved()).await;
    }

    async fn read<T: DeserializeOwned + Send + 'static>(&self, name: &str) -> Vec<T> {
        let path = self.folder.join(name);
        let read = timeout(FILES_WITHIN, on_own_thread(move || file::read(&path))).await;
        read.unwrap_or_else(|late| Err(late.into())).unwrap_or_else(|error| {
            warn!(%error, "the history in {HISTORY}/{name} is lost, because the file can't be read");
            metrics::counter!("apolo_history_failures_total").increment(1);
            Vec::new()
        })
    }

    async fn write<T: Serialize + Send + 'static>(&self, name: &'static str, entries: Vec<T>) {
        if entries.is_empty() {
            return;
        }
        let path = self.folder.join(name);
        let written = on_own_thread(move || file::write(&path, entries)).await;
        let mut failures = self.failure.0.lock().unpoisoned();
        let Err(error) = written else { return drop(failures.remove(name)) };
        metrics::counter!("apolo_history_failures_total").increment(1);
        if failures.insert(name, error.to_string()).is_none() {
            warn!(%error, "could not save {HISTORY}/{name}, so a restart loses that history");
        }
    }
}
