use super::{entry::Mark, protocol::Found, subject::Journal};
use apolo::store::{
    self, Backend, DiskStore, LogPosition, OpenError, OpenStore, Pulse, Record, Recovered,
    StoreOptions, StoreWrite, StoredSnapshot, StoredVote,
};
use std::{path::Path, process, sync::mpsc, thread, time::Duration};

/// How often the writer looks whether the store waits for room.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A node's store, used in the same way as Raft uses it.
pub(super) struct Store {
    disk: DiskStore,
    recovered: Recovered,
    /// The number and term of each entry. A truncation and a purge need the position of the entry where they end.
    terms: Vec<(u64, u64)>,
}

impl Store {
    pub(super) fn open(directory: &Path) -> Result<Box<dyn Journal>, Found> {
        match store::open(directory, &StoreOptions::default()) {
            Ok(OpenStore { store, recovered, .. }) => {
                let positions = recovered
                    .purged
                    .into_iter()
                    .chain(recovered.records.iter().map(|record| record.position));
                let terms = positions.map(mark).map(|mark| (mark.serial, mark.term)).collect();
                let pulse = store.pulse();
                thread::spawn(move || exit_when_full(&pulse));
                Ok(Box::new(Self { disk: store, recovered, terms }))
            }
            Err(error @ (OpenError::Quarantined { .. } | OpenError::Lost { .. })) => {
                Err(Found::Quarantined(error.to_string()))
            }
            Err(error) => Err(Found::Refused(error.to_string())),
        }
    }

    /// Submits a write, and waits until the store reports that it is done.
    fn submit(&self, write: StoreWrite) -> Result<(), String> {
        let (done, told) = mpsc::sync_channel(1);
        self.disk.submit(
            write,
            Box::new(move |result| {
                // The receiver is waiting below.
                let _ = done.send(result);
            }),
        );
        told.recv()
            .map_err(|_| "the store dropped a write".to_owned())?
            .map_err(|error| error.to_string())
    }

    fn position(&self, serial: u64) -> Option<LogPosition> {
        let at = self.terms.binary_search_by_key(&serial, |(serial, _)| *serial).ok()?;
        Some(position(Mark { term: self.terms[at].1, serial }))
    }
}

/// The store would wait for room for ever. This ends its process in the middle of that, as an operator might.
#[expect(clippy::print_stderr, reason = "the parent process reads why this one has ended")]
fn exit_when_full(pulse: &Pulse) {
    while !pulse.is_full() {
        thread::sleep(LOOK_EVERY);
    }
    eprintln!("the store's writes wait, because there is no storage space");
    process::exit(1);
}

impl Journal for Store {
    fn append(&mut self, entries: &[(Mark, Vec<u8>)]) -> Result<(), String> {
        let records = entries
            .iter()
            .map(|(mark, payload)| Record { position: position(*mark), bytes: payload.clone() });
        self.submit(StoreWrite::Append(records.collect()))?;
        self.terms.extend(entries.iter().map(|(mark, _)| (mark.serial, mark.term)));
        Ok(())
    }

    fn vote(&mut self, vote: u64) -> Result<(), String> {
        self.submit(StoreWrite::Vote(StoredVote {
            term: vote,
            committed: true,
            bytes: vote.to_be_bytes().to_vec(),
        }))
    }

    fn truncate(&mut self, serial: u64) -> Result<(), String> {
        self.submit(StoreWrite::Truncate(self.position(serial)))?;
        self.terms.retain(|(kept, _)| *kept <= serial);
        Ok(())
    }

    /// Does this in the same order as Raft: first the snapshot is stored, and then the entries are purged that it
    /// covers.
    fn purge(&mut self, serial: u64) -> Result<(), String> {
        let Some(last) = self.position(serial - 1) else { return Ok(()) };
        let snapshot =
            StoredSnapshot { last: Some(last), meta: Vec::new(), state: mark(last).payload(true) };
        self.disk.save_snapshot(&snapshot).map_err(|error| error.to_string())?;
        self.submit(StoreWrite::Purge(last))?;
        self.terms.retain(|(kept, _)| *kept >= serial);
        Ok(())
    }

    fn find(&self) -> Found {
        let Recovered { vote, purged, records, snapshot, .. } = &self.recovered;
        let purged = purged.map(mark).unwrap_or_default();
        let mut last = purged;
        for record in records {
            let mark = mark(record.position);
            if mark.serial != last.serial + 1 || mark.term < last.term {
                return Found::Wrong(format!("{mark:?} follows {last:?}"));
            }
            if record.bytes != mark.payload(true) {
                return Found::Wrong(format!("{mark:?} is not what was written"));
            }
            last = mark;
        }
        let held =
            snapshot.as_ref().and_then(|snapshot| snapshot.last).map(mark).unwrap_or_default();
        if held < purged {
            return Found::Wrong(format!(
                "purged up to {purged:?}, and the snapshot ends at {held:?}"
            ));
        }
        if snapshot.as_ref().is_some_and(|snapshot| snapshot.state != held.payload(true)) {
            return Found::Wrong(format!("the snapshot up to {held:?} is not what was written"));
        }
        Found::Intact { last, vote: vote.as_ref().map_or(0, |vote| vote.term) }
    }
}

/// Raft's first index is 0, but the entries here are numbered from 1.
fn position(mark: Mark) -> LogPosition {
    LogPosition { term: mark.term, index: mark.serial - 1 }
}

fn mark(position: LogPosition) -> Mark {
    Mark { term: position.term, serial: position.index + 1 }
}
