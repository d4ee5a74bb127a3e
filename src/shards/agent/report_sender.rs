//! Sends the shards' reports to the leader.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, mpsc, watch},
    time::timeout,
};

use apolo_base::log::debug;
use apolo_base::model::BootEpoch;
use apolo_consensus::lease::{self, NodeReports, Timing};
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::state::ShardReport;
use apolo_consensus::transport::{Protocol, Transport};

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
                self.send(seen, timing.ttl).await;
                // The agent publishes its reports again sooner than this, until they are committed.
                let _ = timeout(timing.renew_within, self.published.notified()).await;
            };
            tokio::select! {
                () = sent => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    /// Sends the reports once.
    async fn send(&self, leadership: Leadership, within: Duration) {
        let reports = Arc::clone(&self.reports.borrow());
        let Leadership::Following { leader } = leadership else {
            // If the loop is busy, this can be skipped: the next reports contain these.
            let _ = self.local.try_send(reports.as_ref().clone());
            return;
        };
        let (Some(leader), Some(transport)) = (leader, &self.transport) else { return };
        let reports = reports.iter().take(REPORTS_MAX).copied().collect();
        let request = lease::encode(&NodeReports { boot: self.boot, reports });
        if let Err(error) = transport.request(leader, Protocol::Lease, &request, within).await {
            debug!(%leader, %error, "the leader did not take the reports");
            // The connection may be broken, and a new one may work.
            transport.refresh(leader);
        }
    }
}
