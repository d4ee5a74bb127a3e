//! Under `--repeats off`, tells the next process of a single node how far this one has sent each shard's events.
//!
//! A shard's **mark** is written before the event is sent, so no process has read a later one. The file is in memory,
//! because events wait for no disk, and because a power failure must not leave an old mark. Without a mark, all that
//! Discord replays is dropped.

use std::{
    fs::{self, File},
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::PathBuf,
    sync::{Arc, Mutex},
};

use rustix::process::geteuid;

use super::{Delivery, Sink};
use apolo_base::model::{BootEpoch, Checkpoint, Sequence, ShardId, Unpoisoned as _};

/// The room for a shard's boot epoch, session number and sequence. It divides a page, so a kill can't tear a write.
const SLOT_BYTES: u64 = 32;

/// The file with the marks of a node's shards.
#[derive(Debug)]
pub struct SentMarks {
    path: PathBuf,
    boot: BootEpoch,
    file: Mutex<Option<File>>,
}

/// The mark of a running shard.
#[derive(Debug)]
pub(super) struct SentMark {
    marks: Arc<SentMarks>,
    shard: ShardId,
    /// The mark from before the shard's start, or else the end of its session.
    inherited: Checkpoint,
    /// How far earlier owners may have sent events, and how far this one has.
    reached: Mutex<(Checkpoint, Checkpoint)>,
}

impl SentMarks {
    /// Opens or creates the file. If that fails, there are no marks.
    pub fn open(path: PathBuf, boot: BootEpoch) -> Self {
        // All users can create files and links in this folder.
        let is_own = fs::symlink_metadata(&path).is_ok_and(|metadata| {
            metadata.is_file() && metadata.nlink() == 1 && metadata.uid() == geteuid().as_raw()
        });
        let file =
            File::options().read(true).write(true).create_new(!is_own).mode(0o600).open(&path);
        Self { path, boot, file: Mutex::new(file.ok()) }
    }

    /// The mark of a shard that starts after `start`.
    pub(super) fn of(self: &Arc<Self>, shard: ShardId, start: Checkpoint) -> SentMark {
        let sequence = self.read(shard, start).unwrap_or(Sequence(u64::MAX));
        let inherited = Checkpoint { sequence, ..start };
        self.write(shard, inherited);
        let reached = Mutex::new((inherited, Checkpoint::default()));
        SentMark { marks: Arc::clone(self), shard, inherited, reached }
    }

    /// Removes all marks. This process reads and writes no more.
    pub(super) fn remove(&self) {
        self.close(&mut self.file.lock().unpoisoned());
    }

    fn read(&self, shard: ShardId, start: Checkpoint) -> Option<Sequence> {
        let mut slot = [[0; 8]; 3];
        let file = self.file.lock().unpoisoned();
        file.as_ref()?
            .read_exact_at(slot.as_flattened_mut(), u64::from(shard.0) * SLOT_BYTES)
            .ok()?;
        let [boot, session, sequence] = slot.map(u64::from_le_bytes);
        // A process in between may have sent events without marks.
        let is_latest = matches!(self.boot.0.checked_sub(boot), Some(0 | 1));
        (is_latest && session == start.session.0).then_some(Sequence(sequence))
    }

    fn write(&self, shard: ShardId, mark: Checkpoint) {
        let slot = [self.boot.0, mark.session.0, mark.sequence.0].map(u64::to_le_bytes);
        let mut file = self.file.lock().unpoisoned();
        let at = u64::from(shard.0) * SLOT_BYTES;
        if file.as_ref().is_some_and(|file| file.write_all_at(slot.as_flattened(), at).is_err()) {
            self.close(&mut file);
        }
    }

    fn close(&self, file: &mut Option<File>) {
        if let Some(file) = file.take() {
            // Either of the two is enough.
            let _ = (file.set_len(0), fs::remove_file(&self.path));
        }
    }
}

impl SentMark {
    /// Takes the end of Discord's replay. Returns the last event that an earlier owner may have sent.
    pub(super) fn note_replay(&self, last: Checkpoint) -> Checkpoint {
        let last =
            if last.session == self.inherited.session { last.min(self.inherited) } else { last };
        self.change(|(earlier, _)| *earlier = last);
        last
    }

    /// A sink that marks each event before `sink` gets it.
    pub(super) fn before(self: Arc<Self>, sink: Sink) -> Sink {
        Box::new(move |delivery| {
            if let Delivery::Event(event) | Delivery::Held(event) = &delivery {
                self.change(|(_, own)| *own = event.position.max(*own));
            }
            sink(delivery);
        })
    }

    fn change(&self, change: impl FnOnce(&mut (Checkpoint, Checkpoint))) {
        let mut reached = self.reached.lock().unpoisoned();
        let before = *reached;
        change(&mut reached);
        if *reached != before {
            self.marks.write(self.shard, reached.0.max(reached.1));
        }
    }
}
