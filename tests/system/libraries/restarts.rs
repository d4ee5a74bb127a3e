//! Tests a bot beside a node, with one changed setting, while the bot, the node and Discord's sessions are restarted.

use std::collections::BTreeSet;

use harness::{
    discord::{happen, small_bot},
    nodes::Nodes,
    until,
};

use apolo::simulator::{Fault, Options, When, world::EventKind};

use super::{
    bot::{Bot, Script},
    stage::{SHARDS, Stage},
};

/// Lets guilds come and go, kills the bot, kills the node, and lets Discord drop the sessions. After each step the bot
/// must know its guilds as they are and have every message. It must not report a join or leave that did not happen, and
/// no shard may identify while Discord still has its session.
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn a_bot_lives_through_restarts(script: Script) {
    let mut stage = Stage::single(&["--repeats=on"]).await;
    // The bot and the node start at the same time, as after a reboot of their machine.
    let mut bot = script.start(&stage.url(0));
    let first_took = bot.ready().await;
    bot.follows(&stage).await;
    // Eris sends requests only over TLS, and therefore directly to Discord.
    if script.0 != "bot_eris.mjs" {
        until("the bot registers its command", async || stage.has_commands().await).await;
        let guild = stage.nodes.guilds()[0];
        let command = stage.happens(guild, EventKind::InteractionCreate);
        bot.noticed("command", &BTreeSet::from([command])).await;
    }
    let identifies = stage.nodes.discord.truth().identifies_accepted;

    // A guild removes the bot and adds it again.
    let guild = stage.nodes.guilds()[1];
    let left = BTreeSet::from([stage.happens(guild, EventKind::GuildDelete)]);
    bot.noticed("leave", &left).await;
    let joined = BTreeSet::from([stage.happens(guild, EventKind::GuildCreate)]);
    bot.noticed("join", &joined).await;
    bot.follows(&stage).await;

    // Events that happen while the bot is down reach its next process.
    bot.kill().await;
    let missed = stage.busy();
    let before = std::mem::replace(&mut bot, script.start(&stage.url(0)));
    let second_took = bot.ready().await;
    bot.noticed("message", &missed).await;
    bot.follows(&stage).await;

    // The bot's process continues with the restarted node.
    stage.restart();
    let missed = stage.busy();
    bot.noticed("message", &missed).await;
    bot.follows(&stage).await;
    assert_eq!(
        stage.nodes.discord.truth().identifies_accepted,
        identifies,
        "identifies were wasted"
    );

    // Discord drops the sessions, and buffers nothing until new ones begin.
    let dropped = Fault::InvalidSession { resumable: false, when: When::Now };
    stage.nodes.discord.inject(dropped).expect("it can strike");
    let again = identifies + u64::from(SHARDS);
    until("new sessions begin", async || stage.nodes.discord.truth().identifies_accepted == again)
        .await;
    bot.follows(&stage).await;

    let reported = |event: &str| &before.ids(event) | &bot.ids(event);
    assert_eq!(reported("join"), joined, "joins");
    assert_eq!(reported("leave"), left, "leaves");
    eprintln!("{}: ready after {first_took:?}, then {second_took:?}", script.0);
}

impl Bot {
    /// Changes every guild, and waits until the bot has followed.
    async fn follows(&mut self, stage: &Stage) {
        let messages = stage.busy();
        self.noticed("message", &messages).await;
        self.knows(|| stage.guilds()).await;
    }
}

for_each_library!(a_bot_lives_through_restarts);

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_discord_has_ended_costs_no_waiting_messages_in_a_later_restart() {
    let script = Script("bot_discordjs.mjs");
    if !script.can_run() {
        return;
    }
    let discord = Options { guilds: 50, tiny_guilds: true, ..small_bot(1, 0.0) };
    let mut nodes = Nodes::start_with(discord, 1, &["--repeats=on"]).await;
    let url = format!("http://{}", nodes.gateway(0));
    let guild = nodes.guilds()[0];
    let write = |nodes: &Nodes, count| -> BTreeSet<_> {
        (0..count).map(|_| happen(&nodes.discord, guild, EventKind::MessageCreate)).collect()
    };
    let mut bot = script.start(&url);
    bot.ready().await;
    bot.noticed("message", &write(&nodes, 100)).await;
    let ended = Fault::InvalidSession { resumable: false, when: When::Now };
    nodes.discord.inject(ended).expect("it can strike");
    until("a new session", async || nodes.identifies_spent() == 1).await;
    nodes.are_whole().await;
    bot.noticed("message", &write(&nodes, 1)).await;
    until("all is handled", async || nodes.metric("apolo_backlog_events ").await == 0.0).await;
    bot.kill().await;

    let waiting = write(&nodes, 400);
    until("they wait", async || nodes.metric("apolo_backlog_events ").await >= 400.0).await;
    nodes.stop(0).await;
    nodes.run(0);
    nodes.are_whole().await;

    script.start(&url).noticed("message", &waiting).await;
}
