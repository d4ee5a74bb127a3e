//! Decides from the samples of all shards when to pause, and when to switch. Pure.
//!
//! ```text
//!  any problem ──▶ Watching ── 5 s ──▶ Probing ── answered, 10 s in all ──▶ Paused ── settled ──▶ switch
//! ```
//!
//! An event without a pair is missing in the other set, or doubled in its own, or its pair is still on the way. If there
//! were any, two more probes rule out the last case: one just before the pause, and one when the old shards have settled.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{
    guilds::GuildDifference,
    mismatches::Mismatches,
    pairing::{OpenEvent, Pairing},
    problem::Problem,
    wire::{NodeSample, SampleRequest, ShardSample},
};
use crate::agent::{EventTag, ShardActivity};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{Checkpoint, LogIndex, Sequence, ShardId, UnixMillis};
use apolo_consensus::state::{
    State,
    resharding::{ReshardOptions, ReshardProgress, SkippedEvents, Switch},
};
use apolo_discord::gateway::ReplayBuffer;

/// How soon an event must find its pair.
const PAIRED_WITHIN: Duration = Duration::from_secs(1);

/// The same if repeats are allowed. An event without a pair is delivered by the new shards if it is younger than this.
const REPEATED_WITHIN: Duration = Duration::from_secs(5);

/// How long there must have been no problem before a pause.
const CALM_FOR: Duration = Duration::from_secs(10);

/// When the probe is sent. All earlier events, which the comparison has not seen, reach both sets before its answer.
const PROBED_AFTER: Duration = Duration::from_secs(5);

/// How long after the probe's answer the events before it have been found without a pair, if they have none.
const PROBE_SETTLES_IN: Duration = Duration::from_secs(2);

/// How long after a late event others without a pair are taken for late too.
const LATE_FOR: Duration = Duration::from_secs(3);

/// How long the probe just before the pause may take. The checkpoints of the new shards wait meanwhile.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(2);

/// After this many pairs, a pause waits for a pair only twice as long as the slowest has taken, and [`SKEW_MARGIN`].
const SKEW_KNOWN_FROM: u64 = 1_000;

/// Covers the time that a sample takes, which blurs the ages of its events.
const SKEW_MARGIN: Duration = Duration::from_millis(200);

/// What the leader has to do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// Compare the guilds, and call [`Comparison::probe`].
    Probe,
    /// Compare them again, and ask [`Comparison::may_pause`]. Then propose the pause, and call [`Comparison::pause`].
    Pause,
    Cancel(LogIndex),
    Switch(Switch),
}

#[derive(Debug)]
pub(super) struct Comparison {
    options: ReshardOptions,
    pairing: Pairing,
    /// The last sample of each shard, without its events.
    shards: BTreeMap<ShardId, ShardSample>,
    stage: Stage,
    calm_since: Instant,
    /// The last problem.
    pub(super) problem: Option<Problem>,
    late_at: Option<Instant>,
    /// When the pairing began. The pairs of its first events may have come before that.
    pairs_since: Instant,
    /// The samples have all events up to this time.
    sampled: Instant,
    /// The number of the last probe.
    probe: u64,
    names: BTreeMap<EventTag, String>,
}

#[derive(Debug)]
enum Stage {
    Watching,
    Probing {
        guilds: GuildDifference,
        answered: Option<Instant>,
    },
    /// The probe just before the pause. No event is given up from now on.
    Confirming {
        guilds: GuildDifference,
        until: Instant,
    },
    Paused {
        pause: LogIndex,
        until: Instant,
        is_probing: bool,
    },
}

impl Comparison {
    pub(super) fn new(options: ReshardOptions, now: Instant) -> Self {
        let (pairing, shards) = Default::default();
        Self {
            options,
            pairing,
            shards,
            stage: Stage::Watching,
            calm_since: now,
            problem: None,
            late_at: None,
            pairs_since: now,
            sampled: now,
            probe: 0,
            names: BTreeMap::new(),
        }
    }

    /// The next request to all nodes.
    pub(super) fn request(&mut self) -> SampleRequest {
        let open = self.pairing.open();
        let passed = self.shards.iter().filter(|(id, _)| id.is_side()).map(|(id, sample)| {
            let before_open = open.get(id).map(|open| Sequence(open[0].0.saturating_sub(1)));
            (
                sample.run,
                Checkpoint {
                    sequence: before_open.unwrap_or(sample.taken.sequence),
                    ..sample.taken
                },
            )
        });
        let mut request = SampleRequest { passed: passed.collect(), ..SampleRequest::default() };
        match &mut self.stage {
            Stage::Probing { guilds, .. } | Stage::Confirming { guilds, .. } => {
                request.probe = Some(self.probe);
                request.doubted = std::mem::take(&mut guilds.doubted);
            }
            Stage::Paused { is_probing, .. } => request.probe = is_probing.then_some(self.probe),
            Stage::Watching => {}
        }
        request
    }

    /// When the present pause is over.
    pub(super) const fn pause_ends(&self) -> Option<Instant> {
        if let Stage::Paused { until, .. } = self.stage { Some(until) } else { None }
    }

    pub(super) fn progress(&self, now: Instant) -> ReshardProgress {
        let problem = if now < self.calm_since + CALM_FOR { self.problem.as_ref() } else { None };
        ReshardProgress { paired: self.pairing.paired, problem: problem.map(Problem::to_string) }
    }

    /// How many events without a pair have been tolerated since the last problem.
    pub(super) const fn tolerated(&self) -> u64 {
        self.pairing.mismatches.unpaired
    }

    /// Takes the types of the sampled events.
    pub(super) fn learn_names(&mut self, names: impl IntoIterator<Item = String>) {
        self.names.extend(names.into_iter().map(|name| (EventTag::of_name(&name), name)));
    }

    /// Takes the answers to a request that was sent at `asked`, each with the time at which it came.
    pub(super) fn take(
        &mut self,
        state: &State,
        asked: Instant,
        answers: Vec<(Instant, NodeSample)>,
    ) {
        // 1. Pair the events.
        let tolerates = !self.options.allows_repeats;
        self.sampled = asked;
        let before = std::mem::take(&mut self.shards);
        let mut unpaired = None;
        let mut restarted = None;
        let mut available = None;
        for (at, answer) in answers {
            available = available.or(answer.available);
            for mut sample in answer.shards {
                let id = sample.shard;
                if state.shard(id).and_then(|shard| shard.epoch()) != Some(sample.epoch) {
                    continue;
                }
                let place =
                    |sample: &ShardSample| (sample.run, sample.taken.session, sample.before);
                if before.get(&id).map(place) != Some(place(&sample)) {
                    restarted = Some(Problem::Restarted(id));
                }
                for event in std::mem::take(&mut sample.events) {
                    let taken =
                        at.checked_sub(Duration::from_millis(event.age_ms.into())).unwrap_or(at);
                    if let Some(by) = self.pairing.add(id, event.sequence, event.fingerprint, taken)
                        && !tolerates
                    {
                        unpaired = Some(Problem::Late(id, by));
                        self.late_at = Some(asked);
                    }
                    sample.before += 1;
                }
                self.shards.insert(id, sample);
            }
        }

        // 2. Give up on those without a pair. In a pause, the new shards get events that the old ones don't take.
        if matches!(self.stage, Stage::Watching | Stage::Probing { .. }) {
            let overdue = self.expire(tolerates, asked);
            unpaired = unpaired.or(overdue);
        }

        // 3. Begin again if anything is wrong. If events were missed, the others can't be trusted either.
        if let Some(problem) = self.shard_problem(state).or(restarted) {
            self.fail(problem, asked);
            self.pairing = Pairing::default();
            self.pairs_since = asked;
        } else if let Some(problem) =
            unpaired.filter(|problem| !self.options.allows_repeats || problem.risks_loss())
        {
            self.fail(problem, asked);
        } else if let Some(problem) =
            available.map(Problem::GuildDiffers).or_else(|| intents_problem(state))
        {
            self.fail(problem, asked);
        }
    }

    /// Gives up on the events that have not found their pair in time. Returns the problem that they show, if any.
    fn expire(&mut self, tolerates: bool, now: Instant) -> Option<Problem> {
        let patience = if self.options.allows_repeats { REPEATED_WITHIN } else { PAIRED_WITHIN };
        let mut late = None;
        let mut refused = None;
        for event in self.pairing.expire(now, patience) {
            // Only now is it certain that this is no other event with the same data.
            if tolerates && event.late_by.is_some() {
                late = Some(event);
                self.late_at = Some(now);
            } else if !tolerates
                || event.at < self.pairs_since + PAIRED_WITHIN
                || !self.pairing.mismatches.add_unpaired(event.shard, event.tag, now)
            {
                refused = Some(OpenEvent { late_by: None, ..event });
            }
        }
        let is_late = late.is_none() && self.late_at.is_some_and(|at| now < at + LATE_FOR);
        let problem = self.problem_of(&late.or(refused)?);
        self.problem
            .clone()
            .filter(|problem| is_late && matches!(problem, Problem::Late(..)))
            .or(Some(problem))
    }

    fn problem_of(&self, event: &OpenEvent) -> Problem {
        match event.late_by {
            Some(by) => Problem::Late(event.shard, by),
            None => Problem::Unpaired(event.shard, self.names.get(&event.tag).cloned()),
        }
    }

    /// What to do after [`Self::take`].
    pub(super) fn decide(&mut self, state: &State, now: Instant) -> Option<Step> {
        let committed = state.resharding().pause();
        let silent = self.unprobed().next();
        match &mut self.stage {
            &mut Stage::Paused { pause, until, .. } if committed == Some(pause) => {
                match self.pause_problem(state, pause) {
                    None => return Some(Step::Switch(self.switch(pause))),
                    Some(problem) if now >= until || matches!(problem, Problem::TooBusy(_)) => {
                        self.fail(problem, now)
                    }
                    Some(_) => return None,
                }
            }
            Stage::Paused { .. } => self.fail(Problem::Interrupted, now),
            _ if committed.is_some() => {}
            Stage::Watching => {
                return (now >= self.calm_since + PROBED_AFTER).then_some(Step::Probe);
            }
            Stage::Probing { guilds, answered } => match silent {
                Some(silent) if now >= self.calm_since + CALM_FOR => {
                    self.fail(Problem::Unprobed(silent), now)
                }
                Some(_) => {}
                None => {
                    // The first event without a pair gets the whole time to turn out late.
                    let first = self.pairing.mismatches.first;
                    let is_settled = now >= *answered.get_or_insert(now) + PROBE_SETTLES_IN;
                    if !is_settled || now < first.unwrap_or(self.calm_since) + CALM_FOR {
                        return None;
                    }
                    if first.is_none() {
                        return Some(Step::Pause);
                    }
                    let guilds = std::mem::take(guilds);
                    let until = now + CONFIRMED_WITHIN;
                    self.stage = Stage::Confirming { guilds, until };
                    self.probe = self.probe.wrapping_add(1);
                }
            },
            &mut Stage::Confirming { until, .. } => {
                let late = self.pairing.open_events().find(|event| event.late_by.is_some());
                match late
                    .map(|event| self.problem_of(event))
                    .or_else(|| silent.map(Problem::Unprobed))
                {
                    None => return Some(Step::Pause),
                    Some(problem) if now >= until => self.fail(problem, now),
                    Some(_) => {}
                }
            }
        }
        committed.map(Step::Cancel)
    }

    /// The shards that have not answered the last probe.
    fn unprobed(&self) -> impl Iterator<Item = ShardId> {
        let silent = self.shards.values().filter(|sample| {
            sample.probed != Some(self.probe) && !is_planted(PlantedFault::UnprobedSwitch)
        });
        silent.map(|sample| sample.shard)
    }

    /// Begins the probe with this number.
    pub(super) fn probe(&mut self, number: u64, guilds: GuildDifference) {
        self.probe = number;
        self.stage = Stage::Probing { guilds, answered: None };
    }

    /// Whether no guild differs that did when the probe began.
    pub(super) fn may_pause(&mut self, again: &GuildDifference, now: Instant) -> bool {
        let (Stage::Probing { guilds, .. } | Stage::Confirming { guilds, .. }) = &self.stage else {
            return false;
        };
        let Some(&guild) = guilds.differing.intersection(&again.differing).next() else {
            return true;
        };
        self.fail(Problem::GuildDiffers(guild), now);
        false
    }

    /// The pause that was proposed at `asked` is committed.
    pub(super) fn pause(&mut self, pause: LogIndex, asked: Instant) {
        self.stage = Stage::Paused {
            pause,
            until: asked + Duration::from_millis(self.options.pause_ms_max),
            is_probing: false,
        };
    }

    pub(super) fn fail(&mut self, problem: Problem, now: Instant) {
        self.stage = Stage::Watching;
        self.calm_since = now;
        self.problem = Some(problem);
        self.pairing.mismatches = Mismatches::default();
    }

    fn shard_problem(&self, state: &State) -> Option<Problem> {
        state.all_shards().find_map(|(id, shard)| {
            match self.shards.get(&id).map(|sample| sample.activity) {
                _ if shard.handoff().is_some() => Some(Problem::Moves(id)),
                None | Some(ShardActivity::Unconnected) => Some(Problem::Unconnected(id)),
                Some(ShardActivity::LacksGuilds) => Some(Problem::LacksGuilds(id)),
                Some(ShardActivity::WaitsForProcess) => Some(Problem::WaitsForProcess(id)),
                Some(ShardActivity::Flowing | ShardActivity::Settled(_)) => None,
            }
        })
    }

    /// The switch needs every old shard to have stopped, and that no event which they have delivered is still on its way
    /// to a new one.
    fn pause_problem(&mut self, state: &State, pause: LogIndex) -> Option<Problem> {
        let mut live = self.shards.values().filter(|sample| !sample.shard.is_side());
        if let Some(unsettled) =
            live.find(|sample| sample.activity != ShardActivity::Settled(pause))
        {
            return Some(Problem::Unsettled(unsettled.shard));
        }
        if self.options.allows_repeats {
            return None;
        }
        let unpaired: Vec<_> =
            self.pairing.open_events().filter(|event| !event.shard.is_side()).collect();
        if self.tolerated() == 0 {
            return unpaired.first().map(|event| self.problem_of(event));
        }
        let Some(first) = unpaired.first() else { return self.replay_problem(state) };
        if let Stage::Paused { is_probing, .. } = &mut self.stage
            && !std::mem::replace(is_probing, true)
        {
            self.probe = self.probe.wrapping_add(1);
        }
        let patience = match self.pairing.paired {
            ..SKEW_KNOWN_FROM => PAIRED_WITHIN,
            _ => PAIRED_WITHIN.min(self.pairing.skew * 2 + SKEW_MARGIN),
        };
        let awaited = unpaired
            .iter()
            .find(|event| event.late_by.is_some() || self.sampled < event.at + patience);
        // More than in the whole comparison are no accident.
        let refused =
            awaited.or_else(|| (unpaired.len() as u64 > self.tolerated()).then_some(first));
        refused
            .map(|event| self.problem_of(event))
            .or_else(|| self.unprobed().find(|id| id.is_side()).map(Problem::Unprobed))
            .or_else(|| self.replay_problem(state))
    }

    /// A new shard resumes before its first event without a pair, which may be from before the pause. Once Discord's
    /// buffer is nearly full, a heartbeat may have passed that event.
    fn replay_problem(&self, state: &State) -> Option<Problem> {
        self.pairing.open().into_iter().find_map(|(id, open)| {
            let replayed = self.shards.get(&id)?.taken.sequence.0.saturating_sub(open[0].0);
            let buffer = ReplayBuffer::of(state.shard(id)?.health().guild_count);
            (id.is_side() && replayed + 1 >= buffer.three_quarters())
                .then_some(Problem::TooBusy(id))
        })
    }

    fn switch(&self, pause: LogIndex) -> Switch {
        let open = self.pairing.open();
        let (side, live): (Vec<_>, Vec<_>) =
            self.shards.values().partition(|sample| sample.shard.is_side());
        let skipped = side.into_iter().map(|sample| match open.get(&sample.shard) {
            Some(open) => {
                let before_open = Sequence(open[0].0.saturating_sub(1));
                SkippedEvents::new(before_open.max(self.pairing.last_paired(sample.shard)), open)
            }
            None => SkippedEvents::new(sample.taken.sequence, &[]),
        });
        let delivered = live.into_iter().map(|sample| sample.taken.sequence).collect();
        // The leader stamps it with its time.
        Switch { pause, delivered, skipped: skipped.collect(), at: UnixMillis::default() }
    }
}

/// A process may connect at any time, so this is checked until the switch.
fn intents_problem(state: &State) -> Option<Problem> {
    needs_other_intents(state, state.resharding().pending()?.0.config.intents)
}

/// Names a process on the cluster's gateway that has asked for more than these intents.
pub fn needs_other_intents(state: &State, intents: u64) -> Option<Problem> {
    let removed = state.cluster_config()?.intents & !intents;
    let mut processes = state.claims().granted().map(|claim| &claim.process);
    processes
        .find(|process| process.intents & removed != 0)
        .map(|process| Problem::NeedsIntents(process.bot_shard))
}
