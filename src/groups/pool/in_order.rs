//! Consumers that read their events in order. These are the bots on the Discord-compatible endpoint.

use std::sync::Arc;

use tokio::{sync::Notify, time::Instant};

use super::{Backlog, Consumer, ConsumerId, Missed, NotJoined, Pool};
use crate::groups::{
    group::Group,
    members::{GroupMembers, WantedEvents},
};
use crate::model::ShardShare;

impl Pool {
    /// Adds a consumer that gets all events of its share of the shards. The group can have others of this kind, if
    /// their shares don't overlap.
    pub(crate) fn join_in_order(
        &mut self,
        id: ConsumerId,
        group: &Group,
        share: ShardShare,
        wake: Arc<Notify>,
        now: Instant,
    ) -> Result<(), NotJoined> {
        if let Some(members) = self.present(group)
            && (members.shares.is_empty() || members.shares.values().any(|it| it.overlaps(share)))
        {
            return Err(NotJoined::OtherProtocol);
        }
        // The deliverer limits how far a shard is ahead of its checkpoint, so no window is needed.
        let (group, window) = (group.clone(), usize::MAX);
        let backlog = Backlog::in_order();
        let (missed, name) = (Missed::default(), group.clone());
        let consumer =
            Consumer { group: name, window, backlog, wake, acknowledged: None, missed, told: None };
        self.consumers.insert(id, consumer);
        let of_all = || GroupMembers::of(WantedEvents::All);
        let members = self.groups.entry(group.clone()).or_insert_with(of_all);
        members.wanted = WantedEvents::All;
        members.consumers.insert(id);
        members.shares.insert(id, share);
        if members.is_whole() {
            self.absent.remove(&group);
        } else if self.required.contains(&group) {
            self.absent.entry(group.clone()).or_insert(now);
        }
        for handed in std::mem::take(&mut members.waiting).into_values() {
            self.hand(&group, handed);
        }
        self.shrink();
        Ok(())
    }
}
