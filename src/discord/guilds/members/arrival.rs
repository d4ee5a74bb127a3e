//! Keeps the latest events about members while lists are on their way from another node. Pure.

use std::sync::Arc;

use crate::guilds::change::table::DispatchEffect;
use apolo_base::model::{GuildId, Sequence};

/// The most bytes of kept events: some thousand changes of members, which is a minute of a busy shard. Beyond it, only
/// lists that are newer than these events can be used.
const KEPT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The events that an arriving list may lack.
#[derive(Debug)]
pub(super) struct ListArrival {
    /// All events after this one are kept. A list that ends earlier can't be brought up to date.
    pub(super) since: Sequence,
    pub(super) events: Vec<KeptEvent>,
    bytes: usize,
}

#[derive(Clone, Debug)]
pub(super) struct KeptEvent {
    pub(super) effect: DispatchEffect,
    pub(super) sequence: Sequence,
    /// `None` if it may concern all guilds.
    pub(super) guild: Option<GuildId>,
    pub(super) payload: Arc<String>,
}

impl ListArrival {
    pub(super) const fn new(since: Sequence) -> Self {
        Self { since, events: Vec::new(), bytes: 0 }
    }

    pub(super) fn keep(&mut self, event: KeptEvent) {
        self.bytes += event.payload.len();
        if self.bytes > KEPT_BYTES_MAX {
            *self = Self::new(event.sequence);
        } else {
            self.events.push(event);
        }
    }
}
