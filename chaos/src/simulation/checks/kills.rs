//! Which events may be lost without a count: the one exception that `ARCHITECTURE.md` makes.
//!
//! Only the entry node knows what a hung process has not read, unless it is also the owner and has had time to note that.

use std::{collections::BTreeSet, time::Duration};

use apolo::GuildId;

/// After this time, an owner that is also the entry node notes the events that it has written.
const NOTED_AFTER: Duration = Duration::from_secs(5);

/// Within this time, an owner learns that an entry node is lost, and takes its events back.
const TAKEN_BACK_WITHIN: Duration = Duration::from_secs(5);

/// What a node had when it was killed.
#[derive(Debug)]
pub(crate) struct Kill {
    pub(crate) machine: usize,
    pub(crate) at: Duration,
    /// The guilds of its shards.
    pub(crate) owned: BTreeSet<GuildId>,
    /// The guilds of the hung processes whose entry node it was.
    pub(crate) unread: BTreeSet<GuildId>,
}

/// Whether no node is left that could count an event which no process has read.
pub(crate) fn is_uncountable(kills: &[Kill], guild: GuildId, happened_at: Duration) -> bool {
    let later = || kills.iter().filter(|kill| kill.at >= happened_at);
    later().filter(|kill| kill.unread.contains(&guild)).any(|entry| {
        later().find(|kill| kill.owned.contains(&guild)).is_some_and(|owner| {
            if owner.machine == entry.machine {
                entry.at < happened_at + NOTED_AFTER
            } else {
                owner.at < entry.at + TAKEN_BACK_WITHIN
            }
        })
    })
}
