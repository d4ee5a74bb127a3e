//! The replicated record of a shard: its owner, its session, and how far its events have been handled.

use serde::{Deserialize, Serialize};

use apolo_base::model::{
    Checkpoint, Epoch, NodeId, Sequence, Session, SessionNumber, ShardHealth, ShardStatus,
};

use super::ShardReport;

/// The committed fact that a node owns a shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The owner.
    pub node: NodeId,
    /// The fencing number under which it owns the shard.
    pub epoch: Epoch,
}

/// A shard in the replicated state.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Shard {
    assignment: Option<Assignment>,
    /// The next owner. It gets the shard when the current owner releases it.
    handoff: Option<NodeId>,
    session: Option<Session>,
    checkpoint: Checkpoint,
    health: ShardHealth,
}

/// The command changes nothing, because its epoch is outdated or its checkpoint is not a later one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct StaleCommand;

impl Shard {
    /// The owner of the shard and its epoch.
    #[must_use]
    pub const fn assignment(&self) -> Option<Assignment> {
        self.assignment
    }

    /// The epoch of the current owner.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        self.assignment.map(|assignment| assignment.epoch)
    }

    /// Whether `node` owns the shard.
    #[must_use]
    pub fn is_owned_by(&self, node: NodeId) -> bool {
        self.assignment.is_some_and(|assigned| assigned.node == node)
    }

    /// The node that gets the shard when its owner releases it.
    #[must_use]
    pub const fn handoff(&self) -> Option<NodeId> {
        self.handoff
    }

    /// The session that can be resumed.
    #[must_use]
    pub const fn session(&self) -> Option<&Session> {
        self.session.as_ref()
    }

    /// How far the shard's events have been handled. The session number stays when the session ends, so that the next
    /// session gets a higher one.
    #[must_use]
    pub const fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    /// The health that the owner reported last.
    #[must_use]
    pub const fn health(&self) -> ShardHealth {
        self.health
    }

    pub(super) fn assign(&mut self, assignment: Assignment) {
        assert!(self.epoch() < Some(assignment.epoch), "an epoch never falls");
        self.assignment = Some(assignment);
        self.handoff = None;
    }

    pub(super) const fn hand_off(&mut self, to: Option<NodeId>) {
        self.handoff = to;
    }

    /// Removes the owner. The shard's connection is gone too, so its status changes.
    pub(super) const fn lose_owner(&mut self) {
        self.assignment = None;
        self.handoff = None;
        self.health.status = ShardStatus::Disconnected;
    }

    /// Updates the status, because the owner has restarted and its connection is gone.
    pub(super) const fn owner_started(&mut self) {
        self.health.status = ShardStatus::Spawning;
    }

    /// Applies a report. A checkpoint that is not a later one is stale. The health has no order, so the latest report
    /// counts.
    pub(super) fn report(&mut self, report: &ShardReport) -> Result<(), StaleCommand> {
        self.fence(report.epoch)?;
        if let Some(health) = report.health {
            self.health = health;
        }
        match report.checkpoint {
            Some(checkpoint) => self.advance(checkpoint),
            None => Ok(()),
        }
    }

    pub(super) fn release(&mut self, report: &ShardReport) -> Result<(), StaleCommand> {
        self.fence(report.epoch)?;
        // The final report may repeat an earlier one. The release is valid anyway.
        let _ = self.report(report);
        self.lose_owner();
        Ok(())
    }

    pub(super) fn start_session(
        &mut self,
        epoch: Epoch,
        session: Session,
    ) -> Result<(), StaleCommand> {
        self.fence(epoch)?;
        if session.number <= self.checkpoint.session {
            return Err(StaleCommand);
        }
        self.checkpoint = Checkpoint { session: session.number, ..Checkpoint::default() };
        self.session = Some(session);
        Ok(())
    }

    pub(super) fn lose_session(
        &mut self,
        epoch: Epoch,
        session: SessionNumber,
    ) -> Result<(), StaleCommand> {
        self.fence(epoch)?;
        if self.session.as_ref().is_none_or(|current| current.number != session) {
            return Err(StaleCommand);
        }
        self.session = None;
        Ok(())
    }

    /// Drops the session, because the shard total or the intents have changed. The session numbers continue.
    pub(super) fn drop_session(&mut self) {
        self.session = None;
    }

    /// A side shard after the switch. Unless `may_repeat`, its owner marks no event as redelivered.
    pub(super) fn made_live(&self, epoch: Epoch, number: SessionNumber, may_repeat: bool) -> Self {
        Self {
            assignment: self.assignment.map(|assigned| Assignment { epoch, ..assigned }),
            handoff: None,
            session: self.session.clone().map(|session| Session { number, ..session }),
            checkpoint: Checkpoint { session: number, ..self.checkpoint },
            health: ShardHealth {
                last_check: if may_repeat { self.health.last_check } else { None },
                ..self.health
            },
        }
    }

    /// A live shard after the switch. It has delivered its events up to `last`.
    pub(super) fn set_aside(mut self, epoch: Epoch, last: Sequence) -> Self {
        self.assignment = self.assignment.map(|assigned| Assignment { epoch, ..assigned });
        self.checkpoint.sequence = self.checkpoint.sequence.max(last);
        self
    }

    fn advance(&mut self, to: Checkpoint) -> Result<(), StaleCommand> {
        let current = self.session.as_ref().is_some_and(|session| session.number == to.session);
        if !current || to <= self.checkpoint {
            return Err(StaleCommand);
        }
        self.checkpoint = to;
        Ok(())
    }

    fn fence(&self, epoch: Epoch) -> Result<(), StaleCommand> {
        if self.epoch() == Some(epoch) { Ok(()) } else { Err(StaleCommand) }
    }
}
