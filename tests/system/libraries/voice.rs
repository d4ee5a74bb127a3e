//! Tests bots that join a voice channel.

use std::collections::BTreeSet;

use super::{bot::Script, stage::Stage};

/// The library must be told where to connect, and again after the bot has crashed.
async fn joins_a_voice_channel(script: Script) {
    if !script.can_run() {
        return;
    }
    let stage = Stage::single(&[]).await;

    for _ in 0..2 {
        let mut bot = script.start(&stage.url(0));
        bot.noticed("voice", &BTreeSet::from(["voice.invalid:443".to_owned()])).await;
        bot.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_joins_a_voice_channel() {
    joins_a_voice_channel(Script("voice_discordjs.mjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_py_bot_joins_a_voice_channel() {
    joins_a_voice_channel(Script("voice_discordpy.py")).await;
}
