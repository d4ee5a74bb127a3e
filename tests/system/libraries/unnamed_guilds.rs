//! discord.js reports a leave for each guild in its cache that a READY does not name. On the per-node port, that must not
//! happen to a guild that the bot is in.

use std::{collections::BTreeSet, process::Command};

use apolo::{
    GuildId, ShardId, ShardTotal, shard_for_guild,
    simulator::{Fault, world::EventKind},
};
use harness::{discord::small_bot, until};

use super::{
    bot::{Bot, Script},
    moves::move_shard,
    stage::{Port, Stage},
};

const SCRIPT: Script = Script("bot_discordjs.mjs");

/// So many shards need longer to identify one by one than the 10 s for which READY waits.
const SLOW_SHARDS: u32 = 6;

/// Two nodes with three shards. The fuller one can give a shard away, and the cluster then has nothing to balance.
struct Pair {
    stage: Stage,
    fuller: usize,
    shards: [ShardId; 2],
}

impl Pair {
    async fn start() -> Self {
        let stage = Stage::pair(Port::PerNode, small_bot(3, 0.0)).await;
        stage.nodes.are_whole().await;
        let mut shards = [Vec::new(), Vec::new()];
        for shard in (0..3).map(ShardId) {
            shards[stage.nodes.owner(shard).await].push(shard);
        }
        let fuller = usize::from(shards[1].len() == 2);
        let shards = shards[fuller][..].try_into().expect("the shards are spread");
        Self { stage, fuller, shards }
    }
}

/// Waits until the bot has begun this many sessions at a node.
async fn has_sessions(stage: &Stage, nth: usize, count: usize) {
    let sessions = || stage.nodes.log(nth).matches("has received its guilds").count();
    until("the bot identifies again", async || sessions() >= count).await;
}

/// Starts a node that is down, and waits until the cluster has this total.
async fn run_with_new_sessions(stage: &mut Stage, nth: usize, total: u32) {
    let mut command = stage.nodes.node_command(nth);
    command.args(["--total-shards", &total.to_string(), "--new-sessions"]);
    stage.nodes.spawn(nth, command).expect("it starts");
    stage.nodes.shards = ShardTotal::new(total).expect("a valid total");
    let has_total = async || {
        let view = stage.nodes.view(nth).await;
        view.is_some_and(|view| view.shards.len() == total as usize)
    };
    until("the total has changed", has_total).await;
}

fn joins_and_leaves(bot: &Bot) -> (BTreeSet<String>, BTreeSet<String>) {
    (bot.ids("join"), bot.ids("leave"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_outlives_its_node_leaves_no_guild_that_has_moved() {
    if !SCRIPT.can_run() {
        return;
    }
    let Pair { mut stage, fuller, shards: [moved, stays] } = Pair::start().await;
    let mut bot = SCRIPT.start(&stage.url(fuller));
    let _other = SCRIPT.start(&stage.url(1 - fuller));
    bot.ready().await;
    bot.knows(|| stage.guilds_of([moved, stays])).await;
    move_shard(&stage, moved, 1 - fuller);
    bot.knows(|| stage.guilds_of([stays])).await;

    stage.nodes.kill(fuller);
    stage.nodes.run(fuller);
    has_sessions(&stage, fuller, 2).await;

    bot.noticed("message", &stage.busy_on([stays])).await;
    assert_eq!(joins_and_leaves(&bot), Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_leaves_no_guild_that_it_has_fetched_when_a_shard_arrives() {
    if !SCRIPT.can_run() {
        return;
    }
    let Pair { stage, fuller, shards: [moved, stays] } = Pair::start().await;
    let fetched = stage.ids_of(stays)[0].to_string();
    let mut bot = SCRIPT.run(&stage.url(1 - fuller), &[("FETCHES", &fetched)]);
    let _other = SCRIPT.start(&stage.url(fuller));
    bot.noticed("fetched", &BTreeSet::from([fetched])).await;

    move_shard(&stage, moved, 1 - fuller);
    until("the shard has moved", async || stage.nodes.owner(moved).await != fuller).await;

    bot.noticed("message", &stage.busy_on([moved])).await;
    assert_eq!(joins_and_leaves(&bot), Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_outlives_its_node_reports_a_guild_that_it_has_joined_meanwhile() {
    if !SCRIPT.can_run() {
        return;
    }
    let mut stage = Stage::single(Port::PerNode, &[]).await;
    let mut bot = SCRIPT.start(&stage.url(0));
    bot.ready().await;
    bot.knows(|| stage.guilds()).await;

    stage.nodes.kill(0);
    let joined = stage.happens(GuildId(316_000_000_000 << 22), EventKind::GuildCreate);
    stage.nodes.run(0);

    bot.knows(|| stage.guilds()).await;
    assert_eq!(joins_and_leaves(&bot), (BTreeSet::from([joined]), BTreeSet::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_gets_events_and_leaves_no_guild_while_a_new_shard_gets_no_ready() {
    if !SCRIPT.can_run() {
        return;
    }
    let mut stage = Stage::single(Port::PerNode, &[]).await;
    let mut bot = SCRIPT.start(&stage.url(0));
    bot.ready().await;
    bot.knows(|| stage.guilds()).await;

    stage.nodes.stop(0).await;
    stage.nodes.discord.inject(Fault::NoReady.on([1])).expect("it can strike");
    run_with_new_sessions(&mut stage, 0, 3).await;
    has_sessions(&stage, 0, 2).await;

    bot.noticed("message", &stage.busy_on([ShardId(0)])).await;
    assert_eq!(joins_and_leaves(&bot), Default::default());

    // At this start, the counts are cleared already.
    stage.nodes.stop(0).await;
    run_with_new_sessions(&mut stage, 0, 3).await;
    has_sessions(&stage, 0, 3).await;

    bot.noticed("message", &stage.busy_on([ShardId(0)])).await;
    assert_eq!(joins_and_leaves(&bot), Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_leaves_no_guild_when_another_node_changes_the_total() {
    if !SCRIPT.can_run() {
        return;
    }
    let Pair { mut stage, fuller, shards } = Pair::start().await;
    let mut bot = SCRIPT.start(&stage.url(fuller));
    let _other = SCRIPT.start(&stage.url(1 - fuller));
    bot.ready().await;
    bot.knows(|| stage.guilds_of(shards)).await;

    stage.nodes.kill(1 - fuller);
    run_with_new_sessions(&mut stage, 1 - fuller, 7).await;
    has_sessions(&stage, fuller, 2).await;

    // The first shard stays at its node.
    bot.noticed("message", &stage.busy_on([shards[0]])).await;
    assert_eq!(joins_and_leaves(&bot), Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_leaves_no_guild_that_it_has_fetched_before_its_shard_has_identified() {
    if !SCRIPT.can_run() {
        return;
    }
    let mut stage = Stage::with_slow_identifies(Port::PerNode).await;
    let guilds = stage.nodes.guilds();
    stage.nodes.stop(0).await;
    run_with_new_sessions(&mut stage, 0, SLOW_SHARDS).await;
    let is_last = |guild| shard_for_guild(guild, stage.nodes.shards) == ShardId(SLOW_SHARDS - 1);
    let fetched = guilds.into_iter().find(|guild| is_last(*guild)).expect("a guild").to_string();
    let mut bot = SCRIPT.run(&stage.url(0), &[("FETCHES", &fetched)]);

    bot.noticed("fetched", &BTreeSet::from([fetched])).await;

    stage.nodes.are_whole().await;
    bot.knows(|| stage.guilds()).await;
    assert_eq!(joins_and_leaves(&bot), Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_former_guilds_are_in_a_file_only_until_all_new_shards_have_identified() {
    let mut stage = Stage::with_slow_identifies(Port::PerNode).await;
    let file = stage.nodes.data_dirs[0].join("former-guilds");
    stage.nodes.stop(0).await;
    assert!(!file.exists());

    run_with_new_sessions(&mut stage, 0, 3).await;

    until("the file is written", async || file.exists()).await;
    until("the file is removed", async || !file.exists()).await;
    assert!(stage.nodes.are_connected());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_refused_for_its_old_total_keeps_the_former_guilds() {
    let mut stage = Stage::three(Port::PerNode, small_bot(3, 0.0)).await;
    stage.nodes.stop(2).await;
    stage.nodes.stop(0).await;
    stage.nodes.discord.inject(Fault::NoReady.on([5])).expect("it can strike");
    run_with_new_sessions(&mut stage, 0, 6).await;

    let mut command = stage.nodes.node_command(2);
    command.args(["--total-shards", "3"]);
    stage.nodes.spawn(2, command).expect("it starts");

    assert!(!stage.nodes.ended(2).await.success());
    assert!(stage.nodes.data_dirs[2].join("former-guilds").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_although_the_file_of_the_former_guilds_hangs() {
    let mut stage = Stage::with_slow_identifies(Port::PerNode).await;
    stage.nodes.stop(0).await;
    let pipe = stage.nodes.data_dirs[0].join("former-guilds.new");
    assert!(Command::new("mkfifo").arg(pipe).status().expect("it starts").success());
    run_with_new_sessions(&mut stage, 0, SLOW_SHARDS).await;

    stage.nodes.signal(0, "TERM");

    assert!(stage.nodes.ended(0).await.success());
    assert!(stage.nodes.log(0).contains("too slow to note the bot's guilds"));
}
