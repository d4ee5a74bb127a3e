//! Tests of when the intents change.

use super::{
    situation::{History, QUIET, SetFate, higher_total},
    *,
};
use apolo_base::model::{ShardTotal, UnixMillis};
use apolo_consensus::state::{GatewayLimits, IdentifyLimits};

const GUILDS: u64 = 1;
const MESSAGES: u64 = 1 << 9;
const CONTENT: u64 = 1 << 15;

/// A node with the only process.
struct Rig {
    learner: IntentLearner,
    situation: Situation,
    now: Instant,
}

impl Rig {
    fn new(history: History, live: u64) -> Self {
        let situation = Situation { live, history, is_first: true, ..Situation::default() };
        Self { learner: IntentLearner::new(&situation), situation, now: Instant::now() }
    }

    fn identify(&mut self, intents: u64) -> Option<IntentStep> {
        self.situation.wanted = Some(intents);
        self.situation.own = [intents].into();
        self.after(0)
    }

    /// Takes the step that is due after this many seconds.
    fn after(&mut self, seconds: u64) -> Option<IntentStep> {
        self.now += Duration::from_secs(seconds);
        let step = self.learner.decide(&self.situation, self.now)?;
        let Situation { live, is_halted, set, fate, .. } = &mut self.situation;
        match step {
            IntentStep::Replace(intents) => *live = intents,
            IntentStep::Narrow(removed) => *live &= !removed,
            IntentStep::Unhalt => *is_halted = false,
            _ => {
                set.0 = set.0.wrapping_add(1);
                *fate = SetFate::Connecting;
            }
        }
        self.learner.took(step, Some(*set), self.now);
        Some(step)
    }

    fn verdict(&self) -> IntentVerdict {
        self.learner.verdict(&self.situation, self.now)
    }
}

#[test]
fn one_node_of_a_new_cluster_sets_the_intents_and_all_wait_for_that() {
    for is_first in [true, false] {
        let mut rig = Rig::new(History::NoIdentify, GUILDS | MESSAGES);
        rig.situation.is_first = is_first;

        assert_eq!(rig.identify(GUILDS), is_first.then_some(IntentStep::Replace(GUILDS | QUIET)));
        assert!(!rig.learner.may_start());
        rig.situation.live = GUILDS | QUIET;

        assert_eq!((rig.after(0), rig.learner.may_start()), (None, true));
    }
}

#[test]
fn the_intents_stay_while_the_first_identify_is_on_its_way() {
    let mut rig = Rig::new(History::NoIdentify, GUILDS | QUIET);
    rig.identify(GUILDS);
    rig.situation.history = History::NoSession;

    assert_eq!(rig.identify(GUILDS | MESSAGES), None);
    rig.situation.history = History::Sessions;

    assert_eq!((rig.after(0), rig.after(0)), (Some(IntentStep::Add(MESSAGES)), None));
}

#[test]
fn a_process_waits_for_discords_answer_and_longer_only_while_an_old_one_serves() {
    for (is_served, seconds) in [(false, 0), (true, 25)] {
        let mut rig = Rig::new(History::Sessions, GUILDS);
        rig.situation.is_served = is_served;
        rig.identify(GUILDS | CONTENT);
        assert_eq!(rig.verdict().promised & CONTENT, 0);

        rig.situation.fate = SetFate::Accepted(GUILDS | CONTENT);
        assert_eq!(rig.verdict().promised & CONTENT == 0, is_served);
        rig.after(seconds);

        assert_eq!(rig.verdict().promised & CONTENT, CONTENT);
    }
}

#[test]
fn attempts_that_keep_failing_become_rare() {
    for (fate, each_day) in [(SetFate::Refused, 90..=105), (SetFate::Aborted, 10..=15)] {
        let mut rig = Rig::new(History::Sessions, GUILDS);
        rig.identify(GUILDS | CONTENT);

        let attempts = (0..86_400 / 5).filter_map(|_| {
            rig.situation.fate = fate;
            rig.after(5)
        });

        let attempts = attempts.count();
        assert!(each_day.contains(&attempts), "{fate:?}: {attempts}");
    }
}

#[test]
fn a_refusal_does_not_delay_a_version_without_that_intent() {
    let mut rig = Rig::new(History::Sessions, GUILDS);
    rig.identify(GUILDS | MESSAGES | CONTENT);
    rig.situation.fate = SetFate::Refused;

    assert_eq!((rig.after(0), rig.verdict().refused), (None, CONTENT));
    assert_eq!(rig.identify(GUILDS | MESSAGES), Some(IntentStep::Add(MESSAGES)));
}

#[test]
fn a_halt_for_an_intent_of_the_bot_is_lifted_after_a_pause() {
    let mut rig = Rig::new(History::NoSession, GUILDS | CONTENT | QUIET);
    rig.situation.is_halted = true;

    assert_eq!((rig.identify(GUILDS | CONTENT), rig.verdict().refused), (None, CONTENT));
    assert_eq!((rig.after(14), rig.after(1)), (None, Some(IntentStep::Unhalt)));
}

#[test]
fn the_mobile_status_costs_new_sessions_once_an_hour_at_most() {
    let mut rig = Rig::new(History::Sessions, GUILDS);
    rig.situation.app = Some("Discord iOS".to_owned());
    assert_eq!((rig.identify(GUILDS), rig.after(0)), (Some(IntentStep::Renew), None));

    rig.situation.app = None;
    rig.situation.fate = SetFate::Live;

    assert_eq!((rig.after(3_599), rig.after(1)), (None, Some(IntentStep::Renew)));
    assert_eq!(rig.after(3_600), None);
}

#[test]
fn a_withdrawn_intent_that_the_bot_has_dropped_costs_no_other_session() {
    let mut rig = Rig::new(History::Sessions, GUILDS | MESSAGES | CONTENT);
    assert_eq!(rig.identify(GUILDS), None);

    rig.situation.is_halted = true;

    let steps = [Some(IntentStep::Narrow(CONTENT)), Some(IntentStep::Unhalt), None];
    assert_eq!([0; 3].map(|seconds| rig.after(seconds)), steps);
}

#[test]
fn a_privileged_intent_is_removed_a_day_after_its_last_use_and_only_beside_the_bot() {
    let mut rig = Rig::new(History::Sessions, GUILDS | MESSAGES | CONTENT);
    assert_eq!((rig.identify(GUILDS), rig.after(86_399)), (None, None));
    assert_eq!((rig.identify(GUILDS | CONTENT), rig.identify(GUILDS)), (None, None));
    assert_eq!(rig.after(86_399), None);
    rig.situation.wanted = None;
    assert_eq!(rig.after(1), None);

    assert_eq!(rig.identify(GUILDS), Some(IntentStep::Remove(CONTENT)));

    rig.situation.fate = SetFate::Aborted;
    assert_eq!((rig.after(86_399), rig.after(1)), (None, Some(IntentStep::Remove(CONTENT))));
}

#[test]
fn an_unused_intent_is_removed_at_once_if_discord_refuses_a_resharding_with_it() {
    let mut rig = Rig::new(History::Sessions, GUILDS | CONTENT);
    assert_eq!(rig.identify(GUILDS | MESSAGES), Some(IntentStep::Add(MESSAGES)));

    rig.situation.fate = SetFate::Refused;

    assert_eq!((rig.after(0), rig.after(15)), (None, Some(IntentStep::Remove(CONTENT))));
}

#[test]
fn only_a_new_cluster_changes_for_the_quiet_intents_alone() {
    for (history, step) in [
        (History::NoIdentify, Some(IntentStep::Replace(GUILDS | QUIET))),
        (History::Sessions, None),
    ] {
        let mut rig = Rig::new(history, GUILDS);

        assert_eq!((rig.identify(GUILDS), rig.after(86_400)), (step, None));
        assert!(rig.learner.may_start());
    }
}

#[test]
fn a_new_cluster_has_at_least_the_shards_of_its_bot_if_discord_allows_that() {
    for (recommended, bot, expected) in
        [(1, 4, Some(4)), (4, 4, None), (6, 4, None), (16, 20, Some(32)), (1, 901, None)]
    {
        let [recommended, bot] = [recommended, bot].map(|total| ShardTotal::new(total).unwrap());
        let limits = IdentifyLimits {
            max_concurrency: 16,
            total: 1_000,
            remaining: 1_000,
            resets_at: UnixMillis(0),
        };
        let gateway = GatewayLimits { url: String::new(), recommended, limits };

        let total = higher_total(recommended, bot, &gateway, 100);

        assert_eq!(total.map(ShardTotal::get), expected, "{recommended} and {bot}");
    }
}
