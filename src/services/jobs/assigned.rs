//! A job that this node was given, and the worker that runs it.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::dispatcher::{DispatcherNotice, ServerId};
use apolo_base::model::{JobId, RunToken};
use apolo_consensus::lease::Fence;
use apolo_consensus::state::jobs::JobRecord;

/// A job that a [`JobServer`] is to run.
#[derive(Debug)]
pub struct AssignedJob {
    /// The job's id.
    pub id: JobId,
    /// This run of it.
    pub run: RunToken,
    /// The job as it was when it was assigned.
    pub job: JobRecord,
    /// Is cancelled when this run is over although it was not ended here: the node has lost its lease, or the job was
    /// removed.
    pub cancelled: CancellationToken,
    /// The lease under which this node got the job.
    #[doc(hidden)]
    pub fence: Fence,
    /// Tells the dispatcher when the run is over.
    pub(super) _running: RunGuard,
}

impl AssignedJob {
    /// Whether a handler may still begin. If the process was frozen while the job was on its way to the handler, another
    /// node may have done it since.
    #[doc(hidden)]
    pub fn may_begin(&self) -> bool {
        !self.fence.is_down()
    }

    /// A job that no node was given, for tests of what holds one.
    #[cfg(any(test, feature = "testing"))]
    #[doc(hidden)]
    pub fn sample(id: JobId, run: RunToken, job: JobRecord) -> Self {
        let running = RunGuard { run, notices: mpsc::unbounded_channel().0 };
        let cancelled = CancellationToken::new();
        let fence = Fence::default();
        Self { id, run, job, cancelled, fence, _running: running }
    }
}

/// Frees the place of a run when it is dropped.
#[derive(Debug)]
pub(super) struct RunGuard {
    pub(super) run: RunToken,
    pub(super) notices: mpsc::UnboundedSender<DispatcherNotice>,
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        let _ = self.notices.send(DispatcherNotice::Ended(self.run));
    }
}

/// Receives the jobs of a queue. Jobs that are still assigned to it when it is dropped are not cancelled.
#[derive(Debug)]
pub struct JobServer {
    id: ServerId,
    queue: Arc<str>,
    notices: mpsc::UnboundedSender<DispatcherNotice>,
    jobs: mpsc::UnboundedReceiver<AssignedJob>,
}

/// The last server's number in this process.
static LAST: AtomicU64 = AtomicU64::new(0);

impl JobServer {
    pub(super) fn new(
        notices: mpsc::UnboundedSender<DispatcherNotice>,
        queue: Arc<str>,
        slots: u32,
    ) -> Self {
        let id = ServerId(LAST.fetch_add(1, Ordering::Relaxed));
        // Bounded by the slots: the state gives the node no more jobs.
        let (sink, jobs) = mpsc::unbounded_channel();
        let _ = notices.send(DispatcherNotice::Serve { id, queue: queue.clone(), slots, sink });
        Self { id, queue, notices, jobs }
    }

    /// The queue.
    #[must_use]
    pub const fn queue(&self) -> &Arc<str> {
        &self.queue
    }

    /// Changes how many jobs it runs at once.
    pub fn set_slots(&self, slots: u32) {
        let _ = self.notices.send(DispatcherNotice::Slots { id: self.id, slots });
    }

    /// Waits for the next job. Returns `None` after the node has stopped. You may drop the future without losing a job.
    pub async fn next(&mut self) -> Option<AssignedJob> {
        self.jobs.recv().await
    }
}

impl Drop for JobServer {
    fn drop(&mut self) {
        let _ = self.notices.send(DispatcherNotice::Gone(self.id));
    }
}
