//! The latest messages, so that edits, deletions and reactions can refer to them.

use rand::RngExt as _;

use super::{profile::User, snowflake::Random};
use apolo_base::model::GuildId;

/// How many messages a shard remembers. They take about 3 KB.
const KEPT: usize = 64;

/// A message that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentMessage {
    pub(super) guild: GuildId,
    pub(super) channel: u64,
    pub(super) id: u64,
    pub(super) author: User,
}

/// The last [`KEPT`] messages of a shard.
#[derive(Debug, Default)]
pub(super) struct Recent {
    messages: Vec<SentMessage>,
    oldest: usize,
}

impl Recent {
    pub(super) fn remember(&mut self, message: SentMessage) {
        if self.messages.len() < KEPT {
            self.messages.push(message);
        } else {
            self.messages[self.oldest] = message;
            self.oldest = (self.oldest + 1) % KEPT;
        }
    }

    /// A random one of the messages.
    pub(super) fn any(&self, random: &mut Random) -> Option<SentMessage> {
        (!self.messages.is_empty())
            .then(|| self.messages[random.random_range(0..self.messages.len())])
    }

    /// Forgets a message that was deleted.
    pub(super) fn forget(&mut self, id: u64) {
        if let Some(place) = self.messages.iter().position(|message| message.id == id) {
            self.messages.swap_remove(place);
            self.oldest = 0;
        }
    }
}
