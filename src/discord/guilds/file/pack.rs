//! Compresses guilds with zstd. Level 1 reduces them to a quarter of their size.

use std::{cell::RefCell, io};

use zstd_safe::{CCtx, DCtx};

use super::record::BODY_MAX;

const LEVEL: i32 = 1;

thread_local! {
    /// Reused, because creating them costs more than compressing a guild.
    static CONTEXTS: RefCell<(CCtx<'static>, DCtx<'static>)> =
        RefCell::new((CCtx::create(), DCtx::create()));
}

pub(crate) fn pack(text: &str) -> io::Result<Vec<u8>> {
    let mut packed = Vec::with_capacity(zstd_safe::compress_bound(text.len()));
    CONTEXTS
        .with_borrow_mut(|(context, _)| context.compress(&mut packed, text.as_bytes(), LEVEL))
        .map_err(failed)?;
    Ok(packed)
}

pub(crate) fn unpack(packed: &[u8]) -> io::Result<String> {
    let length = zstd_safe::get_frame_content_size(packed).ok().flatten();
    let length = length.and_then(|length| usize::try_from(length).ok());
    let length = length.filter(|length| *length <= BODY_MAX).ok_or_else(unreadable)?;
    let mut text = Vec::with_capacity(length);
    CONTEXTS
        .with_borrow_mut(|(_, context)| context.decompress(&mut text, packed))
        .map_err(failed)?;
    String::from_utf8(text).map_err(|_| unreadable())
}

fn unreadable() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "no compressed guild")
}

fn failed(code: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, zstd_safe::get_error_name(code))
}
