//! Compressed streams that don't really compress, for libraries that require compression.
//!
//! A zlib stream of stored blocks and a zstd frame of raw blocks are valid, and cost only a copy of the bytes. The
//! connection is local, so real compression would save nothing.

/// The maximum size of a stored block of deflate (RFC 1951, 3.2.4).
const STORED_MAX: usize = 65_535;

/// The maximum size of a block of zstd, which must also fit into the window (RFC 8878, 3.1.1.2.4).
const RAW_MAX: usize = 128 * 1024;

/// Deflate with a window of 32 KiB, at the fastest level (RFC 1950, 2.2).
const ZLIB_HEADER: [u8; 2] = [0x78, 0x01];

/// The magic number; no checksum, size or dictionary; a window of 128 KiB (RFC 8878, 3.1.1).
const ZSTD_HEADER: [u8; 6] = [0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x38];

/// An empty stored block, which marks the end of a message.
const ZLIB_FLUSH: [u8; 5] = [0x00, 0x00, 0x00, 0xff, 0xff];

/// The compression of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::proxy) enum Compression {
    None,
    Zlib { has_begun: bool },
    Zstd { has_begun: bool },
}

/// The content of a WebSocket message.
#[derive(Debug, Eq, PartialEq)]
pub(in crate::proxy) enum Packed {
    Text(String),
    Binary(Vec<u8>),
}

impl Compression {
    /// The compression in the query of the gateway's URL. `None` if Discord does not support it.
    pub(in crate::proxy) fn asked(query: &str) -> Option<Self> {
        let asked = url::form_urlencoded::parse(query.as_bytes());
        let asked = asked.filter(|(key, _)| key == "compress").last();
        match asked.as_ref().map(|(_, value)| &**value) {
            None | Some("") => Some(Self::None),
            Some("zlib-stream") => Some(Self::Zlib { has_begun: false }),
            Some("zstd-stream") => Some(Self::Zstd { has_begun: false }),
            Some(_) => None,
        }
    }

    /// Packs one message.
    pub(in crate::proxy) fn pack(&mut self, text: String) -> Packed {
        let bytes = text.as_bytes();
        match self {
            Self::None => Packed::Text(text),
            Self::Zlib { has_begun } => {
                let blocks = bytes.len().div_ceil(STORED_MAX);
                let mut packed = Vec::with_capacity(bytes.len() + 5 * blocks + 7);
                if !std::mem::replace(has_begun, true) {
                    packed.extend(ZLIB_HEADER);
                }
                for block in bytes.chunks(STORED_MAX) {
                    let length = u16::try_from(block.len()).expect("a block is smaller");
                    packed.push(0);
                    packed.extend(length.to_le_bytes());
                    packed.extend((!length).to_le_bytes());
                    packed.extend(block);
                }
                packed.extend(ZLIB_FLUSH);
                Packed::Binary(packed)
            }
            Self::Zstd { has_begun } => {
                let blocks = bytes.len().div_ceil(RAW_MAX);
                let mut packed = Vec::with_capacity(bytes.len() + 3 * blocks + 6);
                if !std::mem::replace(has_begun, true) {
                    packed.extend(ZSTD_HEADER);
                }
                for block in bytes.chunks(RAW_MAX) {
                    // The header of a raw block that is not the last one, with its size.
                    let header = u32::try_from(block.len()).expect("a block is smaller") << 3;
                    packed.extend(&header.to_le_bytes()[..3]);
                    packed.extend(block);
                }
                Packed::Binary(packed)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Decompress, FlushDecompress};
    use zstd_safe::{DCtx, InBuffer, OutBuffer};

    use super::*;

    fn messages() -> [String; 3] {
        ["{}".to_owned(), "a long one, ".repeat(30_000), "the last".to_owned()]
    }

    fn binary(packed: Packed) -> Vec<u8> {
        match packed {
            Packed::Binary(bytes) => bytes,
            Packed::Text(text) => panic!("text: {text}"),
        }
    }

    #[test]
    fn inflate_gives_each_message_back_at_its_end() {
        let mut compression = Compression::asked("v=10&compress=zlib-stream").unwrap();
        let mut inflate = Decompress::new(true);

        for message in messages() {
            let packed = binary(compression.pack(message.clone()));

            assert!(packed.ends_with(&[0x00, 0x00, 0xff, 0xff]));
            let mut inflated = Vec::with_capacity(message.len() + 16);
            inflate.decompress_vec(&packed, &mut inflated, FlushDecompress::Sync).unwrap();
            assert!(inflated == message.as_bytes());
        }
    }

    #[test]
    fn zstd_gives_each_message_back_at_its_end() {
        let mut compression = Compression::asked("compress=zstd-stream").unwrap();
        let mut context = DCtx::create();

        for message in messages() {
            let packed = binary(compression.pack(message.clone()));

            let mut inflated = Vec::with_capacity(message.len() + 16);
            let mut from = InBuffer::around(&packed);
            let mut to = OutBuffer::around(&mut inflated);
            while from.pos() < packed.len() {
                context.decompress_stream(&mut to, &mut from).unwrap();
            }
            assert!(inflated == message.as_bytes());
        }
    }

    #[test]
    fn a_connection_is_uncompressed_by_default_and_an_unknown_compression_is_refused() {
        assert_eq!(Compression::asked("v=10&encoding=json"), Some(Compression::None));
        assert_eq!(Compression::asked("compress=br"), None);
        assert_eq!(Compression::None.pack("{}".to_owned()), Packed::Text("{}".to_owned()));
    }
}
