//! Commits a shard's sessions through Raft.

use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::time::sleep;

use super::deliver::SessionLog;
use apolo_base::log::warn;
use apolo_base::model::{Epoch, Sequence, Session, SessionNumber, ShardId};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::resharding::{CallChanges, ReshardCommand};
use apolo_consensus::state::{
    Command, Outcome,
    claims::{BacklogNote, ClaimCommand},
};

/// The wait between two attempts while the cluster has no leader. Events wait too, but heartbeats do not.
const RETRY: Duration = Duration::from_millis(100);

/// Commits the sessions of one shard under one epoch.
#[derive(Debug)]
pub(super) struct RaftSessionLog {
    pub(super) raft: RaftHandle,
    pub(super) shard: ShardId,
    pub(super) epoch: Epoch,
}

impl RaftSessionLog {
    /// Proposes a command until its result is known. Returns `false` if the shard has a new owner. If the command is
    /// stale, `done` says whether an earlier attempt has taken effect.
    async fn commit(&self, command: Command, done: impl Fn(&Self) -> bool) -> bool {
        loop {
            match self.raft.propose(command.clone()).await {
                Ok(
                    Outcome::Applied | Outcome::User(_) | Outcome::Restored(_) | Outcome::Jobs(_),
                ) => return true,
                // An earlier attempt may have been applied although its answer was lost.
                Ok(Outcome::Stale) => return done(self),
                Ok(Outcome::Refused(_)) => return false,
                Err(error) if error.is_retryable() => {
                    warn!(shard = self.shard.0, %error, "a change of the session is not committed yet; trying again");
                    sleep(RETRY).await;
                }
                Err(_) => return false,
            }
        }
    }

    /// The committed session, or `None` if another epoch owns the shard.
    fn current(&self) -> Option<Option<Session>> {
        let states = self.raft.states();
        let state = states.borrow();
        let shard = state.shard(self.shard)?;
        (shard.epoch() == Some(self.epoch)).then(|| shard.session().cloned())
    }
}

impl SessionLog for RaftSessionLog {
    fn start_session(&self, session: Session) -> BoxFuture<'_, bool> {
        let begun = session.clone();
        let command = Command::StartSession { shard: self.shard, epoch: self.epoch, session };
        // Compares the whole session, not only its number. A shard that was fenced and started again under the same
        // epoch may have committed another session with this number, and a sequence of one session means nothing in the
        // other.
        self.commit(command, move |log| log.current().flatten().as_ref() == Some(&begun)).boxed()
    }

    fn lose_session(&self, session: SessionNumber) -> BoxFuture<'_, bool> {
        let command = Command::LoseSession { shard: self.shard, epoch: self.epoch, session };
        let gone =
            move |current: Option<Session>| current.is_none_or(|current| current.number != session);
        self.commit(command, move |log| log.current().is_some_and(gone)).boxed()
    }

    fn note_calls(&self, changes: CallChanges) -> BoxFuture<'_, bool> {
        let command = ReshardCommand::NoteCalls(self.shard, self.epoch, changes);
        self.commit(Command::Resharding(command), |_| false).boxed()
    }

    fn skip_events(&self, session: SessionNumber, events: Vec<Sequence>) -> BoxFuture<'_, ()> {
        let command = ReshardCommand::Skip(self.shard, self.epoch, session, events);
        self.commit(Command::Resharding(command), |_| false).map(drop).boxed()
    }

    fn note_backlog(&self, note: Option<BacklogNote>) -> BoxFuture<'_, ()> {
        let notes = ClaimCommand::NoteBacklogs(vec![(self.shard, self.epoch, note)]);
        self.commit(Command::Claims(notes), |_| false).map(drop).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{ApplicationId, BootEpoch, ClusterId, NodeId, SessionId, ShardTotal};
    use apolo_consensus::placement;
    use apolo_consensus::state::ClusterConfig;

    const ME: NodeId = NodeId(1);

    /// The session log of a cluster with one node and one shard.
    async fn log() -> RaftSessionLog {
        let raft = RaftHandle::sole_voter_in_memory(ME).await;
        let name = "one".to_owned();
        let boot = BootEpoch(1);
        let total = ShardTotal::ONE;
        let cluster_config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
        for command in [
            Command::Form { cluster: ClusterId::mint() },
            Command::StartNode { node: ME, name, boot },
            Command::FixClusterConfig(cluster_config),
        ] {
            assert_eq!(raft.propose(command).await, Ok(Outcome::Applied));
        }
        let moves = placement::assign(&raft.states().borrow());
        raft.propose(Command::Assign(moves)).await.unwrap();
        let epoch = raft.states().borrow().shards()[&ShardId(0)].epoch().unwrap();
        RaftSessionLog { raft, shard: ShardId(0), epoch }
    }

    fn session(id: &str) -> Session {
        let id = SessionId(id.to_owned());
        Session { number: SessionNumber(1), id, resume_url: String::new() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_that_was_committed_twice_counts_as_committed() {
        let log = log().await;

        assert!(log.start_session(session("a")).await);
        assert!(log.start_session(session("a")).await);
    }

    #[tokio::test(start_paused = true)]
    async fn another_session_of_the_same_number_is_not_taken_for_this_one() {
        let log = log().await;
        assert!(log.start_session(session("a")).await);

        assert!(!log.start_session(session("b")).await);
    }
}
