//! Remembers whether the last process that has passed its trial on this machine had broken code.
//!
//! Many bots have always had an error at their start, and work despite it. So a trial counts such an error only if the
//! process before it had none. That process may have ended long ago, even before the node's own start.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use serde::{Deserialize, Serialize};

use super::{deploy::Reports, task::Supervision};
use apolo_base::data_dir::BOT_CODE_ERRORS;
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;
use apolo_base::model::{BotShard, Unpoisoned as _};

/// What that process has shown.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Precedent {
    Clean,
    HadCodeError,
}

/// The precedent of each bot shard, because some code runs for only one of them. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Precedents {
    known: Arc<Mutex<BTreeMap<String, Precedent>>>,
    /// Locked while it is written.
    file: Option<Arc<Mutex<PathBuf>>>,
}

impl Precedent {
    pub(super) const fn of(has_code_error: bool) -> Self {
        if has_code_error { Self::HadCodeError } else { Self::Clean }
    }
}

impl Precedents {
    /// This blocks briefly, at the node's start. If the file is lost, the next trial only warns.
    pub(super) fn load(data_dir: &Path) -> Self {
        let path = data_dir.join(BOT_CODE_ERRORS);
        let known = serde_json::from_slice(&fs::read(&path).unwrap_or_default());
        Self {
            known: Arc::new(Mutex::new(known.unwrap_or_default())),
            file: Some(Arc::new(Mutex::new(path))),
        }
    }

    /// `None` if no process has shown one on this machine.
    pub(super) fn of(&self, shard: Option<BotShard>) -> Option<Precedent> {
        self.known.lock().unpoisoned().get(&key(shard)).copied()
    }

    /// Nothing waits for the disk.
    pub(super) fn note(&self, shard: Option<BotShard>, precedent: Precedent) {
        let earlier = self.known.lock().unpoisoned().insert(key(shard), precedent);
        if earlier != Some(precedent) && self.file.is_some() {
            let this = self.clone();
            drop(spawn_blocking(move || {
                if let Err(error) = this.save() {
                    warn!(%error, "could not note in the data directory whether the bot's start has had an error");
                }
            }));
        }
    }

    fn save(&self) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let path = file.lock().unpoisoned();
        let json = serde_json::to_vec(&*self.known.lock().unpoisoned())?;
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600).open(&*path)?.write_all(&json)
    }
}

pub(super) fn key(shard: Option<BotShard>) -> String {
    match shard {
        Some(BotShard { index, total }) => format!("{index}/{total}"),
        None => "all".to_owned(),
    }
}

impl Supervision {
    /// Takes a last look at the running process, before it ends or is replaced. An error may come after its trial.
    pub(super) async fn note_precedent(&self) {
        let Some(process) = &self.running else { return };
        // Otherwise broken code would pass at its second attempt.
        if process.has_passed && !process.has_unproved_code {
            let error = Reports::of(Some(process)).read().await.code_error;
            self.supervisor.precedents.note(self.options.shard, Precedent::of(error.is_some()));
        }
    }

    /// The reports of a process whose broken code would excuse that of the next one. `None` if it is excused already.
    pub(super) fn precedent_of_deploy(&self) -> Option<Reports> {
        let accepted = self.running.as_ref().filter(|process| !process.has_unproved_code);
        let expects_clean_start = match self.supervisor.precedents.of(self.options.shard) {
            Some(precedent) => precedent == Precedent::Clean,
            // The first process is still on trial. The deploy goes on reading its reports.
            None => accepted.is_some_and(|process| process.was_ready),
        };
        if expects_clean_start { Some(Reports::of(accepted)) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bot_shard_has_its_own_precedent_also_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(BOT_CODE_ERRORS);
        fs::write(&path, r#"{"0/3":"had_code_error","1/3":"clean"}"#).unwrap();
        Precedents::load(folder.path()).save().unwrap();

        let precedents = Precedents::load(folder.path());

        let found = [0, 1, 2].map(|index| precedents.of(Some(BotShard::new(index, 3).unwrap())));
        assert_eq!(found, [Some(Precedent::HadCodeError), Some(Precedent::Clean), None]);
    }
}
