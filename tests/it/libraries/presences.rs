//! Tests a bot with all intents, which never requests the members of small guilds.

use std::collections::BTreeSet;

use apolo::{GuildId, simulator::world::EventKind};

use super::{
    bot::{Bot, Script},
    node::Node,
};

/// Starts the bot, and checks that it has all members and owners and its own status, and notices members who leave.
async fn start_and_check(script: Script, node: &Node) -> Bot {
    let mut bot = script.start(&node.url());
    bot.ready().await;
    bot.knows(|| node.guilds()).await;
    let ids: BTreeSet<_> = node.guild_ids().iter().map(GuildId::to_string).collect();
    assert_eq!(bot.ids("owner_and_status"), ids);

    for guild in node.guild_ids() {
        for kind in [EventKind::MemberRemove, EventKind::MemberAdd, EventKind::MemberAdd] {
            node.discord.happen(guild, kind).expect("the guild allows it");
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
    let mut node = Node::start_with(&["--intents=discord.Intents.all()"]).await;

    let mut first = start_and_check(script, &node).await;
    first.kill().await;
    let requests = node.discord.truth().member_requests;
    let mut second = start_and_check(script, &node).await;
    second.kill().await;
    node.restart();
    start_and_check(script, &node).await;

    let online = first.ids("owner_online");
    assert!(!online.is_empty(), "about half of the simulated users are online");
    assert!(second.ids("owner_online").is_superset(&online));
    assert!(requests < node.guild_ids().len() as u64 / 2, "only large guilds are requested");
    assert_eq!(node.discord.truth().member_requests, requests, "Discord was asked again");
}
