//! The only way to change the state: proposes commands. A follower forwards them to the leader, which logs them.

use std::{future::pending, sync::Arc, time::Duration};

use openraft::{
    errors::{ClientWriteError, RaftError},
    impls::ProgressResponder,
    vote::leader_id_std::CommittedLeaderId,
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    error::{COMMAND_BYTES_MAX, IN_FLIGHT_MAX, ProposeError},
    handle::RaftHandle,
    leadership::Leadership,
    network::ForwardError,
    types::{Proposal, Types},
};
use crate::state::{Command, Outcome, encode_command};
use apolo_base::model::{LogIndex, NodeId, UnixMillis};

/// How long a proposal may take. This is enough for several elections.
pub(super) const PROPOSE_WITHIN: Duration = Duration::from_secs(5);

/// The pause between two attempts to find the leader.
pub(super) const FIND_LEADER_EVERY: Duration = Duration::from_millis(20);

/// How many commands a node forwards to the leader at once: a quarter of the streams that they share with Raft's own
/// requests.
const FORWARDS_MAX: usize = 8;

/// How many batches of key-value operations of all nodes may be in flight at once, and how many batches of jobs. So
/// other commands wait behind less than two megabytes of them. A batch that exceeds this limit is proposed again later.
const BATCHES_MAX: usize = 8;

/// The limits on what may be in flight at once. A command that finds no free place is refused.
#[derive(Clone)]
pub(super) struct ProposalPlaces {
    in_flight: Arc<Semaphore>,
    pub(super) forwards: Arc<Semaphore>,
    keys: Arc<Semaphore>,
    /// A flood of jobs does not keep a lock from being renewed.
    jobs: Arc<Semaphore>,
}

impl ProposalPlaces {
    /// The places of a kind of command that has its own.
    fn of(&self, command: &Command) -> Option<&Semaphore> {
        match command {
            Command::Jobs(_) => Some(&self.jobs),
            command => command.is_bot_data().then_some(&self.keys),
        }
    }
}

impl Default for ProposalPlaces {
    fn default() -> Self {
        let places = |max| Arc::new(Semaphore::new(max));
        Self {
            in_flight: places(IN_FLIGHT_MAX),
            forwards: places(FORWARDS_MAX),
            keys: places(BATCHES_MAX),
            jobs: places(BATCHES_MAX),
        }
    }
}

impl RaftHandle {
    /// Proposes a command, directly or through the leader, and returns its outcome. By then the command is durable, and
    /// its effect is visible in [`states`](Self::states). Dropping the future does not cancel the command.
    ///
    /// # Errors
    ///
    /// [`ProposeError`].
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        let began = Instant::now();
        let proposed = self.propose_somewhere(command).await;
        metrics::histogram!("apolo_raft_propose_seconds").record(began.elapsed());
        if proposed.is_err() {
            metrics::counter!("apolo_raft_propose_failures_total").increment(1);
        }
        proposed
    }

    async fn propose_somewhere(&self, command: Command) -> Result<Outcome, ProposeError> {
        let deadline = Instant::now() + PROPOSE_WITHIN;
        loop {
            // 1. Propose it here, if this node leads.
            let leadership = self.leadership_from_now();
            let refused = match self.propose_here(command.clone(), None).await {
                Ok((_, outcome)) => return Ok(outcome),
                Err(ProposeError::NotLeader { leader }) => leader,
                Err(error) => return Err(error),
            };
            if !self.network.has_peers() {
                return Err(ProposeError::NotLeader { leader: refused });
            }
            // 2. Otherwise, let the leader propose it.
            if let Some(leader) = refused
                && let Some(outcome) = self.forward(leader, &command, deadline, leadership).await?
            {
                return Ok(outcome);
            }
            // 3. Try again until the deadline, because an election may be in progress.
            if Instant::now() >= deadline {
                return Err(ProposeError::NotLeader { leader: None });
            }
            sleep(FIND_LEADER_EVERY).await;
        }
    }

    /// Proposes a command only while this node leads `term`. Use this for decisions that are based on what was seen in
    /// that term.
    ///
    /// # Errors
    ///
    /// [`ProposeError`].
    pub async fn propose_in(&self, term: u64, command: Command) -> Result<Outcome, ProposeError> {
        self.propose_here(command, Some(term)).await.map(|(_, outcome)| outcome)
    }

    /// Proposes a command if this node leads, and if `term` is its term where one is given.
    pub(super) async fn propose_here(
        &self,
        command: Command,
        term: Option<u64>,
    ) -> Result<(LogIndex, Outcome), ProposeError> {
        if self.elections.is_cut_off() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let (command, term) = self.timed(command, term)?;
        let place = self.places.of(&command).map(|places| places.try_acquire());
        let _place = place.transpose().map_err(|_| ProposeError::Overloaded)?;
        let bytes = encode_command(&command).len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLong { bytes });
        }
        let _slot = self.places.in_flight.try_acquire().map_err(|_| ProposeError::Overloaded)?;
        let written = async {
            match term {
                None => match self.raft.client_write(Proposal(command)).await {
                    Ok(response) => Ok((LogIndex(response.log_id.index), response.data)),
                    Err(RaftError::APIError(error)) => Err(refused(&error)),
                    Err(RaftError::Fatal(fatal)) => Err(ProposeError::Stopped(fatal.to_string())),
                },
                Some(term) => self.write_in(term, command).await,
            }
        };
        match timeout(PROPOSE_WITHIN, written).await {
            Ok(done) => done,
            Err(_elapsed) => Err(ProposeError::Unknown { why: "it took too long" }),
        }
    }

    /// Adds the leader's time to the command, if the command carries a time. A time set by another node is replaced. A
    /// command with logical time may only be written in the term in which that time was measured.
    fn timed(
        &self,
        command: Command,
        term: Option<u64>,
    ) -> Result<(Command, Option<u64>), ProposeError> {
        let command = command.dated(UnixMillis::now());
        if !command.is_bot_data() {
            return Ok((command, term));
        }
        let leader = match *self.leadership.borrow() {
            Leadership::Leading { .. } => None,
            Leadership::Following { leader } => leader,
        };
        match self.logical_now() {
            Some((leads, now_ms)) if term.is_none_or(|term| term == leads) => {
                Ok((command.timed(now_ms), Some(leads)))
            }
            _ => Err(ProposeError::NotLeader { leader }),
        }
    }

    /// If this node leads: its term, and the logical time in milliseconds that the next key-value batch gets.
    #[must_use]
    pub fn logical_now(&self) -> Option<(u64, u64)> {
        let Leadership::Leading { term } = *self.leadership.borrow() else { return None };
        let known = || self.states.borrow().kv().now_ms();
        Some((term, self.leader_clock.now_ms(term, Instant::now(), known)))
    }

    async fn write_in(
        &self,
        term: u64,
        command: Command,
    ) -> Result<(LogIndex, Outcome), ProposeError> {
        let (responder, applied) = ProgressResponder::complete_only();
        let leader = CommittedLeaderId::new(term);
        let write = self.raft.write(Proposal(command)).responder(responder).with_leader(leader);
        write.await.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))?;
        match applied.await {
            Ok(Ok(response)) => Ok((LogIndex(response.log_id.index), response.data)),
            Ok(Err(error)) => Err(refused(&error)),
            Err(_) => Err(ProposeError::Unknown { why: "raft dropped it" }),
        }
    }

    /// Sends a command to the leader, and waits until this node has applied it. Returns `None` if `leader` does not
    /// lead or can't be reached; then nothing was proposed.
    pub(super) async fn forward(
        &self,
        leader: NodeId,
        command: &Command,
        deadline: Instant,
        mut leadership: watch::Receiver<Leadership>,
    ) -> Result<Option<Outcome>, ProposeError> {
        let Ok(Ok(_slot)) = timeout_at(deadline, self.places.forwards.acquire()).await else {
            return Err(ProposeError::Overloaded);
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let answer = tokio::select! {
            biased;
            answer = self.network().forward(leader, command, left) => answer,
            () = self.superseded(leader, &mut leadership) => Err(ForwardError::Unknown),
        };
        match answer {
            Ok((index, outcome)) => {
                let mut states = self.states();
                let seen = states.wait_for(|state| state.applied() >= index);
                match timeout_at(deadline, seen).await {
                    Ok(Ok(_)) => Ok(Some(outcome)),
                    _ => Err(ProposeError::Unknown {
                        why: "it is committed, but this node is behind",
                    }),
                }
            }
            Err(ForwardError::NotLeader | ForwardError::Unreachable) => Ok(None),
            Err(ForwardError::Overloaded) => Err(ProposeError::Overloaded),
            Err(ForwardError::Unknown) => {
                Err(ProposeError::Unknown { why: "the leader did not answer" })
            }
        }
    }

    /// Waits until a node other than `leader` leads. The caller can then stop waiting for an answer from `leader`.
    ///
    /// `leadership` must date from before `leader` was named, so that no change is missed. A leader that hands over its
    /// leadership may still answer for a moment, so this waits a little longer than the change itself.
    pub(super) async fn superseded(
        &self,
        leader: NodeId,
        leadership: &mut watch::Receiver<Leadership>,
    ) {
        let yields_within = self.elections.silence / 2;
        loop {
            if leadership.changed().await.is_err() {
                // The node is stopping. The callers have their own deadlines.
                pending::<()>().await;
            }
            if is_another(&leadership.borrow_and_update(), leader) {
                sleep(yields_within).await;
                if is_another(&leadership.borrow_and_update(), leader) {
                    return;
                }
            }
        }
    }

    /// A view of the leadership that reports only changes from now on.
    pub(super) fn leadership_from_now(&self) -> watch::Receiver<Leadership> {
        let mut leadership = self.leadership();
        leadership.mark_unchanged();
        leadership
    }
}

fn refused(error: &ClientWriteError<Types>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => {
            ProposeError::NotLeader { leader: forward.leader_id }
        }
        ClientWriteError::LogEntryDiscarded(_) => {
            ProposeError::Unknown { why: "another leader took over" }
        }
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::Unknown { why: "raft treated it as a membership change" }
        }
    }
}

fn is_another(now: &Leadership, leader: NodeId) -> bool {
    match now {
        Leadership::Leading { .. } => true,
        Leadership::Following { leader: known } => known.is_some_and(|known| known != leader),
    }
}
