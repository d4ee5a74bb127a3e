//! Commands and states as bytes.
//!
//! Variants are added at an enum's end. Any other change takes a new version, and the older ones stay readable.
//! `tests/data/` keeps bytes of every version.

use std::io::{self, BufWriter, Write};

use super::{Command, State, pieces::Pieces};
pub use apolo_base::codec::CodecError;
use apolo_base::{
    codec::{encode, read_all, split_version},
    model::Format,
};

/// The version of most commands.
const VERSION: u8 = 1;

/// The version of commands that no apolo reads which reads [`Format::FIRST`] alone: it must stop at one, not skip it.
const VERSION_OF_FORMATS: u8 = 2;

/// A command as bytes.
#[must_use]
pub fn encode_command(command: &Command) -> Vec<u8> {
    let of_formats = matches!(command, Command::RaiseFormat(_));
    encode(if of_formats { VERSION_OF_FORMATS } else { VERSION }, command)
}

/// The command that `bytes` hold.
///
/// # Errors
///
/// [`CodecError`] where they hold none, or more than one.
pub fn decode_command(bytes: &[u8]) -> Result<Command, CodecError> {
    let (_, body) = split_version(VERSION_OF_FORMATS, bytes)?;
    let command = read_all(body)?;
    if let Command::RaiseFormat(format) = command
        && format > Format::MAX
    {
        return Err(CodecError::Newer(format.0));
    }
    Ok(command)
}

/// A state as bytes, in the form that its cluster writes: its version is the format's number, and at least
/// [`Format::MIN`]. An older version ends earlier, before fields that are still empty.
#[must_use]
pub fn encode_state(state: &State) -> Vec<u8> {
    // A state may be large, and a buffer that grows while it is filled takes up to three times as much memory.
    let size = postcard::experimental::serialized_size(state).unwrap_or_default();
    let mut bytes = Vec::with_capacity(size + 1);
    write_state(state, &mut bytes).expect("a Vec takes any length, and our types serialize");
    bytes
}

/// Writes what [`encode_state`] returns, piece by piece: a state may be large, and is not to be in memory twice.
///
/// # Errors
///
/// Those of `to`.
pub fn write_state(state: &State, to: &mut dyn Write) -> io::Result<()> {
    let version = state.format().max(Format::MIN).0;
    let end = missing(version).expect("a format that is written can be read");
    let mut to = BufWriter::with_capacity(PIECE_BYTES, to);
    to.write_all(&[version])?;
    let mut to = AllButTheEnd { to, end: end.len(), buffered: Vec::new() };
    postcard::to_io(state, &mut to).map_err(io::Error::other)?;
    debug_assert_eq!(to.buffered, end, "what version {version} does not have is not empty");
    to.to.flush()
}

/// Writes everything but the last bytes.
struct AllButTheEnd<W> {
    to: W,
    end: usize,
    buffered: Vec<u8>,
}

impl<W: Write> Write for AllButTheEnd<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffered.extend_from_slice(bytes);
        let sure = self.buffered.len().saturating_sub(self.end);
        self.to.write_all(&self.buffered[..sure])?;
        self.buffered.drain(..sure);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// The state that `bytes` hold.
///
/// # Errors
///
/// [`CodecError`] where they hold none, or more than one.
pub fn decode_state(bytes: &[u8]) -> Result<State, CodecError> {
    let (version, rest) = bytes.split_first().ok_or(CodecError::Empty)?;
    match missing(*version)? {
        [] => read_all(rest),
        missing => read_all(&[rest, missing].concat()),
    }
    .and_then(writable)
}

/// The state that `bytes` hold, which are let go of as they are read: both may be large.
///
/// # Errors
///
/// [`CodecError`] as from [`decode_state`].
pub fn take_state(bytes: Vec<u8>) -> Result<State, CodecError> {
    let missing = missing(*bytes.first().ok_or(CodecError::Empty)?)?;
    // No single value is longer than the whole input. The unused part of the buffer takes no memory.
    let mut longest = vec![0; bytes.len() + missing.len()];
    let mut pieces = Pieces::new(bytes, missing);
    pieces.skip(1);
    let (state, (pieces, _)) = postcard::from_io((pieces, &mut longest[..]))?;
    match pieces.len() {
        0 => writable(state),
        trailing => Err(CodecError::Trailing(trailing)),
    }
}

/// Refuses a state with a format that does not exist, because it could not be written again.
fn writable(state: State) -> Result<State, CodecError> {
    match state.format() {
        format if format > Format::MAX => Err(CodecError::Newer(format.0)),
        format if format < Format::FIRST => Err(postcard::Error::DeserializeBadEncoding.into()),
        _ => Ok(state),
    }
}

/// The bytes that a state of an older version lacks at its end. Each field is empty (a byte 0), except the format.
const fn missing(version: u8) -> Result<&'static [u8], CodecError> {
    /// The nodes that are gone, the tokens, the guild counts, the key-value data with a restore under way, the format,
    /// the jobs, the session numbers that may have been used, the claims, the notes about backlogs, resharding,
    /// the losses that have begun, the copies of the bot, the fields of its IDENTIFY, its mailboxes, the hosts'
    /// findings, their releases, the bot's stop, its data files, and its homes.
    const END: [u8; 54] = {
        let mut end = [0; 54];
        end[11] = Format::FIRST.0;
        end
    };
    let has = match version {
        14 => END.len(),
        13 => 51,
        12 => 48,
        11 => 43,
        10 => 42,
        9 => 33,
        8 => 27,
        7 => 21,
        6 => 12,
        5 => 11,
        4 => 9,
        3 => 3,
        2 => 2,
        1 => 0,
        newer => return Err(CodecError::Newer(newer)),
    };
    Ok(END.split_at(has).1)
}

/// The size of one write, in bytes.
const PIECE_BYTES: usize = 64 * 1024;
