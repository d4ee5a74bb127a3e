//! Gives any bytes to the reader of backups, with and without right checksums.

use super::{BackupTrailer, FRAME, FrameKind, PREAMBLE, read, seed};
use apolo_consensus::state::kv::chained;

/// Reads a file as it is, and with its checksums repaired.
pub fn file(bytes: &[u8]) {
    for file in [bytes, &repaired(bytes)] {
        let _ = read(file).map_err(|error| error.to_string());
    }
}

fn repaired(bytes: &[u8]) -> Vec<u8> {
    let Some((preamble, mut rest)) = bytes.split_first_chunk::<PREAMBLE>() else {
        return Vec::new();
    };
    let mut file = preamble[..PREAMBLE - 4].to_vec();
    file.extend(crc32fast::hash(&file).to_le_bytes());
    let mut digest = [0; 32];
    let mut chunks = 0;
    while let Some((&[kind, a, b, ..], more)) = rest.split_first_chunk::<FRAME>() {
        let payload;
        (payload, rest) = more.split_at(usize::from(u16::from_le_bytes([a, b])).min(more.len()));
        let mut payload = payload.to_vec();
        if kind == FrameKind::Header as u8 {
            digest = seed(&payload);
        } else if kind == FrameKind::End as u8 {
            payload =
                postcard::to_stdvec(&BackupTrailer { chunks, digest }).expect("it serializes");
        } else {
            digest = chained(&digest, &payload);
            chunks += 1;
        }
        let length = (payload.len() as u32).to_le_bytes();
        let head = [&[kind][..], &length, &crc32fast::hash(&payload).to_le_bytes()].concat();
        file.extend([&head[..], &crc32fast::hash(&head).to_le_bytes(), &payload].concat());
    }
    file
}
