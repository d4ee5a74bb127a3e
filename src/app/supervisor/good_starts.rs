//! Remembers how long the bot's command took to get ready when it last passed a trial on this machine.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::precedent::key;
use apolo_base::data_dir::{BOT_GOOD_STARTS, PRIVATE_MODE, replace_file};
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;
use apolo_base::model::{BotShard, Unpoisoned as _, whole_millis};

/// The last good start of each bot shard. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct GoodStarts {
    known: Arc<Mutex<StartRecord>>,
    /// Locked while the file is written.
    data_dir: Option<Arc<Mutex<PathBuf>>>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct StartRecord {
    /// The checksum of the command. Another one in the same folder may be a script that ends by itself.
    command: u32,
    ready_after_ms: BTreeMap<String, u64>,
}

impl GoodStarts {
    /// This blocks briefly, at the node's start. If the file is lost, the next trial only waits longer.
    pub(super) fn load(data_dir: &Path, command: &[u8]) -> Self {
        let command = crc32fast::hash(command);
        let saved = fs::read(data_dir.join(BOT_GOOD_STARTS)).unwrap_or_default();
        let known = match serde_json::from_slice::<StartRecord>(&saved) {
            Ok(record) if record.command == command => record,
            _ => StartRecord { command, ..StartRecord::default() },
        };
        Self {
            known: Arc::new(Mutex::new(known)),
            data_dir: Some(Arc::new(Mutex::new(data_dir.to_owned()))),
        }
    }

    pub(super) fn of(&self, shard: Option<BotShard>) -> Option<Duration> {
        let known = self.known.lock().unpoisoned();
        known.ready_after_ms.get(&key(shard)).copied().map(Duration::from_millis)
    }

    /// Whether the command has ever passed a trial on this machine.
    pub(super) fn has_any(&self) -> bool {
        !self.known.lock().unpoisoned().ready_after_ms.is_empty()
    }

    /// Nothing waits for the disk.
    pub(super) fn note(&self, shard: Option<BotShard>, ready_after: Duration) {
        self.known.lock().unpoisoned().ready_after_ms.insert(key(shard), whole_millis(ready_after));
        if self.data_dir.is_some() {
            let this = self.clone();
            drop(spawn_blocking(move || {
                if let Err(error) = this.save() {
                    warn!(%error, "could not note in the data directory how long the bot's start has taken");
                }
            }));
        }
    }

    fn save(&self) -> io::Result<()> {
        let Some(data_dir) = &self.data_dir else { return Ok(()) };
        let data_dir = data_dir.lock().unpoisoned();
        let json = serde_json::to_vec(&*self.known.lock().unpoisoned())?;
        replace_file(&data_dir.join(BOT_GOOD_STARTS), &json, PRIVATE_MODE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_good_start_outlasts_the_node_and_counts_only_for_its_command() {
        let folder = tempfile::tempdir().unwrap();
        let starts = GoodStarts::load(folder.path(), b"node bot.js");
        starts.note(None, Duration::from_secs(7));
        starts.save().unwrap();

        let same = GoodStarts::load(folder.path(), b"node bot.js");
        let other = GoodStarts::load(folder.path(), b"node post.js");

        assert_eq!(same.of(None), Some(Duration::from_secs(7)));
        assert_eq!(same.of(Some(BotShard::new(0, 2).unwrap())), None);
        assert!(same.has_any() && !other.has_any());
    }
}
