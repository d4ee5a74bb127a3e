//! The leader's loop during a resharding: samples all shards, and proposes what the comparison decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use metrics::{counter, histogram};
use tokio::time::{Instant, sleep};

use super::{
    Resharder,
    comparison::{Comparison, Step},
    guilds::GuildDifference,
    problem::Problem,
    wire::{NamedSample, NodeRequest, NodeSample},
};
use apolo_base::hooks::{self, PausePoint, spawn_blocking};
use apolo_base::log::{info, warn};
use apolo_base::model::{ShardId, ShardSet, UnixMillis};
use apolo_consensus::raft::{Leadership, Proposer};
use apolo_consensus::state::{
    Command, Outcome, State,
    resharding::{Attempt, ReshardCommand, SideSet, Switch},
};

/// How often the shards are sampled. Their checkpoints follow the samples.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);

/// The same during a pause, while the bot waits.
const SAMPLE_IN_PAUSE_EVERY: Duration = Duration::from_millis(10);

/// How long a node may take to answer. Its events would be overdue after that.
const SAMPLE_WITHIN: Duration = Duration::from_secs(1);

/// How often the progress is committed, if it has changed.
const NOTE_EVERY: Duration = Duration::from_secs(2);

/// After this many pauses without a switch, the resharding is aborted. Each has delayed the bot's events.
const PAUSES_MAX: u32 = 5;

/// How long an old shard stays after its last call. A bot may leave a channel and join it again at once.
const IDLE_FOR: Duration = Duration::from_secs(3);

/// How long calls keep their old sessions, which cost as much traffic as the new ones.
const CALLS_KEPT_FOR: Duration = Duration::from_hours(24);

/// What a leader knows about one side set, in one term.
struct Leading<'a> {
    resharder: &'a Resharder,
    proposer: Proposer,
    set: ShardSet,
    comparison: Option<Comparison>,
    noted: Instant,
    paused: Instant,
    /// Since when each old shard has had no call.
    idle: BTreeMap<ShardId, Instant>,
}

impl Resharder {
    /// Leads each resharding for as long as this node leads the cluster. Returns when Raft has ended.
    pub async fn run(self) {
        let mut states = self.raft.cluster_states();
        let mut leadership = self.raft.leadership();
        loop {
            let set = states.borrow_and_update().resharding().side.as_ref().map(|side| side.set);
            let role = *leadership.borrow_and_update();
            let (Some(set), Leadership::Leading { term }) = (set, role) else {
                let changed = tokio::select! {
                    changed = states.changed() => changed,
                    changed = leadership.changed() => changed,
                };
                match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            };
            let proposer = Proposer::new(self.raft.clone(), term);
            let now = Instant::now();
            let (comparison, idle) = Default::default();
            let mut leading = Leading {
                resharder: &self,
                proposer,
                set,
                comparison,
                noted: now,
                paused: now,
                idle,
            };
            while *leadership.borrow() == role && leading.round().await {}
            sleep(SAMPLE_EVERY).await;
        }
    }
}

impl Leading<'_> {
    /// Returns whether the side set is still there.
    async fn round(&mut self) -> bool {
        let state = self.resharder.state();
        let Some(side) = state.resharding().side.as_ref().filter(|side| side.set == self.set)
        else {
            return false;
        };
        match &side.attempt {
            Some(attempt) => self.compare(&state, side, attempt).await,
            None => self.close_old_shards(side).await,
        }
        let is_paused = self.comparison.as_ref().and_then(Comparison::pause_ends).is_some();
        sleep(if is_paused { SAMPLE_IN_PAUSE_EVERY } else { SAMPLE_EVERY }).await;
        true
    }

    async fn compare(&mut self, state: &State, side: &SideSet, attempt: &Attempt) {
        let asked = Instant::now();
        let mut comparison =
            self.comparison.take().unwrap_or_else(|| Comparison::new(attempt.options, asked));
        if let Some(reason) = reason_to_abort(state, side, attempt, comparison.problem.as_ref()) {
            warn!(reason, "aborting the resharding");
            self.propose(ReshardCommand::Close(self.set, reason)).await;
            return;
        }

        // 1. Sample all shards.
        let within = comparison
            .pause_ends()
            .map_or(SAMPLE_WITHIN, |end| (end - asked).clamp(SAMPLE_EVERY, SAMPLE_WITHIN));
        let was_paused = comparison.pause_ends().is_some();
        let answers = self.sample(state, &mut comparison, within).await;
        let state = self.resharder.state();
        comparison.take(&state, asked, answers);

        // 2. Take the next step.
        match comparison.decide(&state, Instant::now()) {
            Some(Step::Probe) => comparison.probe(rand::random(), difference(state).await),
            Some(Step::Pause) => self.pause(&mut comparison, difference(state).await).await,
            Some(Step::Cancel(pause)) => {
                self.propose(ReshardCommand::CancelPause(pause)).await;
            }
            Some(Step::Switch(switch)) => self.switch(&mut comparison, switch).await,
            None if self.noted.elapsed() >= NOTE_EVERY && comparison.pause_ends().is_none() => {
                self.noted = Instant::now();
                let progress = comparison.progress(self.noted);
                if progress != attempt.progress {
                    self.propose(ReshardCommand::NoteProgress(self.set, progress)).await;
                }
            }
            None => {}
        }
        if let Some(reason) = comparison.problem.as_ref()
            && was_paused
            && comparison.pause_ends().is_none()
        {
            warn!(%reason, "the pause of the resharding has ended without a switch");
            counter!("apolo_reshard_pauses_total", "outcome" => "cancelled").increment(1);
        }
        self.comparison = Some(comparison);
    }

    async fn sample(
        &self,
        state: &State,
        comparison: &mut Comparison,
        within: Duration,
    ) -> Vec<(Instant, NodeSample)> {
        let owners: BTreeSet<_> =
            state.all_shards().filter_map(|(_, shard)| Some(shard.assignment()?.node)).collect();
        let request = comparison.request();
        let answers = self.resharder.ask(owners, &NodeRequest::NamedSample(request), within).await;
        let without_names = |(at, (sample, names)): (Instant, NamedSample)| {
            comparison.learn_names(names);
            (at, sample)
        };
        answers.into_iter().filter_map(|(_, answer)| answer).map(without_names).collect()
    }

    async fn pause(&mut self, comparison: &mut Comparison, guilds: GuildDifference) {
        self.paused = Instant::now();
        if !comparison.may_pause(&guilds, self.paused) {
            return;
        }
        let is_applied = self.propose(ReshardCommand::Pause(self.set)).await;
        match self.resharder.state().resharding().pause() {
            Some(pause) if is_applied => comparison.pause(pause, self.paused),
            _ => comparison.fail(Problem::Interrupted, self.paused),
        }
    }

    async fn switch(&self, comparison: &mut Comparison, switch: Switch) {
        hooks::pause(PausePoint::LeaderBeforeSwitch).await;
        let switch = Switch { at: UnixMillis::now(), ..switch };
        if !self.propose(ReshardCommand::Switch(switch)).await {
            // If it is committed after all, the next round finds the side set gone.
            return comparison.fail(Problem::Interrupted, Instant::now());
        }
        let paused = self.paused.elapsed();
        let unpaired = comparison.tolerated();
        info!(paused_ms = paused.as_millis(), unpaired, "the new shards have taken over");
        counter!("apolo_reshard_unpaired_events_total").increment(unpaired);
        counter!("apolo_reshard_pauses_total", "outcome" => "switched").increment(1);
        histogram!("apolo_reshard_pause_seconds").record(paused);
    }

    async fn close_old_shards(&mut self, old: &SideSet) {
        if UnixMillis::now().since(old.since) >= CALLS_KEPT_FOR {
            warn!(
                calls = old.calls.len(),
                "ending the calls that have kept their old sessions for a day"
            );
            self.propose(ReshardCommand::Close(self.set, String::new())).await;
            return;
        }
        let now = Instant::now();
        let busy = old.shards_with_calls();
        let idle = old.shards().keys().filter(|id| !busy.contains(id));
        self.idle = idle.map(|id| (*id, self.idle.get(id).copied().unwrap_or(now))).collect();
        let due: Vec<_> =
            self.idle.iter().filter(|(_, at)| now >= **at + IDLE_FOR).map(|(id, _)| *id).collect();
        if !due.is_empty() {
            self.propose(ReshardCommand::CloseIdle(self.set, due)).await;
        }
    }

    /// Returns whether the command is known to have taken effect.
    async fn propose(&self, command: ReshardCommand) -> bool {
        self.proposer.propose(Command::Resharding(command)).await == Ok(Outcome::Applied)
    }
}

async fn difference(state: Arc<State>) -> GuildDifference {
    spawn_blocking(move || GuildDifference::of(&state)).await.expect("it does not panic")
}

fn reason_to_abort(
    state: &State,
    side: &SideSet,
    attempt: &Attempt,
    last: Option<&Problem>,
) -> Option<String> {
    let timeout = Duration::from_millis(attempt.options.timeout_ms);
    let reason = match state.ledger().halted() {
        Some(halt) => return Some(format!("identifies are halted after close code {}", halt.code)),
        None if attempt.pause.is_some() => return None,
        None if attempt.pauses >= PAUSES_MAX => {
            format!("{PAUSES_MAX} pauses have ended without a switch")
        }
        None if UnixMillis::now().since(side.since) >= timeout => {
            format!("there was no switch within {}", humantime::format_duration(timeout))
        }
        None => return None,
    };
    let last = last.map(Problem::to_string).or_else(|| attempt.progress.problem.clone());
    Some(last.map_or_else(|| reason.clone(), |last| format!("{reason}, because {last}")))
}
