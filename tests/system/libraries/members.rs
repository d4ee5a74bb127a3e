//! Tests bots that load all members of their guilds. Discord is asked for them only once.

use apolo::simulator::world::EventKind;

use super::{
    bot::Script,
    stage::{SHARDS, Stage},
};

/// Restarts the bot and then the node, while members join and leave. Each new process of the bot must have all members,
/// without another request to Discord.
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn has_its_members_after_a_restart(script: Script) {
    if !script.can_run() {
        return;
    }
    let mut stage = Stage::single(&["--intents=GUILDS,GUILD_MEMBERS", "--repeats=on"]).await;
    let mut bot = script.start(&stage.url(0));
    let first_took = bot.ready().await;
    bot.knows(|| stage.guilds()).await;
    let guilds = stage.nodes.guilds();
    assert_eq!(stage.nodes.discord.truth().member_requests, guilds.len() as u64);
    stage.members_change();
    bot.knows(|| stage.guilds()).await;

    bot.kill().await;
    stage.members_change();
    let mut bot = script.start(&stage.url(0));
    let second_took = bot.ready().await;
    bot.knows(|| stage.guilds()).await;

    bot.kill().await;
    stage.restart();
    stage.members_change();
    let mut bot = script.start(&stage.url(0));
    bot.ready().await;
    bot.knows(|| stage.guilds()).await;

    let truth = stage.nodes.discord.truth();
    assert_eq!(truth.member_requests, guilds.len() as u64, "Discord was asked again");
    assert_eq!(truth.identifies_accepted, u64::from(SHARDS));
    eprintln!("{}: ready after {first_took:?}, then {second_took:?}", script.0);
}

impl Stage {
    /// In each guild, a member joins, a member leaves and a member is renamed.
    fn members_change(&self) {
        for guild in self.nodes.guilds() {
            for kind in [
                EventKind::MemberAdd,
                EventKind::MemberAdd,
                EventKind::MemberRemove,
                EventKind::MemberUpdate,
            ] {
                self.nodes.discord.happen(guild, kind).expect("the guild allows it");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_py_bot_has_its_members_after_a_restart() {
    has_its_members_after_a_restart(Script("members_discordpy.py")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_has_its_members_after_a_restart() {
    has_its_members_after_a_restart(Script("members_discordjs.mjs")).await;
}
