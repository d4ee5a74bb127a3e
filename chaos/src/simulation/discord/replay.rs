//! Heartbeats and RESUMEs, and what they do to a session's buffer.

use apolo::hooks::DiscordFrame;

use super::{Discord, Login, REFUSED_RESUMES, Session};
use crate::simulation::buffer::{FULL_BUFFERS, OUTRUN_RESUMES, SHORTENED_REPLAYS, WhenFull};
use crate::simulation::checks::states::session_of;
use crate::simulation::record;
use crate::simulation::world::World;

/// A node can't tell so few missing events from the numbers of READY and RESUMED.
const UNNOTICED_HOLE_MAX: usize = 3;

impl Discord {
    /// Checks a heartbeat when it is sent. A survey's session is not in the state, and may name anything.
    pub(super) fn check_heartbeat(&mut self, world: &World, id: u64, number: usize) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let session = self.sessions.iter().position(|session| session.connection == Some(id));
        let Some((session, node)) = session.zip(world.node(connection.machine)) else { return };
        let state = node.probe.raft.states().borrow().clone();
        if let Some((_, shard)) =
            state.all_shards().find(|(_, shard)| session_of(shard) == Some(session))
        {
            let checkpoint = shard.checkpoint().sequence.0 as usize;
            let may_have_learned =
                self.has_asked || self.sessions.iter().any(|session| session.has_ended);
            connection.named.check(
                number,
                checkpoint,
                self.sessions[session].buffer,
                may_have_learned,
            );
        }
    }

    pub(super) fn take_heartbeat(&mut self, id: u64, number: usize) {
        for session in self.sessions.iter_mut().filter(|session| session.connection == Some(id)) {
            session.buffer.freed = session.buffer.freed.max(number);
        }
        self.connections.entry(id).and_modify(|connection| connection.awaits_heartbeat = false);
        self.send(id, DiscordFrame::Text(r#"{"op":11}"#.to_owned()));
    }

    /// Acts if the buffer of a connected session is full.
    pub(super) fn follow_buffer(&mut self, session: usize, id: u64) {
        let Session { buffer, dispatches, .. } = &self.sessions[session];
        let may_lose = self.may_lose_a_session();
        let is_full = buffer.overflows(dispatches.len());
        let (asks, ends) = match self.buffers.when_full {
            WhenFull::Evicts => (false, false),
            WhenFull::Asks => (is_full, false),
            WhenFull::EndsSession => (false, is_full),
            WhenFull::AsksAndEnds => (buffer.is_nearly_full(dispatches.len()), is_full),
        };
        if ends && may_lose && self.connections.contains_key(&id) {
            self.lost_sessions += 1;
            self.end(session);
            note(FULL_BUFFERS, session);
        } else if asks && self.ask(id) {
            note(FULL_BUFFERS, session);
        }
    }

    /// Sends op 1, unless one waits for its answer.
    pub(crate) fn ask(&mut self, id: u64) -> bool {
        let connection =
            self.connections.get_mut(&id).filter(|connection| !connection.awaits_heartbeat);
        let Some(connection) = connection else { return false };
        (connection.awaits_heartbeat, connection.named.is_asked) = (true, true);
        self.has_asked = true;
        self.send(id, DiscordFrame::Text(r#"{"op":1,"d":null}"#.to_owned()));
        true
    }

    pub(super) fn resume(&mut self, id: u64, login: &Login) {
        let after = login.seq.unwrap_or_default();
        let living = login.session().filter(|session| !self.sessions[*session].has_ended);
        if let Some((session, reason)) =
            living.and_then(|session| Some((session, self.refusal(session, after)?)))
        {
            note(reason, session);
            self.lost_sessions += 1;
            self.sessions[session].has_ended = true;
        }
        let Some(session) = living.filter(|session| !self.sessions[*session].has_ended) else {
            return self.send(id, DiscordFrame::Text(r#"{"op":9,"d":false}"#.to_owned()));
        };
        record::trace(&format!("Discord: session {session} is resumed after {after}"));
        self.close(session, 4000);
        let from = self.leave_out(session, after);
        let Session { dispatches, buffer, connection, .. } = &mut self.sessions[session];
        (buffer.freed, *connection) = (from, Some(id));
        let replay: Vec<_> =
            dispatches[from..].iter().map(|dispatch| dispatch.json.clone()).collect();
        let replay_after = from + replay.iter().take_while(|json| json.is_none()).count();
        self.connections
            .entry(id)
            .and_modify(|connection| connection.named.replay_after = replay_after);
        replay.into_iter().flatten().for_each(|json| self.send(id, DiscordFrame::Text(json)));
        self.dispatch(session, "RESUMED", "{}", None);
    }

    /// Why a RESUME ends its session, if it does.
    fn refusal(&self, session: usize, after: usize) -> Option<&'static str> {
        let Session { connection, buffer, dispatches, .. } = &self.sessions[session];
        let socket = connection.and_then(|id| self.connections.get(&id));
        let is_open = socket.is_some_and(|socket| !socket.shard.is_closed());
        let is_outrun = after < buffer.begins_after(dispatches.len());
        match self.may_lose_a_session() {
            true if self.refuses_second_socket && is_open => Some(REFUSED_RESUMES),
            true if is_outrun && !self.buffers.shortens => Some(OUTRUN_RESUMES),
            _ => None,
        }
    }

    /// Notes the events after `after` that are no longer kept. Returns the event after which the replay begins.
    fn leave_out(&mut self, session: usize, after: usize) -> usize {
        let Session { dispatches, buffer, omitted_max, .. } = &mut self.sessions[session];
        let from = after.max(buffer.begins_after(dispatches.len()));
        if from > after {
            note(SHORTENED_REPLAYS, session);
            self.omitted
                .extend(dispatches[after..from].iter().filter_map(|dispatch| dispatch.event));
        }
        if from > after + UNNOTICED_HOLE_MAX {
            *omitted_max = (from - after).max(*omitted_max);
        } else if from > after {
            let [first, last] =
                [after, from].map(|sequence| self.member_changes_until(session, sequence));
            self.member_history.leave_out(first..last);
        }
        from
    }
}

fn note(what: &'static str, session: usize) {
    record::count(what);
    record::tell(&format!("  {what}: session {session}"));
}
