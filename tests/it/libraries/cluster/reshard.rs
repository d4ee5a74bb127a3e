//! A long trial of discord.js and discord.py through many reshardings.

use std::collections::BTreeSet;

use apolo::api::ReshardStage;

use super::{Bot, DISCORD_JS, DISCORD_PY, Share, assert_undisturbed, repeated, service::Service};
use crate::relay::{
    Chat,
    nodes::{Nodes, until},
};

fn setting(name: &str, default: u32) -> u32 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Kills a node other than the entry node at this stage, or as soon as the stage is over, and starts it again.
async fn kill_at(nodes: &mut Nodes, stage: ReshardStage, nth: usize) {
    let is_due =
        async || nodes.side_set(0).await.is_none_or(|side| side.stage as u8 >= stage as u8);
    until("the stage", is_due).await;
    nodes.kill(nth);
    nodes.run(nth);
}

/// How late the latest of the messages after the first `known` ones was, in milliseconds.
fn longest_wait(bot: &Bot, known: usize) -> i64 {
    let reports = bot.reports("message");
    reports[known..].iter().filter_map(|it| it["late"].as_i64()).max().unwrap_or_default()
}

/// `TRIAL_RESHARDINGS` is their number, and `TRIAL_RATE` the messages a second. With `TRIAL_BOT_SHARDS=1`, discord.js has
/// all guilds; with 5, it shares them with discord.py. With `TRIAL_KILLS=1`, a node is killed at each stage.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn bots_go_on_through_many_reshardings() {
    let mut nodes = Nodes::start(3, &[]).await;
    let (service, stored) = (Service::start(vec![nodes.gateway(0)]).await, nodes.guilds());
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

    for (total, round) in [16, 24, 7].into_iter().cycle().zip(0..setting("TRIAL_RESHARDINGS", 20)) {
        assert!(nodes.reshard(0, "--end-calls").await.status.success());
        let known: Vec<_> = bots.iter().map(|bot| bot.reports("message").len()).collect();
        let identifies = nodes.discord.truth().identifies_accepted;
        let (chat, changed) =
            (Chat::at(&nodes, setting("TRIAL_RATE", 500)), nodes.change_total(0, total));
        until("it begins", async || nodes.side_set(0).await.is_some()).await;
        if setting("TRIAL_KILLS", 0) > 0 {
            use ReshardStage::{Calls, Comparing, Connecting, Pausing};
            for (stage, nth) in
                [Connecting, Comparing, Pausing, Calls].into_iter().zip(round as usize..)
            {
                kill_at(&mut nodes, stage, 1 + nth % 2).await;
                until("it is back", async || {
                    nodes.view(1 + nth % 2).await.is_some_and(|it| it.lease)
                })
                .await;
            }
        }
        nodes.shards = changed.await;
        chat.goes_on(500).await;
        assert_eq!(repeated(&bots, &chat.stop().await).await, 0, "in round {round}");
        let pause = bots.iter().zip(known).map(|(bot, known)| longest_wait(bot, known)).max();
        pauses.extend(pause);
        let identifies = nodes.discord.truth().identifies_accepted - identifies;
        eprintln!("to {total} shards: {identifies} identifies, a pause of {pause:?} ms");
    }

    for (bot, share) in bots.iter_mut().zip(shares) {
        bot.knows(|| share.guilds(&nodes)).await;
    }
    assert_undisturbed(&bots);
    assert_eq!(nodes.discord.truth().broken.into_keys().collect::<BTreeSet<_>>(), BTreeSet::new());
    pauses.sort_unstable();
    eprintln!("pause: {} ms (p50), {:?} ms (max)", pauses[pauses.len() / 2], pauses.last());
}
