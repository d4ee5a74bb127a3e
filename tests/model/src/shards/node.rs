//! What one node knows, and what it reports.

use super::{
    Rule,
    log::{Checkpoint, Entry, Facts, Report},
    machine::Protocol,
};

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Node {
    pub(super) boot: u8,
    /// The state that it has applied.
    pub(super) facts: Facts,
    /// The committed entries that it has yet to apply.
    pub(super) unapplied: Vec<Entry>,
    /// Its final report, once it has stopped the shard.
    pub(super) stopped: Option<Report>,
    pub(super) connection: Option<Connection>,
}

/// A connection to Discord, and the events that came over it.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Connection {
    /// The session's number.
    pub(super) number: u8,
    /// Discord's id of the session.
    pub(super) session: u8,
    /// The last sequence received.
    pub(super) received: u8,
    /// A bit for each sequence that is handled.
    pub(super) handled: u8,
}

impl Connection {
    /// The sequence up to which every event is handled.
    const fn contiguous(self) -> u8 {
        (self.handled >> 1).trailing_ones() as u8
    }

    /// The highest sequence that is handled.
    const fn highest(self) -> u8 {
        (self.handled | 1).ilog2() as u8
    }
}

impl Node {
    /// `None` if the node has applied the whole log.
    pub(super) fn apply(&mut self, protocol: &Protocol) -> Option<()> {
        let epoch = self.facts.epoch;
        let entry = *self.unapplied.first()?;
        self.unapplied.remove(0);
        self.facts.apply(entry, protocol);
        if self.facts.epoch != epoch {
            (self.stopped, self.connection) = (None, None);
        }
        Some(())
    }

    /// Reports READY. The session gets the number after the last committed one, because its first number may belong to
    /// another session by now.
    pub(super) fn report_session(&mut self) -> Option<Entry> {
        let connection = self
            .connection
            .as_mut()
            .filter(|connection| connection.session != self.facts.session)?;
        connection.number = self.facts.checkpoint.session + 1;
        let connection = *connection;
        Some(Entry::StartSession(self.report(connection, 0)))
    }

    pub(super) fn report_progress(&self, protocol: &Protocol) -> Option<Entry> {
        let connection =
            self.connection.filter(|connection| connection.session == self.facts.session)?;
        let is_contiguous = protocol.has(Rule::CheckpointIsContiguous);
        let sequence = if is_contiguous { connection.contiguous() } else { connection.highest() };
        let report = self.report(connection, sequence);
        (report.checkpoint > self.facts.checkpoint).then_some(Entry::Progress(report))
    }

    /// Stops the shard for a handoff, if it can. Returns the final report.
    pub(super) fn stop(&mut self, protocol: &Protocol) -> Option<Report> {
        let Facts { owner: node, epoch, checkpoint, session, .. } = self.facts;
        let mut report = Report { node, epoch, checkpoint, session };
        if let Some(connection) = self.connection {
            let is_idle = connection.contiguous() == connection.received;
            let may_stop = protocol.meets(Rule::HandlersFinishBeforeRelease, is_idle);
            if !may_stop || connection.session != session {
                return None;
            }
            report = self.report(connection, connection.received);
        }
        if protocol.has(Rule::StopsBeforeRelease) {
            (self.stopped, self.connection) = (Some(report), None);
        }
        Some(report)
    }

    const fn report(&self, connection: Connection, sequence: u8) -> Report {
        Report {
            node: self.facts.owner,
            epoch: self.facts.epoch,
            checkpoint: Checkpoint { session: connection.number, sequence },
            session: connection.session,
        }
    }
}
