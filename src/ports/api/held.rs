//! The commands that came while the bot was away, as the API shows them.

use serde::{Deserialize, Serialize};

/// The commands that wait for the bot, and what has become of earlier ones since the nodes started. In a survey, this
/// is the sum over the nodes that have answered. Otherwise it is this node's part.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Held"))]
pub struct HeldView {
    /// How many wait now.
    pub waiting: u64,
    /// How many the bot has answered.
    pub answered: u64,
    /// How many the bot has got, and not answered within 10 s.
    pub unanswered: u64,
    /// How many did not run, because the bot was not back in time or their shard has moved.
    pub expired: u64,
    /// How many did not run, because an earlier command of their user was waiting, or their button or menu was gone.
    pub refused: u64,
    /// How many could not be held, because there was no room or Discord did not take the note or show the clicked message.
    pub failed: u64,
}

impl HeldView {
    /// Adds the part of another node.
    pub const fn include(&mut self, other: Self) {
        self.waiting += other.waiting;
        self.answered += other.answered;
        self.unanswered += other.unanswered;
        self.expired += other.expired;
        self.refused += other.refused;
        self.failed += other.failed;
    }
}
