//! Decides what the leader does about a node that is silent or lags. The time is an argument.
//!
//! A node's loss begins when it has been silent for one lease period, or has lagged behind the log for two. If another voter
//! still hears the silent node, the fault may be the leader's, so the leader hands its leadership to that voter instead.
//!
//! A stalled disk is no reason for a loss, because the node keeps applying committed entries (`raft/network/pipeline.rs`).

use std::collections::BTreeMap;

use super::wire::Hearing;
use crate::lease::{Moment, Timing};
use crate::raft::Electorate;
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::NodeId;

/// For how many leases a node may lag. It can't take or give up work meanwhile, but an election on slow disks alone
/// holds it up for one.
const LAG_LEASES_MAX: u32 = 2;

/// How many leases an election may take, even on slow disks. After a longer silence the quorum was gone, and the previous
/// leader needs as long to connect again as any other node.
const ELECTION_LEASES_MAX: u32 = 5;

/// What is due for one life of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// Its loss should begin, because it is silent.
    Silent,
    /// Its loss should begin, because it does not apply the log.
    Lagging,
    /// The leader does not hear it, but this voter does.
    HeardBy(NodeId),
    /// It has no valid lease, and can't get one any more.
    Lost,
    /// It was lost, and renews again.
    Back,
}

/// What the voters have said about one life of a node.
#[derive(Debug, Default)]
pub(super) struct Suspicion {
    /// Whether the node was the previous leader. The election has then shown its silence already.
    pub(super) is_predecessor: bool,
    statements: BTreeMap<NodeId, Statement>,
    /// No loss begins before this. It is set while a quorum answers.
    grace_ends: Option<Moment>,
}

#[derive(Debug)]
struct Statement {
    asked: Moment,
    /// When the voter last heard the node.
    heard: Moment,
    /// When its last promise ends, if it makes no more.
    promise_ends: Option<Moment>,
}

impl Hearing {
    /// Whether the leader asks the other voters about the node.
    pub(super) fn is_suspicious(&self, timing: &Timing) -> bool {
        self.silence >= timing.ttl / 2 || self.lag >= timing.ttl || self.last_promise_left.is_some()
    }

    /// Whether the node is not suspicious even if its next renewal does not come.
    pub(super) fn stays_sound(&self, timing: &Timing) -> bool {
        let [silence, lag] =
            [self.silence, self.lag].map(|duration| duration.saturating_add(timing.renew_every));
        !Self { silence, lag, ..*self }.is_suspicious(timing)
    }
}

impl Suspicion {
    /// Notes an answer that has arrived `now`.
    pub(super) fn note(&mut self, voter: NodeId, asked: Moment, now: Moment, hearing: &Hearing) {
        let known = self.statements.get(&voter).and_then(|statement| statement.promise_ends);
        let promise_ends = known.or_else(|| hearing.last_promise_left.map(|left| now + left));
        self.statements
            .insert(voter, Statement { asked, heard: asked - hearing.silence, promise_ends });
    }

    /// `own` is the leader's hearing. Leases of earlier memberships or formats may be valid until `older_leases_end`.
    pub(super) fn judge(
        &mut self,
        now: Moment,
        timing: &Timing,
        own: &Hearing,
        electorate: &Electorate,
        older_leases_end: Moment,
    ) -> Option<Verdict> {
        let is_early = is_planted(PlantedFault::EarlyTakeover);
        if let Some(left) = own.last_promise_left {
            let ends = |voter| self.statements.get(&voter)?.promise_ends;
            let is_confirmed = electorate
                .has_quorum(|voter| ends(voter).is_some_and(|at| at <= now))
                || is_early
                || left.is_zero() && is_planted(PlantedFault::UnconfirmedLoss);
            return (is_confirmed && now >= older_leases_end).then_some(Verdict::Lost);
        }
        let is_recent = |at: Moment| now.since(at) < timing.ttl / 2;
        if !electorate.has_quorum(|voter| {
            self.statements.get(&voter).is_some_and(|statement| is_recent(statement.asked))
        }) {
            self.grace_ends = None;
            return None;
        }
        // Silence that no quorum has watched counts anew: this node may have been the one that was away.
        let grace_ends = *self.grace_ends.get_or_insert(match own.silence {
            silence if silence < timing.ttl * 3 / 4 => now,
            silence if self.is_predecessor && silence < timing.ttl * ELECTION_LEASES_MAX => {
                now + timing.dead_leader
            }
            _ => now + timing.ttl,
        });
        if now < grace_ends {
            return None;
        }
        if own.silence < timing.ttl && !is_early {
            return (own.lag >= timing.ttl * LAG_LEASES_MAX).then_some(Verdict::Lagging);
        }
        let mut others = self.statements.iter().filter(|(voter, _)| **voter != own.life.node);
        let witness = others.find(|(_, statement)| is_recent(statement.heard));
        Some(witness.map_or(Verdict::Silent, |(voter, _)| Verdict::HeardBy(*voter)))
    }
}
