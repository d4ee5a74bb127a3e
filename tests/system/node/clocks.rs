//! Tests nodes whose machine has a wrong clock. Each node is a process of its own, because it needs a clock of its own.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use apolo::{model::UnixMillis, simulator::Simulator, transport::CertificateAuthority};
use harness::{NodeProcess, apolo, free_address, said, until};
use tempfile::TempDir;

use super::discord;

/// Where Debian, Fedora and Alpine install libfaketime, which gives a process another clock.
const LIBRARIES: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

fn library() -> Option<&'static str> {
    let found = LIBRARIES.into_iter().find(|path| Path::new(path).exists());
    if found.is_none() {
        skips::skip("libfaketime is not installed");
    }
    found
}

/// The data and addresses of several nodes that may join each other.
struct Machines {
    discord: Simulator,
    directory: TempDir,
    library: &'static str,
    addresses: Vec<String>,
}

/// A node's process with its own clock. It is killed when this is dropped.
struct Machine {
    name: String,
    data_dir: PathBuf,
    clock: PathBuf,
    _process: NodeProcess,
}

impl Machines {
    async fn new(library: &'static str, count: usize) -> Self {
        let directory = TempDir::new().expect("a directory");
        CertificateAuthority::create(&directory.path().join("ca"), UnixMillis::now())
            .expect("an authority");
        let addresses = (0..count).map(|_| free_address().to_string()).collect();
        Self { discord: discord(2).await, directory, library, addresses }
    }

    /// Starts the `nth` node. `ahead` is its clock's offset in libfaketime's notation.
    fn start(&self, nth: usize, expect: usize, ahead: &str) -> Machine {
        let name = format!("node-{}", nth + 1);
        let data_dir = self.directory.path().join(&name);
        let clock = self.directory.path().join(format!("{name}.clock"));
        fs::write(&clock, ahead).expect("written");
        // A node that forms a cluster alone must not know the others, or it would wait for them.
        let peers = self.addresses[..expect.max(nth + 1)].join(",");
        let log = fs::File::create(self.directory.path().join(format!("{name}.log")));
        let mut node = apolo();
        node.args(["join", "--http-addr=127.0.0.1:0", "--bot-addr=none"])
            .args(["--name", &name, "--expect", &expect.to_string()])
            .args(["--quic-addr", &self.addresses[nth], "--peers", &peers])
            .env("APOLO_DATA_DIR", &data_dir)
            .env("APOLO_CA_DIR", self.directory.path().join("ca"))
            .env("DISCORD_API", self.discord.api_url())
            .env("DISCORD_TOKEN", "any")
            .env("LD_PRELOAD", self.library)
            .env("FAKETIME_TIMESTAMP_FILE", &clock)
            .env("FAKETIME_CACHE_DURATION", "1")
            // The clock for timers stays right.
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("NO_FAKE_STAT", "1")
            .stdout(Stdio::null())
            .stderr(log.expect("a file"));
        Machine { name, data_dir, clock, _process: NodeProcess::start(&mut node) }
    }

    fn log(&self, machine: &Machine) -> String {
        let path = self.directory.path().join(format!("{}.log", machine.name));
        fs::read_to_string(path).expect("a log")
    }
}

impl Machine {
    fn status(&self) -> String {
        let mut status = apolo();
        status.arg("status").arg("--data-dir").arg(&self.data_dir);
        said(&status.output().expect("the binary was built"))
    }

    async fn says(&self, text: &str) {
        until(&format!("{}: {text}", self.name), async || self.status().contains(text)).await;
    }

    async fn says_no_more(&self, text: &str) {
        until(&format!("{}: not {text}", self.name), async || {
            let status = self.status();
            status.contains("is a member") && !status.contains(text)
        })
        .await;
    }

    fn set_clock(&self, ahead: &str) {
        fs::write(&self.clock, ahead).expect("written");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_name_the_one_whose_clock_is_hours_off_until_it_is_right() {
    let Some(library) = library() else { return };
    let machines = Machines::new(library, 3).await;
    let nodes =
        [(0, "+0"), (1, "+0"), (2, "+3h")].map(|(nth, ahead)| machines.start(nth, 3, ahead));
    let wrong = "the clock of node-3 is 3 h ahead;";

    for node in &nodes {
        node.says("is a member").await;
        node.says(wrong).await;
        until("it is in the log", async || machines.log(node).contains(wrong)).await;
    }

    nodes[2].set_clock("+0");
    for node in &nodes {
        node.says_no_more("the clock of").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_clock_is_days_off_says_so_and_joins_once_it_is_right() {
    let Some(library) = library() else { return };
    for (ahead, wrong) in [("+3d", "3 days ahead"), ("-3d", "3 days behind")] {
        let machines = Machines::new(library, 2).await;
        let right = machines.start(0, 1, "+0");
        right.says("is a member").await;

        let late = machines.start(1, 1, ahead);
        late.says(&format!("the clock of node-2 is {wrong};")).await;
        right.says(&format!("the clock of {} is {wrong};", machines.addresses[1])).await;

        late.set_clock("+0");
        late.says_no_more("the clock of").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_whose_clock_is_an_hour_ahead_starts_no_job_early() {
    let Some(library) = library() else { return };
    let machines = Machines::new(library, 3).await;
    // The first node founds the cluster, so it usually leads.
    let nodes =
        [(0, "+1h"), (1, "+0"), (2, "+0")].map(|(nth, ahead)| machines.start(nth, 3, ahead));
    nodes[1].says("is a member").await;
    let jobs = |words: &[&str]| {
        let mut jobs = apolo();
        jobs.arg("jobs").args(words).arg("--data-dir").arg(&nodes[1].data_dir);
        jobs.output().expect("the binary was built")
    };
    let has = |state: &str, name: &str| said(&jobs(&["list", "--state", state])).contains(name);

    for (name, minutes) in [("upcoming", 30), ("overdue", -30)] {
        let at = i64::try_from(UnixMillis::now().0).expect("it fits") + minutes * 60_000;
        let at = jiff::Timestamp::from_millisecond(at).expect("a time").to_string();
        let add = ["add", "mail", name, "--once", name, "--at", at.as_str()];
        until("it is added", async || jobs(&add).status.success()).await;
    }
    until("the leader has looked at both", async || has("waiting", "overdue")).await;

    assert!(has("delayed", "upcoming"));
}
