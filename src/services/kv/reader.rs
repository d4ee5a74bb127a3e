//! Linearizable reads. All waiting reads share one request to the leader.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::KvError;
use crate::consensus::raft::RaftHandle;
use crate::consensus::state::State;

/// The most reads that may wait on one node. One request serves all of them, so this many can wait only if no leader
/// answers.
pub(super) const READS_MAX: usize = 1_024;

/// How long to search for a leader. This is enough for several elections.
const FIND_WITHIN: Duration = Duration::from_secs(5);

/// The channel for the result of a read.
pub(super) type Read = oneshot::Sender<Result<Arc<State>, KvError>>;

/// Serves reads until all senders are dropped.
pub(super) async fn run(raft: RaftHandle, mut inbox: mpsc::Receiver<Read>) {
    let mut waiting = Vec::new();
    // All of these reads began before the leader is asked, so its answer is valid for each of them.
    while inbox.recv_many(&mut waiting, READS_MAX).await > 0 {
        let caught_up = raft.catch_up(Instant::now() + FIND_WITHIN).await;
        let state = match caught_up {
            Ok(()) => Ok(Arc::clone(&raft.states().borrow())),
            Err(_) => Err(KvError::Unavailable),
        };
        for read in waiting.drain(..) {
            // The caller may have given up.
            let _ = read.send(state.clone());
        }
    }
}
