//! The bot's requests to Discord's REST API, and their rate limit.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::{Diagnosis, Trouble};

/// The number of invalid answers in ten minutes at which Discord bans an IP address.
pub const INVALID_BANNED: u64 = 10_000;

/// From this many invalid answers on, the ban is near.
pub(crate) const INVALID_NEAR: u64 = 5_000;

/// The rate limit, and the requests of the nodes that have answered.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Rest"))]
pub struct RestView {
    /// The node's `--rest-limit`.
    pub setting: String,
    /// The global limit, in requests a second. `None` until it is learned.
    pub limit: Option<u32>,
    /// The same for requests without the bot's token.
    pub anonymous_limit: Option<u32>,
    /// The number of requests that wait for a permit.
    pub waiting: u64,
    /// The cluster's answers of the last ten minutes that count towards Discord's ban at 10,000.
    pub invalid: u64,
    /// The nodes that grant their own permits, because no leader does.
    pub alone: Vec<String>,
    /// The nodes whose address Discord has banned.
    pub banned: Vec<String>,
    /// The routes, first those that cause invalid answers or refusals. A status without shards has at most 32.
    pub routes: Vec<RestRouteRow>,
}

/// The requests of a route since the nodes started.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RestRoute"))]
pub struct RestRouteRow {
    /// The method and the path, without ids and tokens.
    pub route: String,
    /// The answers to forwarded requests, by status.
    pub statuses: Vec<RestStatusCount>,
    /// The number of requests that a node has answered itself, instead of sending them.
    pub refused: u64,
    /// The same, in the last ten minutes.
    pub recently_refused: u64,
    /// The answers of the last ten minutes that count towards the ban.
    pub recently_invalid: u64,
    /// The number of permits.
    pub permits: u64,
    /// The waits for these permits together, in microseconds.
    pub wait_us_sum: u64,
    /// The longest of these waits, in microseconds.
    pub wait_us_max: u64,
}

/// The number of answers with one status.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct RestStatusCount {
    /// The HTTP status.
    pub status: u16,
    /// The number of answers.
    pub count: u64,
}

impl RestView {
    /// Adds the requests of another node.
    pub fn include(&mut self, other: &Self) {
        self.waiting += other.waiting;
        self.invalid = self.invalid.max(other.invalid);
        self.alone.extend_from_slice(&other.alone);
        self.banned.extend_from_slice(&other.banned);
        self.routes.extend_from_slice(&other.routes);
        self.routes.sort_by(|one, other| one.route.cmp(&other.route));
        self.routes.dedup_by(|next, kept| {
            let is_same = next.route == kept.route;
            if is_same {
                kept.include(next);
            }
            is_same
        });
        self.sort();
    }

    pub(crate) fn sort(&mut self) {
        self.alone.sort_unstable();
        self.banned.sort_unstable();
        let weight = |route: &RestRouteRow| {
            (route.recently_invalid, route.recently_refused, route.requests())
        };
        self.routes.sort_by_key(|row| Reverse(weight(row)));
    }

    /// Whether the bot's requests fail because of the ban, or are about to.
    pub(crate) fn is_degraded(&self) -> bool {
        self.invalid >= INVALID_NEAR || !self.banned.is_empty()
    }

    /// The warnings for the operator.
    pub fn notes(&self) -> Vec<String> {
        self.warnings().into_iter().map(|warning| warning.text).collect()
    }

    pub(super) fn warnings(&self) -> Vec<Trouble> {
        let most = |of: fn(&RestRouteRow) -> u64| {
            let row = self.routes.iter().filter(|row| of(row) > 0).max_by_key(|row| of(row));
            row.map_or_else(String::new, |row| format!(", most of them for {}", row.route))
        };
        let banned =
            (!self.banned.is_empty()).then_some(Diagnosis::RestBanned { nodes: &self.banned });
        let near = (self.invalid >= INVALID_NEAR).then(|| Diagnosis::RestInvalid {
            count: self.invalid,
            most: most(|row| row.recently_invalid),
        });
        let refused: u64 = self.routes.iter().map(|row| row.recently_refused).sum();
        let refused = (refused > 0).then(|| {
            format!(
                "apolo has refused {refused} REST requests in ten minutes{}; see `apolo rest`",
                most(|row| row.recently_refused)
            )
        });
        let has_permits = self.routes.iter().any(|row| row.permits > 0);
        let alone = (has_permits && !self.alone.is_empty())
            .then_some(Diagnosis::RestAlone { nodes: &self.alone });
        let found = [banned, near, refused.map(Diagnosis::Note), alone];
        found.into_iter().flatten().map(Diagnosis::trouble).collect()
    }
}

impl RestRouteRow {
    /// The number of requests, forwarded or refused.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.refused + self.statuses.iter().map(|answer| answer.count).sum::<u64>()
    }

    fn include(&mut self, other: &Self) {
        for theirs in &other.statuses {
            match self.statuses.binary_search_by_key(&theirs.status, |answer| answer.status) {
                Ok(nth) => self.statuses[nth].count += theirs.count,
                Err(nth) => self.statuses.insert(nth, *theirs),
            }
        }
        self.refused += other.refused;
        self.recently_refused += other.recently_refused;
        self.recently_invalid += other.recently_invalid;
        self.permits += other.permits;
        self.wait_us_sum += other.wait_us_sum;
        self.wait_us_max = self.wait_us_max.max(other.wait_us_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::sample_rest;

    #[test]
    fn the_requests_of_nodes_add_up_and_the_clusters_count_does_not() {
        let mut view = sample_rest();
        let mut other = sample_rest();
        other.routes[1].statuses[0].status = 404;

        view.include(&other);

        let statuses = view.routes.iter().flat_map(|row| &row.statuses);
        let statuses: Vec<_> = statuses.map(|answer| (answer.status, answer.count)).collect();
        assert_eq!(statuses, [(403, 12_000), (200, 6_000), (404, 6_000)]);
        assert_eq!(view.invalid, 6_000);
    }

    #[test]
    fn the_warning_of_the_ban_names_its_route() {
        assert_eq!(RestView { invalid: INVALID_NEAR - 1, ..sample_rest() }.notes(), [""; 0]);

        let notes = sample_rest().notes();

        assert!(notes[0].contains("most of them for PUT /guilds/:id/bans/:id;"), "{notes:?}");
    }
}
