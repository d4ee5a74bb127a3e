//! Tests the store on a file system that is full or read-only.

use std::{fs, path::Path, process::Command, sync::mpsc};

use apolo::store::{
    Backend as _, LogPosition, OpenError, OpenStore, Record, StoreOptions, StoreWrite, WriteError,
    open,
};
use harness::{DEADLINE, until};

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

    pub(crate) fn remount(&self, options: &str) {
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

#[tokio::test]
async fn a_write_to_a_full_disk_waits_and_nothing_acknowledged_is_lost() {
    let Some(disk) = SmallDisk::mount("size=24m,mode=0700") else { return };
    let path = disk.0.path().join("data");
    let first = start(&path);
    let mut acknowledged = Vec::new();
    let (answer, answered) = mpsc::channel();
    for index in 0..300 {
        let answer = answer.clone();
        let write = StoreWrite::Append(vec![record(index, 100_000)]);
        first.store.submit(write, Box::new(move |result| drop(answer.send((index, result)))));
    }
    until("the disk is full", async || first.store.pulse().is_full()).await;
    for (index, written) in answered.try_iter() {
        written.unwrap();
        acknowledged.push(record(index, 100_000));
    }
    assert!(first.store.failure().borrow().is_none());
    drop(first);
    let refused = answered
        .try_iter()
        .filter(|(_, result)| result.as_ref().is_err_and(WriteError::is_disk_full));
    assert_eq!(acknowledged.len() + refused.count(), 300);

    let second = start(&path);
    let found = second.recovered.records.clone();
    drop(second);
    fs::write(disk.0.path().join("fill"), vec![1; 32 << 20]).unwrap_err();
    let full = open(&path, &StoreOptions::default()).map(drop);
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
