//! The format of small files that are replaced as a whole: a checksum, followed by the value in apolo's [`codec`].

use serde::{Serialize, de::DeserializeOwned};

use apolo_base::codec::{self, CodecError};

/// Encodes a value, preceded by its checksum.
pub(super) fn encode(version: u8, value: &impl Serialize) -> Vec<u8> {
    let body = codec::encode(version, value);
    [&crc32fast::hash(&body).to_le_bytes()[..], &body].concat()
}

/// Decodes a value. Returns `None` if the file is damaged.
pub(super) fn decode<T: DeserializeOwned>(
    newest: u8,
    bytes: &[u8],
) -> Option<Result<T, CodecError>> {
    let (sum, body) = bytes.split_first_chunk::<4>()?;
    let is_whole = u32::from_le_bytes(*sum) == crc32fast::hash(body);
    is_whole.then(|| codec::decode(newest, body))
}
