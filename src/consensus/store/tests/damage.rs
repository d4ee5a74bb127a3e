//! Tests with damaged files. They must be repaired, quarantined or refused; the store must never return wrong data or
//! hang.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::Instant;

use super::{PATIENCE, record, records, snapshot, start, vote, write};
use crate::store::{
    Backend as _, Damage, LogPosition, OpenError, Recovered, Repair, StoreOptions, StoreWrite, open,
};
use apolo_base::model::ClusterId;

/// The number of trials for each kind of file. There are more than 200 in total.
const TRIALS: u64 = 45;

/// The longest time for one open, including all attempts. The database itself gets a part of it.
const DEADLINE: Duration = Duration::from_secs(30);

/// A directory with some history: several starts, a truncation, a purge, and both large and small entries.
struct Lived {
    top: tempfile::TempDir,
    cluster: ClusterId,
    recovered: Recovered,
}

impl Lived {
    fn new(purged: bool) -> Self {
        let top = tempfile::tempdir().unwrap();
        let cluster = ClusterId::mint();
        let first = start(top.path());
        write(&first.store, StoreWrite::Cluster(cluster)).unwrap();
        write(&first.store, StoreWrite::Vote(vote(1))).unwrap();
        write(&first.store, StoreWrite::Append(records(1, 0..1500))).unwrap();
        drop(first);
        let second = start(top.path());
        let kept = LogPosition { term: 1, index: 1399 };
        write(&second.store, StoreWrite::Truncate(Some(kept))).unwrap();
        write(&second.store, StoreWrite::Vote(vote(2))).unwrap();
        write(&second.store, StoreWrite::Append(records(2, 1400..1800))).unwrap();
        let large = (1800..1830).map(|index| record(2, index, 40_000)).collect();
        write(&second.store, StoreWrite::Append(large)).unwrap();
        if purged {
            second.store.save_snapshot(&snapshot(1200)).unwrap();
            write(&second.store, StoreWrite::Purge(LogPosition { term: 1, index: 1000 })).unwrap();
        }
        write(&second.store, StoreWrite::Vote(vote(3))).unwrap();
        drop(second);
        let recovered = start(top.path()).recovered;
        Self { top, cluster, recovered }
    }

    /// Copies the directory, so that the copy can be damaged.
    fn copy(&self) -> tempfile::TempDir {
        copy_of(self.top.path())
    }
}

/// Copies a data directory. The reserved space is hard-linked, because an existing one is never written to.
pub(super) fn copy_of(directory: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_directory(directory, copy.path());
    copy
}

fn copy_directory(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let (from, name) = {
            let entry = entry.unwrap();
            (entry.path(), entry.file_name())
        };
        let to = to.join(&name);
        if from.is_dir() {
            fs::create_dir(&to).unwrap();
            copy_directory(&from, &to);
        } else if name == "ballast" {
            fs::hard_link(&from, &to).unwrap();
        } else {
            fs::copy(&from, &to).unwrap();
        }
    }
}

/// Counts the results of the trials.
#[derive(Debug, Default)]
struct OutcomeCounts {
    unharmed: u32,
    repaired: u32,
    quarantined: u32,
    refused: u32,
}

/// Opens a damaged copy, and compares the result with what was stored.
fn judge(lived: &Lived, path: &Path, what: &str, counts: &mut OutcomeCounts) {
    let options = StoreOptions { open_within: Duration::from_secs(10), ..StoreOptions::default() };
    let begun = Instant::now();
    let opened = open(path, &options);
    assert!(begun.elapsed() < DEADLINE, "{what}: it took {:?}", begun.elapsed());
    match opened {
        Ok(opened) => {
            let mut found = opened.recovered;
            // The committed position may be older, because it is only a hint.
            found.committed = lived.recovered.committed;
            assert_eq!(found, lived.recovered, "{what}: silently wrong");
            assert_eq!(opened.identity.cluster, Some(lived.cluster), "{what}");
            let next = found.records.last().unwrap().position.index + 1;
            write(&opened.store, StoreWrite::Append(records(3, next..next + 3))).unwrap();
            drop(opened.store);
            let again = start(path).recovered;
            assert_eq!(again.records.len(), found.records.len() + 3, "{what}: written in vain");
            if opened.repairs.is_empty() { counts.unharmed += 1 } else { counts.repaired += 1 }
        }
        Err(OpenError::Quarantined { moved, damage, tombstone, .. }) => {
            assert!(moved.read_dir().unwrap().count() > 0, "{what}: nothing was kept");
            assert!(!damage.to_string().is_empty());
            assert!(tombstone.cluster.is_none_or(|cluster| cluster == lived.cluster), "{what}");
            let again = open(path, &options).unwrap_err();
            assert!(matches!(again, OpenError::Lost { .. }), "{what}: {again}");
            counts.quarantined += 1;
        }
        Err(error) => {
            assert!(error.to_string().contains(&path.display().to_string()), "{what}: {error}");
            counts.refused += 1;
        }
    }
}

/// Damages a file in one of the ways in which disks and people do. Returns a description.
fn damage(file: &Path, random: &mut StdRng) -> String {
    let mut bytes = fs::read(file).unwrap();
    let at = random.random_range(0..bytes.len().max(1));
    let how = match random.random_range(0..7) {
        0 | 1 if !bytes.is_empty() => {
            bytes[at] ^= 1 << random.random_range(0..8);
            format!("flip a bit of byte {at}")
        }
        2 => {
            bytes.truncate(at);
            format!("truncate to {at}")
        }
        3 => {
            let end = bytes.len().min(at + 512);
            bytes[at.min(end)..end].fill(0);
            format!("zero a sector at {at}")
        }
        4 => {
            let from = at / 4096 * 4096;
            let end = bytes.len().min(from + 4096);
            bytes[from..end].fill(0);
            format!("zero the block at {from}")
        }
        5 => {
            bytes.clear();
            "empty it".to_owned()
        }
        6 => {
            fs::remove_file(file).unwrap();
            return "delete it".to_owned();
        }
        _ => {
            bytes.extend_from_slice(&[0xa5; 700]);
            "append garbage".to_owned()
        }
    };
    fs::write(file, bytes).unwrap();
    how
}

fn files(path: &Path, class: &str) -> Vec<PathBuf> {
    let (folder, prefix) = class.rsplit_once('/').unwrap_or(("", class));
    let entries = fs::read_dir(path.join(folder)).unwrap().map(|entry| entry.unwrap());
    let mut files: Vec<_> = entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
        .collect();
    files.sort();
    files
}

fn trials(lived: &Lived, class: &str) -> OutcomeCounts {
    let mut counts = OutcomeCounts::default();
    for seed in 0..TRIALS {
        let mut random = StdRng::seed_from_u64(seed);
        let copy = lived.copy();
        let candidates = files(copy.path(), class);
        assert!(!candidates.is_empty(), "there is a {class}");
        let file = &candidates[random.random_range(0..candidates.len())];

        let how = damage(file, &mut random);

        judge(lived, copy.path(), &format!("{class}, seed {seed}: {how}"), &mut counts);
    }
    counts
}

#[test]
fn sleds_file() {
    let counts = trials(&Lived::new(true), "sled/db");

    assert!(counts.quarantined > 0, "{counts:?}");
}

#[test]
fn sleds_index() {
    let counts = trials(&Lived::new(true), "sled/snap.");

    assert!(counts.repaired > 0, "sled rebuilds it: {counts:?}");
    assert_eq!((counts.quarantined, counts.refused), (0, 0), "{counts:?}");
}

#[test]
fn sleds_settings() {
    let counts = trials(&Lived::new(true), "sled/conf");

    assert_eq!((counts.quarantined, counts.refused), (0, 0), "{counts:?}");
}

#[test]
fn the_identity_file() {
    let counts = trials(&Lived::new(true), "identity");

    assert!(counts.quarantined > 0, "{counts:?}");
}

#[test]
fn the_snapshot() {
    let counts = trials(&Lived::new(true), "snapshot");

    assert_eq!(
        (counts.unharmed, counts.repaired),
        (0, 0),
        "the log under it is purged: {counts:?}"
    );
}

#[test]
fn a_snapshot_over_a_whole_log_is_dropped() {
    let lived = Lived::new(false);
    let copy = lived.copy();
    fs::write(copy.path().join("snapshot"), "nonsense").unwrap();

    let opened = start(copy.path());

    assert_eq!(opened.repairs, [Repair::SnapshotDropped]);
    assert_eq!(opened.recovered, lived.recovered);
}

#[test]
fn an_unfinished_index_is_removed() {
    let lived = Lived::new(true);
    let copy = lived.copy();
    let stray = copy.path().join("sled/snap.00000000000FFFFF.generating");
    fs::write(&stray, [7; 100]).unwrap();

    let opened = start(copy.path());

    assert_eq!(opened.repairs, [Repair::StrayRemoved]);
    assert_eq!(opened.recovered, lived.recovered);
    assert!(!stray.exists());
}

#[test]
fn a_database_that_does_not_answer_is_given_up_in_time() {
    let lived = Lived::new(true);
    let copy = lived.copy();
    let options = StoreOptions { open_within: Duration::ZERO, ..StoreOptions::default() };

    let begun = Instant::now();
    let refused = open(copy.path(), &options).unwrap_err();

    assert!(matches!(refused, OpenError::Stalled { .. }), "{refused}");
    assert!(begun.elapsed() < PATIENCE);
    assert_eq!(start(copy.path()).recovered, lived.recovered, "nothing was changed");
}

/// Combines the database from before `change` with the identity file from after it, and opens the result.
fn with_an_older_database(change: StoreWrite) -> OpenError {
    let top = tempfile::tempdir().unwrap();
    let sled = top.path().join("sled");
    let older = tempfile::tempdir().unwrap();
    let opened = start(top.path());
    write(&opened.store, StoreWrite::Vote(vote(1))).unwrap();
    write(&opened.store, StoreWrite::Append(records(1, 0..10))).unwrap();
    copy_directory(&sled, older.path());
    write(&opened.store, change).unwrap();
    drop(opened);
    fs::remove_dir_all(&sled).unwrap();
    fs::create_dir(&sled).unwrap();
    copy_directory(older.path(), &sled);

    open(top.path(), &StoreOptions::default()).unwrap_err()
}

#[test]
fn a_database_that_forgot_what_it_acknowledged_is_noticed() {
    let vote = with_an_older_database(StoreWrite::Vote(vote(2)));
    let entry = with_an_older_database(StoreWrite::Append(records(1, 10..11)));
    let cluster = with_an_older_database(StoreWrite::Cluster(ClusterId::mint()));

    let damage = |error| {
        let OpenError::Quarantined { damage, .. } = &error else { panic!("{error}") };
        damage.clone()
    };
    assert_eq!(damage(vote), Damage::VoteLost { acknowledged: 2 });
    let acknowledged = LogPosition { term: 1, index: 10 };
    assert_eq!(damage(entry), Damage::EntryLost { acknowledged });
    assert_eq!(damage(cluster), Damage::Disagree("cluster id"));
}

#[test]
fn a_truncation_that_the_database_has_lost_is_repeated() {
    let top = tempfile::tempdir().unwrap();
    let first = start(top.path());
    write(&first.store, StoreWrite::Append(records(1, 0..20))).unwrap();
    let before = copy_of(top.path());
    write(&first.store, StoreWrite::Truncate(Some(LogPosition { term: 1, index: 9 }))).unwrap();
    write(&first.store, StoreWrite::Committed(Some(LogPosition { term: 1, index: 9 }))).unwrap();
    fs::copy(top.path().join("identity"), before.path().join("identity")).unwrap();

    let second = start(before.path());

    assert_eq!(second.identity.last, Some(LogPosition { term: 1, index: 9 }));
    assert_eq!(second.recovered.records, records(1, 0..10));
    assert_eq!(second.repairs, [Repair::Trimmed]);
}

#[test]
fn entries_after_a_truncation_stay_even_if_the_identity_file_has_lost_them() {
    // A new leader may send entries of an earlier term than the truncated ones, or of a later one.
    for term in [2, 4] {
        let top = tempfile::tempdir().unwrap();
        let first = start(top.path());
        let log = [records(1, 0..10), records(3, 10..20)].concat();
        write(&first.store, StoreWrite::Append(log)).unwrap();
        write(&first.store, StoreWrite::Truncate(Some(LogPosition { term: 1, index: 9 }))).unwrap();
        let identity = fs::read(top.path().join("identity")).unwrap();
        write(&first.store, StoreWrite::Append(records(term, 10..15))).unwrap();
        drop(first);
        fs::write(top.path().join("identity"), identity).unwrap();

        let second = start(top.path());

        assert_eq!(second.recovered.records, [records(1, 0..10), records(term, 10..15)].concat());
    }
}
