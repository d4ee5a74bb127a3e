//! Decides from the samples of all shards when to pause, and when to switch. Pure.
//!
//! ```text
//!  any problem ──▶ Watching ── 5 s ──▶ Probing ── answered, 10 s in all ──▶ Paused ── settled ──▶ switch
//! ```

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{
    guilds::GuildDifference,
    pairing::Pairing,
    problem::Problem,
    wire::{NodeSample, SampleRequest, ShardSample},
};
use crate::agent::ShardActivity;
use crate::hooks::{PlantedFault, is_planted};
use crate::model::{Checkpoint, LogIndex, Sequence, ShardId, UnixMillis};
use crate::state::{
    State,
    resharding::{ReshardOptions, ReshardProgress, SkippedEvents, Switch},
};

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
}

#[derive(Debug)]
enum Stage {
    Watching,
    Probing { number: u64, guilds: GuildDifference, answered: Option<Instant> },
    Paused { pause: LogIndex, until: Instant },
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
        if let Stage::Probing { number, guilds, .. } = &mut self.stage {
            (request.probe, request.doubted) = (Some(*number), std::mem::take(&mut guilds.doubted));
        }
        request
    }

    /// When the present pause is over.
    pub(super) const fn pause_ends(&self) -> Option<Instant> {
        if let Stage::Paused { until, .. } = self.stage { Some(until) } else { None }
    }

    pub(super) fn progress(&self, now: Instant) -> ReshardProgress {
        let problem = self.problem.filter(|_| now < self.calm_since + CALM_FOR);
        ReshardProgress { paired: self.pairing.paired, problem: problem.map(|it| it.to_string()) }
    }

    /// Takes the answers to a request that was sent at `asked`, each with the time at which it came.
    pub(super) fn take(
        &mut self,
        state: &State,
        asked: Instant,
        answers: Vec<(Instant, NodeSample)>,
    ) {
        // 1. Pair the events.
        let (before, mut unpaired) = (std::mem::take(&mut self.shards), None);
        let (mut restarted, mut available) = (None, None);
        for (at, answer) in answers {
            available = available.or(answer.available);
            for mut sample in answer.shards {
                let id = sample.shard;
                if state.shard(id).and_then(|it| it.epoch()) != Some(sample.epoch) {
                    continue;
                }
                let place = |it: &ShardSample| (it.run, it.taken.session, it.before);
                if before.get(&id).map(place) != Some(place(&sample)) {
                    restarted = Some(Problem::Restarted(id));
                }
                for event in std::mem::take(&mut sample.events) {
                    let taken =
                        at.checked_sub(Duration::from_millis(event.age_ms.into())).unwrap_or(at);
                    if let Some(by) = self.pairing.add(id, event.sequence, event.fingerprint, taken)
                    {
                        (unpaired, self.late_at) = (Some(Problem::Late(id, by)), Some(asked));
                    }
                    sample.before += 1;
                }
                self.shards.insert(id, sample);
            }
        }

        // 2. Give up on those without a pair. In a pause, the new shards get events that the old ones don't take.
        let patience = if self.options.allows_repeats { REPEATED_WITHIN } else { PAIRED_WITHIN };
        if self.pause_ends().is_none()
            && let Some(shard) = self.pairing.expire(asked, patience)
        {
            let is_late = self.late_at.is_some_and(|at| asked < at + LATE_FOR);
            let late = self.problem.filter(|it| is_late && matches!(it, Problem::Late(..)));
            unpaired = unpaired.or(late).or(Some(Problem::Unpaired(shard)));
        }

        // 3. Begin again if anything is wrong. If events were missed, the others can't be trusted either.
        if let Some(problem) = self.shard_problem(state).or(restarted) {
            self.fail(problem, asked);
            self.pairing = Pairing::default();
        } else if let Some(problem) =
            unpaired.filter(|it| !self.options.allows_repeats || it.risks_loss())
        {
            self.fail(problem, asked);
        } else if let Some(problem) =
            available.map(Problem::GuildDiffers).or_else(|| intents_problem(state))
        {
            self.fail(problem, asked);
        }
    }

    /// What to do after [`Self::take`].
    pub(super) fn decide(&mut self, state: &State, now: Instant) -> Option<Step> {
        let committed = state.resharding().pause();
        match &mut self.stage {
            &mut Stage::Paused { pause, until } if committed == Some(pause) => {
                let Some(problem) = self.pause_problem(pause) else {
                    return Some(Step::Switch(self.switch(pause)));
                };
                if now < until {
                    return None;
                }
                self.fail(problem, now);
            }
            Stage::Paused { .. } => self.fail(Problem::Interrupted, now),
            _ if committed.is_some() => {}
            Stage::Watching => {
                return (now >= self.calm_since + PROBED_AFTER).then_some(Step::Probe);
            }
            Stage::Probing { number, answered, .. } => {
                let is_silent = |it: &&ShardSample| {
                    it.probed != Some(*number) && !is_planted(PlantedFault::UnprobedSwitch)
                };
                let is_calm = now >= self.calm_since + CALM_FOR;
                match self.shards.values().find(is_silent).map(|it| it.shard) {
                    Some(silent) if is_calm => self.fail(Problem::Unprobed(silent), now),
                    Some(_) => {}
                    None => {
                        let is_settled = now >= *answered.get_or_insert(now) + PROBE_SETTLES_IN;
                        return (is_calm && is_settled).then_some(Step::Pause);
                    }
                }
            }
        }
        committed.map(Step::Cancel)
    }

    /// Begins the probe with this number.
    pub(super) fn probe(&mut self, number: u64, guilds: GuildDifference) {
        self.stage = Stage::Probing { number, guilds, answered: None };
    }

    /// Whether no guild differs that did when the probe began.
    pub(super) fn may_pause(&mut self, again: &GuildDifference, now: Instant) -> bool {
        let Stage::Probing { guilds, .. } = &self.stage else { return false };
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
        };
    }

    pub(super) fn fail(&mut self, problem: Problem, now: Instant) {
        (self.stage, self.calm_since, self.problem) = (Stage::Watching, now, Some(problem));
    }

    fn shard_problem(&self, state: &State) -> Option<Problem> {
        state.all_shards().find_map(|(id, shard)| {
            match self.shards.get(&id).map(|it| it.activity) {
                _ if shard.handoff().is_some() => Some(Problem::Moves(id)),
                None | Some(ShardActivity::Unconnected) => Some(Problem::Unconnected(id)),
                Some(ShardActivity::LacksGuilds) => Some(Problem::LacksGuilds(id)),
                Some(ShardActivity::WaitsForProcess) => Some(Problem::WaitsForProcess(id)),
                Some(ShardActivity::Flowing | ShardActivity::Settled(_)) => None,
            }
        })
    }

    /// The switch needs every old shard to have stopped, and a pair for each event that they have delivered.
    fn pause_problem(&self, pause: LogIndex) -> Option<Problem> {
        let mut live = self.shards.values().filter(|it| !it.shard.is_side());
        let unsettled = live.find(|it| it.activity != ShardActivity::Settled(pause));
        unsettled.map(|it| Problem::Unsettled(it.shard)).or_else(|| {
            let unpaired = self.pairing.open().into_keys().find(|id| !id.is_side());
            unpaired.filter(|_| !self.options.allows_repeats).map(Problem::Unpaired)
        })
    }

    fn switch(&self, pause: LogIndex) -> Switch {
        let open = self.pairing.open();
        let (side, live): (Vec<_>, Vec<_>) =
            self.shards.values().partition(|it| it.shard.is_side());
        let skipped = side.into_iter().map(|it| match open.get(&it.shard) {
            Some(open) => {
                let before_open = Sequence(open[0].0.saturating_sub(1));
                SkippedEvents::new(before_open.max(self.pairing.last_paired(it.shard)), open)
            }
            None => SkippedEvents::new(it.taken.sequence, &[]),
        });
        let delivered = live.into_iter().map(|it| it.taken.sequence).collect();
        // The leader stamps it with its time.
        Switch { pause, delivered, skipped: skipped.collect(), at: UnixMillis::default() }
    }
}

/// A process may connect at any time, so this is checked until the switch.
fn intents_problem(state: &State) -> Option<Problem> {
    needs_other_intents(state, state.resharding().pending()?.0.config.intents)
}

/// Names a process on the cluster's gateway that has asked for more than these intents.
pub(crate) fn needs_other_intents(state: &State, intents: u64) -> Option<Problem> {
    let removed = state.cluster_config()?.intents & !intents;
    let mut processes = state.claims().held().map(|claim| &claim.process);
    processes.find(|it| it.intents & removed != 0).map(|it| Problem::NeedsIntents(it.bot_shard))
}
