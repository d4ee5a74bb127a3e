//! Leaves the group `bot` to the cluster's gateway, which keeps its events elsewhere (`backlog`).
//!
//! The group has one kind of process at a time, so that no event reaches two.

use tokio::time::Instant;

use super::Pool;
use crate::groups::Group;

/// The group that the pool does not serve.
#[derive(Debug)]
pub(super) struct Ceded {
    group: Group,
    /// Whether a consumer has tried to join it since the last look.
    is_asked_back: bool,
}

impl Pool {
    /// Stops serving a group, unless it has a consumer. `take_over` is called before its waiting events count as handled.
    pub(crate) fn cede(&mut self, group: Group, take_over: impl FnOnce()) -> bool {
        if self.present(&group).is_some() {
            return false;
        }
        take_over();
        let waiting = self
            .groups
            .remove(&group)
            .into_iter()
            .flat_map(|members| members.waiting.into_values());
        waiting.for_each(|handed| handed.offer.record_acknowledgement(&group, None));
        self.absent.remove(&group);
        self.ceded = Some(Ceded { group, is_asked_back: false });
        true
    }

    /// Serves the ceded group again.
    pub(crate) fn take_back(&mut self, now: Instant) {
        let required = self.ceded.take().filter(|ceded| self.required.contains(&ceded.group));
        self.absent.extend(required.map(|ceded| (ceded.group, now)));
    }

    /// Whether a consumer has tried to join the ceded group since the last call.
    pub(crate) fn is_asked_back(&mut self) -> bool {
        self.ceded.as_mut().is_some_and(|ceded| std::mem::take(&mut ceded.is_asked_back))
    }

    /// Records that a consumer wants to join a group. Returns whether it is ceded.
    pub(crate) fn ask_back(&mut self, group: &Group) -> bool {
        let ceded = self.ceded.as_mut().filter(|ceded| ceded.group == *group);
        ceded.map(|ceded| ceded.is_asked_back = true).is_some()
    }

    pub(super) fn is_ceded(&self, group: &Group) -> bool {
        self.ceded.as_ref().is_some_and(|ceded| ceded.group == *group)
    }
}
