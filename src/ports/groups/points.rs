//! Asks the shards how far their events have been delivered. Bots on the per-node port need this, because
//! they must see guilds in the state of one moment.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
};

use tokio::sync::{Notify, watch};

use apolo_base::model::{ShardId, Unpoisoned as _};
use apolo_shards::bot::DeliveryPoint;

/// The latest answer of each shard, and the way to ask for new ones.
#[derive(Debug)]
pub(crate) struct Points {
    asked: watch::Sender<u64>,
    told: Mutex<BTreeMap<ShardId, DeliveryPoint>>,
    changed: Notify,
}

impl Default for Points {
    fn default() -> Self {
        let (told, changed) = (Mutex::default(), Notify::new());
        Self { asked: watch::Sender::new(0), told, changed }
    }
}

impl Points {
    pub(crate) fn asked(&self) -> watch::Receiver<u64> {
        self.asked.subscribe()
    }

    pub(crate) fn take(&self, point: DeliveryPoint) {
        self.told().insert(point.shard, point);
        self.changed.notify_waiters();
    }

    /// Asks the shards, and waits until all of `shards` have answered. All other shards answer too, but they are not
    /// returned.
    pub(super) async fn of(&self, shards: &[ShardId]) -> BTreeMap<ShardId, DeliveryPoint> {
        self.told().clear();
        self.asked.send_modify(|times| *times += 1);
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let told = self.so_far(shards);
            if shards.iter().all(|shard| told.contains_key(shard)) {
                return told;
            }
            changed.await;
        }
    }

    /// The answers of these shards so far.
    pub(super) fn so_far(&self, shards: &[ShardId]) -> BTreeMap<ShardId, DeliveryPoint> {
        let told = self.told();
        shards.iter().filter_map(|shard| Some((*shard, told.get(shard)?.clone()))).collect()
    }

    fn told(&self) -> MutexGuard<'_, BTreeMap<ShardId, DeliveryPoint>> {
        self.told.lock().unpoisoned()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use futures_util::future::join;

    use super::*;
    use apolo_base::model::{Epoch, Sequence, SessionNumber};
    use apolo_discord::guilds::GuildCopy;

    #[tokio::test]
    async fn a_shard_that_was_not_asked_for_is_not_returned() {
        let points = Points::default();
        let mut asked = points.asked();
        let answer = async {
            asked.changed().await.expect("it is asked");
            for shard in [ShardId(1), ShardId(2)] {
                points.take(DeliveryPoint {
                    shard,
                    epoch: Epoch::default(),
                    session: SessionNumber(1),
                    taken: Sequence(7),
                    queued: HashMap::new(),
                    guilds: GuildCopy::none().reader(),
                });
            }
        };

        let (told, ()) = join(points.of(&[ShardId(2)]), answer).await;

        assert_eq!(told.into_keys().collect::<Vec<_>>(), [ShardId(2)]);
    }
}
