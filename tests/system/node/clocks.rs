//! Tests nodes whose machine has a wrong clock. Each node is a process of its own, because it needs a clock of its own.

use std::{fs, path::Path};

use apolo::{model::UnixMillis, simulator::world::EventKind};
use harness::{discord::happen, nodes::Nodes, process::Process, said, until};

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

/// Causes a command in each guild, and waits until the process has them all.
async fn gets_commands(nodes: &Nodes, process: &Process, case: &str) {
    let guilds = nodes.guilds();
    let all = process.count("INTERACTION_CREATE") + guilds.len();
    guilds
        .iter()
        .for_each(|guild| drop(happen(&nodes.discord, *guild, EventKind::InteractionCreate)));
    process.until(case, |got| got.count("INTERACTION_CREATE") >= all).await;
}

/// Starts nodes that only the test sends events to. The last one has this clock.
async fn start_quiet(library: &str, count: usize, ahead: &str) -> Nodes {
    let options = harness::discord::small_bot(3, 0.0);
    let shards = options.recommended_shards;
    let discord = apolo::simulator::Simulator::start(options).await.expect("it starts");
    let program = Path::new(env!("CARGO_BIN_EXE_apolo"));
    let mut nodes = Nodes::prepare(program, discord, shards, count).expect("a directory");
    nodes.settings.push(harness::nodes::PATIENT.to_owned());
    for nth in 0..count {
        start(&mut nodes, library, nth, if nth + 1 == count { ahead } else { "+0" });
    }
    nodes.are_whole().await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_arrives_at_a_node_of_three_whose_clock_is_wrong_and_jumps() {
    let Some(library) = library() else { return };
    let nodes = start_quiet(library, 3, "+120").await;
    let process = Process::start(nodes.gateway(2), [0, 1]).await;

    gets_commands(&nodes, &process, "commands while the clock is ahead").await;

    for (ahead, shown) in [("-3h", "3 h behind"), ("+3h", "3 h ahead")] {
        set_clock(&nodes, 2, ahead);
        says(&nodes, 2, shown).await;
        gets_commands(&nodes, &process, shown).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_arrives_at_a_single_node_whose_clock_is_ahead() {
    let Some(library) = library() else { return };
    let nodes = start_quiet(library, 1, "+120").await;

    let process = Process::start(nodes.gateway(0), [0, 1]).await;

    gets_commands(&nodes, &process, "the commands").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_clock_is_behind_passes_on_no_old_command_that_discord_replays() {
    let Some(library) = library() else { return };
    let mut nodes = start_quiet(library, 1, "-120").await;
    let guild = nodes.guilds()[0];
    nodes.stop(0).await;
    happen(&nodes.discord, guild, EventKind::InteractionCreate);
    let made = UnixMillis::now();
    until("it is too old", async || UnixMillis::now().since(made).as_secs() >= 5).await;

    start(&mut nodes, library, 0, "-120");
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let last = happen(&nodes.discord, guild, EventKind::MessageCreate);
    process.until("a later event", |got| got.messages.contains(&last)).await;

    assert_eq!(process.count("INTERACTION_CREATE"), 0);
}
