//! The states and steps of the model.

use stateright::{Model, Property};

use super::Rule;

pub(super) const NO_LEASE_AFTER_LOSS: &str = "a lost life has no lease";
const LEASED: &str = "the last membership grants a lease";
const LOST: &str = "a loss is committed";

/// How many ticks a lease lasts. With two, promises can end at different times.
const TTL: u8 = 2;

#[derive(Clone, Copy, Debug)]
pub(super) struct Protocol {
    pub(super) nodes: usize,
    /// The memberships in their order. Each has one set of voters, or two if it is joint.
    pub(super) memberships: &'static [&'static [&'static [usize]]],
    /// The nodes that may decide the loss. Of nodes with equal roles, one is enough.
    pub(super) leaders: &'static [usize],
    pub(super) has_restart: bool,
    /// How often a new leader may drop a pending membership.
    pub(super) elections: u8,
    pub(super) without: Option<Rule>,
}

/// The log id of a membership.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Membership {
    term: u8,
    position: usize,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) enum Entry {
    Members(Membership),
    StartNode,
    BeginLoss,
    LoseNode,
}

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Cluster {
    committed: Vec<Entry>,
    pending: Option<Membership>,
    term: u8,
    voters: Vec<Voter>,
    restarted: Option<usize>,
    /// The membership that the request names, and the ticks until its lease ends.
    request: Option<(Membership, u8)>,
    /// `None` once it has proposed the loss.
    leader: Option<usize>,
    /// The ticks until the leader has known its membership for long enough.
    membership_wait: u8,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Voter {
    /// The last membership in its log.
    stored: Membership,
    applied: usize,
    promise_left: u8,
    /// Whether the asking node has its promise.
    has_promised: bool,
    /// The ticks until its confirmation counts at the leader.
    confirmed: Option<u8>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Action {
    Tick,
    Ask(Membership),
    Promise(usize),
    Confirm(usize),
    ProposeLoss,
    ProposeMembership(Membership),
    Elect,
    Store(usize, Membership),
    Commit(Entry),
    Apply(usize),
    Restart(usize),
}

impl Model for Protocol {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        let cluster = |leader: &usize| Cluster {
            voters: vec![Voter::default(); self.nodes],
            leader: Some(*leader),
            ..Cluster::default()
        };
        self.leaders.iter().map(cluster).collect()
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        let mut offer = |is_possible: bool, action| {
            if is_possible {
                actions.push(action);
            }
        };
        let known: Vec<_> = memberships(&cluster.committed).collect();
        // Nothing can go wrong after the lease has ended.
        offer(cluster.request.is_none_or(|(_, left)| left > 1), Action::Tick);
        offer(self.may_propose_loss(cluster), Action::ProposeLoss);
        for (is_proposed, entry) in [
            (true, Entry::BeginLoss),
            (cluster.leader.is_none(), Entry::LoseNode),
            (cluster.restarted.is_some(), Entry::StartNode),
        ] {
            offer(is_proposed && !cluster.committed.contains(&entry), Action::Commit(entry));
        }
        if let Some(pending) = cluster.pending {
            let is_stored = self.is_quorum(cluster, pending, |voter| voter.stored == pending);
            offer(is_stored, Action::Commit(Entry::Members(pending)));
            offer(cluster.term < self.elections, Action::Elect);
        } else {
            let next = Membership { term: cluster.term, position: known.len() };
            offer(next.position < self.memberships.len(), Action::ProposeMembership(next));
        }
        for membership in known.iter().chain(&cluster.pending) {
            offer(cluster.request.is_none(), Action::Ask(*membership));
            for (node, voter) in cluster.voters.iter().enumerate() {
                offer(voter.stored < *membership, Action::Store(node, *membership));
            }
        }
        for (node, voter) in cluster.voters.iter().enumerate() {
            if !known.contains(&voter.stored) {
                offer(cluster.request.is_none(), Action::Ask(voter.stored));
                // A crash or a new leader takes it out of the log again.
                offer(true, Action::Store(node, known[voter.stored.position - 1]));
            }
            offer(self.may_promise(cluster, node), Action::Promise(node));
            offer(self.may_confirm(cluster, node), Action::Confirm(node));
            offer(voter.applied < cluster.committed.len(), Action::Apply(node));
            offer(self.has_restart && cluster.restarted.is_none(), Action::Restart(node));
        }
    }

    fn next_state(&self, before: &Cluster, action: Action) -> Option<Cluster> {
        let mut cluster = before.clone();
        match action {
            Action::Tick => cluster.tick(),
            Action::Ask(membership) => cluster.request = Some((membership, TTL)),
            Action::Promise(node) => {
                let voter = &mut cluster.voters[node];
                (voter.promise_left, voter.has_promised) = (TTL, true);
                if !self.has(Rule::CountFromSending) {
                    cluster.request.as_mut()?.1 = TTL;
                }
            }
            Action::Confirm(node) => {
                cluster.voters[node].confirmed = Some(cluster.voters[node].promise_left);
            }
            Action::ProposeLoss => {
                (cluster.leader, cluster.membership_wait) = (None, 0);
                cluster.voters.iter_mut().for_each(|voter| voter.confirmed = None);
            }
            Action::ProposeMembership(membership) => cluster.pending = Some(membership),
            Action::Elect => (cluster.term, cluster.pending) = (cluster.term + 1, None),
            Action::Store(node, membership) => cluster.voters[node].stored = membership,
            Action::Commit(entry) => {
                cluster.pending.take_if(|membership| entry == Entry::Members(*membership));
                cluster.committed.push(entry);
            }
            Action::Apply(node) => cluster.apply(node),
            Action::Restart(node) => {
                cluster.restarted = Some(node);
                cluster.voters[node].applied = 0;
                cluster.voters[node].promise_left =
                    if self.has(Rule::RestartPromises) { TTL } else { 0 };
            }
        }
        if cluster.leader.is_none() {
            // They have no reader any more, and would only multiply the states.
            cluster.voters.iter_mut().for_each(|voter| voter.promise_left = 0);
        }
        Some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_LEASE_AFTER_LOSS, |protocol, cluster| {
                !cluster.is_lost() || protocol.lease(cluster).is_none()
            }),
            Property::<Self>::sometimes(LEASED, |protocol, cluster| {
                protocol
                    .lease(cluster)
                    .is_some_and(|membership| membership.position + 1 == protocol.memberships.len())
            }),
            Property::<Self>::sometimes(LOST, |_, cluster| cluster.is_lost()),
        ]
    }
}

impl Protocol {
    /// The membership from which the node has a lease.
    fn lease(&self, cluster: &Cluster) -> Option<Membership> {
        let (named, _) = cluster.request?;
        self.is_quorum(cluster, named, |voter| voter.has_promised).then_some(named)
    }

    fn may_promise(&self, cluster: &Cluster, node: usize) -> bool {
        let Some((named, _)) = cluster.request else { return false };
        let voter = cluster.voters[node];
        let applied = cluster.applied(node);
        let is_asked = self.memberships[named.position].iter().any(|half| half.contains(&node));
        let has_started = cluster.restarted != Some(node) || applied.contains(&Entry::StartNode);
        let is_current = last_membership(applied).position + 1 >= voter.stored.position;
        is_asked
            && !voter.has_promised
            && self.meets(Rule::OwnStartApplied, has_started)
            && self.meets(Rule::SameMembership, voter.stored == named)
            && self.meets(Rule::CommittedMembershipApplied, is_current)
            && self.meets(Rule::RefuseMarkedLife, !is_marked(applied))
            && self.meets(Rule::RefuseEndedLife, !applied.contains(&Entry::LoseNode))
    }

    fn may_confirm(&self, cluster: &Cluster, node: usize) -> bool {
        cluster.leader.is_some()
            && cluster.voters[node].confirmed.is_none()
            && self.meets(Rule::VoterAppliedMark, is_marked(cluster.applied(node)))
    }

    fn may_propose_loss(&self, cluster: &Cluster) -> bool {
        let Some(applied) = cluster.leader.map(|leader| cluster.applied(leader)) else {
            return false;
        };
        let counts = |voter: &Voter| {
            voter.confirmed.is_some_and(|left| self.meets(Rule::OutwaitPromises, left == 0))
        };
        cluster.voters.iter().any(counts)
            && self.meets(Rule::LeaderAppliedMark, is_marked(applied))
            && self.meets(Rule::OutwaitMembership, cluster.membership_wait == 0)
            && self.meets(
                Rule::QuorumConfirms,
                self.is_quorum(cluster, last_membership(applied), counts),
            )
    }

    fn is_quorum(
        &self,
        cluster: &Cluster,
        of: Membership,
        agrees: impl Fn(&Voter) -> bool,
    ) -> bool {
        let halves = if self.has(Rule::BothHalves) { 2 } else { 1 };
        self.memberships[of.position].iter().take(halves).all(|half| {
            half.iter().filter(|node| agrees(&cluster.voters[**node])).count() > half.len() / 2
        })
    }

    fn meets(&self, rule: Rule, holds: bool) -> bool {
        holds || !self.has(rule)
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

impl Cluster {
    fn applied(&self, node: usize) -> &[Entry] {
        &self.committed[..self.voters[node].applied]
    }

    fn is_lost(&self) -> bool {
        self.committed.contains(&Entry::LoseNode)
    }

    fn apply(&mut self, node: usize) {
        let voter = &mut self.voters[node];
        if let Entry::Members(membership) = self.committed[voter.applied] {
            voter.stored = voter.stored.max(membership);
            if self.leader == Some(node) {
                self.membership_wait = TTL;
            }
        }
        voter.applied += 1;
    }

    fn tick(&mut self) {
        self.request = self.request.map(|(named, left)| (named, left - 1));
        self.membership_wait = self.membership_wait.saturating_sub(1);
        for voter in &mut self.voters {
            voter.promise_left = voter.promise_left.saturating_sub(1);
            voter.confirmed = voter.confirmed.map(|left| left.saturating_sub(1));
        }
    }
}

fn is_marked(log: &[Entry]) -> bool {
    log.contains(&Entry::BeginLoss) && !log.contains(&Entry::LoseNode)
}

/// The first membership, and those of the log.
fn memberships(log: &[Entry]) -> impl Iterator<Item = Membership> {
    let later = log.iter().filter_map(|entry| match entry {
        Entry::Members(it) => Some(*it),
        _ => None,
    });
    [Membership::default()].into_iter().chain(later)
}

fn last_membership(log: &[Entry]) -> Membership {
    memberships(log).max().unwrap_or_default()
}
