//! Decides when the bot's owner gets a message, and what it says. Pure.
//!
//! Every node applies the rules to its own status, and only one of them speaks. Nothing enters Raft.
//!
//! ```text
//!  the status, each second ──▶ rules ──▶ Notification ──▶ message ──▶ the node's webhook
//! ```
//!
//! - A lasting trouble gives one message, and its end a silent one.
//! - A deploy, a restart and `apolo stop` give none.
//! - A restarted node has forgotten what it has told. It may repeat a message, or omit an end.

mod message;
mod rules;
#[cfg(test)]
mod tests;

pub use message::{Notification, WebhookMessage};
pub use rules::{Notifier, is_speaker};
