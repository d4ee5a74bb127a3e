//! Tests that a growing bot gets more shards without an operator, also if Discord's sessions get different events.

use std::{collections::BTreeMap, time::Duration};

use apolo::{
    ShardTotal,
    simulator::{self, Distortion, Fault, Injection, When, world::EventKind},
};
use harness::{
    discord::quiet_discord,
    nodes::{Nodes, PATIENT},
    process::Process,
    said, until,
};
use serde_json::Value;
use tokio::time::{Instant, interval};

use super::{Chat, repeated, reshard::assert_undisturbed};
use crate::consumer::cluster::{Subscriber, start_nodes};

fn discord(shards: u32, guilds: u64) -> simulator::Options {
    let recommended_shards = ShardTotal::new(shards).unwrap();
    simulator::Options { guilds, recommended_shards, ..quiet_discord() }
}

fn close_a_shard(nodes: &Nodes) {
    let fault = Fault::Close { code: Some(4011), when: When::Now };
    nodes.discord.inject(Injection::from(fault).on([0])).unwrap();
}

async fn has_shards(nodes: &mut Nodes, total: u32) {
    nodes.shards = ShardTotal::new(total).unwrap();
    nodes.are_whole().await;
}

async fn is_blocked_by(nodes: &Nodes, cause: &str) {
    let obstacle = async || nodes.view(0).await?.resharding?.obstacle;
    until(cause, async || obstacle().await.is_some_and(|obstacle| obstacle.contains(cause))).await;
    assert!(said(&nodes.reshard(0, "").await).contains(cause));
    assert!(nodes.metric("apolo_reshard_blocked").await > 0.0);
}

/// Checks that the process has all guilds, and gets new messages.
async fn is_served(nodes: &Nodes, process: &Process) {
    nodes.is_known_to(process, [0, 1]).await;
    let chat = Chat::start(nodes);
    chat.goes_on(30).await;
    assert_eq!(repeated(&[process], &chat.stop().await).await, 0);
    assert_eq!((process.count("READY"), process.count("leave")), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_shard_is_split_and_the_bot_notices_nothing() {
    let mut nodes = Nodes::start_with(discord(1, 1_990), 1, &[PATIENT]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let chat = Chat::at(&nodes, 20);

    nodes.discord.grow(20);

    has_shards(&mut nodes, 3).await;
    chat.goes_on(10).await;
    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    let counts = ["READY", "GUILD_CREATE", "GUILD_DELETE"].map(|name| process.count(name));
    assert_eq!((counts, nodes.discord.truth().identifies_accepted), ([1, 2_010, 0], 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_4011_the_shards_are_replaced_as_soon_as_no_program_on_any_node_sees_them() {
    let (mut nodes, addresses) = start_nodes(discord(3, 30), 3).await;
    let mut dependents = Vec::new();
    for address in addresses {
        dependents.push(Subscriber::start(address).await);
    }
    close_a_shard(&nodes);
    is_blocked_by(&nodes, "WebSocket API").await;

    for consumer in dependents {
        consumer.close().await;
    }

    has_shards(&mut nodes, 6).await;
    is_served(&nodes, &Process::start(nodes.gateway(0), [0, 1]).await).await;
    assert_eq!(nodes.discord.truth().identifies_accepted, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_4011_a_fixed_total_waits_for_the_command_and_the_bot_keeps_its_session() {
    let trial = async |flag: &str, cause: &str| {
        let mut nodes = Nodes::start_with(discord(2, 20), 1, &[PATIENT, flag]).await;
        let process = Process::start(nodes.gateway(0), [0, 1]).await;
        close_a_shard(&nodes);
        is_blocked_by(&nodes, cause).await;
        for guild in nodes.guilds() {
            nodes.discord.happen(guild, EventKind::RoleCreate).unwrap();
        }

        nodes.shards = nodes.change_total(0, 3).await;

        is_served(&nodes, &process).await;
        until("the old shard closes", async || nodes.discord.truth().connected(2) == 0).await;
        assert!(nodes.metric("apolo_sessions_lost_total").await >= 2.0);
    };
    tokio::join!(
        trial("--auto-reshard=off", "--auto-reshard off"),
        trial("--total-shards=2", "--total-shards")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn after_4010_the_bot_gets_the_multiple_that_discord_requires() {
    let trial = async |is_automatic: bool| {
        let flag = if is_automatic { "--auto-reshard=on" } else { "--auto-reshard=off" };
        let mut nodes = Nodes::start_with(discord(2, 40), 1, &[PATIENT, flag]).await;
        let process = Process::start(nodes.gateway(0), [0, 1]).await;

        nodes.discord.require_multiple_of(ShardTotal::new(16).unwrap());
        let fault = Fault::Close { code: Some(4009), when: When::Now };
        nodes.discord.inject(Injection::from(fault).on([0])).unwrap();
        if !is_automatic {
            is_blocked_by(&nodes, "--auto-reshard off").await;
            nodes.change_total(0, 16).await;
        }

        has_shards(&mut nodes, 16).await;
        is_served(&nodes, &process).await;
        assert_eq!(nodes.discord.truth().identifies_refused, 1);
    };
    tokio::join!(trial(true), trial(false));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "loads thousands of guilds several times"]
async fn a_bot_that_outgrows_its_shard_while_running_or_stopped_gets_all_its_guilds() {
    for is_stopped in [false, true] {
        let options = simulator::Options { buffer: Some(500), ..discord(1, 1_900) };
        let mut nodes = Nodes::start_with(options, 1, &[PATIENT]).await;
        let mut process = Process::start(nodes.gateway(0), [0, 1]).await;

        if is_stopped {
            nodes.stop(0).await;
        }
        nodes.discord.grow(700);
        if is_stopped {
            nodes.run(0);
            until("it runs", async || nodes.view(0).await.is_some_and(|view| view.lease)).await;
            process = Process::identify(nodes.gateway(0), [0, 1]).await;
        }

        has_shards(&mut nodes, 3).await;
        is_served(&nodes, &process).await;
        assert_eq!(process.got().guilds.len(), 2_600);
    }
}

/// Changes the total while both sets miss, double and swap one in so many events. Returns how long that took.
async fn reshard_with_mismatches(
    nodes: &mut Nodes,
    process: &Process,
    total: u32,
    rate: u32,
    one_in: u32,
) -> Duration {
    let totals = [nodes.shards, ShardTotal::new(total).unwrap()];
    let mut distortion = Distortion::default();
    (distortion.misses_one_in, distortion.doubles_one_in) = (one_in, one_in);
    distortion.swaps_one_in = one_in;
    for total in totals {
        nodes.discord.distort(total, distortion);
        distortion.reorders_keys = true;
    }
    let mut sent = Vec::new();
    let began = Instant::now();
    let chat = async {
        let mut ticks = interval(Duration::from_secs(1) / rate);
        for (nth, guild) in nodes.guilds().into_iter().cycle().enumerate() {
            ticks.tick().await;
            // Messages are compared by their ids, and the others by all their data.
            let kind =
                if nth % 7 == 0 { EventKind::MessageDelete } else { EventKind::MessageCreate };
            let event = nodes.discord.happen(guild, kind).ok();
            sent.extend(event.filter(|event| event.kind == EventKind::MessageCreate));
        }
    };
    let change = async {
        nodes.change_total(0, total).await;
        began.elapsed()
    };
    let took = tokio::select! { took = change => took, () = chat => unreachable!("it has no end") };

    // A guild's events keep their order from now on, so its last message follows all others.
    nodes.shards = totals[1];
    nodes.discord.distort(nodes.shards, Distortion::default());
    let last = Chat::at(nodes, 500);
    last.goes_on(2 * nodes.guilds().len()).await;
    repeated(&[process], &last.stop().await).await;
    let mut got = BTreeMap::<String, usize>::new();
    process.got().messages.iter().for_each(|id| *got.entry(id.clone()).or_default() += 1);
    for event in sent {
        let [old, new] = totals.map(|total| distortion.copies(total, &event.data));
        let data: Value = serde_json::from_str(&event.data).unwrap();
        let times = got.get(data["id"].as_str().unwrap()).copied().unwrap_or_default();
        assert!(
            (old.min(new)..=old.max(new)).contains(&times),
            "{times} times, of {old} and {new}"
        );
    }
    assert!(nodes.metric("apolo_reshard_unpaired_events_total").await > 0.0);
    assert_undisturbed(process);
    took
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_doubled_and_reordered_events_prevent_no_switch() {
    let mut nodes = Nodes::start_with(discord(2, 20), 1, &[PATIENT]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;

    reshard_with_mismatches(&mut nodes, &process, 3, 100, 200).await;
}

/// `TRIAL_RATE` is the number of events a second, and `TRIAL_RESHARDINGS` that of the changes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn with_one_mismatch_in_a_thousand_each_switch_comes_within_a_minute() {
    let setting =
        |name, default: u32| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let mut nodes = Nodes::start(3, &[PATIENT]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;

    for total in [16, 24, 7].into_iter().cycle().take(setting("TRIAL_RESHARDINGS", 3) as usize) {
        let took =
            reshard_with_mismatches(&mut nodes, &process, total, setting("TRIAL_RATE", 500), 1_000)
                .await;

        let paused = nodes.metric("apolo_reshard_pause_seconds_sum").await;
        eprintln!("to {total} shards in {took:.1?}; {paused:.2} s of pauses so far");
        assert!(took < Duration::from_secs(60));
    }
}
