//! Decides which shards to survey. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use apolo_base::model::ShardId;
use apolo_consensus::state::State;

/// How long the shard's own session must have followed its guilds before a survey starts. Discord's answer to the
/// survey may lack the latest changes, which the shard's own session has then seen. Another node's guild copy also
/// arrives within this time.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// How many surveys a node runs at the same time, but never more than there are identify buckets. A shard that loses
/// its session then has to wait for only a few of them.
const AT_ONCE_MAX: usize = 4;

/// The wait after a failed survey, which has cost an identify. It is short, because the bot lacks the guilds meanwhile,
/// and doubles with each further failure.
const RETRY_MIN: Duration = Duration::from_secs(30);

/// The longest wait. It limits a shard to four identifies a day.
const RETRY_MAX: Duration = Duration::from_secs(6 * 60 * 60);

/// The identify limits from the cluster's state.
#[derive(Clone, Copy, Debug)]
pub(super) struct SurveyBudget {
    /// Identifies left today.
    pub(super) remaining: u32,
    /// Identifies allowed in a day.
    pub(super) total: u32,
    /// Identifies that are kept for shards that lose their sessions.
    pub(super) reserve: u32,
    pub(super) buckets: u32,
    /// Whether some shard has no session, and so needs the next identify.
    pub(super) is_starting: bool,
    /// Whether identifies are halted, or the token has not been accepted yet.
    pub(super) is_halted: bool,
}

/// The stage of a shard's survey.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    /// No survey is running.
    Idle,
    /// It waits for an identify permit.
    Waits,
    Identified,
}

/// What the decision needs to know about a shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardObservation {
    /// Since when it has been connected with an incomplete guild copy.
    pub(super) lacking_since: Option<Instant>,
    /// Whether other nodes are still being asked for its guilds.
    pub(super) is_fetching: bool,
    /// Whether a process of the bot waits for them.
    pub(super) is_awaited: bool,
    pub(super) not_before: Option<Instant>,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    Begin(ShardId),
    /// Withdraw a survey that is still waiting for its permit. It has cost nothing.
    Withdraw(ShardId),
}

impl SurveyBudget {
    pub(super) fn of(state: &State) -> Self {
        let ledger = state.ledger();
        let limits = ledger.limits();
        Self {
            remaining: limits.map_or(0, |limits| limits.remaining),
            total: limits.map_or(0, |limits| limits.total),
            reserve: ledger.reserve(),
            buckets: limits.map_or(1, |limits| limits.max_concurrency),
            is_starting: state.shards().values().any(|shard| shard.session().is_none()),
            is_halted: ledger.halted().is_some() || !ledger.is_proven(),
        }
    }

    /// Whether there are enough identifies for a survey. The leader can't distinguish a survey from a shard that has
    /// lost its session, so surveys leave half of the day's identifies to the others. One that the bot waits for leaves
    /// only the reserve: without apolo, the bot would have identified too.
    const fn allows(&self, seen: &ShardObservation) -> bool {
        let kept = if seen.is_awaited { self.reserve } else { self.total / 2 };
        !self.is_starting && !self.is_halted && self.remaining > kept
    }
}

/// Decides which surveys to start or withdraw at `now`.
pub(super) fn decide(
    now: Instant,
    budget: &SurveyBudget,
    shards: &BTreeMap<ShardId, ShardObservation>,
) -> Vec<Step> {
    let of_stage = |stage| shards.iter().filter(move |(_, seen)| seen.stage == stage);
    let withdrawn = of_stage(Stage::Waits).filter(|(_, seen)| !budget.allows(seen));
    let running = shards.len() - of_stage(Stage::Idle).count();
    let most = AT_ONCE_MAX.min(budget.buckets.max(1) as usize);
    let is_due = |seen: &ShardObservation| {
        let lacks = seen.lacking_since.is_some_and(|since| now >= since + SETTLED_AFTER);
        lacks && !seen.is_fetching && seen.not_before.is_none_or(|at| now >= at)
    };
    let due = of_stage(Stage::Idle).filter(|(_, seen)| is_due(seen) && budget.allows(seen));
    let begun = due.take(most.saturating_sub(running)).map(|(shard, _)| Step::Begin(*shard));
    withdrawn.map(|(shard, _)| Step::Withdraw(*shard)).chain(begun).collect()
}

/// How long a shard waits after another failed survey. `failures` is the number of earlier failures in a row.
pub(super) fn waits_after(failures: u32) -> Duration {
    RETRY_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(RETRY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALM: SurveyBudget = SurveyBudget {
        remaining: 501,
        total: 1_000,
        reserve: 100,
        buckets: 16,
        is_starting: false,
        is_halted: false,
    };

    fn lacking(since: Instant, count: u32) -> BTreeMap<ShardId, ShardObservation> {
        let lacking_since = Some(since);
        let stage = Stage::Idle;
        let seen = ShardObservation {
            lacking_since,
            is_fetching: false,
            is_awaited: false,
            not_before: None,
            stage,
        };
        (0..count).map(|shard| (ShardId(shard), seen)).collect()
    }

    fn begun(steps: &[Step]) -> Vec<u32> {
        let shard = |step: &Step| match step {
            Step::Begin(shard) => Some(shard.0),
            Step::Withdraw(_) => None,
        };
        steps.iter().filter_map(shard).collect()
    }

    #[test]
    fn a_shard_is_surveyed_once_its_copy_has_lacked_guilds_for_a_while() {
        let now = Instant::now();
        let mut shards = lacking(now, 2);
        shards.get_mut(&ShardId(0)).unwrap().lacking_since = None;

        assert_eq!(decide(now, &CALM, &shards), []);
        shards.get_mut(&ShardId(1)).unwrap().is_fetching = true;
        assert_eq!(decide(now + SETTLED_AFTER, &CALM, &shards), [], "it may cost no identify");
        shards.get_mut(&ShardId(1)).unwrap().is_fetching = false;
        let later = now + SETTLED_AFTER;
        assert_eq!(decide(later, &CALM, &shards), [Step::Begin(ShardId(1))]);
        shards.get_mut(&ShardId(1)).unwrap().stage = Stage::Identified;
        assert_eq!(decide(later, &CALM, &shards), [], "one survey is enough");
    }

    #[test]
    fn few_surveys_go_on_at_once_and_no_more_than_there_are_buckets() {
        let now = Instant::now();
        let mut shards = lacking(now, 9);
        let later = now + SETTLED_AFTER;

        assert_eq!(begun(&decide(later, &CALM, &shards)), [0, 1, 2, 3]);
        assert_eq!(begun(&decide(later, &SurveyBudget { buckets: 1, ..CALM }, &shards)), [0]);
        shards.get_mut(&ShardId(5)).unwrap().stage = Stage::Waits;
        assert_eq!(begun(&decide(later, &CALM, &shards)), [0, 1, 2]);
    }

    #[test]
    fn identifies_that_others_may_need_are_left_alone() {
        let now = Instant::now();
        let mut shards = lacking(now, 3);
        shards.get_mut(&ShardId(0)).unwrap().stage = Stage::Waits;
        shards.get_mut(&ShardId(1)).unwrap().stage = Stage::Identified;
        let later = now + SETTLED_AFTER;

        for budget in [
            SurveyBudget { remaining: 500, ..CALM },
            SurveyBudget { remaining: 0, total: 0, ..CALM },
            SurveyBudget { is_starting: true, ..CALM },
            SurveyBudget { is_halted: true, ..CALM },
        ] {
            let steps = decide(later, &budget, &shards);
            assert_eq!(steps, [Step::Withdraw(ShardId(0))], "{budget:?}");
        }
    }

    #[test]
    fn a_survey_that_the_bot_waits_for_leaves_only_the_reserve() {
        let now = Instant::now();
        let mut shards = lacking(now, 2);
        shards.get_mut(&ShardId(1)).unwrap().is_awaited = true;

        let steps = [400, 100].map(|remaining| {
            decide(now + SETTLED_AFTER, &SurveyBudget { remaining, ..CALM }, &shards)
        });

        assert_eq!(steps, [vec![Step::Begin(ShardId(1))], vec![]]);
    }

    #[test]
    fn a_survey_that_failed_is_repeated_after_a_wait_that_grows() {
        let now = Instant::now();
        let mut shards = lacking(now, 1);
        let retry = now + waits_after(0);
        shards.get_mut(&ShardId(0)).unwrap().not_before = Some(retry);

        assert_eq!(decide(retry - Duration::from_secs(1), &CALM, &shards), []);
        assert_eq!(decide(retry, &CALM, &shards), [Step::Begin(ShardId(0))]);
        assert!(waits_after(1) > waits_after(0));
        assert_eq!(waits_after(u32::MAX), RETRY_MAX);
    }
}
