//! Where the process of a bot shard takes its messages.

use serde::{Deserialize, Serialize};

use crate::state::earlier;
use crate::state::{NodePresence, Outcome, State};
use apolo_base::model::{Epoch, NodeId, SessionId};

/// The connection on which a process takes a bot shard's messages. It counts only while its session has the claim.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Mailbox {
    /// The id in the process's READY.
    pub session: SessionId,
    /// The node that has the connection. Behind a load balancer, it need not be the claim's entry node.
    pub node: NodeId,
    /// Grows with each connection of the process, so that a late command of an earlier one changes nothing.
    pub connection: u64,
}

impl State {
    /// Where the messages for a bot shard go now, with the epoch of its claim. A process gets none until it has all its
    /// guilds, because its answers would be wrong.
    pub fn mailbox(&self, index: u32) -> Option<(&Mailbox, Epoch)> {
        let claim = self.claims.granted.get(&index)?;
        let mailbox = self.mailboxes.get(&index)?;
        let is_present = self.nodes.get(&mailbox.node)?.presence == NodePresence::Present;
        let is_open = claim.is_resumable && claim.process.session == mailbox.session;
        (is_present && is_open).then_some((mailbox, claim.epoch))
    }

    pub fn has_mailboxes_at(&self, node: NodeId) -> bool {
        self.mailboxes.values().any(|mailbox| mailbox.node == node)
    }

    pub(super) fn close_mailboxes(&mut self, node: NodeId) -> Outcome {
        if !self.has_mailboxes_at(node) {
            return Outcome::Stale;
        }
        self.mailboxes.retain(|_, mailbox| mailbox.node != node);
        Outcome::Applied
    }

    pub(super) fn open_mailboxes(&mut self, opened: Vec<(u32, Mailbox)>) -> Outcome {
        let mut outcome = Outcome::Stale;
        for (index, new) in opened {
            let claim = self.claims.granted.get(&index);
            let has_claim = claim.is_some_and(|claim| claim.process.session == new.session);
            let old = self.mailboxes.get(&index).filter(|old| old.session == new.session);
            let is_latest = old.is_none_or(|old| old.connection <= new.connection);
            if has_claim && is_latest && !earlier::lacks_mailboxes(self.format) {
                self.mailboxes.insert(index, new);
                outcome = Outcome::Applied;
            }
        }
        outcome
    }
}
