//! Tests with processes that are away, hang, or get more than Discord could repeat.

use std::collections::BTreeSet;

use apolo::{GuildId, ShardId, simulator::world::EventKind};
use futures_util::future::join_all;
use harness::{discord::happen, nodes::Nodes, process::Process, until};
use serde_json::json;

use super::{flood, repeated};

const DROPPED: &str = "apolo_backlog_events_dropped_total";

/// A guild of this bot shard of five, and its shard.
fn guild_of(nodes: &Nodes, index: u64) -> (GuildId, ShardId) {
    let guild =
        nodes.guilds().into_iter().find(|guild| (guild.0 >> 22) % 5 == index).expect("it has one");
    (guild, apolo::shard_for_guild(guild, nodes.shards))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_was_away_for_more_events_than_discord_keeps_gets_all_of_them() {
    let _load = crate::LOAD.lock().await;
    let nodes = Nodes::start(1, &["--backlog-size=128MiB"]).await;
    Process::start(nodes.gateway(0), [0, 1]).await.close().await;
    let guild = nodes.guilds()[0];

    let messages = flood(&nodes, guild, 12_000).await;
    happen(&nodes.discord, guild, EventKind::InteractionCreate);
    let process = Process::start(nodes.gateway(0), [0, 1]).await;

    process.until("all messages", |got| got.messages.len() >= messages.len()).await;
    assert!(process.got().messages == messages, "in order");
    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!((process.count("repeated role"), nodes.identifies_spent()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_was_away_beyond_the_backlog_gets_the_newest_events_and_the_others_are_counted()
 {
    let _load = crate::LOAD.lock().await;
    let nodes = Nodes::start(1, &["--backlog-size=1MiB"]).await;
    Process::start(nodes.gateway(0), [0, 1]).await.close().await;
    let guild = nodes.guilds()[0];

    let messages = flood(&nodes, guild, 3_000).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;

    process.until("the newest", |got| got.messages.last() == messages.last()).await;
    nodes.is_known_to(&process, [0, 1]).await;
    let got = process.got().messages.clone();
    assert!(got.len() > 100 && messages.ends_with(&got));
    let roles = nodes.metric(r#"apolo_events_total{type="GUILD_ROLE_CREATE""#).await as usize;
    let missed = messages.len() - got.len() + roles - process.count("GUILD_ROLE_CREATE");
    until("each is counted", async || nodes.metric(DROPPED).await == missed as f64).await;
    assert_eq!((process.count("repeated role"), nodes.identifies_spent()), (0, 0));
    until("the log says so", async || nodes.log(0).contains("events were dropped")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_hangs_loses_its_session_and_holds_up_no_other_for_long() {
    let _load = crate::LOAD.lock().await;
    let nodes = Nodes::start(3, &["--backlog-size=1MiB"]).await;
    let processes =
        join_all((0..5).map(|index| Process::start(nodes.gateway(index as usize % 3), [index, 5])))
            .await;
    let (guild, shard) = guild_of(&nodes, 0);
    processes[0].reads(false);

    flood(&nodes, guild, 3_000).await;
    let neighbours =
        nodes.discord.guild_ids(shard, nodes.shards).into_iter().filter(|it| (it.0 >> 22) % 5 != 0);
    let messages: Vec<_> =
        neighbours.map(|it| happen(&nodes.discord, it, EventKind::MessageCreate)).collect();

    assert_eq!(repeated(&processes[1..].iter().collect::<Vec<_>>(), &messages).await, 0);
    processes[0].reads(true);
    processes[0].until("it has to identify", |got| got.count("op 9") == 1).await;
    nodes.is_known_to(&Process::start(nodes.gateway(0), [0, 5]).await, [0, 5]).await;
    assert_eq!(
        (processes.iter().map(|it| it.count("op 9")).sum::<usize>(), nodes.identifies_spent()),
        (1, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_with_a_long_backlog_keeps_its_session_through_a_drain_and_a_crash_and_counts_the_loss()
 {
    let _load = crate::LOAD.lock().await;
    for crashes in [false, true] {
        let mut nodes = Nodes::start(3, &[]).await;
        let (guild, shard) = guild_of(&nodes, 0);
        let owner = nodes.owner(shard).await;
        let entry = nodes.gateway((owner + 1) % 3);
        let neighbours = join_all((1..5).map(|index| Process::start(entry, [index, 5]))).await;
        let messages = flood(&nodes, guild, 5_000).await;

        if crashes {
            nodes.kill(owner);
        } else {
            nodes.drain(owner).await;
        }
        nodes.are_whole().await;
        let process = Process::start(entry, [0, 5]).await;

        process.until("the newest", |got| got.messages.last() == messages.last()).await;
        nodes.is_known_to(&process, [0, 5]).await;
        let got = process.got().messages.clone();
        assert!(got.len() >= 2_000 && messages.ends_with(&got), "{}", got.len());
        // Every hundred messages have one role with them.
        let missed = (messages.len() - got.len()) as f64;
        until("the loss is counted", async || {
            (missed..missed * 1.02).contains(&nodes.metric(DROPPED).await)
        })
        .await;
        assert_eq!(
            (
                neighbours.iter().map(|it| it.count("outage")).sum::<usize>(),
                nodes.identifies_spent()
            ),
            (0, 0)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_interaction_overtakes_the_backlog_and_an_old_one_is_dropped() {
    let _load = crate::LOAD.lock().await;
    let nodes = Nodes::start(1, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let guild = nodes.guilds()[0];
    process.reads(false);
    let messages = flood(&nodes, guild, 4_000).await;

    happen(&nodes.discord, guild, EventKind::InteractionCreate);
    until("the shard takes it", async || {
        nodes.metric(r#"apolo_events_total{type="INTERACTION_CREATE""#).await == 1.0
    })
    .await;
    process.reads(true);

    repeated(&[&process], &messages).await;
    let at = process.got().order.iter().position(|name| name == "INTERACTION_CREATE");
    assert!(at.is_some_and(|at| at < 2_000), "{at:?}");

    process.close().await;
    happen(&nodes.discord, guild, EventKind::InteractionCreate);
    let chat = super::Chat::start(&nodes);
    chat.goes_on(350).await;
    let next = Process::start(nodes.gateway(0), [0, 1]).await;
    repeated(&[&next], &chat.stop().await).await;
    assert_eq!(next.count("INTERACTION_CREATE"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_gets_only_the_events_of_its_own_intents() {
    let nodes = Nodes::start(1, &["--intents=UNPRIVILEGED"]).await;
    let process = Process::identify_with(nodes.gateway(0), &json!({})).await;
    process.ready().await;
    let guild = nodes.guilds()[0];

    happen(&nodes.discord, guild, EventKind::TypingStart);
    let message = happen(&nodes.discord, guild, EventKind::MessageCreate);

    repeated(&[&process], &[message]).await;
    let names: BTreeSet<_> = process.got().order.iter().cloned().collect();
    assert_eq!(names, ["READY", "GUILD_CREATE", "MESSAGE_CREATE"].map(str::to_owned).into());
    assert_eq!(nodes.metric(r#"apolo_events_total{type="TYPING_START""#).await, 1.0);
}
