//! A data file that the bot reads at its start, and replaces from memory at each event and when it is told to end.
//!
//! Each machine has one for each bot shard. The process reports it as the scripts do.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use apolo::supervisor::{ProcessReport, ProcessStart, ReportReader};

use super::process::Process;
use crate::simulation::checks::{Condition, check};
use crate::simulation::system::now;
use crate::simulation::world::Shared;

/// A process that replaces the file this long after it has read it reports it as held.
const HELD_AFTER: Duration = Duration::from_secs(5);

const PATH: &str = "/bot/coins.json";

/// A machine and a bot shard.
type FileKey = (usize, [u64; 2]);

/// For each file, the process that has made each of its versions.
static WRITERS: Shared<BTreeMap<FileKey, Vec<usize>>> = Shared::new(BTreeMap::new());

/// What a process knows of its file.
#[derive(Debug, Default)]
pub(crate) struct HeldFile {
    read_at: Option<Duration>,
    /// How many versions there were when it last read or wrote.
    versions: usize,
    pub(crate) is_reported: bool,
    /// The scripts halt it before it replaces the file.
    is_reserved: bool,
    /// In a deploy, the other process, if the old one had reported the file before the new one started.
    rivals: Vec<usize>,
}

impl Process {
    pub(super) fn note_deploy(&self, start: ProcessStart<'_>) {
        self.file.lock().is_reserved = start.reserved.iter().any(|it| it == PATH);
        let old = start.beside.map(|id| self.world.processes.lock()[id as usize]);
        if let Some(old) = old.filter(|it| it.file.lock().is_reported) {
            old.file.lock().rivals.push(self.id);
            self.file.lock().rivals.push(old.id);
        }
    }

    pub(super) fn read_file(&self) {
        let Some(key) = self.file_key() else { return };
        let mut file = self.file.lock();
        (file.read_at, file.versions) = (Some(now()), WRITERS.lock().entry(key).or_default().len());
    }

    pub(super) fn save_file(&self) {
        let (key, mut file) = (self.file_key(), self.file.lock());
        let Some((key, read_at)) = key.zip(file.read_at).filter(|_| !file.is_reserved) else {
            return;
        };
        let mut all = WRITERS.lock();
        let writers = all.entry(key).or_default();
        let overwritten = writers[file.versions..].iter().find(|it| file.rivals.contains(it));
        check(Condition::DeploysKeepFiles, overwritten.is_none(), || {
            format!("process {} overwrites a change of process {overwritten:?}", self.id)
        });
        writers.push(self.id);
        file.versions = writers.len();
        file.is_reported |= now() > read_at + HELD_AFTER;
    }

    pub(super) fn file_reports(&'static self) -> Option<ReportReader> {
        self.world.plan.habits.holds_file.then_some(())?;
        Some(Arc::new(move || {
            let held = self.file.lock().is_reported.then(|| PATH.to_owned());
            ProcessReport { held_files: held.into_iter().collect(), ..ProcessReport::default() }
        }))
    }

    fn file_key(&self) -> Option<FileKey> {
        Some((self.machine().filter(|_| self.world.plan.habits.holds_file)?, self.shard))
    }
}
