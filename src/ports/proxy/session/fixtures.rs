//! Values for the tests of a session's parts.

use std::sync::Arc;

use apolo_base::model::{Checkpoint, GuildId, Sequence, SessionNumber};
use apolo_discord::gateway::EventName;
use apolo_shards::backlog::WaitingEvent;

pub(super) const GUILD: GuildId = GuildId(5);

pub(super) const fn at(sequence: u64) -> Checkpoint {
    Checkpoint { session: SessionNumber(1), sequence: Sequence(sequence) }
}

pub(super) fn event(name: &str, sequence: u64) -> WaitingEvent {
    WaitingEvent {
        position: at(sequence),
        name: EventName::new(name),
        guild: Some(GUILD),
        raw: Arc::default(),
        is_early: false,
        is_repeated: false,
        waited_ms: 0,
    }
}
