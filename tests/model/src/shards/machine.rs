//! The states and steps of the model.

use stateright::{Model, Property};

use super::{
    NODES, Rule,
    discord::Discord,
    log::{Entry, Facts, Life},
    node::Node,
    properties,
};

/// The rules in force, and the bounds of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Protocol {
    pub(super) faults: Faults,
    /// How many events each session has.
    pub(super) events: u8,
    /// How many proposals may be on their way at once.
    pub(super) proposals: usize,
    pub(super) without: Option<Rule>,
}

/// How often each of these may still happen.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Faults {
    pub(super) losses: u8,
    pub(super) restarts: u8,
    pub(super) handoffs: u8,
    pub(super) dropped_sessions: u8,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct Cluster {
    pub(super) nodes: [Node; NODES],
    /// The state that results from the whole log.
    pub(super) committed: Facts,
    /// For each node, the latest life that a `LoseNode` in the log names.
    lost: [Option<Life>; NODES],
    /// Sorted, so that equal sets compare equal.
    proposals: Vec<Entry>,
    pub(super) discord: Discord,
    faults: Faults,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Action {
    /// A proposal is committed. It stays on its way, and may be committed again.
    Commit(Entry),
    /// A proposal is lost.
    Forget(Entry),
    /// The leader proposes a `LoseNode`.
    Lose(Entry),
    DropSession,
    At(u8, NodeAction),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum NodeAction {
    Apply,
    /// The process dies. The next one begins with its state.
    Restart,
    ReportStart,
    HandOff {
        to: u8,
    },
    ReleaseAgain {
        to: u8,
    },
    Connect,
    Receive,
    Handle {
        sequence: u8,
    },
    ReportSession,
    ReportProgress,
}

pub(super) fn nodes() -> impl Iterator<Item = u8> {
    0..NODES as u8
}

impl Model for Protocol {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster {
            nodes: Default::default(),
            committed: Facts::default(),
            lost: Default::default(),
            proposals: Vec::new(),
            discord: Discord::default(),
            faults: self.faults,
        }]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        use NodeAction::*;

        actions.push(Action::DropSession);
        for entry in &cluster.proposals {
            actions.extend([Action::Commit(*entry), Action::Forget(*entry)]);
        }
        for node in nodes() {
            let at = |action| Action::At(node, action);
            actions.extend([Apply, Restart, ReportStart].map(at));
            let life = cluster.committed.lives[usize::from(node)];
            for to in nodes().filter(|to| *to != node) {
                actions.push(Action::Lose(Entry::LoseNode { node, life, to }));
                actions.extend([HandOff { to }, ReleaseAgain { to }].map(at));
            }
            if self.events > 0 && cluster.nodes[usize::from(node)].facts.owner == node {
                actions.extend([Connect, Receive, ReportSession, ReportProgress].map(at));
                actions.extend((1..=self.events).map(|sequence| at(Handle { sequence })));
            }
        }
    }

    fn next_state(&self, before: &Cluster, action: Action) -> Option<Cluster> {
        let mut cluster = before.clone();
        match action {
            Action::Commit(entry) => cluster.commit(entry, self)?,
            Action::Forget(entry) => cluster.proposals.retain(|proposal| *proposal != entry),
            Action::Lose(entry) => {
                spend(&mut cluster.faults.losses)?;
                cluster.propose(entry, self);
            }
            Action::DropSession => {
                spend(&mut cluster.faults.dropped_sessions)?;
                cluster.discord.is_dropped = true;
            }
            Action::At(node, action) => cluster.act(node, action, self)?,
        }
        // A node without the shard could only wait, which it can still do once it has the shard. This saves states.
        for (id, node) in nodes().zip(&mut cluster.nodes) {
            while node.facts.owner != id && node.apply(self).is_some() {}
        }
        Some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}

impl Protocol {
    pub(super) fn meets(&self, rule: Rule, holds: bool) -> bool {
        holds || !self.has(rule)
    }

    pub(super) fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

impl Cluster {
    /// Whether the node would deliver an event now.
    pub(super) fn delivers(&self, id: u8, protocol: &Protocol) -> bool {
        let nth = usize::from(id);
        let node = &self.nodes[nth];
        let named =
            if protocol.has(Rule::LeaseNamesKnownLife) { node.facts } else { self.committed };
        let life = named.lives[nth];
        node.facts.owner == id
            && node.stopped.is_none()
            && protocol.meets(Rule::LeaseNamesOwnBoot, life.boot == node.boot)
            && protocol.meets(Rule::LostLifeHasNoLease, self.lost[nth] < Some(life))
    }

    /// `None` if the entry changes nothing. Leaving such entries out keeps the log finite.
    pub(super) fn commit(&mut self, entry: Entry, protocol: &Protocol) -> Option<()> {
        let mut after = self.committed;
        after.apply(entry, protocol);
        if after == self.committed {
            return None;
        }
        if let Entry::LoseNode { node, life, .. } = entry {
            let lost = &mut self.lost[usize::from(node)];
            *lost = Some(life).max(*lost);
        }
        self.nodes.iter_mut().for_each(|node| node.unapplied.push(entry));
        self.committed = after;
        Some(())
    }

    /// `None` if the node can't do that now.
    fn act(&mut self, id: u8, action: NodeAction, protocol: &Protocol) -> Option<()> {
        let delivers = self.delivers(id, protocol).then_some(());
        let node = &mut self.nodes[usize::from(id)];
        let entry = match action {
            NodeAction::Apply => return node.apply(protocol),
            NodeAction::Restart => {
                (node.boot, node.stopped, node.connection) = (node.boot + 1, None, None);
                return spend(&mut self.faults.restarts);
            }
            NodeAction::Connect => return delivers.and_then(|()| self.discord.connect(node)),
            NodeAction::Receive => {
                return delivers.and_then(|()| self.discord.send(node, protocol));
            }
            NodeAction::Handle { sequence } => return self.discord.handle(node, sequence),
            NodeAction::ReportStart => {
                let is_new = node.boot > node.facts.lives[usize::from(id)].boot;
                is_new.then_some(Entry::StartNode { node: id, boot: node.boot })?
            }
            NodeAction::HandOff { to } => {
                delivers.and_then(|()| spend(&mut self.faults.handoffs))?;
                Entry::Release { report: node.stop(protocol)?, to }
            }
            NodeAction::ReleaseAgain { to } => Entry::Release { report: node.stopped?, to },
            NodeAction::ReportSession => node.report_session()?,
            NodeAction::ReportProgress => node.report_progress(protocol)?,
        };
        self.propose(entry, protocol);
        Some(())
    }

    /// If there is no room, the proposal is lost.
    fn propose(&mut self, entry: Entry, protocol: &Protocol) {
        if let Err(place) = self.proposals.binary_search(&entry)
            && self.proposals.len() < protocol.proposals
        {
            self.proposals.insert(place, entry);
        }
    }
}

fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}
