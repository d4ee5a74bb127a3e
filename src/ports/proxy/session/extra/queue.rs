//! The updates that wait for an extra client. Pure.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use crate::proxy::session::interactions::ANSWERABLE_FOR;
use crate::proxy::supervised::{SharedUpdate, UpdateContent};
use apolo_shards::backlog::WaitingEvent;

/// How many bytes of new events may wait. Half a backlog of the default size may wait for an absent bot, and a new session
/// passes all of that on at once. So the limit must be that high.
const WAITING_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct UpdateQueue {
    /// The events from before the client's login. They come after `urgent`, and before `waiting`.
    missed: VecDeque<SharedUpdate>,
    waiting: VecDeque<(Instant, SharedUpdate)>,
    /// What a client needs even while it starts.
    urgent: VecDeque<(Instant, SharedUpdate)>,
    bytes: usize,
}

/// The next update to write.
#[derive(Debug)]
pub(super) struct NextUpdate {
    pub(super) update: SharedUpdate,
    /// Whether the update is older than the client's guilds.
    pub(super) is_missed: bool,
}

impl UpdateQueue {
    pub(super) fn new(missed: Vec<SharedUpdate>) -> Self {
        Self { missed: missed.into(), ..Self::default() }
    }

    /// Returns `false`, and forgets everything, if too much waits.
    pub(super) fn push(
        &mut self,
        mut update: SharedUpdate,
        events_wait: bool,
        now: Instant,
    ) -> bool {
        self.bytes += update.bytes();
        if self.bytes > WAITING_BYTES_MAX {
            *self = Self::default();
            return false;
        }
        let overtakes = (events_wait || !self.missed.is_empty()) && self.may_overtake(&update);
        if let UpdateContent::Event(event) = &mut update.content {
            event.is_early |= overtakes;
        }
        if overtakes { &mut self.urgent } else { &mut self.waiting }.push_back((now, update));
        true
    }

    /// Passes over the commands that have expired here. A late answer would crash many bots.
    pub(super) fn pop(&mut self, events_wait: bool, now: Instant) -> Option<NextUpdate> {
        loop {
            let (at, update) = match self.urgent.pop_front() {
                Some(urgent) => urgent,
                None if events_wait => return None,
                None => match self.missed.pop_front() {
                    Some(update) => return Some(NextUpdate { update, is_missed: true }),
                    None => self.waiting.pop_front()?,
                },
            };
            self.bytes -= update.bytes();
            let has_expired = event_of(&update).is_some_and(|event| {
                let waited = now - at + Duration::from_millis(event.waited_ms.into());
                event.name.as_str() == "INTERACTION_CREATE" && waited > ANSWERABLE_FOR
            });
            if !has_expired {
                return Some(NextUpdate { update, is_missed: false });
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.missed.is_empty() && self.waiting.is_empty() && self.urgent.is_empty()
    }

    /// The events that wait for the client's ready listeners.
    pub(super) fn delayed(&self) -> impl Iterator<Item = &WaitingEvent> {
        self.missed.iter().chain(self.waiting.iter().map(|(_, update)| update)).filter_map(event_of)
    }

    fn may_overtake(&self, update: &SharedUpdate) -> bool {
        match &update.content {
            UpdateContent::Guilds { is_anew, .. } => !is_anew,
            UpdateContent::Held(_) => false,
            UpdateContent::Event(event) => match event.name.as_str() {
                "INTERACTION_CREATE" => true,
                // discord.py would discard the join of a member that a chunk has shown.
                "GUILD_MEMBERS_CHUNK" => !self.delayed().any(|delayed| {
                    delayed.guild == event.guild && delayed.name.as_str().starts_with("GUILD_")
                }),
                _ => false,
            },
        }
    }
}

const fn event_of(update: &SharedUpdate) -> Option<&WaitingEvent> {
    match &update.content {
        UpdateContent::Event(event) => Some(event),
        UpdateContent::Held(_) | UpdateContent::Guilds { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use std::{iter::from_fn, sync::Arc};

    use super::*;
    use crate::proxy::session::fixtures::event;
    use apolo_base::model::{BotShard, ShardId, ShardTotal};

    fn shared(event: WaitingEvent) -> SharedUpdate {
        let content = UpdateContent::Event(event);
        SharedUpdate { source: BotShard::ONLY, shard: ShardId(0), shards: ShardTotal::ONE, content }
    }

    fn drain(queue: &mut UpdateQueue, events_wait: bool, now: Instant) -> Vec<u64> {
        let all = from_fn(|| queue.pop(events_wait, now));
        all.map(|queued| event_of(&queued.update).unwrap().position.sequence.0).collect()
    }

    #[test]
    fn a_starting_client_gets_only_commands_and_then_the_missed_events_before_the_new_ones() {
        let now = Instant::now();
        let mut queue = UpdateQueue::new(vec![shared(event("MESSAGE_CREATE", 1))]);

        queue.push(shared(event("MESSAGE_CREATE", 2)), true, now);
        queue.push(shared(event("INTERACTION_CREATE", 3)), true, now);

        assert_eq!(drain(&mut queue, true, now), [3]);
        assert_eq!(drain(&mut queue, false, now), [1, 2]);
        assert!(queue.is_empty());
    }

    #[test]
    fn a_command_that_has_expired_in_the_queue_is_not_written() {
        let mut queue = UpdateQueue::default();
        let now = Instant::now();
        let later = now + ANSWERABLE_FOR + Duration::from_millis(1);

        queue.push(shared(event("INTERACTION_CREATE", 1)), false, now);
        queue.push(shared(event("MESSAGE_CREATE", 2)), false, now);
        queue.push(shared(event("INTERACTION_CREATE", 3)), false, later);

        assert_eq!(drain(&mut queue, false, later), [2, 3]);
    }

    #[test]
    fn the_missed_events_do_not_count_against_the_limit() {
        let raw = Arc::new(" ".repeat(WAITING_BYTES_MAX));
        let large = shared(WaitingEvent { raw, ..event("MESSAGE_CREATE", 1) });
        let mut queue = UpdateQueue::new(vec![large.clone()]);

        let fits = [(); 2].map(|()| queue.push(large.clone(), false, Instant::now()));

        assert_eq!(fits, [true, false]);
    }
}
