//! Gives any text to the reader of what bots send to the gateway.

use serde::de::IgnoredAny;

use super::connection::bot_payload::{BotPayload, Command, split_guilds};
use apolo_base::model::GuildId;
use apolo_discord::guilds::MemberRequest;

/// Reads a frame. A command goes to its shards as JSON.
pub fn payload(text: &str) {
    super::own_api::fuzz(text);
    let _ = MemberRequest::read(GuildId(1), text);
    let Some(BotPayload::Command(command)) = BotPayload::read(text) else { return };
    let frames = match command {
        Command::Presence(_) => Vec::new(),
        Command::Guild { guild, frame } => vec![(guild, frame)],
        Command::Guilds { op, guilds } => split_guilds(op, guilds, |guild| guild.0 % 3).collect(),
    };
    for (_, frame) in frames {
        serde_json::from_str::<IgnoredAny>(&frame).expect("a command is JSON");
    }
}
