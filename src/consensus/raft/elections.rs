//! Decides when this node campaigns, and when it votes.
//!
//! openraft has one time-out for noticing a dead leader, for waiting for a vote, and for a leader's writes. The first
//! must be short, and the others long. So openraft starts no election here, and this file measures the leader's silence.
//! A request counts when it arrives, so a slow disk does not look like a dead leader.
//!
//! It promises that, outside a transfer, a node neither votes nor campaigns within [`Profile::election`] of a leader's
//! request or of its own restart.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use openraft::{
    ServerState,
    errors::Fatal,
    raft::{TransferLeaderRequest, VoteRequest, VoteResponse},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use super::{
    handle::RaftHandle,
    network::Candidacy,
    types::{Types, Vote, position},
};
use apolo_base::model::{NodeId, Profile};

/// A leader sends two heartbeats within [`Profile::election`], and at least this often. So they share the packets of its
/// renewals in each profile.
const HEARTBEAT_PAUSE_MAX: Duration = Duration::from_millis(500);

/// How often the pause between campaigns doubles while terms pass without a leader.
const DOUBLINGS_MAX: u32 = 2;

/// What this node has heard from leaders and candidates.
#[derive(Debug)]
pub(super) struct Elections {
    /// See [`Profile::election`].
    pub(super) silence: Duration,
    /// Locked from a check until openraft has the vote, so that no leader's request passes in between.
    contact: Mutex<Contact>,
    /// Whether this node leads, but is not connected to a quorum.
    is_cut_off: AtomicBool,
}

#[derive(Debug)]
struct Contact {
    /// From when on this node may vote.
    votes_from: Instant,
    /// When an election last made a step here.
    last_step: Instant,
    /// When this node last asked for pre-votes.
    campaigned: Option<Instant>,
    /// How many votes it has saved since it heard a leader.
    votes: u32,
}

impl Elections {
    pub(super) fn new(profile: Profile, has_voted: bool) -> Self {
        let now = Instant::now();
        let silence = profile.election();
        let votes_from = if has_voted { now + silence } else { now };
        let contact = Contact { votes_from, last_step: now, campaigned: None, votes: 0 };
        Self { silence, contact: Mutex::new(contact), is_cut_off: AtomicBool::new(false) }
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Relaxed)
    }
}

impl Contact {
    fn campaigns_at(&self, pause: Duration) -> Instant {
        self.votes_from.max(self.last_step) + pause * (1 << self.votes.min(DOUBLINGS_MAX))
    }
}

impl RaftHandle {
    /// Notes a request of a leader. Call this before openraft gets it.
    pub(super) async fn hear_leader(&self, vote: &Vote) {
        let mut contact = self.elections.contact.lock().await;
        if self.saved_vote().is_none_or(|own| own.leader_id.term <= vote.leader_id.term) {
            contact.votes_from = Instant::now() + self.elections.silence;
            contact.votes = 0;
        }
    }

    /// Answers a request for a vote, or returns `None` if this node does not vote now.
    pub(super) async fn vote(
        &self,
        request: Candidacy,
        is_pre_vote: bool,
    ) -> Result<Option<VoteResponse<Types>>, Fatal<Types>> {
        let mut contact = self.elections.contact.lock().await;
        let has_leader = Instant::now() < contact.votes_from && !request.is_transfer;
        let competes =
            contact.campaigned.is_some_and(|at| at.elapsed() < self.elections.silence / 2);
        if has_leader || is_pre_vote && competes && self.outranks(&request) {
            return Ok(None);
        }
        self.give_up_leader().await?;
        let request = VoteRequest {
            leadership_transfer_from: if request.is_transfer { self.saved_vote() } else { None },
            ..VoteRequest::new(request.vote, request.last_log_id)
        };
        let answer = if is_pre_vote {
            self.raft.pre_vote(request).await
        } else {
            self.raft.vote(request).await
        };
        let answer = answer.map_err(|_| Fatal::Stopped)?;
        if answer.vote_granted {
            contact.last_step = Instant::now();
        }
        Ok(Some(answer))
    }

    /// Of two nodes whose campaigns cross, only one goes on. Otherwise both would vote for themselves.
    fn outranks(&self, other: &Candidacy) -> bool {
        let theirs = (other.last_log_id.as_ref().map(position), other.vote.leader_id.voted_for);
        (self.with_log(|log| log.last()), self.node) > theirs
    }

    fn saved_vote(&self) -> Option<Vote> {
        self.with_log(|log| log.vote().copied())
    }

    /// Ends openraft's own, longer wait for the leader, as a transfer to another node does.
    async fn give_up_leader(&self) -> Result<(), Fatal<Types>> {
        if let Some(vote) = self.saved_vote() {
            let another = NodeId(!self.node.0);
            let transfer = TransferLeaderRequest::new(vote, another, None);
            // Only the receiver of a transfer can refuse it.
            let _ = self.raft.handle_transfer_leader(transfer).await?;
        }
        Ok(())
    }

    /// Campaigns whenever the leader is silent, until Raft stops.
    pub(super) async fn take_part_in_elections(self) {
        tokio::select! {
            _ = self.campaign_when_due() => {}
            _ = self.fatal() => {}
        }
    }

    async fn campaign_when_due(&self) -> Result<(), Fatal<Types>> {
        let silence = self.elections.silence;
        let random_pause = || silence.mul_f64(rand::random_range(0.5..1.0));
        let mut pause = random_pause();
        let mut vote = self.saved_vote();
        loop {
            // This waits while a vote is being saved, so the pauses begin after the disk's time.
            let leads = self
                .raft
                .with_raft_state(|state| state.server_state == ServerState::Leader)
                .await?;
            self.send_heartbeats(leads).await?;
            let mut contact = self.elections.contact.lock().await;
            let now = Instant::now();
            let saved = self.saved_vote();
            if std::mem::replace(&mut vote, saved) != saved {
                contact.last_step = now;
                contact.votes += u32::from(saved.is_some_and(|vote| !vote.committed));
            }
            if leads {
                contact.last_step = now + silence;
                contact.votes = 0;
            } else if now >= contact.campaigns_at(pause) {
                self.give_up_leader().await?;
                self.raft.trigger().elect(true).await?;
                contact.last_step = now;
                contact.campaigned = Some(now);
                pause = random_pause();
            }
            let look = HEARTBEAT_PAUSE_MAX.min(silence / 2);
            let wake = self.beat.next(look).min(contact.campaigns_at(pause));
            drop(contact);
            sleep_until(wake).await;
        }
    }

    /// Whether there is no other member.
    fn is_alone(&self) -> bool {
        self.members.borrow().all().eq([self.node])
    }

    /// A leader that is cut off from its quorum falls silent, so that the nodes which still hear it may elect another.
    async fn send_heartbeats(&self, leads: bool) -> Result<(), Fatal<Types>> {
        let is_cut_off = leads && !self.reaches_quorum();
        self.elections.is_cut_off.store(is_cut_off, Relaxed);
        if leads && !is_cut_off && !self.is_alone() {
            self.raft.trigger().heartbeat().await?;
        }
        Ok(())
    }
}
