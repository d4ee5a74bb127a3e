//! Tests that a bot has the right members after its shards have moved, and after its successor has failed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use apolo::{
    GuildId, ShardId,
    simulator::{Options, Simulator, world::EventKind},
};
use harness::{
    discord::small_bot,
    nodes::{Nodes, PATIENT},
    until, until_within,
};
use serde_json::Value;
use tokio::time::{Instant, interval};

use super::{Bot, Script, Share};

const SCRIPT: Script = Script("nicknames_discordpy.py");

/// Discord sends the members of 100 guilds a minute to each shard.
const FIRST_START_WITHIN: Duration = Duration::from_mins(15);

const CHANGE_EVERY: Duration = Duration::from_millis(20);

/// The nickname of each user in each guild.
type Nicknames = BTreeMap<(String, String), Value>;

/// The members that Discord has sent at the bot's first start, with all changes since.
struct Members {
    discord: Arc<Simulator>,
    guilds: Vec<GuildId>,
    nicknames: Nicknames,
    changes: usize,
}

impl Members {
    /// Lets members join, change and leave until the work is done.
    async fn change_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let change = async {
            let mut ticks = interval(CHANGE_EVERY);
            loop {
                ticks.tick().await;
                self.change();
            }
        };
        tokio::select! {
            done = work => done,
            never = change => never,
        }
    }

    fn change(&mut self) {
        use EventKind::{MemberAdd, MemberRemove, MemberUpdate};
        self.changes += 1;
        let guild = self.guilds[self.changes * 997 % self.guilds.len()];
        let kind = [MemberAdd, MemberUpdate, MemberRemove][self.changes % 7 % 3];
        // The last members of a guild can't leave.
        let Ok(event) = self.discord.happen(guild, kind) else { return };
        let data: Value = serde_json::from_str(&event.data).expect("it is JSON");
        let member = (guild.to_string(), text(&data["user"]["id"]));
        if kind == MemberRemove {
            self.nicknames.remove(&member);
        } else {
            self.nicknames.insert(member, data["nick"].clone());
        }
    }

    async fn are_known_to(&self, bot: &mut Bot, nodes: &Nodes, after: &str) {
        bot.knows(|| Share::ALL.guilds(nodes)).await;
        let are_right = async || nicknames(bot).await == self.nicknames;
        until(&format!("the bot has the right members after {after}"), are_right).await;
        let requests = self.discord.truth().member_requests;
        assert_eq!(requests, self.guilds.len() as u64, "Discord was asked again after {after}");
    }
}

async fn nicknames(bot: &mut Bot) -> Nicknames {
    bot.cache().await;
    let report = bot.reports("cache").pop().expect("it has answered");
    let mut nicknames = Nicknames::new();
    for guild in report["guilds"].as_array().expect("a list") {
        for (user, nickname) in guild["nicknames"].as_object().expect("a map") {
            nicknames.insert((text(&guild["id"]), user.clone()), nickname.clone());
        }
    }
    nicknames
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

/// Replaces the bot's process with one at this node. Returns the time until that is ready.
async fn restart(bot: &mut Bot, nodes: &Nodes, nth: usize) -> Duration {
    let began = Instant::now();
    bot.kill().await;
    *bot = SCRIPT.start(&format!("http://{}", nodes.gateway(nth)));
    bot.ready().await;
    began.elapsed()
}

/// Returns how long the bot took to be ready after a crash, and after the loss of its machine.
async fn keeps_its_members(guilds: u64, settings: &[&str]) -> [Duration; 2] {
    let discord = Options { guilds, tiny_guilds: true, ..small_bot(3, 0.0) };
    let settings = [&["--intents=GUILDS,GUILD_MEMBERS", "--repeats=on"], settings].concat();
    let mut nodes = Nodes::start_with(discord, 3, &settings).await;
    let first = nodes.owner(ShardId(0)).await;
    let [second, third] = [1, 2].map(|nth| (first + nth) % 3);
    let mut bot = SCRIPT.start(&format!("http://{}", nodes.gateway(first)));
    until_within(FIRST_START_WITHIN, "the bot is ready", async || bot.is_ready()).await;
    bot.knows(|| Share::ALL.guilds(&nodes)).await;
    let discord = Arc::clone(&nodes.discord);
    let nicknames = nicknames(&mut bot).await;
    let mut members = Members { discord, guilds: nodes.guilds(), nicknames, changes: 0 };

    let after_crash = members.change_during(restart(&mut bot, &nodes, first)).await;
    members.are_known_to(&mut bot, &nodes, "a crash").await;

    nodes.kill(first);
    let after_loss = members.change_during(restart(&mut bot, &nodes, second)).await;
    members.are_known_to(&mut bot, &nodes, "a lost machine").await;

    let drain = async {
        nodes.run(first);
        nodes.are_whole().await;
        nodes.drain(second).await;
        restart(&mut bot, &nodes, third).await;
        nodes.ask("undrain", second).await;
    };
    members.change_during(drain).await;
    members.are_known_to(&mut bot, &nodes, "a drain").await;

    let rolling_restart = async {
        for nth in [first, second, third] {
            nodes.stop(nth).await;
            nodes.run(nth);
            nodes.are_whole().await;
        }
        restart(&mut bot, &nodes, first).await;
    };
    members.change_during(rolling_restart).await;
    members.are_known_to(&mut bot, &nodes, "a rolling restart").await;
    [after_crash, after_loss]
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_members_outlast_a_lost_machine_a_drain_and_a_rolling_restart() {
    if SCRIPT.can_run() {
        keeps_its_members(30, &[PATIENT]).await;
    }
}

/// The successor runs at the other node. The bots count the members in their caches.
async fn has_the_right_members_after_a_failed_successor(script: Script) {
    if !script.can_run() {
        return;
    }
    let nodes = Nodes::start(2, &["--intents=GUILDS,GUILD_MEMBERS", "--repeats=on", PATIENT]).await;
    let start = async |nth| {
        let mut bot = script.start(&format!("http://{}", nodes.gateway(nth)));
        bot.ready().await;
        bot
    };
    let mut old = start(0).await;
    let mut new = start(1).await;
    let kinds = [EventKind::MemberRemove, EventKind::MemberAdd].into_iter().cycle();
    let changes = nodes.guilds().into_iter().zip(kinds);
    let happened = changes.filter(|(guild, kind)| nodes.discord.happen(*guild, *kind).is_ok());
    assert!(happened.filter(|(_, kind)| *kind == EventKind::MemberRemove).count() > 0);
    new.knows(|| Share::ALL.guilds(&nodes)).await;
    let is_handled = async || nodes.metric("apolo_backlog_events ").await == 0.0;
    until("the successor has handled the changes", is_handled).await;

    new.kill().await;

    old.knows(|| Share::ALL.guilds(&nodes)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_keeps_its_fetched_members_when_its_successor_fails() {
    has_the_right_members_after_a_failed_successor(Script("members_discordjs.mjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_py_bot_loses_a_member_that_has_left_while_its_successor_ran() {
    has_the_right_members_after_a_failed_successor(Script("members_discordpy.py")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn a_bot_with_the_members_of_3000_guilds_is_back_soon_after_a_lost_machine() {
    if !SCRIPT.can_run() {
        return;
    }

    let [after_crash, after_loss] = keeps_its_members(3_000, &[]).await;

    eprintln!("ready {after_crash:?} after a crash, and {after_loss:?} after a lost machine");
    assert!(after_loss <= after_crash + Duration::from_secs(5));
}
