use super::{entry::Mark, protocol::Found, subject::Journal};
use std::{
    fs::{self, File},
    ops::RangeBounds,
    path::Path,
};

/// sled without apolo's store. Its `flush` is durable, because this program links apolo.
///
/// Its entries are small. sled stores a value or a page above 128 KiB in a file under `blobs/`, which it never syncs.
/// After a power loss, it panics because of this file.
pub(super) struct BareSled {
    database: sled::Db,
    entries: sled::Tree,
}

const VOTE: &[u8] = b"vote";

impl BareSled {
    pub(super) fn open(directory: &Path) -> Result<Box<dyn Journal>, Found> {
        Self::try_open(directory)
            .map(|journal| Box::new(journal) as Box<dyn Journal>)
            .map_err(|error| Found::Refused(error.to_string()))
    }

    fn try_open(directory: &Path) -> sled::Result<Self> {
        fs::create_dir_all(directory)?;
        // sled would use an unfinished snapshot as the newest one, and then refuse to open.
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "generating") {
                fs::remove_file(path)?;
            }
        }
        let database = sled::Config::new().path(directory).flush_every_ms(None).open()?;
        let entries = database.open_tree("entries")?;
        // Creating the tree is a log entry too. It must be durable before the first acknowledgement.
        database.flush()?;
        // sled never syncs its configuration file. If only half of it were stored, the database would refuse to open.
        File::open(directory.join("conf"))?.sync_all()?;
        File::open(directory)?.sync_all()?;
        File::open(directory.parent().unwrap_or(directory))?.sync_all()?;
        Ok(Self { database, entries })
    }

    fn sync(&self) -> sled::Result<()> {
        self.database.flush().map(drop)
    }

    fn try_append(&self, entries: &[(Mark, Vec<u8>)]) -> sled::Result<()> {
        for (mark, payload) in entries {
            self.entries.insert(mark.serial.to_be_bytes(), payload.as_slice())?;
        }
        self.sync()
    }

    fn remove(&self, keys: impl RangeBounds<[u8; 8]>) -> sled::Result<()> {
        let mut batch = sled::Batch::default();
        for key in self.entries.range(keys).keys() {
            batch.remove(key?);
        }
        self.entries.apply_batch(batch)
    }

    fn try_find(&self) -> sled::Result<Found> {
        let vote = self.database.get(VOTE)?.map_or(0, |bytes| number(&bytes));
        let mut last = Mark::default();
        for entry in &self.entries {
            // The iterator of a damaged tree returns errors for ever, so the first one ends the loop.
            let (key, value) = entry?;
            let term = value.first_chunk().copied().map_or(0, u64::from_le_bytes);
            let mark = Mark { term, serial: number(&key) };
            if value != mark.payload(false) {
                return Ok(Found::Wrong(format!("{mark:?} is not what was written")));
            }
            if last.serial > 0 && mark.serial != last.serial + 1 || term < last.term {
                return Ok(Found::Wrong(format!("{mark:?} follows {last:?}")));
            }
            last = mark;
        }
        Ok(Found::Intact { last, vote })
    }
}

impl Journal for BareSled {
    fn append(&mut self, entries: &[(Mark, Vec<u8>)]) -> Result<(), String> {
        self.try_append(entries).map_err(|error| error.to_string())
    }

    fn vote(&mut self, vote: u64) -> Result<(), String> {
        let inserted = self.database.insert(VOTE, &vote.to_be_bytes());
        inserted.and_then(|_| self.sync()).map_err(|error| error.to_string())
    }

    fn truncate(&mut self, serial: u64) -> Result<(), String> {
        self.remove((serial + 1).to_be_bytes()..)
            .and_then(|()| self.sync())
            .map_err(|error| error.to_string())
    }

    fn purge(&mut self, serial: u64) -> Result<(), String> {
        self.remove(..serial.to_be_bytes()).map_err(|error| error.to_string())
    }

    fn find(&self) -> Found {
        self.try_find().unwrap_or_else(|error| Found::Refused(error.to_string()))
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(u64::MAX, u64::from_be_bytes)
}
