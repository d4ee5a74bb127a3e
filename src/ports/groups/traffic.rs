//! Metrics of the groups.

use std::collections::BTreeMap;

use metrics::{counter, gauge};
use tokio::time::Instant;

use super::pool::{GroupStanding, Pool};

/// The label for all optional groups. It contains brackets, so no group can have this name.
const OTHERS: &str = "(others)";

/// A consumer has connected or disconnected.
pub(crate) fn connected(change: f64) {
    gauge!("apolo_consumers").increment(change);
}

/// Events were not sent, because a consumer was too slow.
pub(super) fn missed(events: u64) {
    counter!("apolo_consumer_events_missed_total").increment(events);
}

/// Updates the gauges of the groups. Required groups have their own labels. All others share one, because consumers
/// choose their names.
pub(super) fn show(pool: &Pool) {
    let mut shown = BTreeMap::from([(OTHERS.to_owned(), GroupStanding::default())]);
    for (group, standing) in pool.standing(Instant::now()) {
        let name = if standing.required { group.to_string() } else { OTHERS.to_owned() };
        let sum: &mut GroupStanding = shown.entry(name).or_default();
        sum.consumers += standing.consumers;
        sum.waiting += standing.waiting;
        sum.unacknowledged += standing.unacknowledged;
        sum.oldest = sum.oldest.max(standing.oldest);
    }
    for (name, standing) in shown {
        let label = [("group", name)];
        let oldest = standing.oldest.unwrap_or_default();
        gauge!("apolo_consumer_group_consumers", &label).set(standing.consumers as f64);
        gauge!("apolo_consumer_events_waiting", &label).set(standing.waiting as f64);
        gauge!("apolo_consumer_events_unacknowledged", &label).set(standing.unacknowledged as f64);
        gauge!("apolo_consumer_oldest_unacknowledged_seconds", &label).set(oldest.as_secs_f64());
    }
}
