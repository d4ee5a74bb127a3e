//! Tests a Discord whose READY has the sequence number 0.

use apolo::{
    ShardId, ShardTotal,
    simulator::{Options, Simulator, world::EventKind},
};
use harness::{DEADLINE, discord::small_bot};
use serde_json::Value;
use tokio::time::timeout;

use super::Beside;

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_gets_its_guilds_and_events_from_a_session_that_counts_from_zero() {
    let options = Options { ready_at_zero: true, tiny_guilds: true, ..small_bot(1, 0.0) };
    let discord = Simulator::start(options).await.expect("the simulator starts");
    let mut beside = Beside::start(&discord).await;

    for round in 0..2 {
        let mut bot = beside.connect().await;
        bot.start().await;
        let guilds = discord.guild_ids(ShardId(0), ShardTotal::ONE);
        let sent =
            discord.happen(guilds[0], EventKind::MessageCreate).expect("the guild allows it");
        let sent: Value = serde_json::from_str(&sent.data).expect("it is JSON");
        bot.until("the message", |heard| heard["d"]["id"] == sent["id"]).await;
        // The client answers pings only while it reads.
        let acknowledged = async {
            while beside.is_busy() {
                bot.hear_soon().await;
            }
        };
        timeout(DEADLINE, acknowledged).await.expect("the message is acknowledged");

        assert_eq!(bot.guilds.len(), guilds.len());
        assert_eq!(bot.messages.len(), 1, "nothing comes twice");
        bot.close().await;
        if round == 0 {
            beside = beside.restart().await;
        }
    }

    let truth = discord.truth();
    assert_eq!((truth.identifies_accepted, truth.resumes_accepted), (1, 1));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
}
