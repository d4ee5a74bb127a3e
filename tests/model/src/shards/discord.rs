//! Discord, and the owner's side of a connection: resume, identify and events.

use super::{
    Rule,
    machine::Protocol,
    node::{Connection, Node},
};

/// What Discord knows of the shard, and what the model records for its properties.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Discord {
    /// The id of the latest session.
    session: u8,
    /// Whether Discord has dropped that session. The owner does not know yet.
    pub(super) is_dropped: bool,
    /// Whether an owner has received an event of the session.
    has_sent: bool,
    /// A bit for each of the session's sequences that is handled. Only the model knows this.
    handled: u8,
    /// Whether an unhandled event was skipped. Only the model knows this.
    pub(super) skipped: bool,
}

impl Discord {
    /// The owner resumes at the checkpoint, or identifies if it can't.
    pub(super) fn connect(&mut self, node: &mut Node) -> Option<()> {
        if node.connection.is_some_and(|connection| self.has(connection.session)) {
            return None;
        }
        let checkpoint = node.facts.checkpoint;
        let (number, received) = if self.has(node.facts.session) {
            (checkpoint.session, checkpoint.sequence)
        } else {
            // If Discord still has a session, it could have replayed that one's events.
            let skipped = self.skipped || (!self.is_dropped && self.has_sent);
            *self = Self { session: self.session + 1, skipped, ..Self::default() };
            (checkpoint.session + 1, 0)
        };
        let handled = (2 << received) - 2;
        self.skipped |= self.handled & handled != handled;
        node.connection = Some(Connection { number, session: self.session, received, handled });
        Some(())
    }

    /// The owner receives the next event.
    pub(super) fn send(&mut self, node: &mut Node, protocol: &Protocol) -> Option<()> {
        let connection =
            node.connection.as_mut().filter(|connection| self.has(connection.session))?;
        let is_committed = connection.session == node.facts.session;
        connection.received += 1;
        self.has_sent = true;
        let exists = connection.received <= protocol.events;
        (exists && protocol.meets(Rule::SessionBeforeItsEvents, is_committed)).then_some(())
    }

    /// An event's handler finishes.
    pub(super) fn handle(&mut self, node: &mut Node, sequence: u8) -> Option<()> {
        let connection =
            node.connection.as_mut().filter(|connection| sequence <= connection.received)?;
        connection.handled |= 1 << sequence;
        if connection.session == self.session {
            self.handled |= 1 << sequence;
        }
        Some(())
    }

    const fn has(&self, session: u8) -> bool {
        self.session == session && !self.is_dropped
    }
}
