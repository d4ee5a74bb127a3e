//! Expects the harms that `docs/guarantees.md` lists under "Not promised", and that the trial avoids. If a test fails
//! because its harm is mended, remove the harm from both.

use apolo::{
    GuildId,
    http::BotShardStatus,
    simulator::{Fault, world::EventKind},
};
use harness::{
    discord::{happen, small_bot},
    nodes::{Nodes, PATIENT},
    until,
};

use super::{Bot, DISCORD_JS, DISCORD_PY, Script, Share, service::Service};

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_of_the_entry_node_can_make_discord_js_count_a_new_member_twice() {
    let Some((mut nodes, mut bot, guild, service)) = start(DISCORD_JS, 1).await else { return };
    until("the bot can resume, and Discord would repeat no guild", async || {
        let Some(view) = nodes.view(0).await else { return false };
        let mut rows = view.gateway.iter().flat_map(|row| &row.bot_shards);
        let shard = &view.shards[0];
        rows.any(|row| row.status == BotShardStatus::Connected)
            && shard.checkpoint >= shard.sequence
            && shard.checkpoint.0 > nodes.guilds().len() as u64
    })
    .await;
    // Without answers to its pings, the node never counts the join as handled.
    service.mute();
    happen(&nodes.discord, guild, EventKind::MemberAdd);
    catch_up(&nodes, &mut bot, guild).await;

    nodes.kill(0);
    nodes.run(0);
    // The library resumes only if its first attempt reaches the node. A new session would mend the count.
    until("the node is back", async || nodes.is_whole().await).await;
    service.list(vec![nodes.gateway(0)]);
    catch_up(&nodes, &mut bot, guild).await;

    assert_ne!(bot.cache().await, Share::ALL.guilds(&nodes));
    assert_eq!(bot.cache().await.without_members(), Share::ALL.guilds(&nodes).without_members());
}

#[tokio::test(flavor = "multi_thread")]
async fn after_its_resume_discord_py_keeps_a_channel_that_is_deleted_during_an_outage() {
    let Some((mut nodes, mut bot, guild, service)) = start(DISCORD_PY, 3).await else { return };
    happen(&nodes.discord, guild, EventKind::ChannelCreate);
    // The library resumes only if its first attempt reaches a node.
    service.list(vec![nodes.gateway(1)]);
    nodes.stop(0).await;
    nodes.run(0);
    catch_up(&nodes, &mut bot, guild).await;

    nodes.discord.inject(Fault::Expire).expect("it can strike");
    let channel = happen(&nodes.discord, guild, EventKind::ChannelDelete);
    until("a new session", async || nodes.identifies_spent() == 1 && nodes.is_whole().await).await;
    catch_up(&nodes, &mut bot, guild).await;

    let difference = Share::ALL.guilds(&nodes).difference(&bot.cache().await);
    assert!(difference.contains(&format!("too many [\"{channel} ")), "{difference}");
}

/// Starts nodes, and a bot whose cache is right. Also returns one of the guilds.
async fn start(script: Script, count: usize) -> Option<(Nodes, Bot, GuildId, Service)> {
    script.can_run().then_some(())?;
    let intents = "--intents=UNPRIVILEGED,GUILD_MEMBERS";
    let nodes =
        Nodes::start_with(small_bot(1, 0.0), count, &[intents, "--repeats=on", PATIENT]).await;
    let service = Service::start(vec![nodes.gateway(0)]).await;
    let variables = [("STORED", "[]"), ("SHARDS", "[0]"), ("SHARD_COUNT", "1"), ("MEMBERS", "1")];
    let mut bot = script.run(&service.url(), &variables);
    bot.ready().await;
    bot.knows(|| Share::ALL.guilds(&nodes)).await;
    let guild = nodes.guilds()[0];
    Some((nodes, bot, guild, service))
}

/// Waits until the bot has read the guild's events so far.
async fn catch_up(nodes: &Nodes, bot: &mut Bot, guild: GuildId) {
    bot.noticed("message", &[happen(&nodes.discord, guild, EventKind::MessageCreate)].into()).await;
}
