//! Tests a cluster in which only one node has a bot beside it.

use harness::{discord::small_bot, until};

use super::{
    bot::Script,
    stage::{Port, Stage},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_bot_hands_its_shards_to_the_node_with_one() {
    let script = Script("bot_discordjs.mjs");
    if !script.can_run() {
        return;
    }
    let stage = Stage::pair(Port::PerNode, small_bot(3, 0.0)).await;
    let mut bot = script.start(&stage.url(0));
    bot.ready().await;
    let waiting = stage.busy_on(stage.nodes.shards.shards());

    bot.noticed("message", &waiting).await;

    bot.knows(|| stage.guilds()).await;
    assert!(
        stage.nodes.log(0).contains("--gateway-addr (port 7420)"),
        "the log names the better port"
    );
    bot.kill().await;
    until("the log says it", async || stage.nodes.log(0).contains("the bot has gone")).await;
}
