//! The committed log, and the facts that result from it.

use super::{NODES, Rule, machine::Protocol};

/// A period in which a node is neither lost nor restarted.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Life {
    pub(super) boot: u8,
    pub(super) losses: u8,
}

/// How far the shard's events are handled: session first, then sequence.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Checkpoint {
    pub(super) session: u8,
    pub(super) sequence: u8,
}

/// What an owner reports about the shard.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Report {
    pub(super) node: u8,
    pub(super) epoch: u8,
    pub(super) checkpoint: Checkpoint,
    /// Discord's id of the session.
    pub(super) session: u8,
}

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) enum Entry {
    /// `node` is lost. If it has the shard, `to` gets it.
    LoseNode { node: u8, life: Life, to: u8 },
    /// A new process of `node` has started.
    StartNode { node: u8, boot: u8 },
    /// The owner's final report, which passes the shard on.
    Release { report: Report, to: u8 },
    /// The owner's checkpoint.
    Progress(Report),
    /// The owner has started a new session.
    StartSession(Report),
}

/// The state that results from the log up to some entry. At first, node 0 owns the shard.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Facts {
    pub(super) lives: [Life; NODES],
    pub(super) owner: u8,
    pub(super) epoch: u8,
    pub(super) checkpoint: Checkpoint,
    /// Discord's id of the session that can be resumed.
    pub(super) session: u8,
    /// Whether a checkpoint has ever gone backwards. Only the model knows this.
    pub(super) went_back: bool,
}

impl Facts {
    pub(super) fn apply(&mut self, entry: Entry, protocol: &Protocol) {
        match entry {
            Entry::LoseNode { node, life, to } => {
                let known = &mut self.lives[usize::from(node)];
                if protocol.meets(Rule::LossNamesItsLife, *known == life) {
                    known.losses += 1;
                    self.pass_on(node, to);
                }
            }
            Entry::StartNode { node, boot } => {
                let known = &mut self.lives[usize::from(node)];
                if boot > known.boot {
                    known.boot = boot;
                    if protocol.has(Rule::StartRaisesEpoch) {
                        self.pass_on(node, node);
                    }
                }
            }
            Entry::Release { report, to } => {
                if protocol.meets(Rule::ReleaseNamesItsEpoch, report.epoch == self.epoch) {
                    self.advance(report, false, protocol);
                    self.pass_on(report.node, to);
                }
            }
            Entry::Progress(report) => self.advance(report, false, protocol),
            Entry::StartSession(report) => self.advance(report, true, protocol),
        }
    }

    fn pass_on(&mut self, from: u8, to: u8) {
        if self.owner == from {
            (self.owner, self.epoch) = (to, self.epoch + 1);
        }
    }

    fn advance(&mut self, report: Report, is_new_session: bool, protocol: &Protocol) {
        let fits = (report.checkpoint.session != self.checkpoint.session) == is_new_session;
        let grows = report.epoch == self.epoch && fits && report.checkpoint > self.checkpoint;
        if protocol.meets(Rule::CheckpointsOnlyGrow, grows) {
            self.went_back |= report.checkpoint < self.checkpoint;
            self.checkpoint = report.checkpoint;
            if is_new_session {
                self.session = report.session;
            }
        }
    }
}
