//! Tests that a process can be killed while it writes. At each barrier, sled's files contain everything that sled was
//! given so far. The copy must open with the content from before the write or after it.

use std::{path::Path, sync::mpsc};

use super::{
    PATIENCE, blocker::BarrierBlocker, damage::copy_of, record, records, snapshot, start, vote,
    write,
};
use crate::store::{
    Backend as _, Barrier, DiskStore, LogPosition, Record, Recovered, Repair, StoreOptions,
    StoreWrite, StoredSnapshot,
    frame::{self, Linked},
    open,
};

/// Each of these records has ten chunks, so that a batch of deletions can end in the middle of an entry.
fn large(range: std::ops::Range<u64>) -> Vec<Record> {
    range.map(|index| record(1, index, 40_000)).collect()
}

fn open_with(path: &Path, blocker: &'static BarrierBlocker) -> DiskStore {
    open(path, &StoreOptions { barrier: Barrier::Blockable(blocker), ..StoreOptions::default() })
        .unwrap()
        .store
}

/// Opens a copy of the directory for each barrier of `change`, and for each barrier of those starts as well. Returns
/// the content of each copy.
fn killed_in(
    before: &[StoreWrite],
    snapshot: Option<StoredSnapshot>,
    change: StoreWrite,
) -> Vec<Recovered> {
    let top = tempfile::tempdir().unwrap();
    let blocker = BarrierBlocker::leak();
    let store = open_with(top.path(), blocker);
    for done in before {
        write(&store, done.clone()).unwrap();
    }
    if let Some(snapshot) = snapshot {
        store.save_snapshot(&snapshot).unwrap();
    }
    blocker.copy(top.path());
    write(&store, change).unwrap();
    // Some changes don't wait for the disk, but the next durable write does.
    write(&store, StoreWrite::Vote(vote(7))).unwrap();
    let copies = blocker.copies();
    drop(store);
    assert!(copies.len() > 1, "the change takes several barriers: {}", copies.len());
    let mut found = Vec::new();
    for copy in copies {
        let again = copy_of(copy.path());
        blocker.copy(again.path());
        drop(open_with(again.path(), blocker));
        let starts = blocker.copies();
        found.push(start(copy.path()).recovered);
        for killed in starts {
            let recovered = start(killed.path()).recovered;
            assert_eq!(recovered.records, found.last().unwrap().records, "killed in a start");
        }
    }
    found
}

#[test]
fn in_a_purge_of_large_entries() {
    let stored = StoreWrite::Append(large(0..60));
    let purge = StoreWrite::Purge(LogPosition { term: 1, index: 49 });

    for found in killed_in(&[stored], Some(snapshot(49)), purge) {
        assert_eq!(found.purged.map(|purged| purged.index), Some(49));
        assert_eq!(found.records, large(50..60));
    }
}

#[test]
fn in_a_purge_of_a_log_that_an_installed_snapshot_replaces() {
    let stored = StoreWrite::Append(large(0..60));
    let last = LogPosition { term: 2, index: 90 };
    let installed = StoredSnapshot { last: Some(last), ..snapshot(90) };

    for found in killed_in(&[stored], Some(installed), StoreWrite::Purge(last)) {
        assert_eq!((found.purged, found.records), (Some(last), Vec::new()));
    }
}

#[test]
fn in_a_truncation_of_large_entries() {
    let stored = StoreWrite::Append(large(0..60));
    let truncate = StoreWrite::Truncate(Some(LogPosition { term: 1, index: 3 }));

    let found = killed_in(&[stored], None, truncate);

    assert!(found.iter().all(|found| found.records.len() >= 4));
    assert!(found.iter().all(|found| found.records == large(0..60)[..found.records.len()]));
    assert_eq!(found.last().unwrap().records, large(0..4));
}

#[test]
fn in_an_append_of_large_entries() {
    let stored = StoreWrite::Append(large(0..3));

    let found = killed_in(&[stored], None, StoreWrite::Append(large(3..60)));

    assert!(found.iter().all(|found| found.records.len() >= 3));
    assert!(found.iter().all(|found| found.records == large(0..60)[..found.records.len()]));
    assert_eq!(found.last().unwrap().records, large(0..60));
}

#[test]
fn an_interrupted_purge_is_finished_and_reported() {
    let top = tempfile::tempdir().unwrap();
    let blocker = BarrierBlocker::leak();
    let store = open_with(top.path(), blocker);
    write(&store, StoreWrite::Append(large(0..60))).unwrap();
    store.save_snapshot(&snapshot(49)).unwrap();
    blocker.copy(top.path());
    write(&store, StoreWrite::Purge(LogPosition { term: 1, index: 49 })).unwrap();
    write(&store, StoreWrite::Vote(vote(7))).unwrap();
    let copies = blocker.copies();

    let first = start(copies[0].path());
    let repairs = first.repairs.clone();
    drop(first);

    assert_eq!(repairs, [Repair::PurgeFinished]);
    assert_eq!(start(copies[0].path()).repairs, []);
}

#[test]
fn between_the_chunks_of_an_entry() {
    let top = tempfile::tempdir().unwrap();
    write(&start(top.path()).store, StoreWrite::Append(large(0..3))).unwrap();
    let killed = copy_of(top.path());
    let database = sled::open(killed.path().join("sled")).unwrap();
    let chunks = frame::encode(&Linked { record: record(1, 3, 40_000), chain: 0 });
    for (key, value) in chunks.into_iter().take(4) {
        database.open_tree("records").unwrap().insert(key, value).unwrap();
    }
    database.flush().unwrap();

    let copy = copy_of(killed.path());
    let opened = start(copy.path());

    assert_eq!(opened.recovered.records, large(0..3));
    assert_eq!(opened.repairs, [Repair::Trimmed]);
}

#[test]
fn a_commit_does_not_wait_for_the_end_of_a_purge() {
    let top = tempfile::tempdir().unwrap();
    let blocker = BarrierBlocker::leak();
    let store = open_with(top.path(), blocker);
    write(&store, StoreWrite::Append(records(1, 0..2_000))).unwrap();
    store.save_snapshot(&snapshot(1_990)).unwrap();
    blocker.block();
    store.submit(StoreWrite::Purge(LogPosition { term: 1, index: 1_990 }), Box::new(drop));
    blocker.until_reached();

    let (copied, copy) = mpsc::channel();
    let path = top.path().to_owned();
    store
        .submit(StoreWrite::Vote(vote(7)), Box::new(move |_| copied.send(copy_of(&path)).unwrap()));
    blocker.release();
    let at_the_commit = copy.recv_timeout(PATIENCE).unwrap();
    drop(store);

    let opened = start(at_the_commit.path());
    assert_eq!(opened.recovered.vote, Some(vote(7)));
    assert_eq!(opened.repairs, [Repair::PurgeFinished]);
    assert_eq!(start(top.path()).repairs, [], "the purge has ended before the store closed");
}
