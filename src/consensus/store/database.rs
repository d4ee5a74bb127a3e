//! A thin layer over sled: trees, the barrier, and reading everything back. It makes no decisions.

use std::{fs::File, io, path::Path};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sled::{Config, Db, IVec, Mode, Tree};

use apolo_base::model::{BootEpoch, ClusterId, NodeId};

use super::{
    Damage, LogPosition, StoredVote,
    frame::{self, Assembly, BrokenRecord, Linked},
    real_sync,
};

/// The size of sled's page cache, in bytes. It can be small, because the log is read only once, at the start.
const CACHE_BYTES: u64 = 16 * 1024 * 1024;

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
    /// sled's `flush`, which ends in `fdatasync`.
    #[default]
    Synced,
    /// Like `Synced`, but waits until a test allows it.
    #[cfg(test)]
    Blockable(&'static super::BarrierBlocker),
}

/// The open database.
#[derive(Debug)]
pub(super) struct Database {
    db: Db,
    records: Tree,
    facts: Tree,
    barrier: Barrier,
}

impl Database {
    /// Opens the database in `path` and reads all of it. This may panic or hang if the files are damaged.
    pub(super) fn open(
        path: &Path,
        barrier: Barrier,
    ) -> Result<(Self, DatabaseScan), DatabaseError> {
        // A killed process may have left writes in the page cache. sled regards everything that it reads as durable.
        match File::open(path.join("db")).and_then(|file| file.sync_data()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(sled::Error::Io(error).into());
            }
            _ => {}
        }
        let db = Config::new()
            .path(path)
            .flush_every_ms(None)
            .mode(Mode::HighThroughput)
            .cache_capacity(CACHE_BYTES)
            .open()?;
        let records = db.open_tree("records")?;
        let facts = db.open_tree("facts")?;
        let log = Self { db, records, facts, barrier };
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
            self.records.insert(key, value)?;
        }
        Ok(())
    }

    /// Deletes the records from `index` on, newest first, but only a limited number of chunks. Returns `true` if more
    /// are left; they may be deleted after the next barrier. If this is interrupted, the log ends earlier, perhaps with
    /// an incomplete entry.
    pub(super) fn delete_from(&self, index: u64) -> Result<bool, DatabaseError> {
        self.delete(self.records.range(frame::key(index, 0)..).keys().rev())
    }

    /// Deletes the records up to `index`, oldest first, but only a limited number of chunks. Returns `true` if more are
    /// left; they may be deleted after the next barrier. If this is interrupted, the log may begin in the middle of an
    /// entry.
    pub(super) fn delete_to(&self, index: u64) -> Result<bool, DatabaseError> {
        self.delete(self.records.range(..=frame::key(index, u16::MAX)).keys())
    }

    fn delete(
        &self,
        doomed: impl Iterator<Item = sled::Result<IVec>>,
    ) -> Result<bool, DatabaseError> {
        let mut count = 0;
        for key in doomed.take(DELETIONS_MAX) {
            self.records.remove(key?)?;
            count += 1;
        }
        Ok(count == DELETIONS_MAX)
    }

    /// Returns once all earlier changes are on the disk.
    pub(super) fn barrier(&self) -> Result<(), DatabaseError> {
        // sled neither writes nor syncs if no value has changed, as when an interrupted start is repeated.
        if self.db.flush()? > 0 {
            real_sync::check().map_err(DatabaseError::Io)?;
        }
        match self.barrier {
            Barrier::Synced => {}
            #[cfg(test)]
            Barrier::Blockable(blocker) => blocker.pass(),
        }
        Ok(())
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
