//! The format of a record in a file: length, CRC-32, kind, sequence, guild, and then the body.

use apolo_base::model::{GuildId, Sequence};

/// The size of everything before the body, in bytes.
pub(in crate::guilds) const HEAD: usize = 4 + 4 + 1 + 8 + 8;

/// The longest body, in bytes. A guild is stored without its lists of members and presences, so it is far shorter. A greater
/// length means that the file is damaged.
pub(super) const BODY_MAX: usize = 64 * 1024 * 1024;

/// The version of the record format. Files of other versions are replaced.
const VERSION: u8 = 1;

/// A bit in the byte of the kind. It marks the last record of an event.
const LAST: u8 = 0x80;

/// The content of a record's body.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::guilds) enum RecordKind {
    /// A [`SessionRecord`]. All records before it are older than the session.
    Session = 1,
    /// A whole guild, compressed, from a GUILD_CREATE. The `d` of READY is stored as the guild [`READY`].
    Guild = 2,
    /// A whole guild, compressed, with all changes up to the record's sequence.
    Folded = 3,
    /// The name and the `d` of an event that changes the guild: see `change`.
    Change = 4,
    /// The bot has left the guild.
    Gone = 5,
    /// All events up to the record's sequence were taken.
    Position = 6,
}

/// The id under which the `d` of READY is stored. No guild has this id.
pub const READY: GuildId = GuildId(0);

/// The fields of a record before its body.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::guilds) struct RecordHead {
    pub(crate) kind: RecordKind,
    /// Whether the file is complete up to `sequence` with this record. Later records are ignored if no other such
    /// record follows.
    pub(crate) is_last: bool,
    pub(crate) sequence: Sequence,
    pub(crate) guild: GuildId,
}

/// The session that the following records belong to.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(in crate::guilds) struct SessionRecord {
    /// Discord's session id. Empty if there is none.
    pub(crate) id: String,
    /// Whether the copy has the session's READY and every event since.
    pub(crate) complete: bool,
    /// The id of the bot's user.
    pub(crate) own: Option<u64>,
}

impl RecordKind {
    const fn new(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Session,
            2 => Self::Guild,
            3 => Self::Folded,
            4 => Self::Change,
            5 => Self::Gone,
            6 => Self::Position,
            _ => return None,
        })
    }
}

impl SessionRecord {
    pub(in crate::guilds) fn encode(&self) -> Vec<u8> {
        let mut body = vec![VERSION, u8::from(self.complete)];
        body.extend_from_slice(&self.own.unwrap_or_default().to_le_bytes());
        body.extend_from_slice(self.id.as_bytes());
        body
    }

    /// Returns `None` if another version wrote it.
    pub(in crate::guilds) fn decode(body: &[u8]) -> Option<Self> {
        let (&[version, complete], body) = body.split_first_chunk()?;
        let (own, id) = body.split_first_chunk()?;
        let own = u64::from_le_bytes(*own);
        let id = str::from_utf8(id).ok()?.to_owned();
        (version == VERSION).then_some(Self {
            id,
            complete: complete != 0,
            own: (own > 0).then_some(own),
        })
    }
}

/// Appends a record to `out`. The body is given in parts.
pub(in crate::guilds) fn encode(out: &mut Vec<u8>, head: RecordHead, body: &[&[u8]]) {
    let start = out.len();
    let length = body.iter().map(|part| part.len()).sum::<usize>();
    let length = u32::try_from(length).expect("a payload is far shorter");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    out.push(head.kind as u8 | if head.is_last { LAST } else { 0 });
    out.extend_from_slice(&head.sequence.0.to_le_bytes());
    out.extend_from_slice(&head.guild.0.to_le_bytes());
    for part in body {
        out.extend_from_slice(part);
    }
    let sum = checksum(&out[start..start + 4], &out[start + 8..]);
    out[start + 4..start + 8].copy_from_slice(&sum.to_le_bytes());
}

/// The length of the body after this head. Returns `None` if it is impossible.
pub(in crate::guilds) fn body_length(head: &[u8; HEAD]) -> Option<usize> {
    let [a, b, c, d, ..] = *head;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    (length <= BODY_MAX).then_some(length)
}

/// Decodes a head. Returns `None` if the head or its body is damaged.
pub(in crate::guilds) fn decode(head: &[u8; HEAD], body: &[u8]) -> Option<RecordHead> {
    let (length, rest) = head.split_first_chunk::<4>()?;
    let (sum, rest) = rest.split_first_chunk::<4>()?;
    let mut hasher = crc32fast::Hasher::new();
    for part in [length, rest, body] {
        hasher.update(part);
    }
    if hasher.finalize() != u32::from_le_bytes(*sum) {
        return None;
    }
    let (&kind, rest) = rest.split_first()?;
    let (sequence, guild) = rest.split_first_chunk()?;
    Some(RecordHead {
        kind: RecordKind::new(kind & !LAST)?,
        is_last: kind & LAST != 0,
        sequence: Sequence(u64::from_le_bytes(*sequence)),
        guild: GuildId(u64::from_le_bytes(guild.try_into().ok()?)),
    })
}

fn checksum(length: &[u8], rest: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(length);
    hasher.update(rest);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD_OF_CHANGE: RecordHead = RecordHead {
        kind: RecordKind::Change,
        is_last: true,
        sequence: Sequence(7),
        guild: GuildId(9),
    };

    #[test]
    fn a_record_comes_back_and_each_flipped_bit_is_found() {
        let mut bytes = Vec::new();
        encode(&mut bytes, HEAD_OF_CHANGE, &[b"ab", b"c"]);
        let read = |bytes: &[u8]| {
            let (head, body) = bytes.split_first_chunk().unwrap();
            decode(head, body)
        };

        assert_eq!(read(&bytes), Some(HEAD_OF_CHANGE));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1_u8 << (bit % 8);
            assert_eq!(read(&flipped), None, "bit {bit}");
        }
    }

    /// Files outlive the version that wrote them.
    #[test]
    fn the_bytes_of_records_stay_as_they_are() {
        let session = SessionRecord { id: "ab".to_owned(), complete: true, own: Some(5) };
        let mut bytes = Vec::new();
        encode(&mut bytes, HEAD_OF_CHANGE, &[b"x"]);

        assert_eq!(session.encode(), [1, 1, 5, 0, 0, 0, 0, 0, 0, 0, b'a', b'b']);
        assert_eq!(SessionRecord::decode(&session.encode()), Some(session));
        assert_eq!(bytes[..4], [1, 0, 0, 0]);
        assert_eq!(bytes[8..], [0x84, 7, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, b'x']);
    }
}
