//! The last check before a shard starts or goes on: the node has a lease, and owns the shard under that lease.

use std::sync::Arc;

use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{Epoch, ShardId};
use apolo_consensus::lease::{Fence, OwnLease};
use apolo_consensus::state::{Shard, State};

/// The fence for a shard that is to start under `epoch`, or `None` if it must not start.
///
/// A node that returns after a partition learns of its loss and gets a new lease at nearly the same moment. Any state
/// from before that lease still shows the shards as its own. So the lease is checked first, and `latest` is read after
/// that. It must read the state by which leases take effect, and not a view that is published later.
pub(super) fn fence_of_owner(
    lease: &OwnLease,
    latest: impl FnOnce() -> Arc<State>,
    shard: ShardId,
    epoch: Epoch,
) -> Option<Fence> {
    let fence = lease.fence();
    if fence.is_down() {
        return None;
    }
    let is_owner = latest().shard(shard).and_then(Shard::epoch) == Some(epoch);
    (is_owner || is_planted(PlantedFault::StaleOwnership)).then_some(fence)
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::{super::decide::tests::state, *};
    use apolo_base::model::LogIndex;
    use apolo_consensus::lease::{Clock, Timing};

    const SHARD: ShardId = ShardId(0);

    fn lease() -> OwnLease {
        OwnLease::new(Clock::Simulated(Instant::now()), Timing::LAN)
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_starts_only_under_its_latest_epoch() {
        let lease = lease();
        let (state, epoch) = state();
        lease.grant(lease.clock().now());
        let starts = |epoch| fence_of_owner(&lease, || Arc::new(state.clone()), SHARD, epoch);

        assert!(!starts(epoch).unwrap().is_down());
        assert!(starts(Epoch { index: LogIndex(2), ..epoch }).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_does_not_cover_a_state_that_was_read_before_it_began() {
        for had_lease in [false, true] {
            let lease = lease();
            let (state, epoch) = state();
            if had_lease {
                lease.grant(lease.clock().now());
            }
            let overtaken = || {
                lease.revoke();
                lease.grant(lease.clock().now());
                Arc::new(state)
            };

            let fence = fence_of_owner(&lease, overtaken, SHARD, epoch);

            assert!(fence.is_none_or(|fence| fence.is_down()));
        }
    }
}
