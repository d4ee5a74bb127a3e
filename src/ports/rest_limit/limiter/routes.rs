//! Which bucket a request belongs to.
//!
//! At first, all requests of a route and resource share one. That is a guess: Discord may count by another id in the
//! path, or by the fields that are changed. Two answers that can't be from one bucket split the route's buckets. A 429
//! at an empty bucket joins them again.

use std::collections::{BTreeMap, VecDeque};

use super::{bucket::BucketKey, window::BucketAnswer};
use crate::rest_limit::route::{Caller, RequestKey};

/// The most routes that are remembered. Discord has a few hundred.
const ROUTES_MAX: usize = 4_096;

/// How many answers of a route are compared with the next one. Those that overlap with it in time prove little.
const ANSWERS_KEPT: usize = 16;

/// How requests of one route differ.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Difference {
    path: bool,
    fields: bool,
}

impl Difference {
    pub(super) const NONE: Self = Self { path: false, fields: false };

    /// `None` if they are alike. Also for two routes, because Discord itself has named one bucket for both.
    pub(super) fn between(one: RequestKey, other: RequestKey) -> Option<Self> {
        let path = one.detail.path != other.detail.path;
        let fields = one.detail.fields != other.detail.fields;
        (one.route == other.route && (path || fields)).then_some(Self { path, fields })
    }

    const fn with(self, other: Self) -> Self {
        Self { path: self.path || other.path, fields: self.fields || other.fields }
    }
}

#[derive(Debug, Default)]
struct KnownRoute {
    /// The name of its bucket, or `None` if its answers name none.
    name: Option<u64>,
    /// Requests that differ in this have their own buckets.
    split: Difference,
    /// Requests that differ in this were seen to share a bucket.
    shared: Difference,
    answers: VecDeque<BucketAnswer>,
}

impl KnownRoute {
    fn bucket_of(&self, key: RequestKey) -> BucketKey {
        if self.split == Difference::NONE {
            return BucketKey::named(key, self.name.unwrap_or(key.route));
        }
        let path = if self.split.path { key.detail.path } else { 0 };
        let fields = if self.split.fields { key.detail.fields } else { 0 };
        BucketKey::named(key, !key.route ^ ((u64::from(path) << 32) | u64::from(fields)))
    }
}

#[derive(Debug, Default)]
pub(super) struct Routes(BTreeMap<(Caller, u64), KnownRoute>);

impl Routes {
    pub(super) fn bucket_of(&self, key: RequestKey) -> BucketKey {
        self.find(key).map_or_else(|| BucketKey::of_route(key), |route| route.bucket_of(key))
    }

    pub(super) fn has_no_bucket(&self, key: RequestKey) -> bool {
        self.find(key).is_some_and(|route| route.name.is_none())
    }

    /// Whether requests of this route were seen to share a bucket in spite of such a difference.
    pub(super) fn shares(&self, key: RequestKey, difference: Difference) -> bool {
        self.find(key).is_some_and(|route| route.shared.with(difference) == route.shared)
    }

    /// Learns from an answer and the `last` one of its bucket. Returns whether buckets were split or joined.
    pub(super) fn learn(&mut self, answer: &BucketAnswer, last: Option<&BucketAnswer>) -> bool {
        let route = self.open(answer.key);
        let before = route.split;
        route.name = Some(answer.headers.name);
        if answer.is_overrun() {
            // The finer split ends first. It is made again below, if recent answers still prove it.
            route.split = Difference { path: false, fields: before.path && before.fields };
        }
        let bucket = route.bucket_of(answer.key);
        let differs = |other: &BucketAnswer| Difference::between(answer.key, other.key);
        let earlier = route
            .answers
            .iter()
            .chain(last)
            .filter(|other| other.key.resource == answer.key.resource);
        let proofs = earlier
            .filter(|other| route.bucket_of(other.key) == bucket && answer.contradicts(other));
        if let Some(Difference { fields, .. }) = proofs.filter_map(differs).min() {
            route.split = route.split.with(Difference { path: !fields, fields });
            route.shared = Difference::NONE;
        } else if let Some(difference) = last.and_then(differs)
            && !answer.is_first()
        {
            route.shared = route.shared.with(difference);
        }
        if route.answers.len() >= ANSWERS_KEPT {
            route.answers.pop_front();
        }
        route.answers.push_back(*answer);
        route.split != before
    }

    /// The latest answers of a request's route, in order.
    pub(super) fn answers(&self, key: RequestKey) -> Vec<BucketAnswer> {
        self.find(key).map(|route| route.answers.clone().into()).unwrap_or_default()
    }

    pub(super) fn learn_no_bucket(&mut self, key: RequestKey) {
        self.open(key).name = None;
    }

    fn find(&self, key: RequestKey) -> Option<&KnownRoute> {
        self.0.get(&(key.caller, key.route))
    }

    fn open(&mut self, key: RequestKey) -> &mut KnownRoute {
        if self.0.len() >= ROUTES_MAX && self.find(key).is_none() {
            self.0.pop_first();
        }
        self.0.entry((key.caller, key.route)).or_default()
    }
}
