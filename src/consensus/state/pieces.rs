//! Reads bytes and frees them at the same time, to save memory while a large state is decoded.

use std::io::{self, Read};

/// How many bytes are freed at a time.
const PIECE_BYTES: usize = 1024 * 1024;

/// Reads bytes that it owns.
#[derive(Debug)]
pub(super) struct Pieces {
    /// The remaining pieces, in reverse order.
    pieces: Vec<Vec<u8>>,
    /// How many bytes of the current piece have been read.
    read: usize,
}

impl Pieces {
    /// Reads `bytes`, followed by `end`.
    pub(super) fn new(mut bytes: Vec<u8>, end: &[u8]) -> Self {
        let mut pieces = vec![end.to_vec()];
        while bytes.len() > PIECE_BYTES {
            pieces.push(bytes.split_off(bytes.len() - PIECE_BYTES));
            bytes.shrink_to_fit();
        }
        pieces.push(bytes);
        Self { pieces, read: 0 }
    }

    /// The number of bytes that are left.
    pub(super) fn len(&self) -> usize {
        self.pieces.iter().map(Vec::len).sum::<usize>() - self.read
    }

    /// Skips bytes of the current piece.
    pub(super) const fn skip(&mut self, bytes: usize) {
        self.read += bytes;
    }
}

impl Read for Pieces {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while let Some(piece) = self.pieces.last() {
            let rest = &piece[self.read..];
            if !rest.is_empty() {
                let count = rest.len().min(to.len());
                to[..count].copy_from_slice(&rest[..count]);
                self.read += count;
                return Ok(count);
            }
            self.pieces.pop();
            self.read = 0;
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_in_order_and_the_end_behind_them() {
        for length in [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES + 7] {
            let bytes: Vec<_> = (0..length).map(|i| (i % 251) as u8).collect();
            let mut pieces = Pieces::new(bytes.clone(), &[9, 9]);
            let left = pieces.len();
            let mut read = Vec::new();

            pieces.read_to_end(&mut read).unwrap();

            assert_eq!((left, pieces.len()), (length + 2, 0));
            assert!(read == [&bytes[..], &[9, 9]].concat(), "{length} bytes");
        }
    }
}
