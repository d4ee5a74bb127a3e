//! Gateway sessions, and how far a shard has come in them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An event's number within its session (Discord's `s`), from 1.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
#[serde(transparent)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub struct Sequence(pub u64);

impl Sequence {
    /// The next sequence number.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The number of a shard's session: 1 for the first, and one more with every READY. 0 means that there was none yet.
///
/// Discord's session ids have no order. This number gives them one, so that a late checkpoint of an older session does
/// not look like progress.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
#[serde(transparent)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub struct SessionNumber(pub u64);

impl SessionNumber {
    /// The next session's number.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Discord's session id.
///
/// Anyone with this id and the token can take over the session. So `Debug` prints only the first characters, and there
/// is no `Display`.
#[derive(Clone, Eq, Hash, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub String);

/// How many characters of a session id are shown: enough to tell two apart, but too few to resume.
const SESSION_ID_SHOWN: usize = 6;

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: String = self.0.chars().take(SESSION_ID_SHOWN).collect();
        write!(f, "{shown}…")
    }
}

/// A gateway session.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Session {
    /// Its number among the shard's sessions.
    pub number: SessionNumber,
    /// Discord's id.
    pub id: SessionId,
    /// The URL for a RESUME (`resume_gateway_url`).
    pub resume_url: String,
}

/// How far a shard has come: all events of the session up to `sequence` have been handled.
///
/// The order is the order of progress: session first, then sequence.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
pub struct Checkpoint {
    /// The session.
    pub session: SessionNumber,
    /// The sequence number up to which all events have been handled.
    pub sequence: Sequence,
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.session, self.sequence)
    }
}

super::display_as_number!(Sequence, SessionNumber);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_session_is_progress_at_any_sequence() {
        let old = Checkpoint { session: SessionNumber(1), sequence: Sequence(4_000) };
        let new = Checkpoint { session: SessionNumber(2), sequence: Sequence(1) };

        assert!(new > old);
    }

    #[test]
    fn debug_output_shows_too_little_of_a_session_id_to_resume_with() {
        assert_eq!(format!("{:?}", SessionId("0123456789abcdef".into())), "012345…");
    }
}
