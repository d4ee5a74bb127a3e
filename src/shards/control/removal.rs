//! Removes a node from the cluster for good, both from Raft's members and from the state.

use std::collections::{BTreeMap, BTreeSet};

use apolo_base::model::NodeId;
use apolo_consensus::raft::{ClusterMembers, Proposer, RaftHandle};
use apolo_consensus::state::{Command, CommandRefusal, NodePresence, NodeRecord, Outcome, State};

use super::admin_request::{AdminRefusal, AdminResponse};

/// If fewer voters than this would remain, the same change makes a learner a voter, unless even fewer are wanted.
const VOTERS_MIN: usize = 3;

/// The inputs of the decision about a removal.
pub(super) struct RemovalView<'a> {
    pub(super) members: &'a ClusterMembers,
    pub(super) nodes: &'a BTreeMap<NodeId, NodeRecord>,
    /// Up to which index each member's log matches the leader's.
    pub(super) matched: &'a BTreeMap<NodeId, u64>,
    /// The index of the leader's last entry.
    pub(super) last: u64,
    /// The wanted number of voters.
    pub(super) wanted: usize,
}

impl RemovalView<'_> {
    /// Whether `node`, which owns this many shards, may be removed as a lost node.
    pub(super) fn check_lost(&self, node: NodeId, shards: usize) -> Result<(), AdminRefusal> {
        match self.nodes.get(&node) {
            None if !self.members.contains(node) => return Err(AdminRefusal::Unknown),
            Some(known) if known.presence == NodePresence::Present => {
                return Err(AdminRefusal::Present);
            }
            Some(_) | None => {}
        }
        self.check_rest(node, shards)
    }

    /// Whether `node`, which is running and owns this many shards, may leave.
    pub(super) fn check_leaving(&self, node: NodeId, shards: usize) -> Result<(), AdminRefusal> {
        if self.members.contains(node) { self.check_rest(node, shards) } else { Ok(()) }
    }

    /// The voters once `node` has left. If few would remain, or only nodes that are about to leave too, the same change
    /// makes a learner a voter. Otherwise, if many nodes leave one after another, the last voter might be one of them.
    /// The learner must already have the leader's last entry, which shows that it is running.
    fn voters_without(&self, node: NodeId) -> BTreeSet<NodeId> {
        let mut voters = self.members.voters.clone();
        if !voters.remove(&node) {
            return voters;
        }
        let few = voters.len() < self.wanted.min(VOTERS_MIN);
        if few || !voters.iter().any(|id| self.stays(*id)) {
            let has_all = |id: &&NodeId| self.matched.get(*id).is_some_and(|at| *at >= self.last);
            let learners = self.members.learners.iter().filter(|id| self.stays(**id));
            voters.extend(learners.filter(has_all).min());
        }
        voters
    }

    fn stays(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(NodeRecord::takes_shards)
    }

    /// Whether the remaining nodes can continue without `node`.
    fn check_rest(&self, node: NodeId, shards: usize) -> Result<(), AdminRefusal> {
        if self.members.all().all(|member| member == node) {
            return Err(AdminRefusal::Last);
        }
        if shards > 0 {
            return Err(AdminRefusal::StillOwns { shards });
        }
        if self.members.changing.is_some() {
            return Err(AdminRefusal::Failed("the members are already being changed".to_owned()));
        }
        let voters = self.voters_without(node);
        let present = |id: &&NodeId| {
            self.nodes.get(*id).is_some_and(|node| node.presence == NodePresence::Present)
        };
        let living = voters.iter().filter(present).count();
        let needed = voters.len() / 2 + 1;
        if living < needed {
            return Err(AdminRefusal::NoQuorum { living, needed });
        }
        let votes = self.members.voters.contains(&node);
        let some = voters.iter().any(|id| self.stays(*id));
        let all_go = self.nodes.keys().all(|id| *id == node || !self.stays(*id));
        if votes && !some && !all_go { Err(AdminRefusal::NobodyStays) } else { Ok(()) }
    }
}

/// Removes a lost node.
pub(super) async fn remove(
    proposer: &Proposer,
    state: &State,
    node: NodeId,
    wanted: usize,
) -> Result<AdminResponse, AdminRefusal> {
    let members = proposer.raft().members().borrow().clone();
    let matched = proposer.raft().matched().unwrap_or_default();
    let sight = sight(&members, state, &matched, wanted);
    sight.check_lost(node, state.all_owned_by(node).count())?;
    take_out(proposer, &sight, node).await
}

/// Removes a node that asks for it, or only checks whether that is possible.
pub(super) async fn leave(
    proposer: &Proposer,
    state: &State,
    node: NodeId,
    check: bool,
    wanted: usize,
) -> Result<AdminResponse, AdminRefusal> {
    let members = proposer.raft().members().borrow().clone();
    let matched = proposer.raft().matched().unwrap_or_default();
    let sight = sight(&members, state, &matched, wanted);
    if check {
        // The node hands off its shards before it leaves, so they do not matter yet.
        return sight.check_leaving(node, 0).map(|()| AdminResponse::MayLeave(node));
    }
    sight.check_leaving(node, state.all_owned_by(node).count())?;
    if node == proposer.raft().id() {
        return Err(AdminRefusal::Leads);
    }
    take_out(proposer, &sight, node).await
}

fn sight<'a>(
    members: &'a ClusterMembers,
    state: &'a State,
    matched: &'a BTreeMap<NodeId, u64>,
    wanted: usize,
) -> RemovalView<'a> {
    RemovalView { members, nodes: state.nodes(), matched, last: state.applied().0, wanted }
}

/// Removes the node from Raft's members first. If this is interrupted before the state is updated, the autopilot
/// completes it.
async fn take_out(
    proposer: &Proposer,
    sight: &RemovalView<'_>,
    node: NodeId,
) -> Result<AdminResponse, AdminRefusal> {
    if let Err(error) = leave_members(proposer.raft(), sight, node).await {
        return Err(AdminRefusal::Failed(error));
    }
    match proposer.propose(Command::RemoveNode { node }).await {
        Ok(Outcome::Applied) => Ok(AdminResponse::Removed(node)),
        Ok(Outcome::Refused(CommandRefusal::StillOwns { shards })) => {
            Err(AdminRefusal::StillOwns { shards })
        }
        Ok(outcome) => Err(AdminRefusal::Failed(format!("unexpected result {outcome:?}"))),
        Err(()) => Err(AdminRefusal::Failed("the change was not committed".to_owned())),
    }
}

async fn leave_members(
    raft: &RaftHandle,
    sight: &RemovalView<'_>,
    node: NodeId,
) -> Result<(), String> {
    let members = sight.members;
    let done = if members.voters.contains(&node) {
        raft.set_voters(members, sight.voters_without(node), false).await
    } else if members.learners.contains(&node) {
        raft.remove_learner(members, node).await
    } else {
        Ok(())
    };
    done.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::BootEpoch;
    use apolo_consensus::state::Drain;

    fn seen<'a>(
        members: &'a ClusterMembers,
        nodes: &'a BTreeMap<NodeId, NodeRecord>,
    ) -> RemovalView<'a> {
        const NOBODY: &BTreeMap<NodeId, u64> = &BTreeMap::new();
        RemovalView { members, nodes, matched: NOBODY, last: 1, wanted: 3 }
    }

    /// Checks the removal of `node` from a cluster with this many voters and one learner, some of which are lost.
    fn check(voters: u64, lost: &[u64], node: u64, shards: usize) -> Result<(), AdminRefusal> {
        let presence =
            |id| if lost.contains(&id) { NodePresence::Lost } else { NodePresence::Present };
        let known = |id| NodeRecord {
            name: format!("node-{id}"),
            boot: BootEpoch(1),
            presence: presence(id),
            losses: 0,
            drain: Drain::No,
        };
        let nodes = (1..=voters + 1).map(|id| (NodeId(id), known(id))).collect();
        let members = ClusterMembers::of_ids(1..=voters, [voters + 1]);
        seen(&members, &nodes).check_lost(NodeId(node), shards)
    }

    #[test]
    fn a_lost_voter_and_a_lost_learner_may_be_removed() {
        assert_eq!(check(3, &[2], 2, 0), Ok(()));
        assert_eq!(check(3, &[4], 4, 0), Ok(()));
    }

    #[test]
    fn a_node_that_is_present_unknown_or_owns_shards_can_not_be_removed() {
        assert_eq!(check(3, &[], 2, 0), Err(AdminRefusal::Present));
        assert_eq!(check(3, &[], 9, 0), Err(AdminRefusal::Unknown));
        assert_eq!(check(3, &[2], 2, 5), Err(AdminRefusal::StillOwns { shards: 5 }));
    }

    #[test]
    fn never_are_fewer_living_voters_left_than_a_quorum() {
        assert_eq!(check(5, &[2, 3], 2, 0), Ok(()));
        assert_eq!(
            check(4, &[2, 3, 4], 2, 0),
            Err(AdminRefusal::NoQuorum { living: 1, needed: 2 })
        );
    }

    #[test]
    fn a_node_may_leave_only_if_a_quorum_of_live_voters_remains() {
        let leave = |lost: &[u64]| {
            let nodes = (1..=3).map(|id| {
                let presence =
                    if lost.contains(&id) { NodePresence::Lost } else { NodePresence::Present };
                let boot = BootEpoch(1);
                let name = id.to_string();
                (NodeId(id), NodeRecord { name, boot, presence, losses: 0, drain: Drain::Wanted })
            });
            let nodes = nodes.collect();
            let members = ClusterMembers::of_ids(1..=3, []);
            seen(&members, &nodes).check_leaving(NodeId(3), 0)
        };

        assert_eq!(leave(&[]), Ok(()));
        assert_eq!(leave(&[2]), Err(AdminRefusal::NoQuorum { living: 1, needed: 2 }));
    }

    /// The last of `voters` voters leaves, and there are two learners. The nodes in `drained` are being drained, and
    /// `matched` is how far the learners have caught up. Returns the decision, and the remaining voters.
    fn leaving(
        voters: u64,
        drained: &[u64],
        matched: [u64; 2],
    ) -> (Result<(), AdminRefusal>, Vec<u64>) {
        let all = voters + 2;
        let nodes = (1..=all).map(|id| {
            let drain =
                if drained.contains(&id) { Drain::Stopping { wanted: false } } else { Drain::No };
            let boot = BootEpoch(1);
            let name = id.to_string();
            let presence = NodePresence::Present;
            (NodeId(id), NodeRecord { name, boot, presence, losses: 0, drain })
        });
        let nodes = nodes.collect();
        let members = ClusterMembers::of_ids(1..=voters, voters + 1..=all);
        let matched = [(NodeId(all - 1), matched[0]), (NodeId(all), matched[1])].into();
        let last = 1_000;
        let sight =
            RemovalView { members: &members, nodes: &nodes, matched: &matched, last, wanted: 3 };
        let left = sight.voters_without(NodeId(voters));
        (sight.check_leaving(NodeId(voters), 0), left.into_iter().map(|id| id.0).collect())
    }

    #[test]
    fn a_caught_up_learner_replaces_a_leaving_voter_if_few_voters_would_remain() {
        assert_eq!(leaving(3, &[3], [999, 1_000]), (Ok(()), vec![1, 2, 5]));
        assert_eq!(leaving(3, &[3, 5], [1_000, 1_000]), (Ok(()), vec![1, 2, 4]));
        assert_eq!(leaving(3, &[3], [999, 999]), (Ok(()), vec![1, 2]), "it may be gone");
        assert_eq!(leaving(5, &[5], [1_000, 1_000]), (Ok(()), vec![1, 2, 3, 4]));
    }

    #[test]
    fn the_last_voter_to_leave_leaves_one_behind_that_stays() {
        let nobody = (Err(AdminRefusal::NobodyStays), vec![1, 2]);
        assert_eq!(leaving(3, &[1, 2, 3], [100, 100]), nobody, "not now");
        assert_eq!(leaving(3, &[1, 2, 3], [1_000, 100]), (Ok(()), vec![1, 2, 4]));
        let of_five = leaving(5, &[1, 2, 3, 4, 5], [1_000, 100]);
        assert_eq!(of_five, (Ok(()), vec![1, 2, 3, 4, 6]));
        // If no node remains, the last voter may leave too.
        assert_eq!(leaving(3, &[1, 2, 3, 4, 5], [1_000, 1_000]), (Ok(()), vec![1, 2]));
    }

    #[test]
    fn the_last_member_stays() {
        let nodes = BTreeMap::new();
        let members = ClusterMembers::of_ids([1], []);
        let sight = seen(&members, &nodes);

        assert_eq!(sight.check_lost(NodeId(1), 0), Err(AdminRefusal::Last));
        assert_eq!(sight.check_leaving(NodeId(1), 0), Err(AdminRefusal::Last));
    }
}
