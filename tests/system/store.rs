//! Tests the store on a file system that is full or read-only.

use std::{fs, path::Path, process::Command, sync::mpsc};

use apolo::store::{
    Backend as _, LogPosition, OpenError, OpenStore, Record, StoreOptions, StoreWrite, WriteError,
    open,
};
use harness::DEADLINE;

/// A tmpfs of a few megabytes, which is unmounted when this is dropped. `None` if this process may not mount.
pub(crate) struct SmallDisk(pub(crate) tempfile::TempDir);

impl SmallDisk {
    pub(crate) fn mount(options: &str) -> Option<Self> {
        let top = tempfile::tempdir().expect("a directory");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(top.path());
        let mounted = mount.output().is_ok_and(|output| output.status.success());
        if !mounted {
            skips::skip("this process may not mount a tmpfs");
        }
        mounted.then_some(Self(top))
    }

    fn remount(&self, options: &str) {
        let mut mount = Command::new("mount");
        mount.args(["-o", &format!("remount,{options}")]).arg(self.0.path());
        assert!(mount.status().expect("it starts").success());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Command::new("umount").arg("-l").arg(self.0.path()).status().expect("it starts");
    }
}

fn start(path: &Path) -> OpenStore {
    open(path, &StoreOptions::default()).expect("it opens")
}

fn record(index: u64, length: usize) -> Record {
    let bytes = (index..).take(length).map(|nth| nth as u8).collect();
    Record { position: LogPosition { term: 1, index }, bytes }
}

/// Returns once the records are durable.
fn append(opened: &OpenStore, records: Vec<Record>) -> Result<(), WriteError> {
    let (answer, answered) = mpsc::channel();
    opened
        .store
        .submit(StoreWrite::Append(records), Box::new(move |result| drop(answer.send(result))));
    answered.recv_timeout(DEADLINE).expect("every write is answered")
}

#[test]
fn a_full_disk_is_an_error_and_nothing_acknowledged_is_lost() {
    let Some(disk) = SmallDisk::mount("size=24m,mode=0700") else { return };
    let path = disk.0.path().join("data");
    let first = start(&path);
    let mut acknowledged = Vec::new();
    let failed = (0..100_000).find_map(|index| {
        let record = record(index, 100_000);
        let written = append(&first, vec![record.clone()]);
        acknowledged.extend(written.is_ok().then_some(record));
        written.err()
    });
    assert!(failed.as_ref().is_some_and(WriteError::is_disk_full), "{failed:?}");
    assert!(first.store.failure().borrow().is_some());
    drop(first);

    let second = start(&path);
    let found = second.recovered.records.clone();
    drop(second);
    fs::write(disk.0.path().join("fill"), vec![1; 32 << 20]).unwrap_err();
    let full = open(&path, &StoreOptions::default());
    disk.remount("size=64m");
    let third = start(&path);

    assert!(found.len() >= acknowledged.len());
    assert_eq!(found[..acknowledged.len()], acknowledged);
    if let Err(error) = &full {
        assert!(matches!(error, OpenError::DiskFull { .. }), "{error}");
    }
    assert_eq!(third.recovered.records, found);
    append(&third, vec![record(found.len() as u64, 100)]).unwrap();
}

#[test]
fn a_read_only_disk_is_an_error() {
    let Some(disk) = SmallDisk::mount("size=24m,mode=0700") else { return };
    let path = disk.0.path().join("data");
    let first = start(&path);
    append(&first, (0..3).map(|index| record(index, 100)).collect::<Vec<_>>()).unwrap();
    drop(first);

    disk.remount("ro");
    let refused = open(&path, &StoreOptions::default()).unwrap_err();
    let refused_new = open(&disk.0.path().join("new"), &StoreOptions::default()).unwrap_err();
    disk.remount("rw");
    let second = start(&path);

    assert!(matches!(refused, OpenError::ReadOnly { .. }), "{refused}");
    assert!(matches!(refused_new, OpenError::ReadOnly { .. }), "{refused_new}");
    assert_eq!(
        second.recovered.records,
        (0..3).map(|index| record(index, 100)).collect::<Vec<_>>()
    );
}
