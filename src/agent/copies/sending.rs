//! Sends a whole copy to another node, guild by guild, so that only one guild is in memory at a time.

use crate::guilds::{Guilds, Snapshot};
use crate::model::{GuildId, Sequence, ShardId};

use super::message::Item;

/// A frame with this many bytes is sent. It is half of the transport's limit.
const FRAME_FULL: usize = 512 * 1024;

/// Larger records are sent in parts of this many bytes, so that a frame stays below the transport's limit.
pub(super) const PART_MAX: usize = 256 * 1024;

/// The items that are sent together.
#[derive(Debug, Default)]
pub(super) struct Frame {
    pub(super) items: Vec<Item>,
    pub(super) bytes: usize,
}

impl Frame {
    pub(super) const fn is_full(&self) -> bool {
        self.bytes >= FRAME_FULL
    }

    pub(super) fn add(&mut self, item: Item) {
        // The approximate size of an item without its payload.
        const OVERHEAD: usize = 48;
        self.bytes += OVERHEAD
            + match &item {
                Item::Records { bytes, .. } => bytes.len(),
                Item::Change { payload, .. } => payload.len(),
                Item::Begin { guilds, .. } => guilds.len() * 10,
                Item::End(_) | Item::Position { .. } | Item::LetGo(_) => 0,
            };
        self.items.push(item);
    }
}

/// A copy that is being sent.
#[derive(Debug)]
pub(super) struct Sending {
    shard: ShardId,
    begin: Option<Item>,
    guilds: std::vec::IntoIter<GuildId>,
    rest: Option<UnsentRecords>,
}

/// The part of a guild's records that has not been sent yet.
#[derive(Debug)]
struct UnsentRecords {
    guild: GuildId,
    up_to: Sequence,
    bytes: Vec<u8>,
}

impl Sending {
    pub(super) fn new(shard: ShardId, snapshot: Snapshot) -> Self {
        let Snapshot { held, own, guilds, changed } = snapshot;
        let begin = Item::Begin { shard, reach: held.into(), own, guilds };
        Self { shard, begin: Some(begin), guilds: changed.into_iter(), rest: None }
    }

    /// Adds items until the frame is full. Returns whether the copy is complete.
    pub(super) async fn fill(&mut self, guilds: &Guilds, frame: &mut Frame) -> bool {
        if let Some(begin) = self.begin.take() {
            frame.add(begin);
        }
        while !frame.is_full() {
            if let Some(rest) = self.rest.take() {
                frame.add(self.part(rest));
                continue;
            }
            let Some(guild) = self.guilds.next() else {
                frame.add(Item::End(self.shard));
                return true;
            };
            // There are no records if the bot has left the guild in the meantime.
            if let Some(records) = guilds.records(self.shard, guild).await {
                self.rest =
                    Some(UnsentRecords { guild, up_to: records.up_to, bytes: records.bytes });
            }
        }
        false
    }

    fn part(&mut self, UnsentRecords { guild, up_to, mut bytes }: UnsentRecords) -> Item {
        let more = bytes.split_off(bytes.len().min(PART_MAX));
        let is_last = more.is_empty();
        if !is_last {
            self.rest = Some(UnsentRecords { guild, up_to, bytes: more });
        }
        Item::Records { shard: self.shard, guild, up_to, is_last, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_record_goes_in_parts() {
        let snapshot = Snapshot {
            held: crate::guilds::Held {
                session: crate::model::SessionId(String::new()),
                position: Sequence(1),
            },
            own: None,
            guilds: Vec::new(),
            changed: Vec::new(),
        };
        let mut sending = Sending::new(ShardId(0), snapshot);
        let bytes: Vec<u8> = (0..2 * PART_MAX + 1).map(|nth| nth as u8).collect();
        let rest = UnsentRecords { guild: GuildId(5), up_to: Sequence(1), bytes: bytes.clone() };

        let mut parts = vec![sending.part(rest)];
        while let Some(rest) = sending.rest.take() {
            parts.push(sending.part(rest));
        }

        let mut whole = Vec::new();
        for (nth, part) in parts.iter().enumerate() {
            let Item::Records { bytes, is_last, .. } = part else { panic!("{part:?}") };
            assert_eq!(*is_last, nth == 2);
            whole.extend_from_slice(bytes);
        }
        assert_eq!(whole, bytes);
    }
}
