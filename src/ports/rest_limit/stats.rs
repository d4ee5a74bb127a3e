//! What this node's requests have met, for the API, the metrics and the log.

use std::{collections::BTreeMap, time::Duration};

use http::StatusCode;
use metrics::{Counter, counter, histogram};
use tokio::time::Instant;

use super::limiter::{InvalidAnswers, RefusalReason};
use crate::api::{RestRouteRow, RestStatusCount};
use apolo_base::log::warn;

/// The most routes with a label of their own. Discord has a few hundred, of which a bot uses some dozens.
const ROUTES_MAX: usize = 200;

/// The label of all further routes.
const OTHER_ROUTES: &str = "other";

/// How often each reason for refusals is logged at most.
const LOG_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct RestStats {
    routes: BTreeMap<String, RouteStats>,
    /// When each reason for a refusal was last logged.
    logged: BTreeMap<RefusalReason, Instant>,
}

#[derive(Debug, Default)]
struct RouteStats {
    /// Without its statuses and its recent counts.
    row: RestRouteRow,
    statuses: BTreeMap<StatusCode, (u64, Counter)>,
    invalid: Recent,
    refused: Recent,
}

/// A count over the same ten minutes as that of the ban.
#[derive(Debug, Default)]
struct Recent(Option<InvalidAnswers>);

impl Recent {
    fn count(&mut self, now: Instant) {
        let counts = self.0.get_or_insert_with(|| InvalidAnswers::new(0, now));
        counts.forget_old(now);
        counts.count(now);
    }

    fn total(&mut self, now: Instant) -> u64 {
        self.0.as_mut().map_or(0, |counts| {
            counts.forget_old(now);
            counts.total()
        })
    }
}

impl RestStats {
    pub(super) fn waited(&mut self, label: &str, wait: Duration) {
        histogram!("apolo_rest_wait_seconds").record(wait);
        let row = &mut self.route(label).row;
        let wait_us = wait.as_micros() as u64;
        row.permits += 1;
        row.wait_us_sum += wait_us;
        row.wait_us_max = row.wait_us_max.max(wait_us);
    }

    pub(super) fn answered(
        &mut self,
        label: &str,
        status: StatusCode,
        is_invalid: bool,
        now: Instant,
    ) {
        let RouteStats { row, statuses, invalid, .. } = self.route(label);
        let (count, metric) = statuses.entry(status).or_insert_with(|| {
            let labels = [("route", row.route.clone()), ("status", status.as_str().to_owned())];
            (0, counter!("apolo_rest_requests_total", &labels))
        });
        *count += 1;
        metric.increment(1);
        if is_invalid {
            invalid.count(now);
            counter!("apolo_rest_invalid_total", "route" => row.route.clone()).increment(1);
        }
    }

    pub(super) fn refused(&mut self, label: &str, reason: RefusalReason, now: Instant) {
        let route = self.route(label);
        route.row.refused += 1;
        route.refused.count(now);
        counter!("apolo_rest_refused_total", "reason" => reason.as_str()).increment(1);
        if self.logged.get(&reason).is_none_or(|at| now - *at >= LOG_EVERY) {
            self.logged.insert(reason, now);
            let route = label;
            let reason = reason.as_str();
            warn!(
                route,
                reason, "REST requests are refused instead of sent; `apolo rest` counts them"
            );
        }
    }

    pub(super) fn rows(&mut self, now: Instant) -> Vec<RestRouteRow> {
        let rows = self.routes.values_mut().map(|route| {
            let statuses = route.statuses.iter();
            let statuses = statuses.map(|(status, (count, _))| RestStatusCount {
                status: status.as_u16(),
                count: *count,
            });
            RestRouteRow {
                statuses: statuses.collect(),
                recently_invalid: route.invalid.total(now),
                recently_refused: route.refused.total(now),
                ..route.row.clone()
            }
        });
        rows.collect()
    }

    fn route(&mut self, label: &str) -> &mut RouteStats {
        let has_room = self.routes.len() < ROUTES_MAX || self.routes.contains_key(label);
        let label = if has_room { label } else { OTHER_ROUTES };
        if !self.routes.contains_key(label) {
            let row = RestRouteRow { route: label.to_owned(), ..RestRouteRow::default() };
            self.routes.insert(label.to_owned(), RouteStats { row, ..RouteStats::default() });
        }
        self.routes.get_mut(label).expect("it was just added")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_routes_is_bounded_and_no_request_is_left_out() {
        let mut stats = RestStats::default();
        let now = Instant::now();

        (0..1_000).for_each(|nth| stats.answered(&nth.to_string(), StatusCode::OK, false, now));

        let rows = stats.rows(now);
        assert_eq!(rows.len(), ROUTES_MAX + 1);
        assert_eq!(rows.iter().map(RestRouteRow::requests).sum::<u64>(), 1_000);
    }
}
