//! Checks that a node leads only by votes that are on their disks.
//!
//! A vote that is acknowledged too early does harm only if its node crashes at once and then votes again. Few seeds
//! would come so far, so the cause is checked instead of the harm.

use apolo::store::StoredVote;

use super::{Condition, check};
use crate::simulation::plan::Plan;

#[derive(Debug)]
pub(crate) struct DurableVotes {
    /// The highest term in which each machine has a durable vote.
    terms: Vec<u64>,
    /// `None` once the number of voters may have changed.
    quorum: Option<usize>,
}

impl DurableVotes {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self { terms: vec![0; plan.nodes], quorum: Some(plan.voters / 2 + 1) }
    }

    pub(crate) const fn forget_quorum(&mut self) {
        self.quorum = None;
    }

    pub(crate) fn keep(&mut self, machine: usize, vote: &StoredVote) {
        self.terms[machine] = vote.term;
    }

    /// Checks a vote that a node is about to store.
    pub(crate) fn check(&self, vote: &StoredVote) {
        let Some(quorum) = self.quorum.filter(|_| vote.committed) else { return };
        let durable = self.terms.iter().filter(|term| **term >= vote.term).count();
        check(Condition::DurableVotes, durable >= quorum, || {
            format!("term {} has a leader, but only {durable} disks have a vote in it", vote.term)
        });
    }
}
