//! Checks that a shard has one owner at a time.

use std::collections::BTreeMap;

use apolo::{Epoch, ShardId};

use super::{Condition, check};
use crate::simulation::world::running_machine;

/// The highest epoch that has acted for each shard.
#[derive(Debug, Default)]
pub(crate) struct Owners(BTreeMap<ShardId, Option<Epoch>>);

impl Owners {
    /// Notes that the running machine acts for a shard. Without an epoch, it does not even run the shard.
    pub(crate) fn act(&mut self, shard: ShardId, epoch: Option<Epoch>, action: &str) {
        let highest = self.0.entry(shard).or_default();
        check(Condition::OneOwner, epoch.is_some() && epoch >= *highest, || {
            let machine = running_machine().unwrap_or_default();
            let [epoch, highest] =
                [epoch, *highest].map(|known| known.map_or(0, |epoch| epoch.index.0));
            format!(
                "shard {shard} is in epoch {highest}, and node{machine} {action} in epoch {epoch}"
            )
        });
        *highest = epoch.max(*highest);
    }
}
