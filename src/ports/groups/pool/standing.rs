//! The status of the groups, for `apolo status` and for metrics.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::Pool;
use crate::groups::group::Group;

/// The status of a group.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct GroupStanding {
    pub(crate) required: bool,
    pub(crate) consumers: usize,
    pub(crate) waiting: usize,
    pub(crate) unacknowledged: usize,
    /// How long the oldest of these events has been unacknowledged.
    pub(crate) oldest: Option<Duration>,
    /// How long a consumer has acknowledged nothing although it has events.
    pub(crate) stalled: Option<Duration>,
    /// How long a required group has had no consumer.
    pub(crate) absent: Option<Duration>,
    /// The number of events that the group's consumers have missed.
    pub(crate) missed: u64,
}

impl Pool {
    /// The status of each group.
    pub(crate) fn standing(&self, now: Instant) -> BTreeMap<Group, GroupStanding> {
        let mut all: BTreeMap<Group, GroupStanding> = BTreeMap::new();
        for group in &self.required {
            all.entry(group.clone()).or_default().required = true;
        }
        for (group, members) in &self.groups {
            let standing = all.entry(group.clone()).or_default();
            standing.consumers = members.consumers.len();
            standing.waiting = members.waiting.len();
            standing.missed = members.missed;
        }
        for (group, since) in &self.absent {
            all.entry(group.clone()).or_default().absent = Some(now.duration_since(*since));
        }
        for consumer in self.consumers.values() {
            let standing = all.entry(consumer.group.clone()).or_default();
            standing.waiting += consumer.backlog.unsent();
            standing.unacknowledged += consumer.backlog.sent();
            let age = consumer.backlog.oldest_sent().map(|sent| now.duration_since(sent));
            standing.oldest = standing.oldest.max(age);
            let quiet = consumer.acknowledged.map(|at| now.duration_since(at));
            standing.stalled = standing.stalled.max(age.map(|age| age.min(quiet.unwrap_or(age))));
        }
        all
    }
}
