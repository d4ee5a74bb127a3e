//! Tests several processes of a bot beside one node, and the rollout of a new version of one of them.

use std::collections::BTreeSet;

use harness::until;

use apolo::ShardId;

use super::{
    bot::{Bot, Script},
    stage::{SHARDS, Stage},
};

/// Each process has the guilds of its own shard. A new process replaces a running one: it is ready before the old one
/// is stopped, no message is lost, and none reaches both.
async fn a_bot_is_deployed_without_a_gap(script: Script) {
    let stage = Stage::single(&["--repeats=on"]).await;
    let start = |shard| script.start_share(&stage.url(0), shard, SHARDS);
    let mut bots = [start(0), start(1)];
    for (shard, bot) in (0..).zip(&mut bots) {
        bot.ready().await;
        bot.knows(|| stage.guilds_of([ShardId(shard)])).await;
    }
    let identifies = stage.nodes.discord.truth().identifies_accepted;
    let before = stage.busy();
    let [old, other] = &mut bots;
    reported(&[old, other], &before).await;

    let mut new = start(0);
    new.ready().await;
    let meanwhile = stage.busy();
    reported(&[old, &new, other], &meanwhile).await;
    until("every event is handled", async || stage.has_handled_all().await).await;
    old.kill().await;
    let after = stage.busy();
    reported(&[&new, other], &after).await;

    new.knows(|| stage.guilds_of([ShardId(0)])).await;
    other.knows(|| stage.guilds_of([ShardId(1)])).await;
    assert_eq!(&old.ids("message") & &new.ids("message"), BTreeSet::new(), "got twice");
    for bot in [&new, other] {
        assert_eq!((bot.ids("join"), bot.ids("leave")), (BTreeSet::new(), BTreeSet::new()));
    }
    assert_eq!(stage.nodes.discord.truth().identifies_accepted, identifies);
}

/// Waits until each of these messages has reached one of the bots.
async fn reported(bots: &[&Bot], messages: &BTreeSet<String>) {
    let all = || -> BTreeSet<String> { bots.iter().flat_map(|bot| bot.ids("message")).collect() };
    until("every message is reported", async || messages.is_subset(&all())).await;
}

for_each_library!(a_bot_is_deployed_without_a_gap);
