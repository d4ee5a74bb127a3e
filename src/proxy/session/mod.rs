//! A bot's session.

pub(super) mod journal;
pub(super) mod presence;
