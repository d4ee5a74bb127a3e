//! Tests a cluster in which only one node has a bot beside it.

use super::{
    bot::{Script, until},
    pair::Pair,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_bot_hands_its_shards_to_the_node_with_one() {
    let script = Script("bot_discordjs.mjs");
    if !script.can_run() {
        return;
    }
    let (pair, all) = (Pair::start().await, Pair::all_shards());
    let mut bot = script.start(&pair.url(0));
    bot.ready().await;
    let waiting = pair.busy(&all);

    bot.noticed("message", &waiting).await;

    bot.knows(|| pair.guilds(&all)).await;
    assert!(pair.log(0).contains("--gateway-addr (port 7420)"), "the log names the better port");
    bot.kill().await;
    until("the log says it", async || pair.log(0).contains("the bot has gone")).await;
}
