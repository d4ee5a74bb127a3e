//! Tests that a shard's guilds move with it to another node.

use std::{collections::BTreeMap, time::Duration};

use apolo::GuildId;
use harness::{
    DEADLINE,
    discord::small_bot,
    holds_within,
    nodes::{Nodes, name},
};
use serde_json::Value;

use crate::consumer::guilds::comparable;

/// Starts three nodes under load. Also returns the one that runs the most shards.
async fn start() -> (Nodes, usize) {
    // No bot is connected. Events that waited for one would stop the shards after some seconds.
    let nodes = Nodes::start_with(small_bot(6, 200.0), 3, &["--wait-for=none"]).await;
    let view = nodes.view(0).await.expect("it answers");
    let busiest = view.nodes.iter().max_by_key(|node| node.shards).expect("a node");
    assert!(busiest.shards > 0);
    let nth = nodes.running().find(|nth| name(*nth) == busiest.name).expect("it runs");
    (nodes, nth)
}

/// Checks that each guild is on a node as the simulator has it, and that this cost no identify and no survey.
async fn have_every_guild(nodes: &Nodes) {
    nodes.are_whole().await;
    nodes.discord.set_event_rate(0.0);
    let real = |id| Some((id, comparable(nodes.discord.guild(id)?)));
    let truth: BTreeMap<_, _> = nodes.guilds().into_iter().filter_map(real).collect();
    assert!(truth.len() > 30, "{} guilds", truth.len());
    for (id, guild) in truth {
        // The last events may still be on their way.
        if !holds_within(DEADLINE / 3, async || shown(nodes, id).as_ref() == Some(&guild)).await {
            assert_eq!(shown(nodes, id), Some(guild), "guild {id}");
        }
    }
    assert_eq!(nodes.metric("apolo_guild_surveys_total").await, 0.0, "a survey was made");
    let truth = nodes.discord.truth();
    assert_eq!((nodes.identifies_spent(), truth.identifies_refused), (0, 0));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
}

fn shown(nodes: &Nodes, id: GuildId) -> Option<Value> {
    let mut outputs =
        nodes.running().map(|nth| nodes.apolo(nth, &["guild", &id.to_string(), "--json"]));
    serde_json::from_slice(&outputs.find(|output| output.status.success())?.stdout)
        .ok()
        .map(comparable)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guilds_of_a_killed_node_are_on_the_new_owners() {
    let (mut nodes, busiest) = start().await;

    nodes.kill(busiest);

    have_every_guild(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guilds_of_a_node_that_stops_in_order_are_on_the_new_owners() {
    let (mut nodes, busiest) = start().await;

    nodes.stop(busiest).await;

    have_every_guild(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_stop_almost_together_start_again_with_their_guilds() {
    let (mut nodes, _) = start().await;

    let mut signals = tokio::time::interval(Duration::from_millis(100));
    for nth in 0..3 {
        signals.tick().await;
        nodes.signal(nth, "TERM");
    }
    for nth in 0..3 {
        nodes.ended(nth).await;
    }
    (0..3).for_each(|nth| nodes.run(nth));

    nodes.are_whole().await;
    assert_eq!(nodes.identifies_spent(), 0);
}
