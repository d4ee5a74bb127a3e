//! The leader's loop: assigns every shard to a node that is present, and lets shards identify one after another.
//!
//! The loop runs on every node, and acts only while that node leads. In each round it looks at the state and at the
//! voters' verdicts, decides ([`placement`], [`identify`](crate::identify)), and proposes the result. A decision takes
//! effect when it is committed. Nodes learn of it from the replicated state.
//!
//! It promises that a shard is taken from a node only when no lease of that node can be valid, and that the last
//! reports of a lost node are committed together with its loss. It does not run shards; `agent` does.
//!
//! ```text
//!  reports of all nodes ─▶ report_receiver ─────▶ LeaderLoop ─▶ Proposer ─▶ the log
//!  shards that want to identify ─▶ PermitServer ───▲ ▲
//!  admin requests ─▶ AdminServer ────────────────────┘
//! ```
//!
//! The calls in a failover: `carry_out_verdict` commits the loss of a node whose lease has expired. The same entry gives
//! its shards to others. `bot_copies` places the copies of the bot, in a task of its own.

mod admin_request;
mod admin_server;
mod autopilot;
mod bot_copies;
mod first_shards;
mod handoffs;
mod losses;
mod membership;
mod removal;
mod report_receiver;
mod reports;
mod transfer;

#[cfg(any(test, feature = "testing"))]
pub use admin_request::fuzz;

pub use admin_request::{AdminRefusal, AdminRequest, AdminResponse};
pub use admin_server::{AdminError, AdminServer};
pub use autopilot::VOTERS_MAX;
pub use bot_copies::{decline_bot_copies, place_bot_copies};
pub use reports::report_pause;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::identify::{LocalPermits, PermitIssuer, PermitNews, PermitServer};
use apolo_base::log::{debug, info};
use apolo_base::model::{NodeId, ShardStatus};
use apolo_consensus::lease::OwnLease;
use apolo_consensus::placement::{self, GatewayReach, NodeGroups};
use apolo_consensus::promises::{Verdicts, Voter};
use apolo_consensus::raft::{Leadership, Proposer, RaftHandle};
use apolo_consensus::state::{Command, ShardReport, State};

use admin_request::AdminResult;
use admin_server::PendingRequest;
use first_shards::FirstShards;
use handoffs::Handoffs;
use membership::MembershipChanges;
use reports::PendingReports;

/// How many batches of reports may wait for the loop: a few from each of a hundred nodes. If there are more, they are
/// dropped, because the next reports contain the same.
const REPORTS_MAX: usize = 512;

/// The pause after a proposal that failed.
const RETRY: Duration = Duration::from_millis(100);

/// How often a leader checks the leases: a quarter of the margin that is added to a lease before its node counts as
/// lost.
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// How often a leader looks while all shards run. What time alone brings then, such as balancing, takes seconds.
const CALM_LOOK_EVERY: Duration = Duration::from_millis(250);

/// How often a node that does not lead looks at the state if nothing changes, in case a wake-up was missed.
const LOOK_AT_LEAST_EVERY: Duration = Duration::from_secs(5);

/// The leader's loop.
#[derive(Debug)]
pub struct LeaderLoop {
    me: NodeId,
    raft: RaftHandle,
    lease: OwnLease,
    voter: Voter,
    verdicts: watch::Sender<Verdicts>,
    /// When this node last gave the leadership away because of a broken link.
    yielded: Option<Instant>,
    /// The term in which this node leads, once it has committed that.
    term: Option<u64>,
    permit_issuer: PermitIssuer,
    inbox: mpsc::Receiver<Vec<ShardReport>>,
    admin: mpsc::Receiver<PendingRequest>,
    reports: PendingReports,
    membership: MembershipChanges,
    first_shards: FirstShards,
    handoffs: Handoffs,
    /// What the nodes say about their consumer groups.
    groups: watch::Sender<BTreeMap<NodeId, NodeGroups>>,
    /// What the nodes say about their paths to Discord's gateway.
    reach: watch::Sender<GatewayReach>,
}

/// The settings of the leader's loop.
#[derive(Clone, Copy, Debug)]
pub struct ControlOptions {
    /// The least time between two identifies, in addition to Discord's limits.
    pub spawn_delay: Duration,
    /// The number of voters to aim for, at most [`VOTERS_MAX`].
    pub voters: usize,
}

/// The channels to the leader's loop in this process.
#[derive(Debug)]
pub struct LoopHandles {
    /// For shards of this node that want to identify.
    pub permits: LocalPermits,
    /// For the reports of this node's shards.
    pub reports: mpsc::Sender<Vec<ShardReport>>,
    /// For admin requests.
    pub admin: AdminServer,
}

impl LeaderLoop {
    /// Creates the loop, which does not run yet, and the channels to it. With a transport, it also serves the other
    /// nodes.
    #[must_use]
    pub fn new(voter: &Voter, options: ControlOptions) -> (Self, LoopHandles) {
        let raft = voter.raft.clone();
        let lease = voter.lease.clone();
        let transport = voter.transport.as_ref();
        let (permits, asks) = LocalPermits::new();
        let (reports, inbox) = mpsc::channel(REPORTS_MAX);
        let (admin, asked) = AdminServer::new(raft.clone(), transport.cloned());
        if let Some(transport) = transport {
            report_receiver::serve(transport, reports.clone());
            PermitServer::new(raft.clone(), permits.clone()).serve(transport);
            admin.serve(transport);
        }
        let handles = LoopHandles { permits, reports, admin };
        let control = Self {
            me: raft.id(),
            first_shards: FirstShards::default(),
            handoffs: Handoffs::new(lease.clock().now()),
            groups: watch::Sender::default(),
            reach: watch::Sender::default(),
            voter: voter.clone(),
            verdicts: watch::Sender::default(),
            yielded: None,
            term: None,
            permit_issuer: PermitIssuer::new(asks, options.spawn_delay),
            membership: MembershipChanges::new(raft.clone(), lease.clone(), options.voters),
            raft,
            lease,
            inbox,
            admin: asked,
            reports: PendingReports::default(),
        };
        (control, handles)
    }

    /// The channel for what the nodes say about their consumer groups.
    pub fn groups(&self) -> watch::Sender<BTreeMap<NodeId, NodeGroups>> {
        self.groups.clone()
    }

    /// The channel for what the nodes say about their paths to Discord's gateway.
    pub fn reach(&self) -> watch::Sender<GatewayReach> {
        self.reach.clone()
    }

    /// Runs until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        let voter = self.voter.clone();
        let verdicts = self.verdicts.clone();
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = voter.watch_losses(&verdicts) => {}
            () = self.run_rounds() => {}
        }
    }

    async fn run_rounds(&mut self) {
        let states = self.raft.states();
        let mut changes = self.raft.cluster_states();
        let mut leadership = self.raft.leadership();
        let mut verdicts = self.verdicts.subscribe();
        let mut reach = self.reach.subscribe();
        let mut leading = None;
        loop {
            // 1. Look at the state, and at whether this node leads.
            changes.mark_unchanged();
            let state = Arc::clone(&states.borrow());
            let leads = match *leadership.borrow_and_update() {
                Leadership::Leading { term } => Some(term),
                Leadership::Following { .. } => None,
            };
            if leads != leading {
                leading = leads;
                self.term = None;
            }

            // 2. Decide and propose, if it does.
            let done = match leads {
                Some(term) => self.lead(term, &state).await,
                None => Ok(()),
            };
            let now = Instant::now();
            let look = match leads {
                Some(_) => self.next_look(&state, now),
                None => now + LOOK_AT_LEAST_EVERY,
            };
            // While the loop sleeps, key-value data that was overwritten must not stay in memory.
            drop(state);

            // 3. Sleep until something changes or is due.
            let wake = match done {
                Ok(()) => self.permit_issuer.wakes_at(now).unwrap_or(look).min(look),
                Err(()) => now + RETRY,
            };
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
                Some(reports) = self.inbox.recv() => self.reports.add(reports),
                Some(asked) = self.admin.recv() => self.handle_admin_request(asked).await,
                _ = verdicts.changed() => {}
                _ = reach.changed() => {}
                news = self.permit_issuer.news() => match news {
                    PermitNews::Asked(asks) => {
                        for ask in asks {
                            self.permit_issuer.ask(ask, &states.borrow());
                        }
                    }
                    PermitNews::Used(used) => self.permit_issuer.note(used),
                    PermitNews::Over => return,
                },
                () = sleep_until(wake) => {}
            }
        }
    }

    /// When a leader looks again if nothing changes.
    fn next_look(&self, state: &State, now: Instant) -> Instant {
        let is_calm = self.reach.borrow().lost.is_empty()
            && state.shards().values().all(|shard| shard.health().status == ShardStatus::Ready)
            && !state.shards().is_empty();
        let soon = now + LOOK_EVERY;
        let look = if is_calm { self.raft.beat().next(CALM_LOOK_EVERY) } else { soon };
        self.reports.due_at(state, now).map_or(look, |due| due.max(soon).min(look))
    }

    /// One round of the leader. A step that proposes something that changes the shards ends the round, because the new
    /// state wakes the loop.
    async fn lead(&mut self, term: u64, state: &State) -> Result<(), ()> {
        let proposer = Proposer::new(self.raft.clone(), term);
        // 1. Commit that this node leads in this term, so that the next leader knows its predecessor.
        if state.lead().is_none_or(|lead| lead.node != self.me || lead.term != term) {
            self.reports.clear();
            return proposer.propose(Command::Lead { node: self.me, term }).await.map(drop);
        }

        // 2. Begin the term.
        if self.term.replace(term).is_none() {
            self.permit_issuer.begin_term();
            self.membership.begin_term();
            self.first_shards = FirstShards::default();
            self.handoffs = Handoffs::new(self.lease.clock().now());
            info!(term, "this node is now the leader");
        }

        // 3. Take the shards of lost nodes, and take back nodes that renew again.
        self.carry_out_verdict(&proposer, state).await?;

        // 4. Assign shards that have no owner.
        let now = self.lease.clock().now();
        let moves = if self.first_shards.wait(now, state, self.raft.members().borrow().all()) {
            Vec::new()
        } else {
            placement::assign(state)
        };
        if !moves.is_empty() {
            debug!(shards = moves.len(), "assigning shards without an owner");
            return proposer.propose(Command::Assign(moves)).await.map(drop);
        }

        // 5. Move shards from nodes that drain, lack Discord or a consumer group, or own too many.
        let groups = self.groups.borrow().clone();
        let moves = self.handoffs.plan(now, state, groups, self.reach.borrow().clone());
        if !moves.is_empty() {
            info!(shards = moves.len(), "moving shards between nodes");
            return proposer.propose(Command::HandOff(moves)).await.map(drop);
        }

        // 6. Commit checkpoints, change the members if needed, and let shards identify.
        self.reports.commit(&proposer, state);
        self.membership.start_due_change(&proposer, state);
        self.permit_issuer.act(&proposer, state).await
    }

    /// Carries out an admin request. The loop waits for it, so that nothing else changes meanwhile.
    async fn handle_admin_request(&mut self, PendingRequest { request, reply }: PendingRequest) {
        if reply.is_closed() {
            // The operator has given up waiting.
            return;
        }
        let Some(term) = self.term else {
            let _ = reply.send(AdminResult::NotLeader { leader: None });
            return;
        };
        let proposer = Proposer::new(self.raft.clone(), term);
        self.membership.finish_change().await;
        let state = Arc::clone(&self.raft.states().borrow());
        let done = match request {
            AdminRequest::TransferLeader { to } => transfer::transfer(&proposer, &state, to).await,
            AdminRequest::Remove(node) => {
                removal::remove(&proposer, &state, node, self.membership.wanted()).await
            }
            AdminRequest::Leave { node, check } => {
                removal::leave(&proposer, &state, node, check, self.membership.wanted()).await
            }
        };
        // The operator may have given up waiting.
        let _ = reply.send(match done {
            Ok(done) => AdminResult::Done(done),
            Err(refusal) => AdminResult::Refused(refusal),
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use apolo_base::model::BootEpoch;
    use apolo_consensus::lease::{Clock, Timing};
    use apolo_consensus::raft::fixtures::Cluster;
    use apolo_consensus::state::{NodeLoss, NodePresence};

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_lost_is_present_again_once_it_leads() {
        let cluster = Cluster::formed(1, 1).await;
        let raft = cluster.leader().await;
        raft.reach_supported_format().await;
        let node = raft.id();
        let boot = BootEpoch(1);
        let loss = NodeLoss { node, boot, losses: 0 };
        raft.propose(Command::StartNode { node, name: "a".to_owned(), boot }).await.unwrap();
        raft.propose(Command::BeginLoss(loss)).await.unwrap();
        raft.propose(Command::LoseNode { loss, reports: Vec::new(), moves: Vec::new() })
            .await
            .unwrap();
        let mut states = raft.states();
        assert_eq!(states.borrow().nodes()[&node].presence, NodePresence::Lost);

        let lease = OwnLease::new(Clock::Simulated(Instant::now()), Timing::LAN);
        let options = ControlOptions { spawn_delay: Duration::ZERO, voters: 1 };
        let (control, _handles) = LeaderLoop::new(&Voter::start(raft, boot, lease, None), options);
        tokio::spawn(control.run(CancellationToken::new()));

        let present =
            states.wait_for(|state| state.nodes()[&node].presence == NodePresence::Present);
        assert!(timeout(Timing::LAN.ttl, present).await.is_ok());
    }
}
