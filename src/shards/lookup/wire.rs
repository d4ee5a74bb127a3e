//! The data of queries and answers between nodes, in apolo's [`codec`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::{LookupError, unavailable};
use apolo_base::codec::{self, CodecError};
use apolo_base::model::GuildId;
use apolo_discord::guilds::{pack, unpack};
use apolo_services::ipc::DATA_MAX;

const VERSION: u8 = 1;

/// Larger guilds are compressed, so that they fit into a message.
const PLAIN_BYTES_MAX: usize = DATA_MAX / 2;

/// Asks for a guild, or for one of its members.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct GuildQuery {
    pub(super) guild: GuildId,
    pub(super) member: Option<u64>,
    /// Whether a shard without a connection may answer. If so, a byte follows the query.
    #[serde(skip)]
    pub(super) may_be_stale: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum OwnerAnswer {
    Json(String),
    Packed(Bytes),
    UnknownGuild,
    /// Only Discord knows whether the user is a member.
    MemberNotKept,
    Unavailable(String),
    /// The copy has all members, and the user is none of them.
    NoMember,
}

impl GuildQuery {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(VERSION, self);
        if self.may_be_stale {
            bytes.push(1);
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        match codec::decode::<(Self, bool)>(VERSION, bytes) {
            Ok((query, may_be_stale)) => Ok(Self { may_be_stale, ..query }),
            Err(_) => codec::decode(VERSION, bytes),
        }
    }
}

impl OwnerAnswer {
    pub(super) fn encode(self) -> Bytes {
        let packed = match &self {
            Self::Json(json) if json.len() > PLAIN_BYTES_MAX => pack(json).ok(),
            _ => None,
        };
        codec::encode(VERSION, &packed.map_or(self, |packed| Self::Packed(packed.into()))).into()
    }
}

/// `None` if only Discord knows.
pub(super) fn read_answer(bytes: &[u8]) -> Result<Option<String>, LookupError> {
    match codec::decode(VERSION, bytes).map_err(|error| unavailable(error.to_string()))? {
        OwnerAnswer::Json(json) => Ok(Some(json)),
        OwnerAnswer::Packed(packed) => {
            unpack(&packed).map(Some).map_err(|error| unavailable(error.to_string()))
        }
        OwnerAnswer::UnknownGuild => Err(LookupError::UnknownGuild),
        OwnerAnswer::MemberNotKept => Ok(None),
        OwnerAnswer::NoMember => Err(LookupError::UnknownMember),
        OwnerAnswer::Unavailable(why) => Err(unavailable(why)),
    }
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let _ = (GuildQuery::decode(bytes), read_answer(bytes));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_version_1_are_still_read_and_written_the_same() {
        let query = GuildQuery { guild: GuildId(300), member: Some(7), may_be_stale: false };
        let answers = [
            OwnerAnswer::Json("{}".to_owned()),
            OwnerAnswer::Packed(Bytes::from_static(b"x")),
            OwnerAnswer::UnknownGuild,
            OwnerAnswer::MemberNotKept,
            OwnerAnswer::Unavailable("x".to_owned()),
            OwnerAnswer::NoMember,
        ];

        let mut recorded = codec::recorded(VERSION, "query", &query);
        recorded.extend(answers.map(|answer| codec::recorded(VERSION, "answer", &answer)));

        assert_eq!(recorded, include_str!("../../../tests/data/ipc/lookup-v1.txt"));
    }

    #[test]
    fn a_wish_for_a_stale_guild_travels_where_older_nodes_ignore_it() {
        let query = GuildQuery { guild: GuildId(3), member: None, may_be_stale: true };

        let bytes = query.encode();

        assert_eq!(bytes, [1, 3, 0, 1]);
        assert_eq!(
            [4, 3].map(|end| GuildQuery::decode(&bytes[..end]).unwrap().may_be_stale),
            [true, false]
        );
    }
}
