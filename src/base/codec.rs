//! How apolo encodes what it stores and what nodes send each other: a version byte, then the value in postcard's format.
//!
//! postcard writes fields by position and variants by number. So a field is added at the end of a message and a variant
//! at the end of its enum, and these rules hold for every reader:
//!
//! - **Bytes after the value are ignored.** They are fields that a newer apolo has added.
//! - **A newer version is refused.** A change that an older apolo must not overlook takes a new version.
//! - **An unknown variant is refused**, because its length is unknown.
//!
//! Commands and states of the replicated state machine are the exception: [`read_all`] refuses bytes after the value. A
//! replica that ignored a part of a command would differ from the others.

use std::io;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use thiserror::Error;

/// Why bytes can't be decoded.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum CodecError {
    /// There are no bytes.
    #[error("no data")]
    Empty,
    /// A newer apolo has written them.
    #[error("format version {0} is newer than what this apolo reads; update apolo")]
    Newer(u8),
    /// They are not what their version says.
    #[error("malformed data: {0}")]
    Malformed(#[from] postcard::Error),
    /// There are bytes after the value, where none may be.
    #[error("{0} unexpected bytes at the end")]
    Trailing(usize),
}

impl From<CodecError> for io::Error {
    fn from(error: CodecError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Encodes a value in the given version.
#[must_use]
pub fn encode(version: u8, value: &impl Serialize) -> Vec<u8> {
    append(Vec::new(), version, value)
}

/// Encodes a value behind other bytes.
#[must_use]
pub fn append(mut bytes: Vec<u8>, version: u8, value: &impl Serialize) -> Vec<u8> {
    bytes.push(version);
    // `to_extend` would copy strings byte by byte.
    postcard::to_io(value, bytes).expect("a Vec takes any length, and our types serialize")
}

/// Decodes a value whose versions up to `newest` have the same layout.
///
/// # Errors
///
/// [`CodecError`], except [`Trailing`](CodecError::Trailing).
pub fn decode<'a, T: Deserialize<'a>>(newest: u8, bytes: &'a [u8]) -> Result<T, CodecError> {
    let (_, body) = split_version(newest, bytes)?;
    read(body)
}

/// Splits the version from the bytes after it. Versions count from 1.
///
/// # Errors
///
/// [`CodecError`], except [`Trailing`](CodecError::Trailing).
pub fn split_version(newest: u8, bytes: &[u8]) -> Result<(u8, &[u8]), CodecError> {
    match bytes.split_first().ok_or(CodecError::Empty)? {
        (0, _) => Err(CodecError::Malformed(postcard::Error::DeserializeBadEncoding)),
        (version, _) if *version > newest => Err(CodecError::Newer(*version)),
        (version, body) => Ok((*version, body)),
    }
}

/// Reads a value without a version, and ignores the bytes after it.
///
/// # Errors
///
/// [`CodecError::Malformed`].
pub fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, CodecError> {
    let (value, _newer_fields) = postcard::take_from_bytes(body)?;
    Ok(value)
}

/// Reads a value without a version, and refuses bytes after it.
///
/// # Errors
///
/// [`CodecError::Malformed`] and [`CodecError::Trailing`].
pub fn read_all<T: DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    let (value, trailing) = postcard::take_from_bytes(body)?;
    if trailing.is_empty() { Ok(value) } else { Err(CodecError::Trailing(trailing.len())) }
}

/// A message as `tests/data` records it: its name and its bytes, which are read and written again.
#[cfg(any(test, feature = "testing"))]
pub fn recorded<T: Serialize + DeserializeOwned>(version: u8, name: &str, message: &T) -> String {
    let bytes = encode(version, message);
    assert_eq!(encode(version, &decode::<T>(version, &bytes).expect(name)), bytes, "{name}");
    format!("{name} {}\n", hex(&bytes))
}

/// Bytes as `tests/data` records them.
#[cfg(any(test, feature = "testing"))]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The reverse of [`hex`].
#[cfg(any(test, feature = "testing"))]
pub fn unhex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("two hexadecimal digits"))
        .collect()
}

/// Decodes any bytes. A message that has been read can be written, and is then read as the same.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    if let Ok(message) = decode::<T>(u8::MAX, bytes) {
        let written = encode(1, &message);
        assert_eq!(decode::<T>(1, &written).map(|again| encode(1, &again)), Ok(written));
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
    enum Older {
        Ask { shard: u32 },
    }

    #[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
    enum Newer {
        Ask { shard: u32, reason: Option<String> },
        Tell,
    }

    #[test]
    fn a_value_follows_its_version() {
        let bytes = encode(2, &Older::Ask { shard: 300 });

        assert_eq!(bytes, [2, 0, 0xac, 2]);
        assert_eq!(decode(2, &bytes), Ok(Older::Ask { shard: 300 }));
        assert_eq!(decode(3, &bytes), Ok(Older::Ask { shard: 300 }));
    }

    #[test]
    fn an_older_reader_ignores_new_fields_and_refuses_new_variants() {
        let ask = encode(1, &Newer::Ask { shard: 300, reason: Some("late".to_owned()) });
        let tell = encode(1, &Newer::Tell);

        assert_eq!(decode(1, &ask), Ok(Older::Ask { shard: 300 }));
        assert!(matches!(decode::<Older>(1, &tell), Err(CodecError::Malformed(_))));
    }

    #[test]
    fn newer_versions_and_missing_bytes_are_refused() {
        assert_eq!(decode::<Older>(1, &[2, 0, 1]), Err(CodecError::Newer(2)));
        assert_eq!(decode::<Older>(1, &[]), Err(CodecError::Empty));
        for bytes in [&[0, 0, 1][..], &[1], &[1, 0], &[1, 0, 0xac]] {
            assert!(
                matches!(decode::<Older>(1, bytes), Err(CodecError::Malformed(_))),
                "{bytes:?}"
            );
        }
    }

    #[test]
    fn a_replica_refuses_bytes_after_a_value() {
        assert_eq!(read::<u8>(&[7, 8, 9]), Ok(7));
        assert_eq!(read_all::<u8>(&[7, 8, 9]), Err(CodecError::Trailing(2)));
    }
}
