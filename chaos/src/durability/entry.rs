use serde::{Deserialize, Serialize};

/// The end of a log: the term and the number of its last entry. They are compared as in Raft, the term first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// The term in which the entry was written. 0 for an empty log.
    pub term: u64,
    /// The number of the entry, counted from 1. 0 for an empty log.
    pub serial: u64,
}

impl Mark {
    /// The content of this entry. It is the same in every process, so a reader can recognise every wrong byte. It
    /// begins with the term.
    ///
    /// Entries usually have 64 to 1,600 bytes. With `large`, one in 31 has 100 KiB, which is close to the largest entry
    /// of a node. A third of the entries then come in rows with 60 kB each, as if a bot wrote large values at full
    /// rate.
    pub(super) fn payload(self, large: bool) -> Vec<u8> {
        let mut state = (self.serial ^ self.term << 40).wrapping_mul(GOLDEN) | 1;
        let length = if large && self.serial.is_multiple_of(LARGE_EVERY) {
            LARGE_BYTES
        } else if large && self.serial / ROW % 3 == 1 {
            ROW_BYTES
        } else {
            64 + (state >> 32) as usize % 1_537
        };
        let mut bytes = self.term.to_le_bytes().to_vec();
        while bytes.len() < length {
            // xorshift64. All entries look different, and can't be compressed.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            bytes.extend_from_slice(&state.to_le_bytes());
        }
        bytes.truncate(length);
        bytes
    }

    /// The term for the next entry. The terms rise when the log is rewritten.
    pub(super) fn next_term(self) -> u64 {
        self.term.max(1)
    }

    /// Where the log must be truncated, if it is time for this. Some entries are then removed, and written again in the
    /// next term. If a power loss undoes this, it is done again.
    pub(super) fn truncate_to(self) -> Option<u64> {
        let due = self.serial > 0
            && self.serial.is_multiple_of(REWRITE_EVERY)
            && self.term == self.serial / REWRITE_EVERY;
        due.then(|| self.serial - REWRITTEN)
    }
}

/// The number of the last entry in the batch that begins with `serial`. A batch has 1 to 8 entries, and ends before a
/// truncation.
pub(super) fn batch_end(serial: u64) -> u64 {
    let end = serial + serial.wrapping_mul(GOLDEN) % 8;
    end.min(serial.next_multiple_of(REWRITE_EVERY))
}

/// The vote before the batch that begins with `serial`. Votes rise together with the entries.
pub(super) fn vote(serial: u64) -> u64 {
    serial / ENTRIES_PER_VOTE
}

/// All entries before this one are purged after `serial` was acknowledged, if it is time for this.
pub(super) fn purge_before(serial: u64) -> Option<u64> {
    (serial.is_multiple_of(PURGE_EVERY) && serial > PURGE_KEEPS).then(|| serial - PURGE_KEEPS)
}

/// A factor that spreads consecutive numbers (2^64 divided by the golden ratio).
const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;
const LARGE_EVERY: u64 = 31;
const LARGE_BYTES: usize = 100 * 1024;
const ROW: u64 = 20;
const ROW_BYTES: usize = 60_000;
const ENTRIES_PER_VOTE: u64 = 16;
const PURGE_EVERY: u64 = 50;
const PURGE_KEEPS: u64 = 120;
/// The log is truncated each time it has grown by this many entries.
const REWRITE_EVERY: u64 = 40;
const REWRITTEN: u64 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_differ_by_serial_and_by_term() {
        let one = Mark { term: 1, serial: 31 };

        assert_ne!(one.payload(false), Mark { term: 2, ..one }.payload(false));
        assert_ne!(one.payload(false), Mark { serial: 32, ..one }.payload(false));
        assert_eq!(one.payload(true).len(), LARGE_BYTES);
    }

    #[test]
    fn a_log_is_truncated_once_in_each_term_and_again_if_that_was_lost() {
        assert_eq!(Mark { term: 1, serial: 40 }.truncate_to(), Some(20));
        assert_eq!(Mark { term: 2, serial: 40 }.truncate_to(), None);
        assert_eq!(Mark { term: 2, serial: 80 }.truncate_to(), Some(60));
        assert!((1..=40).all(|serial| batch_end(serial) <= 40));
    }
}
