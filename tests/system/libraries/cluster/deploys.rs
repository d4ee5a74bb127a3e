//! Tests bots that start, replace each other and wait as spares.

use std::{collections::BTreeSet, slice};

use harness::{
    discord::{happen, quiet_discord},
    nodes::{Nodes, PATIENT},
    until,
};

use apolo::simulator::{Simulator, world::EventKind};

use super::{
    Bot, DISCORD_JS, DISCORD_PY, Script, Share, assert_undisturbed, repeated, reported,
    service::Service, texts,
};
use crate::relay::{Chat, flood};

/// Each deploy has another number of shards. Three shards run as three processes, the others in one.
async fn is_deployed_as_if_connected_directly(script: Script) {
    if !script.can_run() {
        return;
    }
    let nodes = Nodes::start(3, &[PATIENT]).await;
    let stored = nodes.guilds();
    let discord = Simulator::start(quiet_discord()).await.expect("the simulator starts");
    let as_recommended = Share { shards: &[0, 1, 2, 3, 4, 5], total: 6 };
    let mut direct = [as_recommended.start(script, &format!("http://{}", discord.addr()), &stored)];
    direct[0].ready().await;
    assert_undisturbed(&direct);
    let reminders = reported(&direct, "reminder");
    assert_eq!(reminders.len(), stored.len());
    drop(direct);

    let mut all = Vec::<Bot>::new();
    let mut running = 0;
    let mut chat = None;
    for (round, total) in [1, 3, 5, 16].into_iter().enumerate() {
        let shards: Vec<_> = (0..total).collect();
        let shares = shards.chunks(if total == 3 { 1 } else { shards.len() });
        let shares: Vec<_> = shares.map(|shards| Share { shards, total }).collect();
        let url = |nth| format!("http://{}", nodes.gateway((round + nth) % 3));
        let start = |(nth, share): (_, &Share<'_>)| share.start(script, &url(nth), &stored);
        let mut new: Vec<_> = shares.iter().enumerate().map(start).collect();
        for bot in &mut new {
            bot.ready().await;
        }
        let got = || new.iter().flat_map(|bot| bot.ids("message")).collect();
        let chat = chat.get_or_insert_with(|| Chat::start(&nodes));
        chat.reaches(got).await;
        // A slow old process may still have messages to read, and a kill would leave those in doubt.
        let so_far = chat.messages();
        let has_all = async || {
            let got: BTreeSet<_> =
                all.iter().chain(&new).flat_map(|bot| bot.ids("message")).collect();
            so_far.iter().all(|id| got.contains(id))
        };
        until("the old processes have read their messages", has_all).await;
        for old in &mut all[running..] {
            old.kill().await;
        }
        assert_eq!(reported(&new, "reminder"), reminders, "with {total} shards");
        running = all.len();
        all.extend(new);
    }

    assert_eq!(repeated(&all, &chat.expect("it has begun").stop().await).await, 0);
    all[running].knows(|| Share::ALL.guilds(&nodes)).await;
    assert_undisturbed(&all);
    assert_eq!(nodes.identifies_spent(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_is_deployed_with_any_number_of_shards_as_if_connected_directly() {
    is_deployed_as_if_connected_directly(DISCORD_JS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_py_bot_is_deployed_with_any_number_of_shards_as_if_connected_directly() {
    is_deployed_as_if_connected_directly(DISCORD_PY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_three_replicas_one_sends_the_reminders_and_a_spare_serves_once_that_one_has_died() {
    let nodes = Nodes::start(3, &["--spares", "--repeats=on", PATIENT]).await;
    let service = Service::start((0..3).map(|nth| nodes.gateway(nth)).collect()).await;
    let stored = nodes.guilds();
    for script in [DISCORD_JS, DISCORD_PY].into_iter().filter(|script| script.can_run()) {
        let identified = || nodes.log(0).matches("a process of the bot has identified").count();
        let before = identified();
        let mut replicas = [(); 3].map(|()| Share::ALL.start(script, &service.url(), &stored));
        until("all have identified", async || identified() == before + 3).await;
        until("one is ready", async || replicas.iter().any(Bot::is_ready)).await;
        let chat = Chat::start(&nodes);
        chat.goes_on(100).await;
        assert_eq!(reported(&replicas, "reminder"), Vec::from_iter(texts(&stored)));

        replicas.iter_mut().find(|replica| replica.is_ready()).expect("one is").kill().await;
        chat.goes_on(100).await;

        repeated(&replicas, &chat.stop().await).await;
        let ready = || replicas.iter().filter(|replica| replica.is_ready()).count();
        until("a spare is ready", async || ready() == 2).await;
        assert_undisturbed(&replicas);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_library_gets_its_guilds_and_messages_at_any_node() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    let guilds = nodes.guilds();
    let scripts =
        ["discordjs.mjs", "discordpy.py", "disnake.py", "eris.mjs", "hikari.py", "oceanic.mjs"];
    for (nth, name) in scripts.into_iter().enumerate() {
        let script = Script(format!("bot_{name}").leak());
        if !script.can_run() {
            continue;
        }
        let mut bot = script.start(&format!("http://{}", nodes.gateway(nth % 3)));
        bot.ready().await;
        bot.knows(|| Share::ALL.guilds(&nodes)).await;

        let say = |guild: &_| happen(&nodes.discord, *guild, EventKind::MessageCreate);
        bot.noticed("message", &guilds.iter().map(say).collect()).await;

        assert_undisturbed(slice::from_ref(&bot));
        bot.kill().await;
    }
    assert_eq!(nodes.identifies_spent(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn bots_get_the_members_of_other_nodes_guilds_and_discord_is_asked_for_them_once() {
    let nodes = Nodes::start(2, &["--intents=GUILDS,GUILD_MEMBERS", PATIENT]).await;
    // All guilds are then on the other node.
    nodes.drain(0).await;
    let guilds = nodes.guilds();
    let scripts = ["members_discordjs.mjs", "members_discordpy.py", "members_discordjs.mjs"];
    for script in scripts.map(Script).into_iter().filter(|script| script.can_run()) {
        let mut bot = script.start(&format!("http://{}", nodes.gateway(0)));
        bot.ready().await;
        bot.knows(|| Share::ALL.guilds(&nodes)).await;
        assert_eq!(nodes.discord.truth().member_requests, guilds.len() as u64, "{script:?}");
        bot.kill().await;
        for guild in &guilds {
            happen(&nodes.discord, *guild, EventKind::MemberAdd);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_py_bot_with_all_intents_has_the_owners_of_other_nodes_guilds() {
    let script = Script("presences_discordpy.py");
    if !script.can_run() {
        return;
    }
    let nodes = Nodes::start(3, &["--intents=discord.Intents.all()", PATIENT]).await;
    let mut bot = script.start(&format!("http://{}", nodes.gateway(0)));

    bot.ready().await;

    bot.knows(|| Share::ALL.guilds(&nodes)).await;
    assert_eq!(bot.ids("owner_and_status"), texts(&nodes.guilds()));
}

/// The benchmark `gateway` measures how fast that is.
#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_gets_all_of_a_burst_on_one_shard() {
    if !DISCORD_JS.can_run() {
        return;
    }
    let nodes = Nodes::start(1, &[]).await;
    let mut bot = [Share::ALL.start(DISCORD_JS, &format!("http://{}", nodes.gateway(0)), &[])];
    bot[0].ready().await;

    let messages = flood(&nodes, nodes.guilds()[0], 40_000).await;

    assert_eq!((repeated(&bot, &messages).await, nodes.identifies_spent()), (0, 0));
}
