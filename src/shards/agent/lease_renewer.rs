//! Keeps the node's lease valid, and sends the shards' reports to the leader.
//!
//! The voters grant the lease (`promises`). In older formats, a follower renews it with the leader, and a leader relies on
//! the heartbeats that its quorum has confirmed. The reports travel in the renewals of those formats.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _, pending};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::base::hooks::{PausePoint, pause};
use crate::base::log::{debug, warn};
use crate::base::model::{BootEpoch, Format, LogIndex, NodeId};
use crate::consensus::lease::{
    self, LeaseAnswer, LeaseRefusal, LeaseRenewal, Moment, OwnLease, Translation,
};
use crate::consensus::promises::Voter;
use crate::consensus::raft::{Leadership, RaftHandle};
use crate::consensus::state::{ShardReport, State};
use crate::consensus::transport::{Protocol, Transport};

/// How often a leader checks its quorum: half a heartbeat, so that it notices a confirmed heartbeat soon.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Least time between two early renewals. A shard hardly gets any further within this time, and all reports share one
/// log entry.
const EARLY_EVERY: Duration = Duration::from_millis(10);

/// The most reports in one renewal. Each has up to 48 bytes, so a renewal stays below a tenth of a frame.
pub(super) const REPORTS_MAX: usize = 2_048;

/// Passes reports to the leader's loop in this process.
pub type LocalReports = mpsc::Sender<Vec<ShardReport>>;

/// Renews this node's lease, and sends the shards' reports to the leader.
pub(super) struct LeaseRenewer {
    pub(super) me: NodeId,
    pub(super) boot: BootEpoch,
    pub(super) raft: RaftHandle,
    pub(super) lease: OwnLease,
    pub(super) voter: Voter,
    pub(super) transport: Option<Transport>,
    /// Reports of progress that is not committed yet.
    pub(super) reports: watch::Receiver<Arc<Vec<ShardReport>>>,
    pub(super) local: LocalReports,
    /// Asks for an early renewal, so that reports arrive sooner.
    pub(super) renew_early: Arc<Notify>,
}

/// A grant that takes effect once the node has applied the log up to `index`, as the leader had.
struct PendingGrant {
    term: u64,
    sent: Moment,
    index: LogIndex,
}

/// How a renewal has ended.
struct RenewalOutcome {
    leader: NodeId,
    sent: Moment,
    /// `None` if no readable answer came in time.
    answer: Option<LeaseAnswer>,
}

type RenewalFuture = BoxFuture<'static, RenewalOutcome>;

impl LeaseRenewer {
    /// Runs until `stop`.
    pub(super) async fn run(self, stop: CancellationToken) {
        let renewing = async {
            self.renew_with_leader().await;
            tokio::join!(self.voter.renew(), self.report());
        };
        stop.run_until_cancelled(renewing).await;
    }

    /// Sends the reports, while the voters grant the lease.
    async fn report(&self) {
        let (timing, mut leadership) = (self.lease.timing(), self.raft.leadership());
        loop {
            let seen = *leadership.borrow_and_update();
            let has_reports = !self.reports.borrow().is_empty();
            let sent = async {
                if !has_reports {
                    return self.renew_early.notified().await;
                }
                if let Some(sending) = self.renew(seen, timing.ttl) {
                    sending.await;
                }
                // The agent publishes its reports again sooner than this, until they are committed.
                let _ = timeout(timing.renew_within, self.renew_early.notified()).await;
            };
            tokio::select! {
                () = sent => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    /// Renews the lease with the leader, until the format lets the voters grant it.
    async fn renew_with_leader(&self) {
        let (mut states, mut changes) = (self.raft.states(), self.raft.cluster_states());
        let mut translation = Translation::new(self.lease.clock());
        let mut renewing: Option<RenewalFuture> = None;
        let mut granted: Option<PendingGrant> = None;
        let mut due = Instant::now();
        loop {
            changes.mark_unchanged();
            let state = Arc::clone(&states.borrow_and_update());
            if state.format() >= Format::VOTER_LEASES {
                return;
            }
            pause(PausePoint::RenewerAfterState).await;
            // 1. Extend the lease: as a follower by a grant, as the leader by the quorum.
            self.take_effect(&mut granted, &state);
            let leadership = *self.raft.leadership().borrow();
            if let Leadership::Leading { term } = leadership {
                self.count_on_quorum(term, &state, &mut translation);
            }
            // 2. Send a renewal if one is due.
            let now = Instant::now();
            if now >= due && renewing.is_none() {
                due = now + self.lease.timing().renew_every;
                renewing = self.renew(leadership, self.lease.timing().renew_within);
            }
            let wake = (now + LOOK_EVERY).min(due.max(now + EARLY_EVERY));
            // 3. Wait for the answer, or for the next renewal.
            tokio::select! {
                () = sleep_until(wake) => {}
                Ok(()) = changes.changed() => {}
                Ok(()) = states.changed(), if granted.is_some() => {}
                () = self.renew_early.notified() => due = due.min(Instant::now()),
                answered = answer_to(&mut renewing) => {
                    renewing = None;
                    if is_disowned(answered.answer) {
                        // An earlier grant is void too: the leader made it before it gave the shards to other nodes.
                        granted = None;
                        if self.lease.revoke() {
                            warn!(
                                leader = %answered.leader,
                                "the lease has ended: the leader has declared this node lost"
                            );
                        }
                    } else {
                        granted = self.answered(answered).or(granted);
                    }
                }
            }
        }
    }

    /// Puts a grant into effect once this node has applied all that the leader had. Only then does it know which shards
    /// it no longer owns.
    fn take_effect(&self, pending: &mut Option<PendingGrant>, state: &State) {
        if let Some(PendingGrant { term, sent, .. }) =
            pending.take_if(|grant| state.applied() >= grant.index)
        {
            self.lease.grant(term, sent);
        }
    }

    /// Extends the lease of a leader, which needs no grant while a quorum follows it. The leader must have applied the
    /// entry that says that it leads.
    fn count_on_quorum(&self, term: u64, state: &State, translation: &mut Translation) {
        let begun = state.lead().is_some_and(|lead| (lead.node, lead.term) == (self.me, term));
        let quorum = self.raft.quorum();
        let at = quorum.at.and_then(|at| translation.moment(at));
        if !begun || quorum.term != term {
            return;
        }
        if quorum.alone {
            self.lease.lead_alone(term);
        } else if let Some(at) = at {
            self.lease.lead_no_longer_alone();
            self.lease.lead(term, at);
        }
    }

    /// Sends a lease renewal with the reports to the leader, or only the reports if this node leads.
    fn renew(&self, leadership: Leadership, within: Duration) -> Option<RenewalFuture> {
        let reports = Arc::clone(&self.reports.borrow());
        let leader = match leadership {
            Leadership::Following { leader } => leader?,
            Leadership::Leading { .. } => {
                if !reports.is_empty() {
                    // If the loop is busy, this can be skipped: the next reports contain these.
                    let _ = self.local.try_send(reports.as_ref().clone());
                }
                return None;
            }
        };
        let transport = self.transport.clone()?;
        let reports = reports.iter().take(REPORTS_MAX).copied().collect();
        let request = lease::encode(&LeaseRenewal { boot: self.boot, reports });
        let sent = self.lease.clock().now();
        let asked = async move {
            let asked = transport.request(leader, Protocol::Lease, &request, within);
            let answer = match asked.await {
                Ok(bytes) => lease::decode::<LeaseAnswer>(&bytes).ok(),
                Err(error) => {
                    debug!(%leader, %error, "the lease was not renewed");
                    // The connection may be broken, and a new one may work.
                    transport.refresh(leader);
                    None
                }
            };
            RenewalOutcome { leader, sent, answer }
        };
        Some(asked.boxed())
    }

    fn answered(
        &self,
        RenewalOutcome { leader, sent, answer }: RenewalOutcome,
    ) -> Option<PendingGrant> {
        match answer? {
            LeaseAnswer::Granted { term, index } => Some(PendingGrant { term, sent, index }),
            LeaseAnswer::NotLeader { .. } => None,
            LeaseAnswer::Refused(why) => {
                debug!(%leader, ?why, "the lease was not renewed");
                None
            }
        }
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
async fn answer_to(renewing: &mut Option<RenewalFuture>) -> RenewalOutcome {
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
