//! A long trial of discord.js and discord.py through many reshardings.

use std::collections::BTreeSet;

use harness::{
    nodes::{Nodes, name},
    until,
};

use apolo::{api::ReshardStage, http::RaftRole};

use super::{Bot, DISCORD_JS, DISCORD_PY, Share, assert_undisturbed, repeated, service::Service};
use crate::relay::Chat;

fn setting(name: &str, default: u32) -> u32 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// At each stage of a resharding, kills one of the nodes other than `spared`, and starts it again. Returns how many of
/// them were the leader.
async fn kill_at_each_stage(nodes: &mut Nodes, spared: usize, first: usize) -> usize {
    use ReshardStage::{Calls, Comparing, Connecting, Pausing};
    let mut leaders = 0;
    for (stage, turn) in [Connecting, Comparing, Pausing, Calls].into_iter().zip(first..) {
        let victim = (spared + 1 + turn % 2) % 3;
        // A short stage may be over before it is seen.
        let is_due = async || {
            nodes.side_set(spared).await.is_none_or(|side| side.stage as u8 >= stage as u8)
        };
        until("the stage", is_due).await;
        let known = nodes.view(spared).await.map(|view| view.nodes).unwrap_or_default();
        leaders += known
            .iter()
            .filter(|node| node.name == name(victim) && node.role == RaftRole::Leader)
            .count();
        nodes.kill(victim);
        nodes.run(victim);
        until("it is back", async || nodes.view(victim).await.is_some_and(|view| view.lease)).await;
    }
    leaders
}

/// How late the latest of the messages after the first `known` ones was, in milliseconds.
fn longest_wait(bot: &Bot, known: usize) -> i64 {
    let reports = bot.reports("message");
    reports[known..].iter().filter_map(|report| report["late"].as_i64()).max().unwrap_or_default()
}

/// `TRIAL_RESHARDINGS` is their number, and `TRIAL_RATE` the messages a second. With `TRIAL_BOT_SHARDS=1`, discord.js has
/// all guilds; with 5, it shares them with discord.py. With `TRIAL_KILLS=1`, a node is killed at each stage, and
/// in every second resharding the entry node is among them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn bots_go_on_through_many_reshardings() {
    let mut nodes = Nodes::start(3, &["--repeats=on"]).await;
    let service = Service::start(vec![nodes.gateway(0)]).await;
    let stored = nodes.guilds();
    let shares = match setting("TRIAL_BOT_SHARDS", 5) {
        1 => vec![Share::ALL],
        _ => vec![Share { shards: &[0, 1, 2], total: 5 }, Share { shards: &[3, 4], total: 5 }],
    };
    let start = |(share, script): (&Share<'_>, _)| share.start(script, &service.url(), &stored);
    let mut bots: Vec<_> = shares.iter().zip([DISCORD_JS, DISCORD_PY]).map(start).collect();
    for bot in &mut bots {
        bot.ready().await;
    }
    let mut pauses = Vec::new();
    let has_kills = setting("TRIAL_KILLS", 0) > 0;

    for (total, round) in [16, 24, 7].into_iter().cycle().zip(0..setting("TRIAL_RESHARDINGS", 20)) {
        // The bots move to the spared node when their entry node is killed.
        let spared = if has_kills { round.div_ceil(2) as usize % 3 } else { 0 };
        let loses_entry = has_kills && round % 2 == 1;
        service.list(vec![nodes.gateway(spared)]);
        assert!(nodes.reshard(spared, "--end-calls").await.status.success());
        let known: Vec<_> = bots.iter().map(|bot| bot.reports("message").len()).collect();
        let identifies = nodes.discord.truth().identifies_accepted;
        let rate = setting("TRIAL_RATE", 500);
        let repeats = repeated(&bots, &[]).await;
        let chat = Chat::at(&nodes, rate);
        let changed = nodes.change_total(spared, total);
        until("it begins", async || nodes.side_set(spared).await.is_some()).await;
        if has_kills {
            let leaders = kill_at_each_stage(&mut nodes, spared, round as usize / 2).await;
            eprintln!("four kills, {leaders} of the leader");
        }
        nodes.shards = changed.await;
        chat.goes_on(500).await;
        let repeats = repeated(&bots, &chat.stop().await).await - repeats;
        // A crash of the entry node repeats about two seconds of events.
        assert!(
            repeats <= if loses_entry { 3 * rate as usize } else { 0 },
            "{repeats} in round {round}"
        );
        let pause = bots.iter().zip(known).map(|(bot, known)| longest_wait(bot, known)).max();
        pauses.extend(pause);
        let identifies = nodes.discord.truth().identifies_accepted - identifies;
        eprintln!(
            "to {total} shards: {identifies} identifies, {repeats} repeats, a pause of {pause:?} ms"
        );
    }

    for (bot, share) in bots.iter_mut().zip(shares) {
        bot.knows(|| share.guilds(&nodes)).await;
    }
    assert_undisturbed(&bots);
    assert_eq!(nodes.discord.truth().broken.into_keys().collect::<BTreeSet<_>>(), BTreeSet::new());
    pauses.sort_unstable();
    eprintln!("pause: {} ms (p50), {:?} ms (max)", pauses[pauses.len() / 2], pauses.last());
}
