//! Gives any text to the parsers of held commands.

use bytes::Bytes;
use futures_util::FutureExt as _;

use super::{
    body,
    interaction::{HeldInteraction, is_marked, note_of, with_interaction},
};

const CONTENT_TYPES: [&str; 3] =
    ["application/json", "application/x-www-form-urlencoded", "multipart/form-data; boundary=b"];

/// Reads the text as an interaction, as a path, and as the body of a request.
pub fn text(text: &str) {
    let _ = (HeldInteraction::read(text), with_interaction(text), is_marked(text), note_of(text));
    for content_type in CONTENT_TYPES {
        let _ = body::read(content_type, Bytes::from(text.to_owned())).now_or_never();
    }
}
