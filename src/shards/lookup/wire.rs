//! The data of queries and answers between nodes, in apolo's [`codec`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::{LookupError, unavailable};
use crate::base::codec::{self, CodecError};
use crate::base::model::GuildId;
use crate::discord::guilds::{pack, unpack};
use crate::services::ipc::DATA_MAX;

const VERSION: u8 = 1;

/// Larger guilds are compressed, so that they fit into a message.
const PLAIN_BYTES_MAX: usize = DATA_MAX / 2;

/// Asks for a guild, or for one of its members.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct GuildQuery {
    pub(super) guild: GuildId,
    pub(super) member: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum OwnerAnswer {
    Json(String),
    Packed(Bytes),
    UnknownGuild,
    /// Only Discord knows whether the user is a member.
    MemberNotKept,
    Unavailable(String),
}

impl GuildQuery {
    pub(super) fn encode(&self) -> Vec<u8> {
        codec::encode(VERSION, self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes)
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

pub(super) fn read_answer(bytes: &[u8]) -> Result<String, LookupError> {
    match codec::decode(VERSION, bytes).map_err(|error| unavailable(error.to_string()))? {
        OwnerAnswer::Json(json) => Ok(json),
        OwnerAnswer::Packed(packed) => unpack(&packed).map_err(|it| unavailable(it.to_string())),
        OwnerAnswer::UnknownGuild => Err(LookupError::UnknownGuild),
        OwnerAnswer::MemberNotKept => Err(LookupError::UnknownMember),
        OwnerAnswer::Unavailable(why) => Err(unavailable(why)),
    }
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = (GuildQuery::decode(bytes), read_answer(bytes));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_version_1_are_still_read_and_written_the_same() {
        let query = GuildQuery { guild: GuildId(300), member: Some(7) };
        let answers = [
            OwnerAnswer::Json("{}".to_owned()),
            OwnerAnswer::Packed(Bytes::from_static(b"x")),
            OwnerAnswer::UnknownGuild,
            OwnerAnswer::MemberNotKept,
            OwnerAnswer::Unavailable("x".to_owned()),
        ];

        let mut recorded = codec::recorded(VERSION, "query", &query);
        recorded.extend(answers.map(|answer| codec::recorded(VERSION, "answer", &answer)));

        assert_eq!(recorded, include_str!("../../../tests/data/ipc/lookup-v1.txt"));
    }
}
