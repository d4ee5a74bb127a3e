//! Gives any bytes to the readers of frames and hellos.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use super::{
    StreamError,
    frame::FrameReader,
    hello::{MAGIC, NodeHello},
    network::ReceiveHalf,
};

/// The longest frame here, so short that inputs exceed it.
const FRAME_BYTES_MAX: usize = 200;

/// A stream whose bytes arrive in pieces of one size.
struct Pieces {
    bytes: Vec<u8>,
    size: usize,
}

impl ReceiveHalf for Pieces {
    fn poll_read(
        &mut self,
        _: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, StreamError>> {
        let length = self.size.min(self.bytes.len()).min(buffer.len());
        buffer[..length].copy_from_slice(self.bytes.drain(..length).as_slice());
        Poll::Ready(Ok(length))
    }

    fn stop(&mut self, _: u32) {}
}

/// Reads the bytes as a hello, and as a stream. Its frames do not depend on how they arrive.
pub fn received(bytes: &[u8]) {
    let _ = (NodeHello::decode(bytes), NodeHello::decode(&[&MAGIC[..], bytes].concat()));

    let mut expected = Vec::new();
    let mut rest = bytes;
    while let Some((length, more)) = rest.split_first_chunk()
        && let Some((frame, more)) = more.split_at_checked(u32::from_be_bytes(*length) as usize)
        && frame.len() <= FRAME_BYTES_MAX
    {
        expected.push(frame);
        rest = more;
    }
    let size = 1 + usize::from(bytes.last().copied().unwrap_or_default());
    let stream = Pieces { bytes: bytes.to_vec(), size };
    let mut reader = FrameReader::new(Box::new(stream), FRAME_BYTES_MAX);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime without threads").block_on(async {
        for frame in expected {
            assert_eq!(reader.next(Duration::MAX).await.ok().flatten().as_deref(), Some(frame));
        }
        assert_eq!(reader.next(Duration::MAX).await.ok(), rest.is_empty().then_some(None));
    });
}
