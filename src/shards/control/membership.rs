//! Carries out the autopilot's decisions in a task of its own, because changing the members may take as long as an
//! election.

use std::{sync::Arc, time::Duration};

use tokio::{task::JoinHandle, time::Instant};

use super::autopilot::{Autopilot, MembersView, MembershipChange};
use apolo_base::log::{info, warn};
use apolo_consensus::lease::OwnLease;
use apolo_consensus::raft::{Proposer, RaftHandle};
use apolo_consensus::state::{Command, State};

/// The pause between two checks. No change is urgent.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Changes the members, one change at a time.
#[derive(Debug)]
pub(super) struct MembershipChanges {
    raft: RaftHandle,
    lease: OwnLease,
    wanted: usize,
    autopilot: Autopilot,
    changing: Option<JoinHandle<()>>,
    looked: Option<Instant>,
}

impl MembershipChanges {
    pub(super) fn new(raft: RaftHandle, lease: OwnLease, wanted: usize) -> Self {
        let autopilot = Autopilot::default();
        Self { raft, lease, wanted, autopilot, changing: None, looked: None }
    }

    /// Forgets what was observed in an earlier term.
    pub(super) fn begin_term(&mut self) {
        self.autopilot = Autopilot::default();
    }

    /// The wanted number of voters.
    pub(super) const fn wanted(&self) -> usize {
        self.wanted
    }

    /// Waits for the present change, if there is one.
    pub(super) async fn finish_change(&mut self) {
        if let Some(task) = self.changing.take() {
            // The task has logged its result.
            let _ = task.await;
        }
    }

    /// Checks whether a change is due, and starts it.
    pub(super) fn start_due_change(&mut self, proposer: &Proposer, state: &State) {
        if self.changing.as_ref().is_some_and(|task| !task.is_finished())
            || self.looked.is_some_and(|at| at.elapsed() < LOOK_EVERY)
        {
            return;
        }
        self.looked = Some(Instant::now());
        let Some(matched) = self.raft.matched() else { return };
        let members = Arc::new(self.raft.members().borrow().clone());
        let sight = MembersView {
            me: self.raft.id(),
            members: &members,
            nodes: state.nodes(),
            matched: &matched,
            last: state.applied().0,
            wanted: self.wanted,
            format: state.format(),
            allowed: &self.raft.allowed_formats(),
        };
        let Some(change) = self.autopilot.decide(self.lease.clock().now(), &sight) else { return };
        log_change(&change, state);
        let raft = self.raft.clone();
        let proposer = proposer.clone();
        if matches!(&change, MembershipChange::Voters(voters) if voters.len() > 1) {
            // A sole voter may run shards without a time limit. The limit must apply before there is a second voter.
            self.lease.make_finite();
        }
        self.changing = Some(tokio::spawn(async move {
            let changed = match &change {
                MembershipChange::Voters(voters) => {
                    raft.set_voters(&members, voters.clone(), true).await
                }
                MembershipChange::Forget(node) if members.contains(*node) => {
                    raft.remove_learner(&members, *node).await
                }
                // It is no longer a member of the Raft cluster. Only the state still has it.
                MembershipChange::Forget(_) => Ok(()),
                // A node that has joined meanwhile may be unable to read the format.
                MembershipChange::Format(_) if *raft.members().borrow() != *members => return,
                MembershipChange::Format(_) => Ok(()),
            };
            match (changed, change) {
                (Ok(()), MembershipChange::Forget(node)) => {
                    let _ = proposer.propose(Command::RemoveNode { node }).await;
                }
                (Ok(()), MembershipChange::Format(format)) => {
                    let _ = proposer.propose(Command::RaiseFormat(format)).await;
                }
                (Ok(()), MembershipChange::Voters(_)) => {}
                (Err(error), _) => warn!(%error, "the cluster's members were not changed"),
            }
        }));
    }
}

fn log_change(change: &MembershipChange, state: &State) {
    let name =
        |id: &_| state.nodes().get(id).map_or_else(|| format!("{id}"), |node| node.name.clone());
    match change {
        MembershipChange::Voters(voters) => {
            let voters = voters.iter().map(name).collect::<Vec<_>>().join(", ");
            info!(voters, "changing the cluster's voters");
        }
        MembershipChange::Forget(node) => {
            info!(node = %name(node), "removing a node that will not return");
        }
        MembershipChange::Format(format) => info!(%format, "raising the cluster's data format"),
    }
}
