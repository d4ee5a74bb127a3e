//! Scenarios: how much the checker explores, and from which state.

use std::collections::BTreeSet;

use stateright::{Checker, HasDiscoveries, Model as _};

use super::{
    Rule, Rules,
    log::Index,
    machine::{Action, Protocol},
    properties,
    time::Timing,
};

/// The limits of an exploration.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The highest term. The first leader's is 1.
    pub(super) terms: u8,
    /// The last index of the log. The first leader's first entry has index 1.
    pub(super) entries: Index,
    /// How many messages may be in flight at the same time.
    pub(super) messages: usize,
    /// How many restarts there may be in total.
    pub(super) restarts: u8,
    /// How many handoffs there may be in total.
    pub(super) handoffs: u8,
    /// How many transfers there may be in total.
    pub(super) transfers: u8,
    /// Whether renewals take time to reach the leader.
    pub(super) slow_renewals: bool,
    /// Whether grants take time to reach the node.
    pub(super) slow_grants: bool,
    /// Whether a leader decides on a loss in one step and proposes it in another.
    pub(super) slow_losses: bool,
    /// Whether acknowledgements of a leader's heartbeats take time.
    pub(super) slow_rounds: bool,
    /// Whether time stands still, for scenarios that are not about leases.
    pub(super) still: bool,
    /// How many events each session of shard 1 has. Shard 0 has none.
    pub(super) events: u8,
    /// How many sessions Discord may drop.
    pub(super) drops: u8,
    /// Whether to check for every state that every shard is owned again once there are no more faults.
    pub(super) settle: bool,
}

impl Bounds {
    pub(super) const NONE: Self = Self {
        terms: 1,
        entries: 1,
        messages: 0,
        restarts: 0,
        handoffs: 0,
        transfers: 0,
        slow_renewals: false,
        slow_grants: false,
        slow_losses: false,
        slow_rounds: false,
        still: false,
        events: 0,
        drops: 0,
        settle: false,
    };
}

/// An exploration.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) timing: Timing,
    pub(super) bounds: Bounds,
    /// Actions that happen before the exploration begins, in a cluster that has just formed.
    pub(super) before: &'static [Action],
    /// The length of the longest path, or `None` to explore every reachable state.
    pub(super) steps: Option<usize>,
}

impl Scenario {
    /// Checks that every property holds.
    #[track_caller]
    pub(super) fn holds(&self) {
        let checker = self.explore(Rules::default(), HasDiscoveries::AnyFailures);
        for property in properties::FORBIDDING {
            if let Some(path) = checker.discovery(property) {
                panic!("{property}: violated by {:#?}", path.into_actions());
            }
        }
        let told = format!("{} states, {} deep", checker.unique_state_count(), checker.max_depth());
        assert!(checker.discovery(properties::NEXT_OWNER).is_some(), "nothing happened in {told}");
    }

    /// Checks that the property is violated without the rule, and that the rule is therefore needed.
    #[track_caller]
    pub(super) fn needs(&self, rule: Rule, property: &'static str) {
        let until = HasDiscoveries::AnyOf(BTreeSet::from([property]));
        let checker = self.explore(Rules::without(rule), until);
        let found = checker.discovery(property);
        assert!(found.is_some(), "{property}: holds without {rule:?}, so that rule is idle");
    }

    /// Checks that the property is violated.
    #[track_caller]
    pub(super) fn breaks(&self, property: &'static str) {
        let until = HasDiscoveries::AnyOf(BTreeSet::from([property]));
        let checker = self.explore(Rules::default(), until);
        assert!(checker.discovery(property).is_some(), "{property}: holds");
    }

    fn explore(&self, rules: Rules, until: HasDiscoveries) -> impl Checker<Protocol> {
        let Self { timing, bounds, before, steps } = *self;
        let checker = Protocol { timing, bounds, rules, before }.checker().finish_when(until);
        let checker = match steps {
            // The checker visits states above this depth, and a path of n steps has n + 1 states.
            Some(steps) => checker.target_max_depth(steps + 2),
            None => checker,
        };
        checker.spawn_bfs().join()
    }
}
