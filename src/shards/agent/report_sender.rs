//! Sends the shards' reports to the leader.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::timeout,
};

use apolo_base::model::{BootEpoch, NodeId};
use apolo_consensus::lease::{self, LeaseAnswer, LeaseRenewal, Timing};
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::state::ShardReport;
use apolo_consensus::transport::{Protocol, Transport};

/// Operators filter by this target.
const TARGET: &str = "apolo::agent::lease_renewer";

/// The most reports in one message. Each has up to 48 bytes, so a message stays below a tenth of a frame.
pub(super) const REPORTS_MAX: usize = 2_048;

/// Passes reports to the leader's loop in this process.
pub type LocalReports = mpsc::Sender<Vec<ShardReport>>;

/// Sends the reports until they are committed.
pub(super) struct ReportSender {
    pub(super) boot: BootEpoch,
    pub(super) transport: Option<Transport>,
    /// Reports of progress that is not committed yet.
    pub(super) reports: watch::Receiver<Arc<Vec<ShardReport>>>,
    pub(super) local: LocalReports,
    /// Signalled when there are new reports.
    pub(super) published: Arc<Notify>,
}

impl ReportSender {
    /// Never returns.
    pub(super) async fn run(&self, raft: &RaftHandle, timing: &Timing) {
        let mut leadership = raft.leadership();
        loop {
            let seen = *leadership.borrow_and_update();
            let has_reports = !self.reports.borrow().is_empty();
            let sent = async {
                if !has_reports {
                    return self.published.notified().await;
                }
                if let Some(sending) = self.send(seen, timing.ttl) {
                    sending.await;
                }
                // The agent publishes its reports again sooner than this, until they are committed.
                let _ = timeout(timing.renew_within, self.published.notified()).await;
            };
            tokio::select! {
                () = sent => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    /// Sends the reports once. Unless this node leads, the result ends with the leader and its answer.
    pub(super) fn send(
        &self,
        leadership: Leadership,
        within: Duration,
    ) -> Option<BoxFuture<'static, (NodeId, Option<LeaseAnswer>)>> {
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
        let asked = async move {
            let asked = transport.request(leader, Protocol::Lease, &request, within);
            let answer = match asked.await {
                Ok(bytes) => lease::decode::<LeaseAnswer>(&bytes).ok(),
                Err(error) => {
                    tracing::debug!(target: TARGET, %leader, %error, "the lease was not renewed");
                    // The connection may be broken, and a new one may work.
                    transport.refresh(leader);
                    None
                }
            };
            (leader, answer)
        };
        Some(asked.boxed())
    }
}
