//! Linearizable reads from the local state.

use openraft::{
    errors::{LinearizableReadError, RaftError},
    raft::ReadPolicy,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::base::model::{LogIndex, NodeId};

use super::{
    Leadership, ProposeError, RaftHandle, network::READ_INDEX_WITHIN, propose::FIND_LEADER_EVERY,
};

impl RaftHandle {
    /// Waits until this node's [`states`](Self::states) contain everything that was committed before this call. For
    /// that, the leader confirms with a quorum that it still leads, and names its read index. This node then waits
    /// until it has applied that entry. Nothing is written to the log.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NotLeader`] if no leader has answered before the deadline, or if this node has not caught up by
    /// then.
    pub async fn catch_up(&self, deadline: Instant) -> Result<(), ProposeError> {
        loop {
            let mut leadership = self.leadership_from_now();
            let leader = match self.read_index_here().await {
                Ok(index) => return self.applied(index, deadline).await,
                Err(leader) => leader.filter(|leader| *leader != self.id()),
            };
            if let Some(leader) = leader {
                let index = tokio::select! {
                    biased;
                    index = self.network().ask_read_index(self.id(), leader) => index,
                    () = self.superseded(leader, &mut leadership) => None,
                };
                if let Some(index) = index {
                    return self.applied(index, deadline).await;
                }
            }
            if Instant::now() >= deadline {
                return Err(ProposeError::NotLeader { leader });
            }
            sleep(FIND_LEADER_EVERY).await;
        }
    }

    /// The read index, if this node leads. Otherwise the error contains the leader, if it is known.
    pub(super) async fn read_index_here(&self) -> Result<LogIndex, Option<NodeId>> {
        if let Leadership::Following { leader: Some(leader) } = *self.leadership().borrow() {
            return Err(Some(leader));
        }
        let read = self.raft().get_read_linearizer(ReadPolicy::ReadIndex);
        match timeout(READ_INDEX_WITHIN, read).await {
            Ok(Ok(linearizer)) => Ok(LogIndex(linearizer.read_log_id().index())),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                Err(to.leader_id)
            }
            _ => Err(None),
        }
    }

    async fn applied(&self, index: LogIndex, deadline: Instant) -> Result<(), ProposeError> {
        let mut states = self.states();
        let seen = states.wait_for(|state| state.applied() >= index);
        match timeout_at(deadline, seen).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ProposeError::NotLeader { leader: None }),
        }
    }
}
