//! Keeps the node's lease valid. A follower renews it with the leader, and a leader relies on the heartbeats that its
//! quorum has confirmed.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, pending};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use apolo_base::hooks::{PausePoint, pause};
use apolo_base::model::{Format, LogIndex, NodeId};
use apolo_consensus::lease::{LeaseAnswer, LeaseRefusal, Moment, OwnLease, Translation};
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::state::State;

/// Operators filter by this target.
const TARGET: &str = "apolo::agent::lease_renewer";

/// How often a leader checks its quorum: half a heartbeat, so that it notices a confirmed heartbeat soon.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Least time between two early renewals. A shard hardly gets any further within this time, and all reports share one
/// log entry.
const EARLY_EVERY: Duration = Duration::from_millis(10);

/// A grant that takes effect once the node has applied the log up to `index`, as the leader had.
struct PendingGrant {
    term: u64,
    sent: Moment,
    index: LogIndex,
}

/// Ends with the leader that was asked, and its answer if a readable one came in time.
type Renewal = BoxFuture<'static, (NodeId, Option<LeaseAnswer>)>;

/// Renews the lease with the leader, until the format lets the voters grant it.
///
/// `send` sends the node's reports, which the leader takes as a renewal. `early` asks for one before it is due.
pub(crate) async fn renew_with_leader(
    raft: &RaftHandle,
    lease: &OwnLease,
    early: &Notify,
    send: impl Fn(Leadership) -> Option<Renewal>,
) {
    let (mut states, mut changes) = (raft.states(), raft.cluster_states());
    let mut translation = Translation::new(lease.clock());
    let mut renewing: Option<Renewal> = None;
    let mut granted: Option<PendingGrant> = None;
    let (mut due, mut sent) = (Instant::now(), Moment::NEVER);
    loop {
        changes.mark_unchanged();
        let state = Arc::clone(&states.borrow_and_update());
        if state.format() >= Format::VOTER_LEASES {
            return;
        }
        pause(PausePoint::RenewerAfterState).await;
        // 1. Extend the lease: as a follower by a grant, as the leader by the quorum.
        // Only with all that the leader had applied does this node know which shards it no longer owns.
        if let Some(grant) = granted.take_if(|grant| state.applied() >= grant.index) {
            lease.grant(grant.term, grant.sent);
        }
        let leadership = *raft.leadership().borrow();
        if let Leadership::Leading { term } = leadership {
            count_on_quorum(raft, lease, term, &state, &mut translation);
        }
        // 2. Send a renewal if one is due.
        let now = Instant::now();
        if now >= due && renewing.is_none() {
            due = now + lease.timing().renew_every;
            sent = lease.clock().now();
            renewing = send(leadership);
        }
        let wake = (now + LOOK_EVERY).min(due.max(now + EARLY_EVERY));
        // 3. Wait for the answer, or for the next renewal.
        tokio::select! {
            () = sleep_until(wake) => {}
            Ok(()) = changes.changed() => {}
            Ok(()) = states.changed(), if granted.is_some() => {}
            () = early.notified() => due = due.min(Instant::now()),
            (leader, answer) = answer_to(&mut renewing) => {
                renewing = None;
                if is_disowned(answer) {
                    // An earlier grant is void too: the leader made it before it gave the shards to other nodes.
                    granted = None;
                    if lease.revoke() {
                        tracing::warn!(target: TARGET, %leader, "the lease has ended: the leader has declared this node lost");
                    }
                } else if let Some(LeaseAnswer::Granted { term, index }) = answer {
                    granted = Some(PendingGrant { term, sent, index });
                } else if let Some(LeaseAnswer::Refused(why)) = answer {
                    tracing::debug!(target: TARGET, %leader, ?why, "the lease was not renewed");
                }
            }
        }
    }
}

/// Extends the lease of a leader, which needs no grant while a quorum follows it. The leader must have applied the
/// entry that says that it leads.
fn count_on_quorum(
    raft: &RaftHandle,
    lease: &OwnLease,
    term: u64,
    state: &State,
    translation: &mut Translation,
) {
    let begun = state.lead().is_some_and(|lead| (lead.node, lead.term) == (raft.id(), term));
    let quorum = raft.quorum();
    let at = quorum.at.and_then(|at| translation.moment(at));
    if !begun || quorum.term != term {
        return;
    }
    if quorum.alone {
        lease.lead_alone(term);
    } else if let Some(at) = at {
        lease.lead_no_longer_alone();
        lease.lead(term, at);
    }
}

/// Whether the leader says that this node has lost its shards.
///
/// A leader only says so while a quorum follows it, and after the lease has expired by its own clock. If this node
/// still considers its lease valid, its clock must have stopped, as happens when a hypervisor pauses a virtual machine.
const fn is_disowned(answer: Option<LeaseAnswer>) -> bool {
    matches!(answer, Some(LeaseAnswer::Refused(LeaseRefusal::Lost | LeaseRefusal::NotStarted)))
}

/// Waits for the answer to the current renewal. Never returns if there is none.
async fn answer_to(renewing: &mut Option<Renewal>) -> (NodeId, Option<LeaseAnswer>) {
    match renewing {
        Some(renewing) => renewing.await,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_is_not_sure_takes_no_lease_away() {
        let refused = |why| is_disowned(Some(LeaseAnswer::Refused(why)));

        assert!(refused(LeaseRefusal::Lost) && refused(LeaseRefusal::NotStarted));
        assert!(!refused(LeaseRefusal::NotSure));
        assert!(!is_disowned(Some(LeaseAnswer::NotLeader { leader: None })));
        assert!(!is_disowned(None), "silence ends it by the clock alone");
    }
}
