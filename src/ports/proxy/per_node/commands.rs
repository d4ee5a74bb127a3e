//! Sends the bot's gateway commands to Discord, each over the shard of its guild.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::Value;

use crate::proxy::connection::bot_payload::Command;
use crate::proxy::session::presence::{of_identify, presence_command};
use apolo_base::log::{debug, warn};
use apolo_base::model::{SessionNumber, ShardId, ShardShare, ShardTotal};
use apolo_discord::gateway::{CommandError, is_request};
use apolo_shards::agent::ShardRegistry;

/// The most commands that wait because their shards' queues are full. A library sends at most 120 a minute. As many
/// requests may wait too.
const WAITING_MAX: usize = 256;

/// Commands that have not been sent to Discord yet.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// Each with its shard, and whether it is a request. Other commands do not wait behind requests.
    waiting: VecDeque<((ShardId, bool), String)>,
    /// The shards in which the process sets the presence. `None` while another process has them.
    pub(super) share: Option<ShardShare>,
    /// The bot's presence, and the sessions to which it was sent.
    presence: Option<String>,
    shown: BTreeMap<ShardId, SessionNumber>,
}

impl Outgoing {
    /// Queues a command.
    pub(super) fn push(&mut self, command: Command, total: ShardTotal) {
        if let Command::Presence(presence) = command {
            return self.show(presence);
        }
        for (shard, frame) in command.by_shard(total) {
            let is_request = is_request(&frame);
            if self.waiting.iter().filter(|(queue, _)| queue.1 == is_request).count() < WAITING_MAX
            {
                self.waiting.push_back(((shard, is_request), frame));
            } else {
                warn!(shard = shard.0, "a gateway command was dropped: 256 are already waiting");
            }
        }
    }

    /// Takes the presence of an IDENTIFY. Returns whether the process has a presence of its own.
    ///
    /// If a process identifies again on its connection, the node has asked for that. So its last presence stays.
    pub(super) fn identify(&mut self, share: ShardShare, presence: Option<Value>) -> bool {
        self.share = Some(share);
        self.shown.clear();
        if self.presence.is_none() {
            self.show(presence.and_then(of_identify).unwrap_or_default());
        }
        self.presence.is_some()
    }

    /// Sets the bot's presence in all current and later sessions.
    pub(super) fn show(&mut self, presence: Value) {
        if !presence.is_null() {
            self.presence = Some(presence_command(presence));
            self.shown.clear();
        }
    }

    /// Sends the commands for which there is room. Returns whether others are left.
    pub(super) fn send(&mut self, registry: &ShardRegistry) -> bool {
        let mut full = BTreeSet::new();
        self.waiting.retain(|(queue, frame)| {
            let shard = queue.0;
            if full.contains(queue) {
                return true;
            }
            let sent = match registry.commands(shard) {
                Some(commands) => commands.try_send(frame.clone()),
                None => {
                    debug!(
                        shard = shard.0,
                        "a gateway command was dropped: its shard runs elsewhere"
                    );
                    return false;
                }
            };
            match sent {
                Ok(()) => false,
                Err(CommandError::TooLong(_)) => {
                    warn!(
                        shard = shard.0,
                        "a gateway command was dropped: it has more than 4,096 bytes"
                    );
                    false
                }
                Err(CommandError::Full | CommandError::Disconnected) => {
                    full.insert(*queue);
                    true
                }
            }
        });
        self.send_presence(registry);
        !self.waiting.is_empty()
    }

    fn send_presence(&mut self, registry: &ShardRegistry) {
        let Some((presence, share)) = self.presence.as_ref().zip(self.share) else { return };
        for now in registry.shards().into_iter().filter(|now| share.has(now.shard)) {
            let Some(session) = now.status.session else { continue };
            if self.shown.get(&now.shard) == Some(&session) {
                continue;
            }
            let commands = registry.commands(now.shard);
            if commands.is_some_and(|commands| commands.try_send(presence.clone()).is_ok()) {
                self.shown.insert(now.shard, session);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::proxy::session::presence::in_full;
    use apolo_base::model::GuildId;

    #[test]
    fn a_command_for_several_guilds_is_split_by_shard() {
        let total = ShardTotal::new(2).unwrap();
        let guild = |shard: u64, nth: u64| GuildId((nth * 2 + shard) << 22);
        let guilds = vec![guild(1, 1), guild(0, 2), guild(1, 3)];

        let frames = Command::Guilds { op: 31, guilds }.by_shard(total);

        let ids = |frame: &str| {
            let frame: Value = serde_json::from_str(frame).unwrap();
            frame["d"]["guild_ids"].as_array().unwrap().len()
        };
        let counts: Vec<_> = frames.iter().map(|(shard, frame)| (shard.0, ids(frame))).collect();
        assert_eq!(counts, [(0, 1), (1, 2)]);
    }

    #[test]
    fn a_presence_of_an_older_shape_is_told_as_discord_documents_it() {
        let old = json!({ "status": "idle", "game": { "name": "chess", "type": 0 }, "since": 0, "afk": false });

        assert_eq!(
            in_full(old),
            json!({ "status": "idle", "activities": [{ "name": "chess", "type": 0 }], "since": 0, "afk": false })
        );
    }
}
