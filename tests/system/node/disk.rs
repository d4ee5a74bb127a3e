//! Tests a node whose disk fills up, on a small file system of its own.

use std::{
    fs::{self, File},
    io::Write as _,
    path::PathBuf,
    process::Output,
};

use harness::{nodes::Nodes, process::Process, said, until};

use super::{prepare, says};
use crate::store::SmallDisk;

const MIB: u64 = 1024 * 1024;

/// Enough for a node, and quick to fill.
const SIZE_MIB: u64 = 96;

impl SmallDisk {
    fn for_a_node() -> Option<Self> {
        Self::mount(&format!("size={SIZE_MIB}m,mode=0700"))
    }

    /// Fills the disk with a file of another program until only this much is free.
    fn leave(&self, free_mib: u64) {
        fs::remove_file(self.filler()).ok();
        let mut filler = File::create(self.filler()).expect("a file");
        let space = rustix::fs::statvfs(self.0.path()).expect("its size");
        let fill = (space.f_bavail * space.f_frsize).saturating_sub(free_mib * MIB);
        let block = vec![1; 64 * 1024];
        for _ in 0..fill.div_ceil(block.len() as u64) {
            if filler.write_all(&block).is_err() {
                return;
            }
        }
    }

    fn filler(&self) -> PathBuf {
        self.0.path().join("filler")
    }
}

/// Starts the node with all its files on this disk, also the CA that it creates.
fn start(node: &mut Nodes, disk: &SmallDisk) {
    node.data_dirs[0] = disk.0.path().join("data");
    let mut command = node.node_command(0);
    command.env_remove("APOLO_CA_DIR");
    node.spawn(0, command).expect("the node starts");
}

fn put(node: &Nodes, key: &str) -> Output {
    node.apolo(0, &["kv", "put", key, "value"])
}

async fn refuses_writes(node: &Nodes) {
    let refusal = "the node's disk is full, so nothing was changed";
    until(refusal, async || said(&put(node, "refused")).contains(refusal)).await;
}

/// Whether `/metrics` reports that the disk has room.
async fn has_room(node: &Nodes) -> bool {
    let page = node.get(0, "metrics").await.expect("an answer");
    let line = page.lines().find(|line| line.starts_with(r#"apolo_condition{condition="disk"}"#));
    line.expect("the condition is a metric").ends_with(" 1")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fills_up_is_told_until_there_is_room_again() {
    let Some(disk) = SmallDisk::for_a_node() else { return };
    let mut node = prepare(1, 1).await;
    start(&mut node, &disk);
    says(&node, 0, "ok disk").await;
    assert!(has_room(&node).await);

    disk.leave(10);
    says(&node, 0, "NO disk the disk is full: ").await;
    assert!(!has_room(&node).await);

    fs::remove_file(disk.filler()).expect("removed");
    says(&node, 0, "ok disk").await;
    assert!(has_room(&node).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_full_disk_restarts_on_its_reserved_space_and_gets_it_back() {
    let Some(disk) = SmallDisk::for_a_node() else { return };
    let mut node = prepare(1, 1).await;
    start(&mut node, &disk);
    says(&node, 0, "ok disk").await;
    let reserved = node.data_dirs[0].join("ballast");
    assert!(reserved.exists());

    disk.leave(0);
    refuses_writes(&node).await;
    node.kill(0);

    start(&mut node, &disk);
    says(&node, 0, "NO disk the disk is full: the node uses its reserved space").await;
    assert!(!reserved.exists());
    fs::remove_file(disk.filler()).expect("removed");
    says(&node, 0, "ok disk").await;
    assert!(reserved.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_full_disk_delivers_and_refuses_writes_until_there_is_room() {
    // The copy of the guilds needs this much.
    let Some(disk) = SmallDisk::mount("size=512m,mode=0700") else { return };
    let mut node = prepare(1, 1).await;
    start(&mut node, &disk);
    says(&node, 0, "ok shards").await;
    let bot = Process::start(node.gateway(0), [0, 1]).await;
    bot.until("a message", |got| !got.messages.is_empty()).await;

    disk.remount(&format!("size={SIZE_MIB}m"));
    disk.leave(0);
    refuses_writes(&node).await;

    says(&node, 0, "is full, so it stores nothing").await;
    let before = bot.got().messages.len();
    bot.until("more messages", |got| got.messages.len() > before + 10).await;
    fs::remove_file(disk.filler()).expect("removed");
    until("a write", async || put(&node, "accepted").status.success()).await;
    assert_eq!((bot.got().closed, node.discord.truth().identifies_accepted), (None, 1));
}
