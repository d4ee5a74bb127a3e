//! Tests that a process can be killed between any two changes to its files. The next start continues from there.

use std::{cell::Cell, fs, io, path::Path};

use super::{damage::copy_of, records, snapshot, start, write};
use crate::store::{
    Backend as _, Damage, DepartureMarker, LogPosition, OpenError, OpenStore, Recovered, Repair,
    StoreOptions, StoreWrite, Tombstone, confirm_departure, has_left, intend_departure, open,
    quarantine::{self, quarantine},
    write_departure,
};
use apolo_base::model::{ClusterId, UnixMillis};

thread_local! {
    /// How many more changes this thread makes before it is killed.
    static LEFT: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Fails at the moment that the test has chosen, and at every later one.
pub(in crate::store) fn cut() -> io::Result<()> {
    match LEFT.get() {
        None => Ok(()),
        Some(0) => Err(io::Error::other("killed")),
        Some(left) => {
            LEFT.set(Some(left - 1));
            Ok(())
        }
    }
}

/// More changes than any tested operation makes.
const CHANGES_MAX: u32 = 100;

/// Runs `change` on copies of `directory`, and kills it at a different moment in each. Then examines what is left.
fn killed_anywhere<T>(
    directory: &Path,
    change: impl Fn(&Path) -> T,
    look: impl Fn(&Path, u32),
) -> u32 {
    for changes in 0..CHANGES_MAX {
        let copy = copy_of(directory);
        LEFT.set(Some(changes));
        drop(change(copy.path()));
        let left = LEFT.replace(None);
        look(copy.path(), changes);
        if left != Some(0) {
            return changes;
        }
    }
    panic!("it never ends");
}

/// The directory of a node that has entries, a snapshot and a cluster.
fn lived() -> (tempfile::TempDir, ClusterId, Recovered) {
    let top = tempfile::tempdir().unwrap();
    let cluster = ClusterId::mint();
    let opened = start(top.path());
    write(&opened.store, StoreWrite::Cluster(cluster)).unwrap();
    write(&opened.store, StoreWrite::Append(records(1, 0..20))).unwrap();
    opened.store.save_snapshot(&snapshot(9)).unwrap();
    write(&opened.store, StoreWrite::Purge(LogPosition { term: 1, index: 5 })).unwrap();
    drop(opened);
    let recovered = start(top.path()).recovered;
    (top, cluster, recovered)
}

fn reopen(path: &Path) -> Result<OpenStore, OpenError> {
    open(path, &StoreOptions::default())
}

/// Moves the content to quarantine in the way an earlier version did.
fn put_aside(path: &Path, cluster: ClusterId, damage: &Damage) {
    let node = Some(start(path).identity.node);
    let at = UnixMillis(1_000);
    let damage = damage.to_string();
    quarantine(path, &Tombstone { cluster: Some(cluster), node, at, damage }).unwrap();
}

#[test]
fn in_the_first_start() {
    let empty = tempfile::tempdir().unwrap();

    let moments = killed_anywhere(empty.path(), reopen, |path, changes| {
        let opened = reopen(path).unwrap_or_else(|error| panic!("after {changes}: {error}"));
        write(&opened.store, StoreWrite::Append(records(1, 0..3))).unwrap();
        drop(opened);
        assert_eq!(start(path).recovered.records, records(1, 0..3));
    });

    assert!(moments > 3, "{moments}");
}

#[test]
fn in_a_later_start() {
    let (top, _, recovered) = lived();

    killed_anywhere(top.path(), reopen, |path, _| assert_eq!(start(path).recovered, recovered));
}

#[test]
fn while_a_snapshot_is_written() {
    let (top, _, recovered) = lived();
    let save = |path: &Path| {
        reopen(path).is_ok_and(|opened| opened.store.save_snapshot(&snapshot(15)).is_ok())
    };
    let after = Recovered { snapshot: Some(snapshot(15)), ..recovered.clone() };

    killed_anywhere(top.path(), save, |path, _| {
        let found = start(path).recovered;
        assert!(found == recovered || found == after);
    });
}

#[test]
fn while_damaged_content_is_put_aside() {
    let (top, cluster, _) = lived();
    fs::write(top.path().join("sled/db"), [0xff; 5000]).unwrap();

    let moments = killed_anywhere(top.path(), reopen, |path, changes| {
        let lost = reopen(path).unwrap_err();
        let again = reopen(path).unwrap_err();

        let known = lost.tombstone().and_then(|tombstone| tombstone.cluster);
        assert_eq!(known, Some(cluster), "after {changes}: {lost}");
        assert!(matches!(again, OpenError::Lost { .. }), "after {changes}: {again}");
        let aside = quarantine::all(path).unwrap().pop().unwrap();
        for name in ["identity", "sled", "snapshot"] {
            assert!(aside.join(name).exists(), "after {changes}: {name} is not with the rest");
        }
    });

    assert!(moments > 5, "{moments}");
}

#[test]
fn while_whole_content_is_taken_back() {
    let (top, cluster, recovered) = lived();
    put_aside(top.path(), cluster, &Damage::EntryBroken { index: 7 });

    let moments = killed_anywhere(top.path(), reopen, |path, changes| {
        let opened = reopen(path).unwrap_or_else(|error| panic!("after {changes}: {error}"));
        assert_eq!(opened.recovered, recovered, "after {changes}");
    });

    assert!(moments > 5, "{moments}");
}

#[test]
fn while_a_departure_marker_is_written() {
    let (top, cluster, recovered) = lived();
    let departure =
        DepartureMarker { cluster: Some(cluster), node: None, at: UnixMillis(9), returns: false };
    let leave = |path: &Path| {
        intend_departure(path, &departure).and_then(|()| confirm_departure(path)).is_ok()
    };

    killed_anywhere(top.path(), leave, |path, _| match reopen(path) {
        Ok(opened) => assert_eq!(opened.recovered, recovered),
        Err(error) => assert!(matches!(error, OpenError::Left { .. }), "{error}"),
    });
}

#[test]
fn while_the_directory_of_a_node_that_left_is_emptied() {
    let (top, cluster, _) = lived();
    let departure =
        DepartureMarker { cluster: Some(cluster), node: None, at: UnixMillis(9), returns: true };
    write_departure(top.path(), &departure).unwrap();

    killed_anywhere(top.path(), reopen, |path, changes| {
        let emptied = reopen(path).unwrap_err();
        let known = emptied.tombstone().and_then(|tombstone| tombstone.cluster);
        assert_eq!(known, Some(cluster), "after {changes}: {emptied}");
        assert!(!has_left(path) && !path.join("sled").exists(), "after {changes}");
        open(path, &StoreOptions { join: Some(cluster), ..StoreOptions::default() }).unwrap();
    });
}

#[test]
fn data_that_an_earlier_version_quarantined_by_mistake_is_reinstated_and_reported() {
    let (top, cluster, recovered) = lived();
    put_aside(top.path(), cluster, &Damage::EntryBroken { index: 7 });

    let opened = start(top.path());
    let repairs = opened.repairs.clone();
    let found = opened.recovered.clone();
    drop(opened);

    assert_eq!((repairs, found), (vec![Repair::Reinstated], recovered));
    assert_eq!(quarantine::all(top.path()).unwrap(), Vec::<std::path::PathBuf>::new());
    assert!(!top.path().join("tombstone").exists());
    assert_eq!(start(top.path()).repairs, []);
}

#[test]
fn data_quarantined_for_another_reason_is_never_reinstated() {
    let reasons = [
        "this data directory is an old copy".to_owned(),
        Damage::VoteLost { acknowledged: 3 }.to_string(),
        "entry 7 is broken, says the leader".to_owned(),
    ];
    for reason in reasons {
        let (top, cluster, _) = lived();
        let node = start(top.path()).identity.node;
        crate::store::set_aside(top.path(), cluster, node, reason.clone()).unwrap();

        let lost = reopen(top.path()).unwrap_err();

        assert!(matches!(lost, OpenError::Lost { .. }), "{reason}: {lost}");
    }
}

#[test]
fn damaged_data_stays_in_quarantine() {
    let (top, cluster, _) = lived();
    put_aside(top.path(), cluster, &Damage::EntryBroken { index: 7 });
    let aside = quarantine::all(top.path()).unwrap().pop().unwrap();
    fs::remove_dir_all(aside.join("sled")).unwrap();

    let lost = reopen(top.path()).unwrap_err();

    assert!(matches!(lost, OpenError::Lost { .. }), "{lost}");
    assert!(aside.join("identity").exists());
}

#[test]
fn data_stays_in_quarantine_once_the_node_has_a_new_identity() {
    let (top, cluster, _) = lived();
    put_aside(top.path(), cluster, &Damage::EntryBroken { index: 7 });
    let anew = StoreOptions { join: Some(cluster), ..StoreOptions::default() };
    let newer = open(top.path(), &anew).unwrap().identity.node;

    let opened = start(top.path());

    assert_eq!((opened.identity.node, opened.recovered), (newer, Recovered::default()));
    assert_eq!(quarantine::all(top.path()).unwrap().len(), 1);
}
