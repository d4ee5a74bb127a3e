//! Compresses guilds with zstd. Level 1 reduces them to a quarter of their size.

use std::{cell::RefCell, io};

use zstd_safe::{CCtx, CDict, DCtx};

use super::record::BODY_MAX;

pub(super) const LEVEL: i32 = 1;

thread_local! {
    /// Reused, because creating them costs more than compressing a guild.
    static CONTEXTS: RefCell<(CCtx<'static>, DCtx<'static>)> =
        RefCell::new((CCtx::create(), DCtx::create()));
}

pub fn pack(text: &str) -> io::Result<Vec<u8>> {
    compress(text.as_bytes(), None)
}

pub fn unpack(packed: &[u8]) -> io::Result<String> {
    String::from_utf8(decompress(packed, &[])?).map_err(|_| unreadable())
}

pub(super) fn compress(bytes: &[u8], dictionary: Option<&CDict<'_>>) -> io::Result<Vec<u8>> {
    let mut packed = Vec::with_capacity(zstd_safe::compress_bound(bytes.len()));
    CONTEXTS
        .with_borrow_mut(|(context, _)| match dictionary {
            Some(dictionary) => context.compress_using_cdict(&mut packed, bytes, dictionary),
            None => context.compress(&mut packed, bytes, LEVEL),
        })
        .map_err(failed)?;
    Ok(packed)
}

pub(super) fn decompress(packed: &[u8], dictionary: &[u8]) -> io::Result<Vec<u8>> {
    let length = zstd_safe::get_frame_content_size(packed).ok().flatten();
    let length = length.and_then(|length| usize::try_from(length).ok());
    let length = length.filter(|length| *length <= BODY_MAX).ok_or_else(unreadable)?;
    let mut bytes = Vec::with_capacity(length);
    CONTEXTS
        .with_borrow_mut(|(_, context)| {
            context.decompress_using_dict(&mut bytes, packed, dictionary)
        })
        .map_err(failed)?;
    Ok(bytes)
}

fn unreadable() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "no compressed guild")
}

fn failed(code: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, zstd_safe::get_error_name(code))
}
