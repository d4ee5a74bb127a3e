//! The messages that nodes exchange about copies of guilds.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use apolo_base::codec;
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};
use apolo_discord::guilds::GuildCopyPosition;

/// The version of the messages. A node with another version is treated as one that keeps no copies.
const VERSION: u8 = 1;

/// The first frame of a stream.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum GuildCopyRequest {
    /// Asks how far the peer's copies of these shards reach. The answer is [`Reaches`].
    Have(Vec<ShardId>),
    /// Asks for the peer's copy of a shard. The answer is a sequence of [`Item`]s that ends with [`Item::End`].
    Fetch(ShardId),
    /// Asks the peer to keep copies. Lists of [`Item`]s follow, and the peer answers each with [`ReceivedPositions`].
    /// After the items, a frame names the shards that have new lists of members.
    Keep,
    /// Asks what the peer has of a shard's lists of members. The answer is [`StoredLists`].
    HaveLists(ShardId),
    /// Asks for the lists that reach `since`, except for those of the guilds `have`. The answer is a sequence of
    /// [`ListBatch`]es that ends with an empty one.
    FetchLists { shard: ShardId, since: Reach, have: Vec<GuildId> },
}

/// A frame of the stream that keeps copies: its items, and the shards that have new lists of members.
pub(super) type KeepFrame = (Vec<Item>, Vec<ShardId>);

/// What a node has of a shard's lists of members. See [`apolo_discord::guilds::ListStatus`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredLists {
    pub(super) has_lists: bool,
    pub(super) is_settled: bool,
}

/// Announces the records of some lists, which contain all changes up to `up_to`. The next frames are their plain bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct ListBatch {
    pub(super) up_to: Sequence,
    pub(super) bytes: usize,
}

/// The complete copies that a node has, and how far they reach.
pub(super) type Reaches = Vec<(ShardId, Reach)>;

/// How far a copy reaches.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Reach {
    pub(super) session: SessionId,
    pub(super) position: Sequence,
}

/// A part of a copy, or a change to it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum Item {
    /// The copy of a shard starts. The receiver keeps what it has of the named guilds, and removes all others.
    Begin { shard: ShardId, reach: Reach, own: Option<u64>, guilds: Vec<GuildId> },
    /// A part of a guild's records. These contain all of its changes up to `up_to`.
    Records { shard: ShardId, guild: GuildId, up_to: Sequence, is_last: bool, bytes: Vec<u8> },
    /// All guilds have been sent.
    End(ShardId),
    /// An event that may change a guild.
    Change { shard: ShardId, name: String, sequence: Sequence, payload: String },
    /// All events up to `position` have been sent, and the checkpoint `committed` is committed.
    Position { shard: ShardId, position: Sequence, committed: Sequence },
    /// The receiver no longer has to keep the copy.
    LetGo(ShardId),
}

/// How far the receiver has the copies of the shards in the last frame. `None` for a copy that it does not keep.
pub(super) type ReceivedPositions = Vec<(ShardId, Option<Sequence>)>;

impl Item {
    pub(super) const fn shard(&self) -> ShardId {
        match self {
            Self::Begin { shard, .. }
            | Self::Records { shard, .. }
            | Self::End(shard)
            | Self::Change { shard, .. }
            | Self::Position { shard, .. }
            | Self::LetGo(shard) => *shard,
        }
    }
}

impl From<GuildCopyPosition> for Reach {
    fn from(GuildCopyPosition { session, position }: GuildCopyPosition) -> Self {
        Self { session, position }
    }
}

impl From<Reach> for GuildCopyPosition {
    fn from(Reach { session, position }: Reach) -> Self {
        Self { session, position }
    }
}

/// Encodes a message.
pub(super) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    codec::encode(VERSION, message)
}

/// Decodes a message. Returns `None` if this version can't read it.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    codec::decode(VERSION, bytes).ok()
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<GuildCopyRequest>(bytes);
    codec::fuzz::<Reaches>(bytes);
    codec::fuzz::<Item>(bytes);
    codec::fuzz::<ReceivedPositions>(bytes);
    codec::fuzz::<StoredLists>(bytes);
    codec::fuzz::<ListBatch>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line<T: Serialize + DeserializeOwned>(name: &str, message: &T) -> String {
        codec::recorded(VERSION, name, message)
    }

    #[test]
    fn every_message_of_version_1_is_still_read_and_written_the_same() {
        let shard = ShardId(300);
        let reach = Reach { session: SessionId("ab".to_owned()), position: Sequence(300) };
        let guild = GuildId(7);
        let up_to = Sequence(300);
        let records =
            |is_last| Item::Records { shard, guild, up_to, is_last, bytes: vec![1, 2, 255] };
        let name = "GUILD_UPDATE".to_owned();
        let payload = "{}".to_owned();
        let begin = Item::Begin { shard, reach: reach.clone(), own: Some(5), guilds: vec![guild] };
        let change = Item::Change { shard, name, sequence: up_to, payload };
        let position = Item::Position { shard, position: up_to, committed: Sequence(2) };

        let fetch_lists =
            GuildCopyRequest::FetchLists { shard, since: reach.clone(), have: vec![guild] };

        let lines = [
            line("have", &GuildCopyRequest::Have(vec![ShardId(1), shard])),
            line("fetch", &GuildCopyRequest::Fetch(shard)),
            line("keep", &GuildCopyRequest::Keep),
            line("reaches", &vec![(shard, reach)]),
            line("begin", &vec![begin]),
            line("records", &vec![records(false), records(true)]),
            line("end", &vec![Item::End(shard)]),
            line("change", &vec![change]),
            line("position", &vec![position]),
            line("let-go", &vec![Item::LetGo(shard)]),
            line("taken", &vec![(shard, Some(up_to)), (ShardId(1), None)]),
            line("new-lists", &(vec![Item::End(shard)], vec![shard])),
            line("have-lists", &GuildCopyRequest::HaveLists(shard)),
            line("held-lists", &StoredLists { has_lists: true, is_settled: false }),
            line("fetch-lists", &fetch_lists),
            line("list-batch", &ListBatch { up_to, bytes: 5 }),
        ];

        assert_eq!(lines.concat(), include_str!("../../../tests/data/guilds/messages-v1.txt"));
    }

    #[test]
    fn messages_of_another_version_are_none() {
        let mut bytes = encode(&GuildCopyRequest::Keep);
        bytes[0] += 1;

        assert_eq!(decode::<GuildCopyRequest>(&bytes), None);
        assert_eq!(decode::<GuildCopyRequest>(&[]), None);
    }
}
