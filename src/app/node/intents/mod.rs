//! Lets the cluster's intents follow its bot, on a node that runs the bot and has no `--intents`.
//!
//! - A new cluster starts no shard before the first IDENTIFY. It takes its intents, and at least its number of shards.
//! - A resharding adds the intents that a later process asks for. If Discord refuses them, the sessions stay.
//! - Sessions that are new anyway also get the quiet intents that keep the guild copies right.
//! - Only privileged intents are removed: at once if Discord withdraws them, and otherwise after a day without use.
//!
//! `situation` reads the state, `learner` decides, and this file acts. The gateway follows the [`IntentVerdict`].
//!
//! These nodes lift a halt after close code 4014 themselves. If the bot has dropped a privileged intent, `Narrow` first
//! removes it from later identifies, and the other sessions stay.

mod learner;
mod situation;
#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::app::node::admin::reshard::ReshardAdmin;
use apolo_base::config::{Config, Intents};
use apolo_base::log::{info, warn};
use apolo_base::model::ShardSet;
use apolo_base::vital::vital;
use apolo_consensus::state::{ClusterConfig, Command, State, resharding::ReshardCommand};
use apolo_ports::api::{RequestError, ReshardRequest};
use apolo_ports::proxy::{IntentVerdict, SupervisedConnections};
use learner::{IntentLearner, IntentStep};
pub(super) use situation::QUIET;
use situation::Situation;

/// How often the processes are compared with the shards: while the state changes, and otherwise.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(1);

/// What the other parts of a node hear of the intents.
#[derive(Debug)]
pub(super) struct LearnedIntents {
    /// Cancelled once the cluster has its first intents.
    pub(super) may_start: CancellationToken,
    pub(super) verdicts: watch::Receiver<IntentVerdict>,
}

impl LearnedIntents {
    /// Follows the bot until `stop`. `None` if the node's intents are not the bot's to choose.
    pub(super) fn follow(
        config: &Config,
        admin: &ReshardAdmin,
        connections: SupervisedConnections,
        stop: &CancellationToken,
    ) -> Option<Self> {
        if !config.takes_bots_intents {
            return None;
        }
        let is_total_set = config.total_shards.is_some();
        let me = admin.resharder.raft().id();
        let observe = move |state: &State| {
            Situation::of(state, me, &connections.extra_intents(), is_total_set)
        };
        let learner = IntentLearner::new(&observe(&admin.resharder.state()));
        let may_start = CancellationToken::new();
        let verdict = watch::Sender::default();
        if learner.may_start() {
            may_start.cancel();
        } else {
            info!("the shards start when the bot has identified, and get its intents");
        }
        let learned = Self { may_start: may_start.clone(), verdicts: verdict.subscribe() };
        let following = Box::pin(run(learner, admin.clone(), observe, may_start, verdict));
        let following = stop.clone().run_until_cancelled_owned(following);
        tokio::spawn(vital("the task that follows the bot's intents", following));
        Some(learned)
    }
}

async fn run(
    mut learner: IntentLearner,
    admin: ReshardAdmin,
    observe: impl Fn(&State) -> Situation,
    may_start: CancellationToken,
    verdict: watch::Sender<IntentVerdict>,
) {
    let beat = admin.resharder.raft().beat();
    let mut changes = admin.resharder.raft().cluster_states();
    let mut logged = None;
    changes.mark_changed();
    loop {
        if timeout_at(beat.next(IDLE_CHECK_EVERY), changes.changed()).await.is_ok() {
            beat.tick(CHECK_EVERY).await;
        }
        let state = admin.resharder.state();
        let now = Instant::now();
        let situation = observe(&state);
        let config = state.cluster_config();
        drop(state);
        let step = learner.decide(&situation, now);
        verdict.send_replace(learner.verdict(&situation, now));
        if learner.may_start() {
            may_start.cancel();
        }
        let missing = situation.own.iter().fold(0, |all, intents| all | intents) & !situation.live;
        metrics::gauge!("apolo_bot_intents_missing").set(missing.count_ones());
        let Some((step, config)) = step.zip(config) else { continue };
        match take(step, config, &situation, &admin).await {
            Ok(set) => {
                learner.took(step, set, Instant::now());
                logged = None;
            }
            Err(reason) => {
                learner.failed(Instant::now());
                if logged.as_ref() != Some(&reason) {
                    let missing = Intents::among(missing);
                    warn!(%missing, reason, "the shards can't follow the bot's IDENTIFY yet");
                }
                logged = Some(reason);
            }
        }
    }
}

/// Returns the set of the resharding that the step has begun, if any.
async fn take(
    step: IntentStep,
    config: ClusterConfig,
    situation: &Situation,
    admin: &ReshardAdmin,
) -> Result<Option<ShardSet>, String> {
    match step {
        IntentStep::Replace(intents) => {
            let total = situation.higher_total.unwrap_or(config.total);
            let cluster_config = ClusterConfig { total, intents, ..config };
            let change = Command::Reshard { from: config.total, cluster_config };
            admin.resharder.raft().propose(change).await.map_err(|error| error.to_string())?;
            info!(%cluster_config, "the cluster has the intents of the bot");
            Ok(None)
        }
        IntentStep::Narrow(removed) => {
            let change = Command::Resharding(ReshardCommand::Narrow { from: config, removed });
            admin.resharder.raft().propose(change).await.map_err(|error| error.to_string())?;
            let removed = Intents::among(removed);
            warn!(%removed, "Discord refuses the intents, so new sessions go without those that the bot has dropped");
            Ok(None)
        }
        IntentStep::Remove(unused) => {
            let removed = remove(config.intents & !unused | QUIET, admin).await;
            let unused = Intents::among(unused);
            // The bot lacks nothing, so a failure must not delay other steps.
            match removed {
                Ok(()) => info!(%unused, "a resharding removes intents that the bot has dropped"),
                Err(reason) => {
                    info!(%unused, reason, "intents that the bot has dropped stay for another day")
                }
            }
            Ok(None)
        }
        IntentStep::Unhalt => {
            admin
                .resharder
                .raft()
                .propose(Command::Unhalt)
                .await
                .map_err(|error| error.to_string())?;
            info!("asking Discord for the bot's intents again");
            Ok(None)
        }
        IntentStep::Add(added) => {
            let intents = Some(config.intents | added | QUIET);
            let plan = admin.request(ReshardRequest { intents, ..ReshardRequest::default() });
            let plan = plan.await.map_err(reason_of)?;
            let added = Intents::among(added);
            warn!(%added, "the bot has more intents; their events begin when new sessions have taken over, which `apolo reshard` shows");
            Ok(plan.set.map(ShardSet))
        }
        IntentStep::Renew => {
            let set = admin.renew_sessions(config).await.map_err(reason_of)?;
            info!("the bot has changed its mobile status, so new sessions take over");
            Ok(Some(set))
        }
    }
}

/// Reshards to these intents, unless a node objects. Other programs may rely on the present ones.
async fn remove(intents: u64, admin: &ReshardAdmin) -> Result<(), String> {
    if let Some(objection) = admin.resharder.objection(&admin.resharder.state(), false).await {
        return Err(objection);
    }
    let request = ReshardRequest { intents: Some(intents), ..ReshardRequest::default() };
    admin.request(request).await.map(drop).map_err(reason_of)
}

fn reason_of(error: RequestError) -> String {
    match error {
        RequestError::Conflict(reason) | RequestError::Unavailable(reason) => reason,
        other => format!("{other:?}"),
    }
}
