//! A data file that the bot reads at its start, and replaces from memory at each event and when it is told to end.
//!
//! Each machine has one for each bot shard.

use std::collections::BTreeMap;

use super::process::Process;
use crate::simulation::checks::{Condition, check};
use crate::simulation::world::Shared;

/// A machine and a bot shard.
type FileKey = (usize, [u64; 2]);

/// For each file, the process that has made each of its versions.
static WRITERS: Shared<BTreeMap<FileKey, Vec<usize>>> = Shared::new(BTreeMap::new());

/// What a process knows of its file.
#[derive(Debug, Default)]
pub(crate) struct HeldFile {
    /// How many versions there were when it last read or wrote. `None` until it has read the file.
    versions: Option<usize>,
}

impl Process {
    pub(super) fn read_file(&self) {
        let Some(key) = self.file_key() else { return };
        self.file.lock().versions = Some(WRITERS.lock().entry(key).or_default().len());
    }

    pub(crate) fn save_file(&self) {
        let key = self.file_key();
        let mut file = self.file.lock();
        let Some((key, versions)) = key.zip(file.versions) else { return };
        let mut all = WRITERS.lock();
        let writers = all.entry(key).or_default();
        let overwritten = writers.get(versions);
        check(Condition::DeploysKeepFiles, overwritten.is_none(), || {
            format!("process {} overwrites a change of process {overwritten:?}", self.id)
        });
        writers.push(self.id);
        file.versions = Some(writers.len());
    }

    fn file_key(&self) -> Option<FileKey> {
        Some((self.machine().filter(|_| self.world.plan.habits.holds_file)?, self.shard))
    }
}
