//! Leaves out an update of the presence that would change nothing. Pure.
//!
//! A bot's new process may have no presence, so the node resets that of the process before it. In a session that has never
//! had one, the bot's library alone would send nothing.

use serde_json::{Value, json};

/// Whether a session is known to have Discord's default presence.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct SessionPresence {
    is_default: bool,
}

impl SessionPresence {
    /// A session that has begun on this node. Of an inherited one, nothing is known.
    pub(super) const fn identified(has_presence: bool) -> Self {
        Self { is_default: !has_presence }
    }

    /// Notes a command. Returns whether it has to be sent.
    pub(super) fn admits(&mut self, command: &str) -> bool {
        if !self.is_default {
            return true;
        }
        let command: Value = serde_json::from_str(command).unwrap_or_default();
        let default = json!({ "status": "online", "activities": [], "afk": false, "since": null });
        let is_update = command["op"] == 3;
        self.is_default = !is_update || command["d"] == default;
        !(is_update && self.is_default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESET: &str =
        r#"{"op":3,"d":{"activities":[],"afk":false,"since":null,"status":"online"}}"#;

    #[test]
    fn a_reset_is_sent_only_if_the_session_may_have_another_presence() {
        let commands =
            [RESET, r#"{"op":4,"d":{}}"#, RESET, r#"{"op":3,"d":{"status":"dnd"}}"#, RESET];
        let sent = |mut presence: SessionPresence| commands.map(|command| presence.admits(command));

        assert_eq!(sent(SessionPresence::identified(false)), [false, true, false, true, true]);
        assert_eq!(sent(SessionPresence::identified(true)), [true; 5]);
        assert_eq!(sent(SessionPresence::default()), [true; 5]);
    }
}
