//! Sessions whose READY has the sequence number 0, as with Spacebar.
//!
//! In apolo, 0 means that no event of a session has been handled. So the numbers of such a session are raised by one
//! when they arrive, and lowered again in a RESUME. Nothing outside this folder sees the difference.
//!
//! A shard's next owner must know this too, and gets nothing but the [`Session`]. So the mark is a fragment of its
//! resume URL, which is removed before the URL is used.

use serde::Deserialize;
use serde_json::value::RawValue;

use apolo_base::model::{Sequence, Session};

/// The end of the resume URL of a session that counts from 0.
const MARK: &str = "#counts-from-0";

/// The resume URL to store for a session whose READY has this sequence.
pub(super) fn stored_url(resume_url: &str, ready: Sequence) -> String {
    let mark = if ready.0 == 0 { MARK } else { "" };
    format!("{}{mark}", resume_url.trim_end_matches(MARK))
}

/// An event's own sequence, and its payload with that sequence.
pub(super) fn received(
    session: Option<&Session>,
    sent: Sequence,
    json: String,
) -> (Sequence, String) {
    if !session.is_some_and(counts_from_zero) {
        return (sent, json);
    }
    let own = Sequence(sent.0.saturating_add(1));
    (own, with_sequence(json, own))
}

/// The number for a RESUME after the event `last`.
pub(super) fn resumed_after(session: &Session, last: Sequence) -> u64 {
    last.0.saturating_sub(u64::from(counts_from_zero(session)))
}

fn counts_from_zero(session: &Session) -> bool {
    session.resume_url.ends_with(MARK)
}

/// Replaces a payload's `s`. A payload that can't be parsed stays as it is.
fn with_sequence(mut json: String, sequence: Sequence) -> String {
    #[derive(Deserialize)]
    struct Payload<'a> {
        #[serde(borrow)]
        s: &'a RawValue,
    }

    if let Ok(Payload { s }) = serde_json::from_str(&json) {
        let start = s.get().as_ptr().addr() - json.as_ptr().addr();
        let place = start..start + s.get().len();
        json.replace_range(place, &sequence.0.to_string());
    }
    json
}
