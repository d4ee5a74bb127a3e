//! Surveys bring a shard's guilds when no node has a copy of them.
//!
//! A RESUME brings no guilds. So a survey opens a second, short session of the same shard, which writes READY and all
//! GUILD_CREATEs into the guild copy and is then closed. It costs one identify. The shard's own session is not
//! affected, not even if the survey fails.
//!
//! Order of calls: with every report, the agent calls `Agent::fetch_missing_copies` and then `Agent::survey`. `decide`
//! says which surveys are due, and [`Survey::run`] is the task of each.
//!
//! A survey has sequence numbers of its own, so the shard's changes of the last 5 s are applied on top of its guilds.

mod session;
mod when;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::FutureExt as _;
use metrics::{counter, gauge};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{Agent, Progress, shard::RunningShard};
use crate::standby::{GuildCopies, GuildCopyHandover};
use apolo_base::log::{info, warn};
use apolo_base::model::{Session, SessionNumber, ShardId, Unpoisoned as _};
use apolo_consensus::state::State;
use apolo_discord::gateway::{ConnectionPhase, Connector};

use session::{Permit, Survey, SurveyEnd};
use when::{ShardObservation, Stage, Step, SurveyBudget, decide, waits_after};

/// How long a handoff or a stop waits for the shard's guilds to arrive here. A fetch usually takes a fraction of a second.
const HANDOFF_WAITS_MAX: Duration = Duration::from_secs(2);

/// How often a stopping node checks whether the guilds have arrived.
const STOP_LOOKS_EVERY: Duration = Duration::from_millis(20);

/// The state of a shard's surveys.
#[derive(Debug, Default)]
pub(super) struct Surveyed {
    /// Since when the shard has been connected with an incomplete guild copy.
    lacking_since: Option<Instant>,
    failures: u32,
    not_before: Option<Instant>,
    running: Option<Running>,
    /// Asks other nodes for the guilds, which costs no identify.
    fetching: Option<AbortOnDropHandle<bool>>,
    /// Asks them for the lists of members, once.
    fetching_lists: Option<AbortOnDropHandle<()>>,
    /// Whether the guild copy was incomplete at the last check.
    was_lacking: bool,
    /// Since when a handoff has waited for the guilds.
    handoff_waits_since: Option<Instant>,
}

#[derive(Debug)]
struct Running {
    began: Instant,
    permit: Permit,
    withdraw: CancellationToken,
    task: JoinHandle<SurveyEnd>,
}

impl Agent {
    /// Asks the other nodes for the guilds that the guild copies lack, for example after a failover.
    pub(super) fn fetch_missing_copies(&mut self, state: &State) {
        let Some(copies) = &self.copies else { return };
        for (shard, running) in &mut self.running {
            let session = state.shard(*shard).and_then(|shard| shard.session());
            running.fetch(copies, session);
        }
    }

    /// Tells all shards to stop. Those whose guilds are on their way wait for them, as before a handoff.
    pub(super) async fn stop_shards_with_their_guilds(&mut self) {
        loop {
            let state = Arc::clone(&self.raft.cluster_states().borrow());
            self.fetch_missing_copies(&state);
            for running in self.running.values_mut() {
                if state.nodes().len() == 1 || !running.delays_handoff(Instant::now()) {
                    running.stop.cancel();
                }
            }
            self.follow_checkpoints(&state);
            if self.running.values().all(|running| running.stop.is_cancelled()) {
                return;
            }
            sleep(STOP_LOOKS_EVERY).await;
        }
    }

    /// The guilds that other nodes may need from this one before it ends.
    pub fn handover(&self) -> Option<GuildCopyHandover> {
        self.copies.as_ref().map(GuildCopies::handover)
    }

    /// Starts the surveys that are due, and handles those that have ended.
    pub(super) fn survey(&mut self, state: &State, now: Instant) {
        if self.options.guilds.is_none() {
            return;
        }
        let seen: BTreeMap<ShardId, ShardObservation> = self
            .running
            .iter_mut()
            .map(|(shard, running)| (*shard, running.survey(*shard, now)))
            .collect();
        let lacking = seen.values().filter(|seen| seen.lacking_since.is_some()).count();
        gauge!("apolo_guild_copies_lacking").set(lacking as f64);
        for step in decide(now, &SurveyBudget::of(state), &seen) {
            match step {
                Step::Begin(shard) => self.begin_survey(state, shard, now),
                Step::Withdraw(shard) => {
                    let running = self
                        .running
                        .get(&shard)
                        .and_then(|running| running.surveyed.running.as_ref());
                    if let Some(running) = running {
                        running.withdraw.cancel();
                    }
                }
            }
        }
    }

    fn begin_survey(&mut self, state: &State, shard: ShardId, now: Instant) {
        let Some(committed) = state.shard(shard) else { return };
        let Some(config) = state.config_of(shard) else { return };
        let options = self.connection(shard, config, committed, committed.checkpoint().session);
        let Some(running) = self.running.get_mut(&shard) else { return };
        let Some(filler) = running.shared.guilds.filler() else { return };
        let permit = Permit::new(Arc::clone(&self.options.permits));
        // Without a session to resume, the connector identifies.
        let options = apolo_discord::gateway::GatewayOptions { resume: None, ..options };
        let (connector, handles) = Connector::new(options, Arc::new(permit.clone()))
            .expect("the gateway's URL was admitted when the node started");
        let withdraw = running.stop.child_token();
        let survey = Survey {
            connector,
            feed: handles.feed,
            guilds: running.shared.guilds.clone(),
            filler,
            permit: permit.clone(),
            own: running.status.clone(),
            fence: running.shared.fence.clone(),
            stop: withdraw.clone(),
        };
        let task = self.options.bots.spawn(survey.run());
        running.surveyed.running = Some(Running { began: now, permit, withdraw, task });
    }
}

impl RunningShard {
    /// Whether a handoff has to wait until the guilds are fetched. Only this node has the latest changes, and it can't
    /// pass them on without the guilds. The next owner would need a survey.
    pub(super) fn delays_handoff(&mut self, now: Instant) -> bool {
        let Surveyed { was_lacking, fetching, handoff_waits_since, .. } = &mut self.surveyed;
        let guilds = &self.shared.guilds;
        let is_fetching =
            guilds.is_opening() || guilds.is_lacking() && (!*was_lacking || fetching.is_some());
        is_fetching && now < *handoff_waits_since.get_or_insert(now) + HANDOFF_WAITS_MAX
    }

    /// Asks the other nodes for the guilds as soon as the guild copy becomes incomplete.
    fn fetch(&mut self, copies: &GuildCopies, session: Option<&Session>) {
        let surveyed = &mut self.surveyed;
        let guilds = &self.shared.guilds;
        if surveyed.fetching.as_ref().is_some_and(AbortOnDropHandle::is_finished) {
            surveyed.fetching = None;
        }
        surveyed.fetching_lists.get_or_insert_with(|| copies.fetch_lists(self.key, guilds.clone()));
        let is_lacking = guilds.is_lacking();
        let was_lacking = std::mem::replace(&mut surveyed.was_lacking, is_lacking);
        if is_lacking
            && !was_lacking
            && let Some(session) = session
        {
            let fetching = copies.fetch(self.key, session.id.clone(), guilds.clone());
            surveyed.fetching = Some(fetching);
        }
    }

    /// Updates the state of the shard's surveys, and returns what the decision needs.
    fn survey(&mut self, shard: ShardId, now: Instant) -> ShardObservation {
        let surveyed = &mut self.surveyed;
        if let Some(running) = surveyed.running.take_if(|running| running.task.is_finished()) {
            surveyed.ended(shard, running, now);
        }
        let is_connected = {
            let status = self.status.borrow();
            let taken = taken_session(&self.progress.lock().unpoisoned());
            status.phase == ConnectionPhase::Connected && taken.is_some() && status.session == taken
        };
        if is_connected && !self.shared.fence.is_down() && self.shared.guilds.is_lacking() {
            surveyed.lacking_since.get_or_insert(now);
        } else {
            surveyed.lacking_since = None;
        }
        let guilds = &self.shared.guilds;
        guilds.set_needs_survey(surveyed.lacking_since.is_some() && surveyed.fetching.is_none());
        if guilds.is_whole() {
            guilds.set_awaited(false);
        }
        ShardObservation {
            is_awaited: guilds.is_awaited(),
            lacking_since: surveyed.lacking_since,
            is_fetching: surveyed.fetching.is_some(),
            not_before: surveyed.not_before,
            stage: match &surveyed.running {
                Some(running) if running.permit.is_used() => Stage::Identified,
                Some(_) => Stage::Waits,
                None => Stage::Idle,
            },
        }
    }
}

/// The session whose events the deliverer passes to the guild copy. A new session's READY first waits for a commit, and
/// the copy looks incomplete for as long as that takes.
fn taken_session(progress: &Progress) -> Option<SessionNumber> {
    let has_begun = progress.handled.max(progress.delivered).0 > 0 || progress.open > 0;
    has_begun.then_some(progress.session)
}

impl Surveyed {
    fn ended(&mut self, shard: ShardId, running: Running, now: Instant) {
        let Running { began, task, .. } = running;
        let end =
            task.now_or_never().and_then(Result::ok).unwrap_or(SurveyEnd::Failed("it panicked"));
        let result = match end {
            SurveyEnd::Filled { guilds } => {
                let took = began.elapsed();
                info!(shard = shard.0, guilds, ?took, "a survey has brought the shard's guilds");
                self.failures = 0;
                self.not_before = None;
                "filled"
            }
            SurveyEnd::Withdrawn => "withdrawn",
            SurveyEnd::Failed(reason) => {
                let retry_in = waits_after(self.failures);
                warn!(
                    shard = shard.0,
                    reason,
                    ?retry_in,
                    "a survey of the shard's guilds has failed; its events go on"
                );
                self.failures += 1;
                self.not_before = Some(now + retry_in);
                "failed"
            }
        };
        counter!("apolo_guild_surveys_total", "result" => result).increment(1);
    }
}
