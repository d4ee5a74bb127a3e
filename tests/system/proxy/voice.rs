//! Tests that the bot leaves its voice channels when the process that joined them ends.

use apolo::{ShardId, ShardTotal, simulator::Simulator};
use harness::until;
use serde_json::{Value, json};

use super::{Beside, client::Process, discord};

const CHANNEL: &str = "5";

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_joins_a_voice_channel_is_told_where_to_connect_even_after_an_earlier_process()
 {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;

    for _ in 0..2 {
        let mut bot = beside.connect().await;
        bot.start().await;
        let guild = join(&mut bot).await;
        assert_eq!(channels(&discord), 1, "{guild}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bot_leaves_its_voice_channels_when_its_process_ends() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.connect().await;
    bot.start().await;
    join(&mut bot).await;

    bot.close().await;

    until("the bot leaves", async || channels(&discord) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_is_resumed_keeps_its_voice_channels() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.connect().await;
    bot.start().await;
    join(&mut bot).await;
    let (session, sequence) = (bot.session.clone(), bot.sequence);
    drop(bot);

    let mut bot = beside.connect().await;
    bot.sequence = sequence;
    let resume = json!({ "token": super::TOKEN, "session_id": session, "seq": sequence });
    bot.say(&json!({ "op": 6, "d": resume })).await;
    bot.until("RESUMED", |heard| heard["t"] == "RESUMED").await;

    assert!(bot.hear_soon().await.is_none(), "nothing has changed");
    assert_eq!(channels(&discord), 1);
    bot.close().await;
    until("the bot leaves", async || channels(&discord) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_does_not_see_the_bot_in_a_voice_channel_that_it_has_not_joined() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.connect().await;
    bot.start().await;
    let guild = join(&mut bot).await;
    // After a restart, the node does not know which process has joined the channel.
    let (beside, ()) = tokio::join!(beside.restart(), async { while bot.hear().await.is_ok() {} });

    let mut bot = beside.connect().await;
    bot.identify().await;
    let is_it = |heard: &Value| heard["t"] == "GUILD_CREATE" && heard["d"]["id"] == *guild;
    let seen = bot.until("the guild", is_it).await;

    let states = seen["d"]["voice_states"].as_array().expect("a list");
    assert!(states.iter().all(|state| state["channel_id"] != CHANNEL), "{states:?}");
    until("the bot leaves", async || channels(&discord) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_takes_over_the_call_of_one_that_still_runs() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let (mut old, mut new) = (beside.connect().await, beside.connect().await);
    old.start().await;
    let guild = join(&mut old).await;
    tokio::select! {
        () = new.start() => {}
        end = async { loop { if let Err(end) = old.hear().await { break end; } } } => panic!("{end:?}"),
    }

    // Libraries end their call when they are told that the bot has left the channel.
    let state = |channel| json!({ "guild_id": guild, "channel_id": channel, "self_mute": false, "self_deaf": true });
    new.say(&json!({ "op": 4, "d": state(Some(CHANNEL)) })).await;
    let told = new.until("its state", |heard| heard["t"] == "VOICE_STATE_UPDATE").await;
    assert_eq!(told["d"]["channel_id"], CHANNEL);
    new.until("the server", |heard| heard["t"] == "VOICE_SERVER_UPDATE").await;

    // The old process cleans up. Discord answers the request for members after anything that this has caused.
    old.say(&json!({ "op": 4, "d": state(None) })).await;
    old.close().await;
    let ask = json!({ "guild_id": guild, "user_ids": "7", "presences": true });
    new.say(&json!({ "op": 8, "d": ask })).await;
    new.until("the answer", |heard| heard["t"] == "GUILD_MEMBERS_CHUNK").await;
    assert_eq!(channels(&discord), 1);
}

/// Joins a voice channel, and waits until Discord has said where to connect. Returns the guild.
async fn join(bot: &mut Process) -> String {
    let guild = bot.guilds.first().expect("it has some").clone();
    let state =
        json!({ "guild_id": guild, "channel_id": CHANNEL, "self_mute": false, "self_deaf": true });
    bot.say(&json!({ "op": 4, "d": state })).await;
    let is_own =
        |heard: &Value| heard["t"] == "VOICE_STATE_UPDATE" && heard["d"]["channel_id"] == CHANNEL;
    bot.until("its state", is_own).await;
    bot.until("the server", |heard| heard["t"] == "VOICE_SERVER_UPDATE").await;
    guild
}

/// The number of voice channels that the bot is in.
fn channels(discord: &Simulator) -> usize {
    discord.voice_channels(ShardId(0), ShardTotal::ONE).len()
}
