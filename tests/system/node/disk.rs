//! Tests a node whose disk fills up, on a small file system of its own.

use std::{
    fs::{self, File},
    io::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Output, Stdio},
};

use apolo::simulator::Simulator;
use harness::{NodeProcess, apolo, free_address, nodes::TOKEN, process::Process, said, until};

use super::discord;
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

/// A node's process. It is killed when this is dropped.
struct Running {
    process: NodeProcess,
    data_dir: PathBuf,
    http: SocketAddr,
    gateway: SocketAddr,
}

impl Running {
    fn start(discord: &Simulator, disk: &Path) -> Self {
        let (data_dir, http, gateway) = (disk.join("data"), free_address(), free_address());
        let mut node = apolo();
        node.args(["run", "--quic-addr=127.0.0.1:0", "--bot-addr=none"])
            .args(["--http-addr", &http.to_string(), "--gateway-addr", &gateway.to_string()])
            .env("APOLO_DATA_DIR", &data_dir)
            .env("DISCORD_API", discord.api_url())
            .env("DISCORD_TOKEN", TOKEN)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Self { process: NodeProcess::start(&mut node), data_dir, http, gateway }
    }

    async fn says(&self, text: &str) {
        until(text, async || {
            let mut status = apolo();
            status.arg("status").arg("--data-dir").arg(&self.data_dir);
            said(&status.output().expect("the binary was built")).contains(text)
        })
        .await;
    }

    fn put(&self, key: &str) -> Output {
        let mut put = apolo();
        put.args(["kv", "put", key, "value"]).env("APOLO_DATA_DIR", &self.data_dir);
        put.output().expect("the binary was built")
    }

    async fn refuses_writes(&self) {
        let refusal = "the node's disk is full, so nothing was changed";
        until(refusal, async || said(&self.put("refused")).contains(refusal)).await;
    }

    /// Whether `/metrics` reports that the disk has room.
    async fn has_room(&self) -> bool {
        let page = reqwest::get(format!("http://{}/metrics", self.http)).await;
        let page = page.expect("an answer").text().await.expect("text");
        let line =
            page.lines().find(|line| line.starts_with(r#"apolo_condition{condition="disk"}"#));
        line.expect("the condition is a metric").ends_with(" 1")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fills_up_is_told_until_there_is_room_again() {
    let Some(disk) = SmallDisk::for_a_node() else { return };
    let discord = discord(1).await;
    let node = Running::start(&discord, disk.0.path());
    node.says("ok disk").await;
    assert!(node.has_room().await);

    disk.leave(10);
    node.says("NO disk the disk is full: ").await;
    assert!(!node.has_room().await);

    fs::remove_file(disk.filler()).expect("removed");
    node.says("ok disk").await;
    assert!(node.has_room().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_full_disk_restarts_on_its_reserved_space_and_gets_it_back() {
    let Some(disk) = SmallDisk::for_a_node() else { return };
    let discord = discord(1).await;
    let node = Running::start(&discord, disk.0.path());
    node.says("ok disk").await;
    let reserved = node.data_dir.join("ballast");
    assert!(reserved.exists());

    disk.leave(0);
    node.refuses_writes().await;
    drop(node.process);

    let node = Running::start(&discord, disk.0.path());
    node.says("NO disk the disk is full: the node uses its reserved space").await;
    assert!(!reserved.exists());
    fs::remove_file(disk.filler()).expect("removed");
    node.says("ok disk").await;
    assert!(reserved.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_full_disk_delivers_and_refuses_writes_until_there_is_room() {
    // The copy of the guilds needs this much.
    let Some(disk) = SmallDisk::mount("size=512m,mode=0700") else { return };
    let discord = discord(1).await;
    let node = Running::start(&discord, disk.0.path());
    node.says("ok shards").await;
    let bot = Process::start(node.gateway, [0, 1]).await;
    bot.until("a message", |got| !got.messages.is_empty()).await;

    disk.remount(&format!("size={SIZE_MIB}m"));
    disk.leave(0);
    node.refuses_writes().await;

    node.says("is full, so it stores nothing").await;
    let before = bot.got().messages.len();
    bot.until("more messages", |got| got.messages.len() > before + 10).await;
    fs::remove_file(disk.filler()).expect("removed");
    until("a write", async || node.put("accepted").status.success()).await;
    assert_eq!((bot.got().closed, discord.truth().identifies_accepted), (None, 1));
}
