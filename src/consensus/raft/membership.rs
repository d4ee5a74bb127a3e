//! Regularly asks other nodes whether this node is still a member.
//!
//! A node that was removed while it was away does not learn of it from the log. A learner never starts an election, and
//! a voter may still believe in its old leader, so both would wait forever. Besides the leader, the other voters are
//! asked in turn, because a leader that was itself removed by a recovery doesn't know about it.

use std::time::Duration;

use tokio::time::sleep;

use super::{handle::RaftHandle, leadership::Leadership};

/// The pause between two rounds. The first round takes place before a restarted voter may vote.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// The pause after a round without an answer.
const RETRY: Duration = Duration::from_millis(100);

/// Asks until Raft has stopped.
pub(super) async fn ask_on(handle: RaftHandle) {
    tokio::select! {
        () = ask_again_and_again(&handle) => {}
        _ = handle.fatal() => {}
    }
}

async fn ask_again_and_again(handle: &RaftHandle) {
    let mut round = 0;
    loop {
        if ask(handle, round).await {
            handle.beat().tick(ASK_EVERY).await;
        } else {
            sleep(RETRY).await;
        }
        round = round.wrapping_add(1);
    }
}

/// Asks the leader and one other voter; if neither answers, asks all other members. Returns `true` if any of them has
/// answered, or if this node leads.
async fn ask(handle: &RaftHandle, round: usize) -> bool {
    let me = handle.id();
    let members = handle.members().borrow().clone();
    let leader = match *handle.leadership().borrow() {
        Leadership::Leading { .. } => return true,
        Leadership::Following { leader } => leader,
    };
    if !members.contains(me) {
        return false;
    }
    let network = handle.network();
    if let Some(leader) = leader {
        let voters: Vec<_> = members
            .voters
            .iter()
            .copied()
            .filter(|voter| *voter != me && *voter != leader)
            .collect();
        let voter = round.checked_rem(voters.len()).map(|turn| voters[turn]);
        let (led, voted) = tokio::join!(network.ask_membership(me, leader), async {
            match voter {
                Some(voter) => network.ask_membership(me, voter).await,
                None => false,
            }
        });
        if led || voted {
            return true;
        }
    }
    let mut answered = false;
    for other in members.all().filter(|other| *other != me && Some(*other) != leader) {
        answered |= network.ask_membership(me, other).await;
    }
    answered
}
