//! A thin layer over sled: trees, the barrier, and reading everything back. It makes no decisions.

use std::{
    cell::Cell,
    fs::{File, OpenOptions},
    io,
    path::Path,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sled::{Config, Db, IVec, Mode, Tree};

use crate::model::{BootEpoch, ClusterId, NodeId};

use super::{
    Damage, LogPosition, StoredVote,
    frame::{self, Assembly, BrokenRecord, Linked},
};

/// The size of sled's page cache, in bytes. It can be small, because the log is read only once, at the start.
const CACHE_BYTES: u64 = 16 * 1024 * 1024;

/// The most bytes of entries that are added between two barriers.
///
/// The header of each of sled's segments (512 KiB) says how much of its log is on the disk, without waiting for our
/// barrier. If sled begins two segments between barriers, a power failure can leave a header that vouches for lost data,
/// and the database is unreadable. sled rewrites whole pages, so it writes about six times what it is given.
const BARRIER_BYTES: usize = 40 * 1024;

/// The least that a change counts as, because a small one can also make sled rewrite a large page.
const CHANGE_BYTES_MIN: usize = 512;

/// The most chunks that are deleted at once, while commits wait.
const DELETIONS_MAX: usize = 64;

/// The facts from the identity file that are also kept in sled, to compare the two.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Owner {
    pub(super) cluster: Option<ClusterId>,
    pub(super) node: NodeId,
    pub(super) boot: BootEpoch,
}

/// The last purged entry, and the chained checksum up to it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Purged {
    pub(super) position: LogPosition,
    pub(super) chain: u32,
}

/// The whole content of the database, as far as it can be read.
#[derive(Debug, Default)]
pub(super) struct DatabaseScan {
    pub(super) owner: Option<Owner>,
    pub(super) vote: Option<StoredVote>,
    pub(super) purged: Option<Purged>,
    pub(super) committed: Option<LogPosition>,
    /// Whether a purge was interrupted. Some chunks of purged entries are then still there.
    pub(super) half_purged: bool,
    /// The entries after the purged ones.
    pub(super) records: Vec<Linked>,
    /// The first record that can't be read. Nothing after it was read.
    pub(super) broken: Option<BrokenRecord>,
}

/// Why an operation on sled failed.
#[derive(Debug)]
pub(super) enum DatabaseError {
    /// The file system has no space left.
    Full,
    /// The system refused an operation. The files may be intact.
    Io(io::Error),
    /// An earlier instance of the database in this process still holds sled's lock.
    Busy,
    /// The files are damaged.
    Damaged(Damage),
}

impl From<sled::Error> for DatabaseError {
    fn from(error: sled::Error) -> Self {
        let sled::Error::Io(error) = error else {
            return Self::Damaged(Damage::Database(error.to_string()));
        };
        if error.to_string().contains("could not acquire lock") {
            return Self::Busy;
        }
        if error.kind() == io::ErrorKind::StorageFull {
            return Self::Full;
        }
        // Damaged files lead sled to ask the system for impossible things, which fail with these errors. Any other
        // error comes from the system itself.
        let asked_nonsense = [
            io::ErrorKind::UnexpectedEof,
            io::ErrorKind::InvalidData,
            io::ErrorKind::InvalidInput,
            io::ErrorKind::NotFound,
        ];
        if asked_nonsense.contains(&error.kind()) {
            return Self::Damaged(Damage::Database(error.to_string()));
        }
        Self::Io(error)
    }
}

impl From<DatabaseError> for io::Error {
    fn from(error: DatabaseError) -> Self {
        match error {
            DatabaseError::Full => io::ErrorKind::StorageFull.into(),
            DatabaseError::Io(error) => error,
            DatabaseError::Busy => io::ErrorKind::ResourceBusy.into(),
            DatabaseError::Damaged(damage) => Self::new(io::ErrorKind::InvalidData, damage),
        }
    }
}

/// What must happen before a write counts as durable.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Barrier {
    /// sled's `flush`, then `fdatasync`.
    #[default]
    Synced,
    /// Only sled's `flush`, which a power failure undoes (sled#1452). This loses acknowledged writes. It exists to
    /// prove that the power-failure tests would notice that.
    FlushOnly,
    /// Like `Synced`, but waits until a test allows it.
    #[cfg(test)]
    Held(&'static super::Hold),
}

/// The open database.
#[derive(Debug)]
pub(super) struct Database {
    db: Db,
    records: Tree,
    facts: Tree,
    /// Our own descriptor of sled's file. It is needed for `fdatasync`, because sled's `flush` may leave data in the
    /// page cache and in the drive's cache.
    file: File,
    barrier: Barrier,
    /// The bytes that were changed since the last barrier.
    unsynced: Cell<usize>,
}

impl Database {
    /// Opens the database in `path` and reads all of it. This may panic or hang if the files are damaged.
    pub(super) fn open(
        path: &Path,
        barrier: Barrier,
    ) -> Result<(Self, DatabaseScan), DatabaseError> {
        let db = Config::new()
            .path(path)
            .flush_every_ms(None)
            .mode(Mode::HighThroughput)
            .cache_capacity(CACHE_BYTES)
            .open()?;
        let records = db.open_tree("records")?;
        let facts = db.open_tree("facts")?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(path.join("db"))
            .map_err(DatabaseError::Io)?;
        let log = Self { db, records, facts, file, barrier, unsynced: Cell::new(0) };
        let scan = log.scan().map_err(DatabaseError::Damaged)?;
        Ok((log, scan))
    }

    fn scan(&self) -> Result<DatabaseScan, Damage> {
        let mut scan = DatabaseScan {
            owner: self.fact("owner")?,
            vote: self.fact("vote")?,
            purged: self.fact("purged")?,
            committed: self.fact::<Option<LogPosition>>("committed")?.flatten(),
            ..DatabaseScan::default()
        };
        let unreadable = |error: sled::Error| Damage::Unreadable(error.to_string());
        // A purge deletes the chunks of an entry one by one, so an interrupted purge may leave incomplete
        // entries.
        let first = scan.purged.map_or(0, |purged| purged.position.index.saturating_add(1));
        let purged = self.records.range(..frame::key(first, 0)).next();
        scan.half_purged = purged.transpose().map_err(unreadable)?.is_some();
        let mut assembly = Assembly::default();
        // On a damaged tree, the iterator would return errors forever, so the scan stops at the first one.
        for pair in self.records.range(frame::key(first, 0)..) {
            let (key, value) = pair.map_err(unreadable)?;
            match assembly.add(&key, &value) {
                Ok(Some(linked)) => scan.records.push(linked),
                Ok(None) => {}
                Err(broken) => {
                    scan.broken = Some(broken);
                    return Ok(scan);
                }
            }
        }
        scan.broken = assembly.finish();
        Ok(scan)
    }

    fn fact<T: DeserializeOwned>(&self, name: &'static str) -> Result<Option<T>, Damage> {
        let value = self.facts.get(name).map_err(|error| Damage::Unreadable(error.to_string()))?;
        value.map(|value| decode_fact(name, &value)).transpose()
    }

    /// Stores a small fact under a name.
    pub(super) fn note(
        &self,
        name: &'static str,
        fact: &impl Serialize,
    ) -> Result<(), DatabaseError> {
        self.facts.insert(name, encode_fact(name, fact))?;
        Ok(())
    }

    /// Adds records in order. If this is interrupted, the log may end with an incomplete entry. That entry was not
    /// acknowledged, and the next start removes it.
    ///
    /// One of sled's batches would prevent this, but costs two more writes to the disk for each commit.
    pub(super) fn append(&self, records: &[Linked]) -> Result<(), DatabaseError> {
        for (key, value) in records.iter().flat_map(frame::encode) {
            self.make_room(value.len())?;
            self.records.insert(key, value)?;
        }
        Ok(())
    }

    /// Deletes the records from `index` on, newest first, but only a limited number of chunks. Returns `true` if more
    /// are left; they may be deleted after the next barrier. If this is interrupted, the log ends earlier, perhaps with
    /// an incomplete entry.
    pub(super) fn delete_from(&self, index: u64) -> Result<bool, DatabaseError> {
        self.delete(self.records.range(frame::key(index, 0)..).rev())
    }

    /// Deletes the records up to `index`, oldest first, but only a limited number of chunks. Returns `true` if more are
    /// left; they may be deleted after the next barrier. If this is interrupted, the log may begin in the middle of an
    /// entry.
    pub(super) fn delete_to(&self, index: u64) -> Result<bool, DatabaseError> {
        self.delete(self.records.range(..=frame::key(index, u16::MAX)))
    }

    fn delete(
        &self,
        doomed: impl Iterator<Item = sled::Result<(IVec, IVec)>>,
    ) -> Result<bool, DatabaseError> {
        let mut count = 0;
        for chunk in doomed.take(DELETIONS_MAX) {
            let (key, value) = chunk?;
            // sled writes about half as much to delete a chunk as to add it.
            self.make_room(value.len() / 2)?;
            self.records.remove(key)?;
            count += 1;
        }
        Ok(count == DELETIONS_MAX)
    }

    /// Counts a change of this size. If it would exceed [`BARRIER_BYTES`], a barrier comes first.
    fn make_room(&self, bytes: usize) -> Result<(), DatabaseError> {
        let bytes = bytes.max(CHANGE_BYTES_MIN);
        if self.unsynced.get() + bytes > BARRIER_BYTES {
            self.barrier()?;
        }
        self.unsynced.update(|unsynced| unsynced + bytes);
        Ok(())
    }

    /// Returns once all earlier changes are on the disk.
    pub(super) fn barrier(&self) -> Result<(), DatabaseError> {
        self.db.flush()?;
        self.unsynced.set(0);
        match self.barrier {
            Barrier::Synced => self.file.sync_data().map_err(DatabaseError::Io),
            Barrier::FlushOnly => Ok(()),
            #[cfg(test)]
            Barrier::Held(hold) => {
                hold.pass();
                self.file.sync_data().map_err(DatabaseError::Io)
            }
        }
    }
}

/// Encodes a fact for its tree.
pub(super) fn encode_fact(name: &'static str, fact: &impl Serialize) -> Vec<u8> {
    let bytes = postcard::to_stdvec(fact).expect("our types serialize");
    frame::seal_fact(name.as_bytes(), &bytes)
}

/// Decodes a fact from its tree.
pub(super) fn decode_fact<T: DeserializeOwned>(
    name: &'static str,
    value: &[u8],
) -> Result<T, Damage> {
    let bytes = frame::open_fact(name.as_bytes(), value).ok_or(Damage::Fact(name))?;
    postcard::from_bytes(bytes).map_err(|_| Damage::Fact(name))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::{super::Record, *};

    const SEGMENT_BYTES: u64 = 512 * 1024;

    /// The number of the newest segment in sled's file. A header has a checksum, and then its inverted place in the log.
    fn newest_segment(file: &File) -> u64 {
        let places = (0..).map_while(|nth| {
            let mut place = [0; 8];
            file.read_exact_at(&mut place, nth * SEGMENT_BYTES + 4).ok()?;
            Some(u64::from_le_bytes(place) ^ (u64::MAX >> 1))
        });
        places.filter(|place| place.is_multiple_of(SEGMENT_BYTES)).max().unwrap_or(0)
            / SEGMENT_BYTES
    }

    #[test]
    fn sled_begins_at_most_one_segment_between_barriers() {
        let top = tempfile::tempdir().unwrap();
        let (log, _) = Database::open(top.path(), Barrier::Synced).unwrap();
        let mut synced = 0;

        for index in 0..500 {
            let before = log.unsynced.get();
            let record = Record { position: LogPosition { term: 1, index }, bytes: vec![7; 4_000] };
            log.append(&[Linked { record, chain: 0 }]).unwrap();

            let newest = newest_segment(&log.file);
            assert!(newest <= synced + 1, "segment {newest} follows {synced} without a barrier");
            if log.unsynced.get() <= before {
                synced = newest;
            }
        }
        assert!(synced > 5, "only {synced} segments were written");
    }
}
