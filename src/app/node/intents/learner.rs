//! Decides when the cluster's intents change, and whether a process waits for that. Pure.

use std::time::Duration;

use tokio::time::Instant;

use super::situation::{History, QUIET, SetFate, Situation};
use apolo_base::config::Intents;
use apolo_base::model::ShardSet;
use apolo_ports::proxy::IntentVerdict;

const PRIVILEGED: u64 = Intents::ALL.bits() & !Intents::UNPRIVILEGED.bits();

/// How long processes wait for their intents. discord.js's `ShardingManager` gives up on a shard after 30 s.
const WAITS_FOR: Duration = Duration::from_secs(25);

/// The pause after a step that could not begin, which has cost nothing.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The first pause after an attempt that has cost identifies. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(15);

/// The longest pause after a refusal. A bot in a crash loop then costs about a tenth of the day's 1,000 identifies.
const REFUSED_PAUSE_MAX: Duration = Duration::from_mins(15);

/// The same after an aborted resharding, which has cost one identify for each shard.
const ABORTED_PAUSE_MAX: Duration = Duration::from_hours(6);

/// How often the mobile status may cost new sessions. Two versions of a bot may disagree about it.
const RENEWS_EVERY: Duration = Duration::from_hours(1);

/// How long a privileged intent stays after the bot has dropped it. Until then, a rollback needs no new sessions.
const UNUSED_FOR: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum IntentStep {
    /// Set these intents, and drop the sessions. There are none, or Discord no longer accepts their intents.
    Replace(u64),
    /// Remove these intents, which Discord has withdrawn, and keep the sessions.
    Narrow(u64),
    /// Remove these intents with a resharding, before Discord withdraws them.
    Remove(u64),
    Unhalt,
    /// Add these intents with a resharding.
    Add(u64),
    /// Reshard without a change, so that Discord gets the bot's properties.
    Renew,
}

#[derive(Debug, Default)]
pub(super) struct IntentLearner {
    may_start: bool,
    was_halted: bool,
    /// The resharding that this node has asked for, and the intents that it adds.
    asked: Option<(ShardSet, u64)>,
    /// The intents that Discord has refused, and when to ask for them again.
    refused: Option<(u64, Instant)>,
    /// Attempts in a row that have cost identifies.
    failures: u32,
    rests_until: Option<Instant>,
    missing_since: Option<Instant>,
    /// The newest set of shards, and the app that it has identified as.
    shown: (ShardSet, Option<String>),
    renewed: Option<Instant>,
    /// The privileged intents that no process asks for, and when to remove them.
    unused: (u64, Option<Instant>),
    was_refused: bool,
}

impl IntentLearner {
    /// A refusal from before the node's start does not count, because the owner may have enabled the intent since.
    pub(super) fn new(situation: &Situation) -> Self {
        Self {
            may_start: situation.history == History::Sessions,
            was_halted: situation.is_halted,
            was_refused: situation.fate == SetFate::Refused,
            shown: (situation.set, situation.app.clone()),
            ..Self::default()
        }
    }

    /// Whether this node's shards may start.
    pub(super) const fn may_start(&self) -> bool {
        self.may_start
    }

    /// The next step. Call [`Self::took`] or [`Self::failed`] after it.
    pub(super) fn decide(&mut self, situation: &Situation, now: Instant) -> Option<IntentStep> {
        self.observe(situation, now);
        let Situation { history, is_halted, is_first, .. } = *situation;
        if self.rests_until.is_some() {
            return None;
        }
        let wanted = situation.wanted?;
        // No IDENTIFY may be on its way, or its session would have other intents than the cluster.
        let is_unused = history == History::NoIdentify || !self.may_start;
        let (unused, removes_at) = self.unused;
        if is_halted && unused != 0 && history == History::Sessions {
            return is_first.then_some(IntentStep::Narrow(unused));
        }
        if is_unused && !situation.fits_bot() || is_halted && unused != 0 {
            return is_first.then_some(IntentStep::Replace(wanted | QUIET));
        }
        if is_halted {
            return (is_first && self.refused.is_none()).then_some(IntentStep::Unhalt);
        }
        if history != History::Sessions || self.asked.is_some() {
            return None;
        }
        if is_first && !situation.is_resharding() && removes_at.is_some_and(|at| now >= at) {
            return Some(IntentStep::Remove(unused));
        }
        let may_renew = is_first && self.renewed.is_none_or(|at| now >= at + RENEWS_EVERY);
        match self.missing(situation) {
            0 => (may_renew && self.shown.1 != situation.app).then_some(IntentStep::Renew),
            missing => Some(IntentStep::Add(missing)),
        }
    }

    /// A new process waits for the switch while an old one serves. Otherwise it waits only until Discord has accepted its
    /// intents: the switch needs a process that takes the waiting events.
    pub(super) fn verdict(&self, situation: &Situation, now: Instant) -> IntentVerdict {
        let is_late = self.missing_since.is_some_and(|since| now >= since + WAITS_FOR);
        let promised = match situation.fate {
            _ if is_late || self.rests_until.is_some() => self.missing(situation),
            _ if situation.is_served => 0,
            SetFate::Accepted(intents) => intents | !PRIVILEGED,
            _ => !PRIVILEGED,
        };
        IntentVerdict { promised, ..self.refusal() }
    }

    /// A step was taken. `set` is that of the resharding that it has begun.
    pub(super) fn took(&mut self, step: IntentStep, set: Option<ShardSet>, now: Instant) {
        match step {
            IntentStep::Replace(_) | IntentStep::Narrow(_) => self.refused = None,
            IntentStep::Remove(_) => self.unused.1 = Some(now + UNUSED_FOR),
            IntentStep::Unhalt => self.was_halted = false,
            IntentStep::Add(added) => self.asked = set.map(|set| (set, added)),
            IntentStep::Renew => self.renewed = Some(now),
        }
    }

    pub(super) fn failed(&mut self, now: Instant) {
        self.rests_until = Some(now + RETRY_AFTER);
    }

    fn observe(&mut self, situation: &Situation, now: Instant) {
        let has_sessions = situation.history == History::Sessions;
        self.may_start |= has_sessions || situation.fits_bot();
        self.observe_unused(situation, now);
        self.refused.take_if(|(_, until)| now >= *until);
        self.rests_until.take_if(|until| now >= *until);
        if !std::mem::replace(&mut self.was_halted, situation.is_halted) && situation.is_halted {
            self.refuse(situation.live, now);
        }
        self.asked.take_if(|(set, _)| *set != situation.set);
        let answered = if situation.is_resharding() { None } else { self.asked.take() };
        match (answered, situation.fate) {
            (None, _) => {}
            (Some(_), SetFate::Live) => self.failures = 0,
            (Some((_, added)), SetFate::Refused) if added & PRIVILEGED != 0 => {
                self.refuse(added, now)
            }
            (Some(_), _) => self.rests_until = Some(now + self.next_pause(ABORTED_PAUSE_MAX)),
        }
        if !has_sessions || self.shown.0 != situation.set {
            self.shown = (situation.set, situation.app.clone());
        }
        // A library that waits connects again now and then, which must not prolong its wait.
        if self.missing(situation) != 0 {
            self.missing_since.get_or_insert(now);
        } else if !situation.is_resharding() {
            self.missing_since = None;
        }
    }

    fn observe_unused(&mut self, situation: &Situation, now: Instant) {
        let Some(wanted) = situation.wanted else { return };
        let unused = situation.live & PRIVILEGED & !wanted;
        if unused != self.unused.0 {
            self.unused = (unused, (unused != 0).then(|| now + UNUSED_FOR));
        }
        // Discord does not say which intent it has refused. If it is an unused one, no resharding succeeds with it.
        let is_refused = situation.fate == SetFate::Refused;
        if !std::mem::replace(&mut self.was_refused, is_refused) && is_refused {
            self.unused.1 = self.unused.1.map(|_| now);
        }
    }

    fn refuse(&mut self, intents: u64, now: Instant) {
        self.refused = Some((intents & PRIVILEGED, now + self.next_pause(REFUSED_PAUSE_MAX)));
    }

    fn next_pause(&mut self, longest: Duration) -> Duration {
        let pause = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        pause.min(longest)
    }

    fn refusal(&self) -> IntentVerdict {
        IntentVerdict { refused: self.refused.map_or(0, |(intents, _)| intents), promised: 0 }
    }

    /// The intents that the shards lack for those of this node's processes that are not refused.
    fn missing(&self, situation: &Situation) -> u64 {
        let asked = situation.own.iter().filter(|intents| !self.refusal().refuses(**intents));
        asked.fold(0, |all, intents| all | intents) & !situation.live
    }
}
