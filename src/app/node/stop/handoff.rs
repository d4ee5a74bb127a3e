//! Hands a node's shards off to the others before it stops.

use std::time::Duration;

use tokio::time::timeout;

use apolo_base::log::{info, warn};
use apolo_base::model::{BootEpoch, NodeId};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, State};

/// How long the handoff may take. Handlers may run for 8 s, and then there is a commit.
const WITHIN: Duration = Duration::from_millis(9_000);

/// How often to propose the stop. The leader may be lost in the meantime, and the next one is soon known.
const ATTEMPTS_MAX: usize = 3;

/// Hands this node's shards off, if another node accepts them, and returns when it owns none. The next owners resume
/// any shards that remain after [`WITHIN`].
pub(in crate::app::node) async fn hand_off(raft: &RaftHandle, me: NodeId, boot: BootEpoch) {
    let mut states = raft.states();
    // Even if no node takes them, others that are stopping must learn that this one still needs the quorum.
    let is_alone = states.borrow().nodes().len() < 2 || !raft.reaches_quorum();
    if is_alone && !others_take_shards(&states.borrow(), me) {
        return;
    }
    for attempt in 1.. {
        match raft.propose_at_the_end(Command::StopNode { node: me, boot }).await {
            Ok(_) => break,
            Err(error) if error.is_retryable() && attempt < ATTEMPTS_MAX => {}
            Err(error) => {
                return warn!(%error, "could not tell the cluster that this node is stopping");
            }
        }
    }
    let shards = states.borrow().all_owned_by(me).count();
    info!(shards, "stopping: handing off shards");
    let empty = states.wait_for(|state| {
        state.all_owned_by(me).next().is_none() || !others_take_shards(state, me)
    });
    tokio::select! {
        emptied = timeout(WITHIN, empty) => if emptied.is_err() {
            warn!("some shards were not handed off in time");
        },
        () = raft.quorum_missed() => {
            warn!("too few voters are left to hand shards off; their next owner resumes their sessions");
        }
    }
}

fn others_take_shards(state: &State, me: NodeId) -> bool {
    state.nodes().iter().any(|(id, node)| *id != me && node.takes_shards())
}
