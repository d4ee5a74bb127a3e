//! Sends a whole copy to another node, guild by guild, so that only one guild is in memory at a time.

use apolo_base::model::{GuildId, Sequence, ShardId};
use apolo_discord::guilds::{GuildRecords, Guilds, Snapshot};

use super::message::Item;

/// A frame with this many bytes is sent. It is half of the transport's limit.
const FRAME_FULL: usize = 512 * 1024;

/// Larger records are sent in parts of this many bytes, so that a frame stays below the transport's limit.
pub(super) const PART_MAX: usize = 256 * 1024;

/// The items that are sent together.
#[derive(Debug, Default)]
pub(super) struct Frame {
    pub(super) items: Vec<Item>,
    /// The shards that have new lists of members.
    pub(super) new_lists: Vec<ShardId>,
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

/// How far a copy has been sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum SendProgress {
    Partial,
    Complete,
    /// This node's copy has lost guilds, or was suspended. The other node must not take what it has got for all of them.
    Failed,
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
        let Snapshot { reach, own, guilds, changed } = snapshot;
        let begin = Item::Begin { shard, reach: reach.into(), own, guilds };
        Self { shard, begin: Some(begin), guilds: changed.into_iter(), rest: None }
    }

    /// Adds items until the frame is full.
    pub(super) async fn fill(&mut self, guilds: &Guilds, frame: &mut Frame) -> SendProgress {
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
                return SendProgress::Complete;
            };
            match guilds.records(self.shard, guild).await {
                Some(GuildRecords { up_to, bytes }) => {
                    self.rest = Some(UnsentRecords { guild, up_to, bytes });
                }
                // The bot has left the guild in the meantime.
                None if guilds.reach(self.shard).await.is_some() => {}
                None => return SendProgress::Failed,
            }
        }
        SendProgress::Partial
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
    use std::{fs, sync::Arc};

    use super::*;

    #[tokio::test]
    async fn a_copy_that_loses_a_guild_while_it_is_sent_does_not_end_as_complete() {
        let folder = tempfile::TempDir::new().unwrap();
        let shard = ShardId(0);
        fs::write(folder.path().join("identity"), "").unwrap();
        let guilds = Guilds::open(folder.path());
        let mut copy = guilds.shard(shard, None, Sequence(0));
        copy.take("READY", Sequence(1), &Arc::new(r#"{"d":{"guilds":[]}}"#.to_owned()));
        copy.take("GUILD_CREATE", Sequence(2), &Arc::new(r#"{"d":{"id":"5"}}"#.to_owned()));
        copy.flush().await;
        let mut sending = Sending::new(shard, guilds.snapshot(shard, None, None).await.unwrap());

        fs::write(folder.path().join("guilds/0"), "").unwrap();

        assert_eq!(sending.fill(&guilds, &mut Frame::default()).await, SendProgress::Failed);
    }

    #[test]
    fn a_large_record_goes_in_parts() {
        let snapshot = Snapshot {
            reach: apolo_discord::guilds::GuildCopyPosition {
                session: apolo_base::model::SessionId(String::new()),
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
