//! Consumers that read their events in order. These are the bots on the per-node port.

use std::sync::Arc;

use tokio::{sync::Notify, time::Instant};

use super::{Backlog, Consumer, ConsumerId, Missed, NotJoined, Pool};
use crate::groups::{
    group::Group,
    members::{GroupMembers, WantedEvents},
};
use apolo_base::model::ShardShare;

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
        if self.ask_back(group) {
            return Err(NotJoined::OtherProtocol);
        }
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
        let waiting = std::mem::take(&mut members.waiting);
        self.note_absence(&group, now);
        for handed in waiting.into_values() {
            self.hand(&group, handed);
        }
        self.shrink();
        Ok(())
    }

    /// Records whether a consumer's process is connected. Returns whether this has changed.
    pub(crate) fn set_connected(
        &mut self,
        id: ConsumerId,
        is_connected: bool,
        now: Instant,
    ) -> bool {
        let Some(group) = self.consumers.get(&id).map(|it| it.group.clone()) else { return false };
        let has_changed = if is_connected { self.away.remove(&id) } else { self.away.insert(id) };
        self.note_absence(&group, now);
        has_changed
    }

    fn note_absence(&mut self, group: &Group, now: Instant) {
        let is_whole = |it: &GroupMembers| it.is_whole() && it.consumers.is_disjoint(&self.away);
        if self.groups.get(group).is_some_and(is_whole) {
            self.absent.remove(group);
        } else if self.required.contains(group) {
            self.absent.entry(group.clone()).or_insert(now);
        }
    }
}
