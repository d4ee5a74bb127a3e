//! What a leader knows about the other nodes' leases in its term. The time is an argument, so the result depends only
//! on the calls.

use std::collections::{BTreeMap, BTreeSet};

use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{BootEpoch, NodeId};
use apolo_consensus::lease::{Moment, Timing};

/// When a leader last had proof that it still leads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Quorum {
    /// It needs none, because it is the only voter.
    Alone,
    /// A quorum acknowledged the heartbeats that were sent at this moment.
    Acknowledged(Moment),
    /// No quorum has acknowledged anything yet.
    Unknown,
}

impl Quorum {
    /// Whether the proof is at most `span` old.
    pub(super) fn within(self, span: std::time::Duration, now: Moment) -> bool {
        match self {
            Self::Alone => true,
            Self::Acknowledged(at) => now < at + span,
            Self::Unknown => false,
        }
    }
}

/// A node in the leader's replicated state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct KnownNode {
    /// The boot epoch that is committed.
    pub(super) boot: BootEpoch,
    /// Whether it counts as lost.
    pub(super) lost: bool,
}

/// Why a renewal is not granted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum NoGrant {
    /// The node's boot epoch is not the committed one.
    OtherBoot,
    /// The node counts as lost, or its loss is being committed.
    Lost,
    /// The leader can't be sure that it still leads.
    NoQuorum,
    /// The leader is about to hand the leadership over.
    Transferring,
}

/// The leases that a leader grants in one term, from the moment at which it has applied its own first command.
#[derive(Clone, Debug)]
pub(super) struct LeaderTerm {
    term: u64,
    /// The previous leader, if its shards may be taken early.
    predecessor: Option<NodeId>,
    since: Moment,
    /// When each node was last granted a lease, or given time for its first.
    granted: BTreeMap<NodeId, Moment>,
    /// Nodes whose loss was proposed, but is not applied yet.
    losing: BTreeSet<NodeId>,
    transferring: bool,
}

impl LeaderTerm {
    /// Begins a term. No leases are granted in it yet.
    pub(super) const fn new(term: u64, predecessor: Option<NodeId>, since: Moment) -> Self {
        Self {
            term,
            predecessor,
            since,
            granted: BTreeMap::new(),
            losing: BTreeSet::new(),
            transferring: false,
        }
    }

    /// The term.
    pub(super) const fn term(&self) -> u64 {
        self.term
    }

    /// Grants a renewal that arrived at `now`.
    pub(super) fn grant(
        &mut self,
        timing: &Timing,
        now: Moment,
        quorum: Quorum,
        node: NodeId,
        boot: BootEpoch,
        known: Option<KnownNode>,
    ) -> Result<(), NoGrant> {
        if self.transferring {
            return Err(NoGrant::Transferring);
        }
        if !quorum.within(timing.renews_others, now) {
            // The node is not silent, so it must not be lost as soon as the quorum returns.
            self.met(now, node);
            return Err(NoGrant::NoQuorum);
        }
        let known = known.filter(|known| known.boot == boot).ok_or(NoGrant::OtherBoot)?;
        if known.lost || self.losing.contains(&node) {
            return Err(NoGrant::Lost);
        }
        self.met(now, node);
        Ok(())
    }

    /// Whether no lease of `node` can be valid at `now`.
    pub(super) fn is_silent(&self, timing: &Timing, now: Moment, node: NodeId) -> bool {
        if self.transferring {
            return false;
        }
        let (from, span) = match self.granted.get(&node) {
            Some(granted) => (*granted, timing.ttl + timing.margin),
            None if self.predecessor == Some(node) => (self.since, timing.dead_leader),
            None => (self.since, timing.ttl + timing.margin),
        };
        now >= from + if is_planted(PlantedFault::EarlyTakeover) { span / 2 } else { span }
    }

    /// How long ago `node` was last granted a lease, or given time for its first.
    pub(super) fn silence(&self, now: Moment, node: NodeId) -> std::time::Duration {
        now.since(self.granted.get(&node).copied().unwrap_or(self.since))
    }

    /// Grants `node` no leases until [`LeaderTerm::settled`], because its loss is being proposed. Returns `false` if
    /// that was already the case.
    pub(super) fn begin_loss(&mut self, node: NodeId) -> bool {
        self.losing.insert(node)
    }

    /// Ends what [`LeaderTerm::begin_loss`] began, because the loss was applied or never will be.
    pub(super) fn settled(&mut self, node: NodeId) {
        self.losing.remove(&node);
    }

    /// Gives `node` time for its first renewal, because it has just started or returned.
    pub(super) fn met(&mut self, now: Moment, node: NodeId) {
        // A caller that was delayed after it had read the clock must not undo a later grant.
        let granted = self.granted.entry(node).or_insert(now);
        *granted = now.max(*granted);
    }

    /// Grants no more renewals, and declares no node lost, because another node is about to lead.
    pub(super) const fn begin_transfer(&mut self) {
        self.transferring = true;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NODE: NodeId = NodeId(2);
    const BOOT: BootEpoch = BootEpoch(3);
    const KNOWN: Option<KnownNode> = Some(KnownNode { boot: BOOT, lost: false });
    const TIMING: &Timing = &Timing::LAN;

    fn at(ms: u64) -> Moment {
        Moment::NEVER + Duration::from_secs(1_000) + Duration::from_millis(ms)
    }

    fn grant(leader_term: &mut LeaderTerm, now: Moment) -> Result<(), NoGrant> {
        leader_term.grant(TIMING, now, Quorum::Acknowledged(now), NODE, BOOT, KNOWN)
    }

    #[test]
    fn others_are_renewed_only_shortly_after_a_round_that_a_quorum_acknowledged() {
        let mut leader_term = LeaderTerm::new(1, None, at(0));
        let mut at_age = |age: u64| {
            let quorum = Quorum::Acknowledged(at(1_000));
            leader_term.grant(TIMING, at(1_000 + age), quorum, NODE, BOOT, KNOWN)
        };

        assert_eq!(at_age(399), Ok(()));
        assert_eq!(at_age(400), Err(NoGrant::NoQuorum));
        assert_eq!(
            leader_term.grant(TIMING, at(0), Quorum::Unknown, NODE, BOOT, KNOWN),
            Err(NoGrant::NoQuorum)
        );
    }

    #[test]
    fn a_delayed_grant_does_not_shorten_the_wait_for_a_later_one() {
        let mut leader_term = LeaderTerm::new(1, None, at(0));

        assert_eq!(grant(&mut leader_term, at(1_000)), Ok(()));
        assert_eq!(grant(&mut leader_term, at(0)), Ok(()));

        assert!(!leader_term.is_silent(TIMING, at(1_000) + TIMING.ttl, NODE));
    }

    #[test]
    fn a_grant_names_the_committed_start() {
        let mut leader_term = LeaderTerm::new(1, None, at(0));
        let mut ask = |boot, known| {
            leader_term.grant(TIMING, at(0), Quorum::Alone, NODE, BootEpoch(boot), known)
        };

        assert_eq!(ask(2, KNOWN), Err(NoGrant::OtherBoot));
        assert_eq!(ask(4, KNOWN), Err(NoGrant::OtherBoot));
        assert_eq!(ask(3, None), Err(NoGrant::OtherBoot));
        assert_eq!(ask(3, KNOWN), Ok(()));
    }

    #[test]
    fn a_node_whose_loss_is_on_its_way_is_granted_nothing() {
        let mut leader_term = LeaderTerm::new(1, None, at(0));
        assert!(leader_term.begin_loss(NODE));
        assert!(!leader_term.begin_loss(NODE), "one loss at a time");

        assert_eq!(grant(&mut leader_term, at(1)), Err(NoGrant::Lost));

        leader_term.settled(NODE);
        assert_eq!(grant(&mut leader_term, at(2)), Ok(()));
    }

    #[test]
    fn a_silent_node_is_lost_a_ttl_and_a_margin_after_its_last_grant() {
        let mut leader_term = LeaderTerm::new(1, None, at(0));
        grant(&mut leader_term, at(500)).unwrap();

        assert!(!leader_term.is_silent(TIMING, at(2_599), NODE));
        assert!(leader_term.is_silent(TIMING, at(2_600), NODE));
        assert_eq!(leader_term.silence(at(2_600), NODE), Duration::from_millis(2_100));
        assert_eq!(leader_term.silence(at(2_600), NodeId(3)), Duration::from_millis(2_600));
    }

    #[test]
    fn a_new_leader_waits_a_ttl_for_everyone_but_its_predecessor() {
        let leader_term = LeaderTerm::new(2, Some(NODE), at(0));

        assert!(!leader_term.is_silent(TIMING, at(599), NODE));
        assert!(leader_term.is_silent(TIMING, at(600), NODE));
        assert!(!leader_term.is_silent(TIMING, at(2_099), NodeId(3)));
        assert!(leader_term.is_silent(TIMING, at(2_100), NodeId(3)));
    }

    #[test]
    fn a_predecessor_that_was_renewed_has_a_lease_like_everyone() {
        let mut leader_term = LeaderTerm::new(2, Some(NODE), at(0));
        grant(&mut leader_term, at(100)).unwrap();

        assert!(!leader_term.is_silent(TIMING, at(2_199), NODE));
    }

    #[test]
    fn a_node_that_has_just_come_is_given_time() {
        let mut leader_term = LeaderTerm::new(1, None, at(0));
        leader_term.met(at(9_000), NODE);

        assert!(!leader_term.is_silent(TIMING, at(11_099), NODE));
        assert!(leader_term.is_silent(TIMING, at(11_100), NODE));
    }

    #[test]
    fn after_asking_for_a_transfer_a_leader_grants_and_takes_nothing() {
        let mut leader_term = LeaderTerm::new(1, None, at(0));
        leader_term.begin_transfer();

        assert_eq!(grant(&mut leader_term, at(1)), Err(NoGrant::Transferring));
        assert!(!leader_term.is_silent(TIMING, at(1_000_000), NODE));
    }
}
