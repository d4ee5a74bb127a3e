//! Tests that bots keep their events, menus and calls while nodes fail.

use std::collections::BTreeSet;

use harness::{discord::happen, nodes::Nodes, until};

use apolo::simulator::world::EventKind;

use super::{
    Bot, DISCORD_JS, DISCORD_PY, Share, assert_undisturbed, repeated, reported, service::Service,
};
use crate::relay::Chat;

/// A discord.js process and a discord.py process, each with half of the guilds and a call in each of them.
struct Pair {
    nodes: Nodes,
    service: Service,
    bots: Vec<Bot>,
    /// The node that the bots are connected to.
    entry: usize,
}

const SHARES: [Share<'_>; 2] = [Share { shards: &[0], total: 2 }, Share { shards: &[1], total: 2 }];

impl Pair {
    async fn start(count: usize) -> Option<Self> {
        if !DISCORD_JS.can_run() || !DISCORD_PY.can_run() {
            return None;
        }
        let nodes = Nodes::start(count, &[]).await;
        let (service, stored) = (Service::start(vec![nodes.gateway(0)]).await, nodes.guilds());
        let start = |(share, script): (Share<'_>, _)| share.start(script, &service.url(), &stored);
        let mut bots: Vec<_> =
            SHARES.into_iter().zip([DISCORD_JS, DISCORD_PY]).map(start).collect();
        for bot in &mut bots {
            bot.ready().await;
        }
        until("a call in each guild", async || nodes.calls() == stored.len()).await;
        Some(Self { nodes, service, bots, entry: 0 })
    }

    /// Kills and drains the other nodes in turn. Nothing may be repeated.
    async fn lose_others(&mut self, rounds: usize) {
        let (chat, repeats) = (Chat::start(&self.nodes), repeated(&self.bots, &[]).await);
        for round in 0..rounds {
            let other = (self.entry + 1 + round % 2) % 3;
            until("the node has a shard", async || self.nodes.has_shards(other).await).await;
            self.nodes.are_whole().await;
            if matches!(round % 4, 0 | 3) {
                self.nodes.kill(other);
                self.nodes.are_whole().await;
                self.nodes.run(other);
            } else {
                self.nodes.drain(other).await;
                self.nodes.ask("undrain", other).await;
            }
            self.nodes.are_whole().await;
        }
        assert_eq!(repeated(&self.bots, &chat.stop().await).await, repeats);
    }

    /// Stops and kills the entry node in turn. Only a kill may repeat messages.
    async fn lose_entry(&mut self, rounds: usize) {
        for round in 0..rounds {
            let (chat, repeats) = (Chat::start(&self.nodes), repeated(&self.bots, &[]).await);
            let (lost, is_killed) = (self.entry, round % 2 == 1);
            self.entry = (lost + 1) % self.nodes.addresses.len();
            self.service.list(vec![self.nodes.gateway(self.entry)]);
            chat.goes_on(50).await;
            if is_killed {
                self.nodes.kill(lost);
            } else {
                self.nodes.stop(lost).await;
            }
            self.nodes.run(lost);
            self.nodes.are_whole().await;
            // One message for each guild, and more.
            chat.goes_on(100).await;
            let repeats = repeated(&self.bots, &chat.stop().await).await - repeats;
            assert!(is_killed || repeats == 0, "{repeats} repeats in round {round}");
        }
    }

    /// Checks that the same processes still get the clicks on their menus, and have lost nothing else.
    async fn is_unharmed(&mut self, old_shards: u64) {
        let guilds = self.nodes.guilds();
        for ((bot, share), index) in self.bots.iter_mut().zip(SHARES).zip(0..) {
            let own = guilds.iter().filter(|guild| (guild.0 >> 22) % 2 == index);
            let click =
                |guild: &_| happen(&self.nodes.discord, *guild, EventKind::InteractionCreate);
            bot.noticed("interaction", &own.map(click).collect::<BTreeSet<_>>()).await;
            bot.knows(|| share.guilds(&self.nodes)).await;
        }
        assert_undisturbed(&self.bots);
        assert_eq!(reported(&self.bots, "reminder").len(), guilds.len());
        assert_eq!((self.nodes.calls(), self.nodes.identifies_spent()), (guilds.len(), old_shards));
    }

    /// Prints how long the messages have taken, and how many came again.
    #[expect(clippy::print_stderr, reason = "it measures, too")]
    fn print_pauses(&self, after: &str) {
        for (bot, script) in self.bots.iter().zip([DISCORD_JS, DISCORD_PY]) {
            let (mut seen, reports) = (BTreeSet::new(), bot.reports("message"));
            let firsts = reports.iter().filter(|it| seen.insert(it["id"].as_str()));
            let mut late: Vec<_> = firsts.filter_map(|it| it["late"].as_i64()).collect();
            late.sort_unstable();
            let [p50, p99, max] = [50, 99, 100].map(|part| late[(late.len() - 1) * part / 100]);
            let (name, count, repeats) = (script.0, late.len(), reports.len() - late.len());
            eprintln!(
                "{after}, {name}: {count} messages, {repeats} repeats, late by {p50} / {p99} / {max} ms (p50 / p99 / max)"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bots_keep_their_events_menus_and_calls_while_any_node_is_killed_drained_or_stopped() {
    let Some(mut pair) = Pair::start(3).await else { return };

    pair.lose_others(2).await;
    pair.lose_entry(2).await;

    pair.is_unharmed(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bots_keep_their_events_menus_and_calls_while_their_only_node_restarts() {
    let Some(mut pair) = Pair::start(1).await else { return };

    pair.lose_entry(2).await;

    pair.is_unharmed(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bots_keep_their_events_menus_and_calls_through_a_resharding() {
    let Some(mut pair) = Pair::start(1).await else { return };
    let chat = Chat::start(&pair.nodes);

    pair.nodes.shards = pair.nodes.change_total(0, 7).await;
    chat.goes_on(100).await;

    assert_eq!(repeated(&pair.bots, &chat.stop().await).await, 0);
    pair.is_unharmed(6).await;
}

/// `TRIAL_KILLS` is how often another node is killed or drained. The entry node fails a fifth as often.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn bots_go_on_for_long_while_nodes_fail() {
    let Some(mut pair) = Pair::start(3).await else { return };
    let rounds = std::env::var("TRIAL_KILLS").map_or(10, |text| text.parse().expect("a number"));

    pair.lose_others(rounds).await;
    pair.print_pauses("other nodes");
    pair.lose_entry(rounds / 5).await;
    pair.print_pauses("and the entry node");

    pair.is_unharmed(0).await;
}
