//! Recorded messages in the compression that a client asks for.

use bytes::Bytes;
use flate2::{Compress, Compression, FlushCompress};
use tokio_websockets::Message;
use zstd_safe::{DCtx, InBuffer, OutBuffer};

use crate::Failure;

/// How much the output may grow at once.
const STEP: usize = 64 << 10;

/// Turns the messages of a connection from zstd-stream into what the client reads.
pub(crate) enum Transcoder {
    /// They stay as they are.
    Zstd,
    Zlib(DCtx<'static>, Compress),
    /// Plain text.
    Plain(DCtx<'static>),
}

impl Transcoder {
    /// Reads the compression from the query of the gateway's URL.
    pub(crate) fn of(query: &str) -> Self {
        match query.split('&').find_map(|pair| pair.strip_prefix("compress=")) {
            Some("zstd-stream") => Self::Zstd,
            Some("zlib-stream") => {
                Self::Zlib(DCtx::create(), Compress::new(Compression::fast(), true))
            }
            _ => Self::Plain(DCtx::create()),
        }
    }

    pub(crate) fn message(&mut self, recorded: &Bytes) -> Result<Message, Failure> {
        match self {
            Self::Zstd => Ok(Message::binary(recorded.clone())),
            Self::Zlib(inflater, deflater) => {
                let text = inflate(inflater, recorded)?;
                let mut output = Vec::with_capacity(STEP);
                let before = deflater.total_in();
                loop {
                    let read = usize::try_from(deflater.total_in() - before)?;
                    deflater.compress_vec(&text[read..], &mut output, FlushCompress::Sync)?;
                    if output.len() < output.capacity() {
                        return Ok(Message::binary(output));
                    }
                    output.reserve(STEP);
                }
            }
            Self::Plain(inflater) => {
                Ok(Message::text(String::from_utf8(inflate(inflater, recorded)?)?))
            }
        }
    }
}

/// Decompresses one message of a zstd-stream.
pub(crate) fn inflate(context: &mut DCtx<'_>, message: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut output = Vec::with_capacity(STEP);
    let mut input = InBuffer::around(message);
    loop {
        let at = output.len();
        let mut buffer = OutBuffer::around_pos(&mut output, at);
        context.decompress_stream(&mut buffer, &mut input).map_err(zstd_safe::get_error_name)?;
        if input.pos == message.len() && output.len() < output.capacity() {
            return Ok(output);
        }
        output.reserve(STEP);
    }
}
