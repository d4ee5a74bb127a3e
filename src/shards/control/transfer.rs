//! Transfers the leadership while shards run.
//!
//! A leader that was elected suspects its predecessor early, because the election has shown that one's silence. A
//! transfer shows nothing of the kind. So the old leader commits `YieldLead`, and its successor treats it like any other
//! node.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use apolo_base::log::{info, warn};
use apolo_base::model::NodeId;
use apolo_consensus::raft::{ClusterMembers, Leadership, Proposer, RaftHandle};
use apolo_consensus::state::{Command, Drain, NodePresence, NodeRecord, Outcome, State};

use super::admin_request::{AdminRefusal, AdminResponse};

/// How many log entries a node may lack to be chosen: about as many as are written in a second.
const LAG_MAX: u64 = 100;

/// How long the chosen node may take to catch up with the last entries.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// How long to wait until the node has become the leader. After that, the request may have been lost.
const TAKEN_WITHIN: Duration = Duration::from_millis(300);

/// The same after the last request. An election takes four commits, which may be slow.
const ELECTED_WITHIN: Duration = Duration::from_secs(3);

/// How often the same voter is asked before another one may be chosen. Going back is not possible, because this node
/// proposes nothing more.
const ASKED_MAX: usize = 2;

/// How many requests are sent in all. This takes less time than a lease lasts. After that, the others elect a leader by
/// themselves.
const TRANSFERS_MAX: usize = 4;

/// The inputs for choosing the next leader.
pub(super) struct SuccessorChoice<'a> {
    pub(super) me: NodeId,
    pub(super) members: &'a ClusterMembers,
    pub(super) nodes: &'a BTreeMap<NodeId, NodeRecord>,
    pub(super) matched: &'a BTreeMap<NodeId, u64>,
    /// The index of the leader's last entry.
    pub(super) last: u64,
}

impl SuccessorChoice<'_> {
    /// The next leader: the requested node, or else the voter that has caught up furthest.
    pub(super) fn choose(&self, requested: Option<NodeId>) -> Result<NodeId, AdminRefusal> {
        if let Some(requested) = requested {
            return self.check(requested).map(|()| requested);
        }
        let fit = self.members.voters.iter().filter(|voter| self.check(**voter).is_ok());
        // A node that is being drained would soon have to transfer the leadership again.
        let stays =
            |voter: &NodeId| self.nodes.get(voter).is_some_and(|node| node.drain == Drain::No);
        let best = fit.max_by_key(|voter| (stays(voter), self.matched.get(voter)));
        best.copied().ok_or(AdminRefusal::NobodyElse)
    }

    fn check(&self, node: NodeId) -> Result<(), AdminRefusal> {
        if node == self.me {
            return Err(AdminRefusal::LeadsAlready);
        }
        let known = self.nodes.get(&node).ok_or(AdminRefusal::Unknown)?;
        if !self.members.voters.contains(&node) {
            return Err(AdminRefusal::NotVoter);
        }
        if known.presence == NodePresence::Lost {
            return Err(AdminRefusal::Lost);
        }
        let entries = self.last.saturating_sub(self.matched.get(&node).copied().unwrap_or(0));
        if entries > LAG_MAX { Err(AdminRefusal::Behind { entries }) } else { Ok(()) }
    }
}

/// Transfers the leadership, which this node has in the proposer's term. Returns when another node leads.
pub(super) async fn transfer(
    proposer: &Proposer,
    state: &State,
    requested: Option<NodeId>,
) -> Result<AdminResponse, AdminRefusal> {
    let raft = proposer.raft();
    // 1. Choose the next leader.
    let to = choose(raft, state, requested)?;
    let failed = |why: &str| AdminRefusal::Failed(why.to_owned());
    let node = raft.id();
    let term = proposer.term();
    // 2. Commit that this leader yields.
    match proposer.propose(Command::YieldLead { node, term }).await {
        Ok(Outcome::Applied) => {}
        Ok(_) => return Err(failed("this node has only just become the leader")),
        Err(()) => return Err(failed("the change was not committed")),
    }
    // 3. Wait until the next leader has all log entries. If it does not catch up, this node keeps leading, and commits
    //    `Lead` again.
    if !caught_up(raft, to).await {
        return Err(failed("the node did not catch up in time"));
    }
    // 4. Hand over.
    hand_over(raft, state, to).await
}

fn choose(
    raft: &RaftHandle,
    state: &State,
    requested: Option<NodeId>,
) -> Result<NodeId, AdminRefusal> {
    let matched = raft.matched().unwrap_or_default();
    let members = raft.members().borrow().clone();
    let last = state.applied().0;
    let nodes = state.nodes();
    SuccessorChoice { me: raft.id(), members: &members, nodes, matched: &matched, last }
        .choose(requested)
}

async fn caught_up(raft: &RaftHandle, to: NodeId) -> bool {
    let last = raft.states().borrow().applied().0;
    let has = || raft.matched().is_some_and(|matched| matched.get(&to) >= Some(&last));
    let deadline = Instant::now() + CATCH_UP_WITHIN;
    while !has() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(LOOK_EVERY).await;
    }
    true
}

async fn hand_over(
    raft: &RaftHandle,
    state: &State,
    to: NodeId,
) -> Result<AdminResponse, AdminRefusal> {
    let mut leadership = raft.leadership();
    let mut next = to;
    for asked in 1..=TRANSFERS_MAX {
        info!(to = %next, "transferring the leadership");
        if let Err(error) = raft.transfer_leadership(next).await {
            return Err(AdminRefusal::Failed(error.to_string()));
        }
        let taken =
            leadership.wait_for(|seen| matches!(seen, Leadership::Following { leader: Some(_) }));
        let within = if asked == TRANSFERS_MAX { ELECTED_WITHIN } else { TAKEN_WITHIN };
        if let Ok(Ok(seen)) = timeout(within, taken).await
            && let Leadership::Following { leader: Some(leader) } = *seen
        {
            info!(%leader, "transferred the leadership");
            return match leader {
                leader if leader == to => Ok(AdminResponse::Leads(leader)),
                leader => {
                    Err(AdminRefusal::Failed(format!("node {leader} became the leader instead")))
                }
            };
        }
        warn!(to = %next, "the node did not take over the leadership");
        if asked >= ASKED_MAX {
            next = choose(raft, state, None).unwrap_or(next);
        }
    }
    Err(AdminRefusal::Failed("no other node became the leader".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::BootEpoch;
    use apolo_consensus::state::Drain;

    struct Rig {
        members: ClusterMembers,
        nodes: BTreeMap<NodeId, NodeRecord>,
        matched: BTreeMap<NodeId, u64>,
    }

    /// Node 1 leads, 2 and 3 are voters, and 4 is a learner.
    fn rig() -> Rig {
        let node = |id: u64| NodeRecord {
            name: format!("node-{id}"),
            boot: BootEpoch(1),
            presence: NodePresence::Present,
            losses: 0,
            drain: Drain::No,
        };
        let ids = 1..=4;
        Rig {
            members: ClusterMembers::of_ids(1..=3, [4]),
            nodes: ids.clone().map(|id| (NodeId(id), node(id))).collect(),
            matched: ids.map(|id| (NodeId(id), 1_000)).collect(),
        }
    }

    impl Rig {
        fn choose(&self, requested: Option<u64>) -> Result<NodeId, AdminRefusal> {
            let Self { members, nodes, matched } = self;
            let choice = SuccessorChoice { me: NodeId(1), members, nodes, matched, last: 1_000 };
            choice.choose(requested.map(NodeId))
        }
    }

    #[test]
    fn the_requested_voter_leads() {
        assert_eq!(rig().choose(Some(3)), Ok(NodeId(3)));
    }

    #[test]
    fn without_a_request_it_is_the_voter_that_has_caught_up_furthest() {
        let mut rig = rig();
        rig.matched.insert(NodeId(3), 999);

        assert_eq!(rig.choose(None), Ok(NodeId(2)));
    }

    #[test]
    fn a_transfer_to_a_node_that_can_not_lead_is_refused_with_the_reason() {
        let mut rig = rig();
        rig.matched.insert(NodeId(3), 10);

        assert_eq!(rig.choose(Some(1)), Err(AdminRefusal::LeadsAlready));
        assert_eq!(rig.choose(Some(3)), Err(AdminRefusal::Behind { entries: 990 }));
        assert_eq!(rig.choose(Some(4)), Err(AdminRefusal::NotVoter));
        assert_eq!(rig.choose(Some(5)), Err(AdminRefusal::Unknown));
    }

    #[test]
    fn a_lost_node_is_never_chosen_as_the_next_leader() {
        let mut rig = rig();
        for id in [2, 3] {
            rig.nodes.get_mut(&NodeId(id)).unwrap().presence = NodePresence::Lost;
        }

        assert_eq!(rig.choose(Some(2)), Err(AdminRefusal::Lost));
        assert_eq!(rig.choose(None), Err(AdminRefusal::NobodyElse));
    }
}
