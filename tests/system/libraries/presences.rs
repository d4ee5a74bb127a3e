//! Tests a bot with all intents, which never requests the members of small guilds.

use std::collections::BTreeSet;

use apolo::{GuildId, simulator::world::EventKind};

use super::{
    bot::{Bot, Script},
    stage::Stage,
};

/// Starts the bot, and checks that it has all members and owners and its own status, and notices members who leave.
async fn start_and_check(script: Script, stage: &Stage) -> Bot {
    let mut bot = script.start(&stage.url(0));
    bot.ready().await;
    bot.knows(|| stage.guilds()).await;
    let ids: BTreeSet<_> = stage.nodes.guilds().iter().map(GuildId::to_string).collect();
    assert_eq!(bot.ids("owner_and_status"), ids);

    for guild in stage.nodes.guilds() {
        for kind in [EventKind::MemberRemove, EventKind::MemberAdd, EventKind::MemberAdd] {
            stage.nodes.discord.happen(guild, kind).expect("the guild allows it");
        }
    }
    bot.noticed("member_remove", &ids).await;
    bot
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_py_bot_with_all_intents_has_members_and_presences_also_after_a_restart() {
    let script = Script("presences_discordpy.py");
    if !script.can_run() {
        return;
    }
    let mut stage = Stage::single(&["--intents=discord.Intents.all()", "--repeats=on"]).await;

    let mut first = start_and_check(script, &stage).await;
    first.kill().await;
    let requests = stage.nodes.discord.truth().member_requests;
    let mut second = start_and_check(script, &stage).await;
    second.kill().await;
    stage.restart();
    start_and_check(script, &stage).await;

    let online = first.ids("owner_online");
    assert!(!online.is_empty(), "about half of the simulated users are online");
    assert!(second.ids("owner_online").is_superset(&online));
    assert!(requests < stage.nodes.guilds().len() as u64 / 2, "only large guilds are requested");
    assert_eq!(stage.nodes.discord.truth().member_requests, requests, "Discord was asked again");
}
