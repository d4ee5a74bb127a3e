//! What the fuzz targets of several folders share.

use serde_json::Value;

/// Parses JSON with `serde_json`, to compare apolo's scanners with it. `None` if the text is not JSON, or if the two may
/// differ: the scanners compare names and ids as they are written, and take the first of two fields with one name.
#[doc(hidden)]
pub fn reference(text: &str) -> Option<Value> {
    let is_ascii = |(at, _)| matches!(text.as_bytes().get(at + 4), Some(b'2'..=b'7'));
    // `serde_json` gives such names a meaning of its own.
    if text.match_indices("\\u00").any(is_ascii) || text.contains("$serde_json") {
        return None;
    }
    let value: Value = serde_json::from_str(text).ok()?;
    // A field that was replaced by a later one takes its colon with it.
    (value.to_string().matches(':').count() == text.matches(':').count()).then_some(value)
}

/// Parses what a scanner has returned for a text that has a [`reference`].
#[doc(hidden)]
pub fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Splits an input into parts. Each starts with its length, as two bytes.
#[doc(hidden)]
pub fn parts(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let part;
        (part, bytes) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        Some(part)
    })
}

/// The input that [`parts`] splits into these.
#[doc(hidden)]
pub fn joined(parts: &[Vec<u8>]) -> Vec<u8> {
    parts.iter().flat_map(|part| [&(part.len() as u16).to_le_bytes()[..], part].concat()).collect()
}
