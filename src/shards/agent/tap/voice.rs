//! Passes on the voice servers that Discord sends to an old shard.
//!
//! A voice call belongs to the session that began it. After the switch, that session's shard delivers no events, but
//! Discord may still move the call to another server. So the update waits here until the relay takes it to the bot.

use std::sync::Mutex;

use tokio::sync::Notify;

use super::ShardTap;
use apolo_base::model::{BotShard, GuildId, Unpoisoned as _};

/// The last voice server that each call of an old shard was given, until the call's process has got that server.
#[derive(Debug, Default)]
pub(super) struct VoiceServers {
    waiting: Mutex<Vec<(GuildId, String)>>,
    added: Notify,
}

impl ShardTap {
    /// Waits for a VOICE_SERVER_UPDATE of a bot shard, and takes its data. `None` once the shard has stopped. Cancel safe.
    pub async fn voice_server(&self, bot_shard: BotShard) -> Option<String> {
        loop {
            let changed = self.voice_servers.added.notified();
            {
                let mut servers = self.voice_servers.waiting.lock().unpoisoned();
                if let Some(at) = servers.iter().position(|(guild, _)| bot_shard.has(*guild)) {
                    let (_, server) = servers.remove(at);
                    return Some(server);
                }
            }
            tokio::select! {
                () = changed => {}
                () = self.orders.closed() => return None,
            }
        }
    }

    /// Keeps the data of a VOICE_SERVER_UPDATE, in place of an earlier one for the same guild.
    pub(in crate::agent) fn add_voice_server(&self, guild: GuildId, data: String) {
        let mut servers = self.voice_servers.waiting.lock().unpoisoned();
        servers.retain(|(other, _)| *other != guild);
        servers.push((guild, data));
        self.voice_servers.added.notify_waiters();
    }
}
