//! Forwards commands from a follower to the leader.

use std::future::pending;

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::{Leadership, ProposeError, RaftHandle, network::ForwardError};
use crate::base::model::NodeId;
use crate::consensus::state::{Command, Outcome};

impl RaftHandle {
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

fn is_another(now: &Leadership, leader: NodeId) -> bool {
    match now {
        Leadership::Leading { .. } => true,
        Leadership::Following { leader: known } => known.is_some_and(|known| known != leader),
    }
}
