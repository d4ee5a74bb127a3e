//! Gives any text to the reader of what bots send to the gateway.

use serde::de::IgnoredAny;

use super::connection::bot_payload::BotPayload;
use apolo_base::model::{GuildId, ShardTotal};
use apolo_discord::guilds::MemberRequest;

/// Reads a frame. A command goes to shards that exist, as JSON.
pub fn payload(text: &str) {
    super::own_api::fuzz(text);
    let _ = MemberRequest::read(GuildId(1), text);
    let Some(BotPayload::Command(command)) = BotPayload::read(text) else { return };
    for (shard, frame) in command.by_shard(ShardTotal::new(3).expect("a valid total")) {
        assert!(shard.0 < 3);
        serde_json::from_str::<IgnoredAny>(&frame).expect("a command is JSON");
    }
}
