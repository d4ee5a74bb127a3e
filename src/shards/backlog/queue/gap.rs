//! What a queue's process lacks.
//!
//! A process that has missed an event has a wrong cache, and a RESUME would hide that. So the queue remembers the gap
//! until a process has got its guilds anew.

use std::collections::VecDeque;

use apolo_base::model::Checkpoint;

/// The events and guilds that a process may lack. The default means that nothing is lacking.
#[derive(Debug, Default)]
pub(super) struct Gap {
    /// A process that lacks events up to this one needs its guilds anew.
    pub(super) until: Option<Checkpoint>,
    /// The last events that have left the queue unhandled since a process last had its guilds. The shard's next owner
    /// must not skip these events, or a process could resume its session without noticing the gap.
    pub(super) missed: VecDeque<Checkpoint>,
    /// Whether the last subscription has got its guilds from an incomplete copy. Another entry node would not know.
    pub(super) got_incomplete_guilds: bool,
}
