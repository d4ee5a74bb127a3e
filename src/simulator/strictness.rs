//! Reasons to end a session that Discord may have, and does not document. All are off until a test turns them on.

use super::{
    Simulator,
    core::{SimulatorCore, lock},
    payload,
    shard::ShardState,
    truth::SessionEnd,
    writer::Order,
};

/// The rules that are on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Strictness {
    ends_full_sessions: bool,
    asks_from: Option<u64>,
    pub(super) ends_old_heartbeats: bool,
    pub(super) refuses_other_addresses: bool,
}

impl Simulator {
    /// Ends a live session when the generated events overflow its buffer. With `asks_from`, it first sends op 1 when so
    /// many are unacknowledged. The guilds that follow READY do not count.
    pub fn end_full_sessions(&self, asks_from: Option<u64>) {
        let mut strictness = lock(&self.core.strictness);
        strictness.ends_full_sessions = true;
        strictness.asks_from = asks_from;
    }

    /// Ends a session whose heartbeat names an event from before the previous heartbeat.
    pub fn end_old_heartbeats(&self) {
        lock(&self.core.strictness).ends_old_heartbeats = true;
    }

    /// Refuses a RESUME from another address than that of the IDENTIFY.
    pub fn refuse_other_addresses(&self) {
        lock(&self.core.strictness).refuses_other_addresses = true;
    }
}

impl SimulatorCore {
    /// Acts on the sessions whose buffers are filling up.
    pub(super) fn follow_buffers(&self, state: &mut ShardState) {
        let Strictness { ends_full_sessions: true, asks_from, .. } = *lock(&self.strictness) else {
            return;
        };
        let mut full = Vec::new();
        for session in state.sessions.iter_mut().map(|member| &mut member.session) {
            let Some(reach) =
                session.connection().and_then(|connection| self.reach_one(connection))
            else {
                continue;
            };
            if session.is_full() {
                full.push((session.id.clone(), reach));
            } else if asks_from.is_some_and(|count| session.ask_from(count)) {
                let _ = reach.orders.try_send(Order::Text(payload::HEARTBEAT.into()));
            }
        }
        for (session, reach) in full {
            self.end_session(state, &session, SessionEnd::Invalidated);
            reach.close(self, Some(SESSION_TIMED_OUT));
        }
    }
}

/// The close code with which these rules end a session.
pub(super) const SESSION_TIMED_OUT: u16 = 4009;
