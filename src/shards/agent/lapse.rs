//! Pauses a running shard while its node has no lease.
//!
//! The shard's handlers end, but its socket still sends heartbeats and fills its queue. With the next lease, a shard whose
//! epoch is unchanged continues without a RESUME. Any other shard drops its socket without a close frame, which keeps the
//! session for its new owner.
//!
//! A fence never reopens, so each lease gets a new [`ShardContext`]. The connection and the deliverer follow the latest.

use std::sync::Arc;

use metrics::counter;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use super::ownership::fence_of_owner;
use crate::backlog::Backlogs;
use crate::bot::ShardContext;
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::log::info;
use apolo_consensus::lease::{Fence, OwnLease};
use apolo_consensus::state::State;

/// Takes a shard from one lease of its node to the next.
pub(super) struct Lapses {
    pub(super) lease: OwnLease,
    /// The states by which leases take effect.
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) contexts: watch::Sender<Arc<ShardContext>>,
    pub(super) backlogs: Option<Backlogs>,
}

impl Lapses {
    /// Returns when the shard has to end without a lease, because it is stopped or has a new owner.
    pub(super) async fn follow(self) {
        loop {
            let old = Arc::clone(&self.contexts.borrow());
            // The deliverer may see the fence closed just before a renewal arrives that still counts.
            old.lapsed.run_until_cancelled(old.fence.fallen()).await;
            old.lapsed.cancel();
            old.cancelled.cancel();
            self.set_paused(&old, true);
            let shard = old.shard.0;
            let began = Instant::now();
            counter!("apolo_shard_pauses_total").increment(1);
            info!(shard, "the shard's events wait until this node has a lease again");

            let Some(fence) =
                old.stopping.run_until_cancelled(self.next_fence(&old)).await.flatten()
            else {
                return;
            };

            info!(shard, paused_ms = began.elapsed().as_millis(), "the shard goes on");
            self.set_paused(&old, false);
            let cancelled = CancellationToken::new();
            let lapsed = CancellationToken::new();
            self.contexts.send_replace(Arc::new(ShardContext {
                fence,
                cancelled,
                lapsed,
                ..(*old).clone()
            }));
        }
    }

    /// Waits for a lease. `None` if the shard is no longer this node's under it.
    ///
    /// The epoch is enough to check. A handoff and a resharding change it, and before that they wait for the shard itself.
    async fn next_fence(&self, old: &ShardContext) -> Option<Fence> {
        let mut begun = self.lease.begun();
        loop {
            let unchecked = self.lease.fence();
            if !unchecked.is_down() {
                if is_planted(PlantedFault::UncheckedReturn) {
                    return Some(unchecked);
                }
                let latest = || Arc::clone(&self.states.borrow());
                let fence = fence_of_owner(&self.lease, latest, old.shard, old.epoch);
                // If this lease has ended too, the check says nothing.
                if !unchecked.is_down() {
                    return fence;
                }
            }
            begun.changed().await.ok()?;
        }
    }

    fn set_paused(&self, context: &ShardContext, is_paused: bool) {
        context.commands.set_lacks_lease(is_paused);
        if let Some(backlogs) = &self.backlogs {
            backlogs.set_paused(context.shard, is_paused);
        }
    }
}
