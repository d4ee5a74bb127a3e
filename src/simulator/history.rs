//! The latest messages of simulated users, for the REST API.

use std::collections::{BTreeMap, VecDeque};

use serde_json::Value;

use super::world::{WorldEvent, elements, id_of};
use apolo_base::model::ShardTotal;

/// How many events all parts of the world keep together, which takes about 4 MB.
const KEPT_MAX: usize = 2_048;

/// The events about messages in one part of the world. Few bots ask for them, so they are parsed only then.
#[derive(Debug)]
pub(super) struct MessageHistory {
    events: VecDeque<WorldEvent>,
    events_max: usize,
}

impl MessageHistory {
    pub(super) const fn new(parts: ShardTotal) -> Self {
        Self { events: VecDeque::new(), events_max: KEPT_MAX.div_ceil(parts.get() as usize) }
    }

    pub(super) fn note(&mut self, event: WorldEvent) {
        if let "MESSAGE_CREATE" | "MESSAGE_UPDATE" | "MESSAGE_DELETE" | "MESSAGE_DELETE_BULK" =
            event.name
        {
            if self.events.len() >= self.events_max {
                self.events.pop_front();
            }
            self.events.push_back(event);
        }
    }

    /// The messages of a channel, by their ids.
    pub(super) fn of(&self, channel: u64) -> BTreeMap<u64, Value> {
        let channel = channel.to_string();
        let mut messages = BTreeMap::new();
        for event in self.events.iter().filter(|event| event.data.contains(&channel)) {
            let data: Value = serde_json::from_str(&event.data).unwrap_or_default();
            if event.name.starts_with("MESSAGE_DELETE") {
                for id in elements(&data["ids"]).iter().chain([&data]).filter_map(id_of) {
                    messages.remove(&id);
                }
            } else if data["channel_id"] == channel {
                messages.extend(id_of(&data).map(|id| (id, data)));
            }
        }
        messages
    }
}
