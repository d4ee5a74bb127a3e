//! Decides who votes, and which data format the cluster writes. The decisions are pure functions, and yield one change
//! at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use apolo_base::model::{BootEpoch, Format, NodeId};
use apolo_consensus::lease::Moment;
use apolo_consensus::raft::ClusterMembers;
use apolo_consensus::state::{Drain, NodePresence, NodeRecord};

/// The most voters. With more, every commit would wait for more disks, and the cluster would hardly survive more
/// failures in practice.
pub const VOTERS_MAX: usize = 5;

/// How long a learner must have been present and caught up before it becomes a voter.
const STABLE: Duration = Duration::from_secs(5);

/// How long a voter must be lost before it is replaced. A restart takes less.
const REPLACE_AFTER: Duration = Duration::from_secs(30);

/// How long all members must have allowed a newer data format before the cluster writes it. After that, older versions
/// can no longer read the data, so the last updated node should have proven that it works. For comparison, a rolling
/// update with `deploy/kubernetes` watches each pod for 10 s.
const SOAK: Duration = Duration::from_secs(15);

/// Lost voters without a replacement are removed only if at least this many voters remain. Two voters survive no loss,
/// so a lost one of three stays: it counts again as soon as it is back.
const VOTERS_MIN: usize = 3;

/// How many log entries a node may lack and still count as caught up: about as many as are written in a second.
const LAG_MAX: u64 = 100;

/// A change that the leader should make.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum MembershipChange {
    /// Make these nodes the voters, in one joint change.
    Voters(BTreeSet<NodeId>),
    /// Remove this node, which is not a voter and will not return.
    Forget(NodeId),
    /// Write this data format, which every member can read.
    Format(Format),
}

/// What the leader has observed about the members.
#[derive(Debug, Default)]
pub(super) struct Autopilot {
    /// Since when each node has been present and caught up.
    stable: BTreeMap<NodeId, Moment>,
    /// Since when each voter has been lost.
    lost: BTreeMap<NodeId, Moment>,
    allowed: Option<AllowedFormat>,
}

/// A newer format than the present one, and since when every member has allowed it.
#[derive(Clone, Copy, Debug)]
struct AllowedFormat {
    format: Format,
    since: Moment,
}

/// The members, and what is known about them.
#[derive(Debug)]
pub(super) struct MembersView<'a> {
    pub(super) me: NodeId,
    pub(super) members: &'a ClusterMembers,
    pub(super) nodes: &'a BTreeMap<NodeId, NodeRecord>,
    /// Up to which index each member's log matches the leader's.
    pub(super) matched: &'a BTreeMap<NodeId, u64>,
    /// The index of the leader's last entry.
    pub(super) last: u64,
    /// The wanted number of voters.
    pub(super) wanted: usize,
    /// The data format that the cluster writes.
    pub(super) format: Format,
    /// The newest format that each connected node, this one included, lets the cluster write.
    pub(super) allowed: &'a BTreeMap<NodeId, Format>,
}

impl Autopilot {
    /// The change that is due at `now`, if any. It adds at most one voter, which may replace another. Several lost
    /// voters are removed together only if none is added.
    pub(super) fn decide(
        &mut self,
        now: Moment,
        sight: &MembersView<'_>,
    ) -> Option<MembershipChange> {
        self.observe_members(now, sight);
        if let Some([before, after]) = &sight.members.changing {
            // Finish an interrupted change first, because a node that it removes may be about to leave. But if it
            // removes this node, undo it: this node still leads, and must remain a voter.
            let voters = if after.contains(&sight.me) { after } else { before };
            return Some(MembershipChange::Voters(voters.clone()));
        }
        let candidate = self.candidate(now, sight);
        let gone = self.gone(now, sight);
        if let Some(first) = gone.first() {
            let mut voters = sight.members.voters.clone();
            if candidate.is_none() {
                return without(&gone, sight).map(MembershipChange::Voters);
            }
            voters.remove(first);
            voters.extend(candidate);
            return Some(MembershipChange::Voters(voters));
        }
        if sight.members.voters.len() < sight.wanted.min(VOTERS_MAX)
            && let Some(candidate) = candidate
        {
            let mut voters = sight.members.voters.clone();
            voters.insert(candidate);
            return Some(MembershipChange::Voters(voters));
        }
        let mut learners = sight.members.learners.iter().copied();
        let replaced = learners.find(|id| is_replaced(*id, sight));
        if let Some(gone) = replaced.or_else(|| left_over(sight)) {
            return Some(MembershipChange::Forget(gone));
        }
        let AllowedFormat { format, since } = self.allowed?;
        // While every node runs for the first time, the cluster is new, and nothing is being updated.
        let is_new = sight.nodes.values().all(|node| node.boot == BootEpoch(1));
        (is_new || now.since(since) >= SOAK).then_some(MembershipChange::Format(format))
    }

    fn observe_members(&mut self, now: Moment, sight: &MembersView<'_>) {
        for id in sight.members.all() {
            let node = sight.nodes.get(&id);
            let here = node.is_some_and(|node| node.presence == NodePresence::Present);
            let behind = sight.last.saturating_sub(sight.matched.get(&id).copied().unwrap_or(0));
            if here && behind <= LAG_MAX {
                self.stable.entry(id).or_insert(now);
            } else {
                self.stable.remove(&id);
            }
            if node.is_some_and(|node| node.presence == NodePresence::Lost) {
                self.lost.entry(id).or_insert(now);
            } else {
                self.lost.remove(&id);
            }
        }
        let allowed = allowed(sight);
        if self.allowed.map(|known| known.format) != allowed {
            self.allowed = allowed.map(|format| AllowedFormat { format, since: now });
        }
        self.stable.retain(|id, _| sight.members.contains(*id));
        self.lost.retain(|id, _| sight.members.contains(*id));
    }

    /// The learner that becomes the next voter.
    fn candidate(&self, now: Moment, sight: &MembersView<'_>) -> Option<NodeId> {
        let learners = sight.members.learners.iter().copied();
        let stays = |id: &NodeId| sight.nodes.get(id).is_some_and(|node| node.drain == Drain::No);
        let stable =
            |id: &NodeId| self.stable.get(id).is_some_and(|since| now.since(*since) >= STABLE);
        learners.filter(stays).find(stable)
    }

    /// The voters that should be removed.
    fn gone(&self, now: Moment, sight: &MembersView<'_>) -> BTreeSet<NodeId> {
        let voters = sight.members.voters.iter().copied().filter(|id| *id != sight.me);
        let lost = |id: &NodeId| {
            let since = self.lost.get(id).map(|since| now.since(*since));
            since.is_some_and(|span| span >= REPLACE_AFTER || is_replaced(*id, sight))
        };
        voters.filter(lost).collect()
    }
}

/// The voters without those that are gone, if the rest survives more further losses than all voters do now. For
/// example, if two of five are gone, a third loss would stop the cluster. Of the remaining three, one may be lost.
fn without(gone: &BTreeSet<NodeId>, sight: &MembersView<'_>) -> Option<BTreeSet<NodeId>> {
    let voters = &sight.members.voters;
    let left: BTreeSet<NodeId> = voters.difference(gone).copied().collect();
    let gains = left.len() >= VOTERS_MIN && spare(&left, sight) > spare(voters, sight);
    gains.then_some(left)
}

/// How many more of these voters may be lost without losing the quorum. `None` if there is no quorum now.
fn spare(voters: &BTreeSet<NodeId>, sight: &MembersView<'_>) -> Option<usize> {
    let present = |id: &&NodeId| {
        sight.nodes.get(*id).is_some_and(|node| node.presence == NodePresence::Present)
    };
    voters.iter().filter(present).count().checked_sub(voters.len() / 2 + 1)
}

/// A newer format than the cluster writes, if every member allows it. A member that is not connected may still run an
/// older version, so the format waits until it is back or removed.
fn allowed(sight: &MembersView<'_>) -> Option<Format> {
    let allowed = sight.members.all().map(|id| sight.allowed.get(&id).copied());
    // `None`, for a member that is not connected, is less than every format.
    allowed.min().flatten().filter(|format| *format > sight.format)
}

/// Whether a lost node has come back with a new identity: a node with the same name is present. Only connections show
/// which of the two is alive, because the new one may be recorded as lost before the old one is.
fn is_replaced(id: NodeId, sight: &MembersView<'_>) -> bool {
    let is_connected = |id: &NodeId| sight.allowed.contains_key(id);
    let is_gone = |node: &&NodeRecord| node.presence == NodePresence::Lost && !is_connected(&id);
    let Some(old) = sight.nodes.get(&id).filter(is_gone) else { return false };
    sight.nodes.iter().any(|(other, node)| {
        node.name == old.name && node.presence == NodePresence::Present && is_connected(other)
    })
}

/// A lost node that Raft no longer lists as a member, because its removal was interrupted before the state was updated.
/// It can't be a node that is joining, because that becomes a member before it appears in the state.
fn left_over(sight: &MembersView<'_>) -> Option<NodeId> {
    let mut lost = sight.nodes.iter().filter(|(_, node)| node.presence == NodePresence::Lost);
    lost.find(|(id, _)| !sight.members.contains(**id)).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Rig {
        autopilot: Autopilot,
        members: ClusterMembers,
        nodes: BTreeMap<NodeId, NodeRecord>,
        matched: BTreeMap<NodeId, u64>,
        allowed: BTreeMap<NodeId, Format>,
        wanted: usize,
        now: Moment,
    }

    impl Rig {
        fn new(voters: u64, learners: u64) -> Self {
            let ids = (1..=voters + learners).map(NodeId);
            let nodes = ids.clone().map(|id| (id, node(&format!("apolo-{}", id.0)))).collect();
            let members = ClusterMembers::of_ids(1..=voters, voters + 1..=voters + learners);
            let matched = ids.clone().map(|id| (id, 1_000)).collect();
            let allowed = ids.map(|id| (id, Format(5))).collect();
            let now = Moment::NEVER + Duration::from_secs(9);
            Self {
                autopilot: Autopilot::default(),
                members,
                nodes,
                matched,
                allowed,
                wanted: 3,
                now,
            }
        }

        fn decide_after(&mut self, span: Duration) -> Option<MembershipChange> {
            self.observe_members();
            self.now = self.now + span;
            self.observe_members()
        }

        fn observe_members(&mut self) -> Option<MembershipChange> {
            let sight = MembersView {
                me: NodeId(1),
                members: &self.members,
                nodes: &self.nodes,
                matched: &self.matched,
                last: 1_000,
                wanted: self.wanted,
                format: Format(5),
                allowed: &self.allowed,
            };
            self.autopilot.decide(self.now, &sight)
        }

        fn lose(&mut self, id: u64) {
            self.nodes.get_mut(&NodeId(id)).unwrap().presence = NodePresence::Lost;
            self.allowed.remove(&NodeId(id));
        }
    }

    fn node(name: &str) -> NodeRecord {
        NodeRecord {
            name: name.to_owned(),
            boot: BootEpoch(2),
            presence: NodePresence::Present,
            losses: 0,
            drain: Drain::No,
        }
    }

    fn voters(ids: &[u64]) -> Option<MembershipChange> {
        Some(MembershipChange::Voters(ids.iter().copied().map(NodeId).collect()))
    }

    #[test]
    fn a_learner_votes_once_it_has_been_stable_while_voters_are_wanted() {
        let mut rig = Rig::new(1, 2);

        assert_eq!(rig.decide_after(STABLE - Duration::from_millis(1)), None);
        assert_eq!(rig.decide_after(Duration::from_millis(1)), voters(&[1, 2]));
    }

    #[test]
    fn a_learner_that_lags_is_drained_or_lost_does_not() {
        let mut rig = Rig::new(1, 3);
        rig.matched.insert(NodeId(2), 10);
        rig.nodes.get_mut(&NodeId(3)).unwrap().drain = Drain::Wanted;
        rig.lose(4);

        assert_eq!(rig.decide_after(STABLE), None);
    }

    #[test]
    fn with_as_many_voters_as_wanted_no_learner_is_promoted() {
        assert_eq!(Rig::new(3, 2).decide_after(STABLE * 100), None);
    }

    #[test]
    fn a_lost_voter_is_replaced_by_a_stable_learner_in_one_step() {
        let mut rig = Rig::new(3, 1);
        rig.lose(2);

        assert_eq!(rig.decide_after(REPLACE_AFTER - Duration::from_millis(1)), None);
        assert_eq!(rig.decide_after(Duration::from_millis(1)), voters(&[1, 3, 4]));
    }

    #[test]
    fn without_a_replacement_a_lost_voter_of_three_stays() {
        let mut rig = Rig::new(3, 0);
        rig.lose(2);

        assert_eq!(rig.decide_after(REPLACE_AFTER * 10), None);
    }

    #[test]
    fn of_five_voters_one_that_is_lost_stays_and_two_go_so_that_a_third_may_be_lost() {
        let mut rig = Rig::new(5, 0);
        rig.wanted = 5;
        rig.lose(5);
        assert_eq!(rig.decide_after(REPLACE_AFTER * 10), None);

        rig.lose(4);
        assert_eq!(rig.decide_after(REPLACE_AFTER - Duration::from_millis(1)), None);
        assert_eq!(rig.decide_after(Duration::from_millis(1)), voters(&[1, 2, 3]));
    }

    #[test]
    fn a_voter_that_is_back_under_another_identity_is_replaced_at_once_and_then_forgotten() {
        let mut rig = Rig::new(3, 1);
        rig.lose(2);
        rig.nodes.get_mut(&NodeId(4)).unwrap().name = "apolo-2".to_owned();

        assert_eq!(rig.decide_after(STABLE), voters(&[1, 3, 4]));
        rig.members.voters = [1, 3, 4].map(NodeId).into();
        rig.members.learners = [2].map(NodeId).into();
        assert_eq!(rig.decide_after(Duration::ZERO), Some(MembershipChange::Forget(NodeId(2))));
    }

    #[test]
    fn a_new_node_is_not_forgotten_for_its_dead_namesake_that_still_counts_as_present() {
        let mut rig = Rig::new(3, 1);
        rig.nodes.get_mut(&NodeId(4)).unwrap().name = "apolo-2".to_owned();
        rig.lose(4);

        rig.allowed.remove(&NodeId(2));
        assert_eq!(rig.observe_members(), None);

        rig.allowed.extend([2, 4].map(|id| (NodeId(id), Format(5))));
        assert_eq!(rig.observe_members(), None, "a dead node's connection takes a while to end");
    }

    #[test]
    fn a_node_whose_removal_was_cut_short_is_forgotten_once_it_is_lost() {
        let mut rig = Rig::new(3, 1);
        rig.members.learners.clear();
        assert_eq!(rig.decide_after(REPLACE_AFTER), None, "it may be on its way out");

        rig.lose(4);
        assert_eq!(rig.observe_members(), Some(MembershipChange::Forget(NodeId(4))));
    }

    #[test]
    fn a_present_voter_is_never_replaced_by_its_namesake() {
        let mut rig = Rig::new(3, 1);
        rig.nodes.get_mut(&NodeId(4)).unwrap().name = "apolo-2".to_owned();

        assert_eq!(rig.decide_after(REPLACE_AFTER), None);
    }

    #[test]
    fn a_new_cluster_writes_the_newest_format_at_once() {
        let mut rig = Rig::new(3, 1);
        rig.allowed = (1..=4).map(|id| (NodeId(id), Format(6))).collect();
        assert_eq!(rig.observe_members(), None, "nodes that were restarted may be being updated");

        rig.nodes.values_mut().for_each(|node| node.boot = BootEpoch(1));

        assert_eq!(rig.observe_members(), Some(MembershipChange::Format(Format(6))));
    }

    #[test]
    fn a_format_is_written_once_every_member_voter_or_not_has_allowed_it_for_a_while() {
        let mut rig = Rig::new(3, 1);
        rig.allowed = (1..=4).map(|id| (NodeId(id), Format(6))).collect();
        assert_eq!(rig.decide_after(SOAK - Duration::from_millis(1)), None);
        assert_eq!(
            rig.decide_after(Duration::from_millis(1)),
            Some(MembershipChange::Format(Format(6)))
        );

        rig.allowed.insert(NodeId(4), Format(5));
        assert_eq!(rig.decide_after(SOAK), None);
        rig.allowed.remove(&NodeId(4));
        assert_eq!(rig.decide_after(SOAK), None, "who is out of reach may be an older one");
        rig.allowed.insert(NodeId(4), Format(6));
        assert_eq!(rig.observe_members(), None, "the time begins anew");
        assert_eq!(rig.decide_after(SOAK), Some(MembershipChange::Format(Format(6))));
    }

    #[test]
    fn an_interrupted_change_is_brought_to_its_end_first() {
        let mut rig = Rig::new(3, 1);
        let [one_two, two_three] = [[1, 2], [2, 3]].map(|ids| ids.map(NodeId).into());
        rig.members.changing = Some([two_three, one_two]);
        assert_eq!(rig.observe_members(), voters(&[1, 2]));

        let changing = rig.members.changing.as_mut().expect("it is under way");
        changing.reverse();
        assert_eq!(rig.observe_members(), voters(&[1, 2]), "the leader votes");
    }
}
