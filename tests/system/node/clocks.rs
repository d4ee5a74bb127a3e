//! Tests nodes whose machine has a wrong clock. Each node is a process of its own, because it needs a clock of its own.

use std::{fs, path::Path};

use apolo::model::UnixMillis;
use harness::{nodes::Nodes, said, until};

use super::{prepare, says};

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

/// Starts a node. `ahead` is its clock's offset in libfaketime's notation.
fn start(nodes: &mut Nodes, library: &str, nth: usize, ahead: &str) {
    set_clock(nodes, nth, ahead);
    let mut node = nodes.node_command(nth);
    node.env("LD_PRELOAD", library)
        .env("FAKETIME_TIMESTAMP_FILE", nodes.file(nth, "clock"))
        .env("FAKETIME_CACHE_DURATION", "1")
        // The clock for timers stays right.
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("NO_FAKE_STAT", "1");
    nodes.spawn(nth, node).expect("the node starts");
}

fn set_clock(nodes: &Nodes, nth: usize, ahead: &str) {
    fs::write(nodes.file(nth, "clock"), ahead).expect("written");
}

async fn names_no_clock(nodes: &Nodes, nth: usize) {
    until(&format!("node-{} names no clock", nth + 1), async || {
        let status = said(&nodes.apolo(nth, &["status"]));
        status.contains("is a member") && !status.contains("the clock of")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_name_the_one_whose_clock_is_hours_off_until_it_is_right() {
    let Some(library) = library() else { return };
    let mut nodes = prepare(2, 3).await;
    for (nth, ahead) in [(0, "+0"), (1, "+0"), (2, "+3h")] {
        start(&mut nodes, library, nth, ahead);
    }
    let wrong = "the clock of node-3 is 3 h ahead;";

    for nth in 0..3 {
        says(&nodes, nth, "is a member").await;
        says(&nodes, nth, wrong).await;
        until("it is in the log", async || nodes.log(nth).contains(wrong)).await;
    }

    set_clock(&nodes, 2, "+0");
    for nth in 0..3 {
        names_no_clock(&nodes, nth).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_clock_is_days_off_says_so_and_joins_once_it_is_right() {
    let Some(library) = library() else { return };
    for (ahead, wrong) in [("+3d", "3 days ahead"), ("-3d", "3 days behind")] {
        let mut nodes = prepare(2, 2).await;
        nodes.expect = 1;
        start(&mut nodes, library, 0, "+0");
        says(&nodes, 0, "is a member").await;

        start(&mut nodes, library, 1, ahead);
        says(&nodes, 1, &format!("the clock of node-2 is {wrong};")).await;
        says(&nodes, 0, &format!("the clock of {} is {wrong};", nodes.addresses[1].quic)).await;

        set_clock(&nodes, 1, "+0");
        names_no_clock(&nodes, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_whose_clock_is_an_hour_ahead_starts_no_job_early() {
    let Some(library) = library() else { return };
    let mut nodes = prepare(2, 3).await;
    // The first node founds the cluster, so it usually leads.
    for (nth, ahead) in [(0, "+1h"), (1, "+0"), (2, "+0")] {
        start(&mut nodes, library, nth, ahead);
    }
    says(&nodes, 1, "is a member").await;
    let jobs = |words: &[&str]| nodes.apolo(1, &[&["jobs"], words].concat());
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
