//! An operator's requests about reshardings: `plan` checks one, and `view` shows its progress. `automatic` makes
//! the same request for a growing bot, with the total that `growth` chooses.

mod automatic;
mod growth;
mod plan;

use tokio::sync::watch;

use crate::app::node::intents::QUIET;
use apolo_base::model::{ShardSet, ShardStatus, UnixMillis};
use apolo_consensus::state::{
    ClusterConfig, Command, Outcome, Shard, State,
    resharding::{ReshardCommand, SideSet},
};
use apolo_ports::api::{
    ChangeResult, FullestShard, RequestError, ReshardEnd, ReshardPlan, ReshardRequest,
    ReshardStage, ReshardView, SideSetView, SideShardRow,
};
use apolo_shards::reshard::Resharder;
pub(super) use plan::identifies_left;

/// Begins and ends reshardings. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ReshardAdmin {
    pub(crate) resharder: Resharder,
    /// What keeps the cluster from adding shards by itself, while it has too few.
    pub(super) obstacle: watch::Sender<Option<String>>,
    /// Whether this node learns the intents from its bot.
    learns_intents: bool,
}

impl ReshardAdmin {
    pub(in crate::app::node) fn new(resharder: Resharder, learns_intents: bool) -> Self {
        Self { resharder, obstacle: watch::Sender::default(), learns_intents }
    }

    /// Plans a resharding, and begins it unless the request is a dry run. Repeating a request changes nothing.
    ///
    /// # Errors
    ///
    /// Why it is refused.
    pub async fn request(&self, request: ReshardRequest) -> Result<ReshardPlan, RequestError> {
        let options = request.options().map_err(RequestError::Malformed)?;
        let state = self.resharder.state();
        let unknown =
            || RequestError::Unavailable("the number of shards is not known yet".to_owned());
        let from = state.cluster_config().ok_or_else(unknown)?;
        let total = request.total.unwrap_or(from.total);
        let adds_quiet = self.learns_intents && total != from.total;
        let kept = from.intents | if adds_quiet { QUIET } else { 0 };
        let intents = request.intents.unwrap_or(kept);
        let to = ClusterConfig { total, intents, ..from };
        let nodes = self.resharder.facts(&state).await;
        let state = self.resharder.state();
        let plan = plan::plan(&state, to, &nodes).map_err(RequestError::Conflict)?;
        if request.dry_run || plan.set.is_some() {
            return Ok(plan);
        }
        if plan::replaces(&state, to) {
            self.propose(ReshardCommand::Replace { from, to }).await?;
            metrics::counter!("apolo_sessions_lost_total").increment(from.total.get().into());
            tracing::warn!(target: "apolo::reshard", from = %from.total, to = %to.total, "{}", plan::REPLACED);
        } else {
            self.propose(ReshardCommand::Begin { from, to, options, at: UnixMillis::now() })
                .await?;
            tracing::info!(target: "apolo::reshard", from = %from.total, to = %to.total, "a resharding begins");
        }
        Ok(ReshardPlan { set: Some(self.resharder.state().resharding().last.0), ..plan })
    }

    /// Begins a resharding that keeps the total and the bot's intents, so that each shard identifies anew.
    pub(in crate::app::node) async fn renew_sessions(
        &self,
        from: ClusterConfig,
    ) -> Result<ShardSet, RequestError> {
        // A plan without a change is not checked, and one with more intents has the same costs.
        let more = ClusterConfig { intents: u64::MAX, ..from };
        let nodes = self.resharder.facts(&self.resharder.state()).await;
        plan::plan(&self.resharder.state(), more, &nodes).map_err(RequestError::Conflict)?;
        let options = ReshardRequest::default().options().map_err(RequestError::Malformed)?;
        let to = ClusterConfig { intents: from.intents | QUIET, ..from };
        self.propose(ReshardCommand::Begin { from, to, options, at: UnixMillis::now() }).await?;
        Ok(self.resharder.state().resharding().last)
    }

    /// Closes the side set.
    ///
    /// # Errors
    ///
    /// If it is not of the kind that the operator means.
    pub async fn end(&self, end: ReshardEnd) -> Result<ChangeResult, RequestError> {
        let state = self.resharder.state();
        let side = state.resharding().side.as_ref();
        let done = match (end, side.map(|side| side.attempt.is_some())) {
            (ReshardEnd::Abort, Some(true)) => {
                "the resharding is aborted; the bot keeps its shards"
            }
            (ReshardEnd::Calls, Some(false)) => {
                "the old sessions are closed, which ends their calls"
            }
            (ReshardEnd::Abort, _) => {
                return Ok(ChangeResult { done: "no resharding is in progress".to_owned() });
            }
            (ReshardEnd::Calls, _) => {
                return Ok(ChangeResult { done: "no call uses an old session".to_owned() });
            }
        };
        let set = side.map(|side| side.set).unwrap_or_default();
        self.propose(ReshardCommand::Close(set, "an operator has aborted it".to_owned())).await?;
        Ok(ChangeResult { done: done.to_owned() })
    }

    async fn propose(&self, command: ReshardCommand) -> Result<(), RequestError> {
        match self.resharder.raft().propose(Command::Resharding(command)).await {
            Ok(Outcome::Applied) => Ok(()),
            Ok(_) => Err(RequestError::Conflict(
                "the shards have changed in the meantime; `apolo reshard` shows them".to_owned(),
            )),
            Err(error) => Err(RequestError::Unavailable(error.to_string())),
        }
    }
}

/// `None` until the number of shards is known.
pub(crate) fn view(state: &State, obstacle: Option<String>) -> Option<ReshardView> {
    let config = state.cluster_config()?;
    let resharding = state.resharding();
    let sizes = state
        .shards()
        .iter()
        .map(|(id, shard)| FullestShard { shard: *id, guilds: shard.health().guild_count });
    let has_reported = |shard: &&Shard| {
        shard.health().status == ShardStatus::Ready && shard.health().last_check.is_some()
    };
    Some(ReshardView {
        set: resharding.live.0,
        total: config.total.get(),
        intents: config.intents,
        delivering: state.shards().values().filter(has_reported).count(),
        recommended: state.gateway().map(|gateway| gateway.recommended.get()),
        fullest: sizes.max_by_key(|shard| shard.guilds)?,
        side: resharding.side.as_ref().map(|side| side_set(state, side)),
        aborted: resharding.aborted.clone(),
        obstacle,
    })
}

fn side_set(state: &State, side: &SideSet) -> SideSetView {
    let rows = side.shards().iter().map(|(id, shard)| SideShardRow {
        shard: id.number(),
        node: shard
            .assignment()
            .and_then(|assignment| Some(state.nodes().get(&assignment.node)?.name.clone())),
        status: shard.health().status,
        guilds: shard.health().guild_count,
    });
    let shards: Vec<_> = rows.collect();
    let connected = shards.iter().filter(|row| row.status == ShardStatus::Ready).count();
    let progress =
        side.attempt.as_ref().map(|attempt| attempt.progress.clone()).unwrap_or_default();
    let stage = match &side.attempt {
        None => ReshardStage::Calls,
        Some(attempt) if attempt.pause.is_some() => ReshardStage::Pausing,
        Some(_) if connected < shards.len() => ReshardStage::Connecting,
        Some(_) => ReshardStage::Comparing,
    };
    SideSetView {
        set: side.set.0,
        total: side.config.total.get(),
        intents: side.config.intents,
        stage,
        connected,
        paired: progress.paired,
        problem: progress.problem,
        calls: side.calls.len(),
        shards,
    }
}
