//! Waits for the disk where openraft need not: it may confirm `initialize`, and a snapshot that it skips,
//! before the entries that they stand for are durable.

use openraft::{errors::Fatal, raft::SnapshotResponse};
use tokio::sync::watch;

use super::{
    handle::RaftHandle,
    machine::SnapshotState,
    types::{Snapshot, SnapshotMeta, Types, Vote},
};

/// Counts the appends that were given to the store, and those that it has made durable. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct Appends(watch::Sender<AppendCounts>);

#[derive(Clone, Copy, Debug, Default)]
struct AppendCounts {
    submitted: u64,
    durable: u64,
}

impl Appends {
    pub(super) fn note_submitted(&self) {
        self.0.send_modify(|counts| counts.submitted += 1);
    }

    pub(super) fn note_durable(&self) {
        self.0.send_modify(|counts| counts.durable += 1);
    }
}

impl RaftHandle {
    /// Waits until all entries that were appended so far are durable.
    pub(super) async fn until_durable(&self) -> Result<(), Fatal<Types>> {
        let mut counts = self.appends.0.subscribe();
        let submitted = counts.borrow().submitted;
        tokio::select! {
            _ = counts.wait_for(|counts| counts.durable >= submitted) => Ok(()),
            _ = self.fatal() => Err(Fatal::Stopped),
        }
    }

    /// Installs a leader's snapshot. The leader counts this node as a replica of everything in it, so the answer waits
    /// until that is durable.
    pub(super) async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: SnapshotState,
    ) -> Result<SnapshotResponse<Types>, Fatal<Types>> {
        let last = meta.last_log_id.map(|last| last.index);
        let snapshot = Snapshot { meta, snapshot };
        let answer = self.raft.install_full_snapshot(vote, snapshot).await?;
        if answer.vote == vote {
            // A skipped snapshot is covered by appended entries, or by a snapshot that is still being installed.
            let applied = self.raft.wait(None).applied_index_at_least(last, "snapshot").await;
            applied.map_err(|_| Fatal::Stopped)?;
            self.until_durable().await?;
        }
        Ok(answer)
    }
}
