//! Changes the number of shards, or the intents, while the bot runs.
//!
//! A second set of shards connects beside the live one. The leader compares the events of both, pauses the live set,
//! and commits the switch. The entry lists the events that the old shards have delivered, and the new ones skip these.
//!
//! ```text
//!  operator ── request ──▶ plan ── Begin ──▶ the log ◀── Pause, Switch ── leader ◀── comparison ◀── pairing
//!                                               │                           │ ten times a second
//!  every node:                                  ▼                           ▼
//!                                             agent ──▶ deliverer ──▶ ShardTap ◀── sampler
//! ```
//!
//! Why it is safe:
//!
//! - **One set delivers at a time**, and the old one finishes first. So each guild keeps its order.
//! - **No event is lost.** A new shard skips an event only if it is paired, or from before the last ten seconds. The old
//!   shards have finished every paired event. They have had the older ones too: each has answered a heartbeat since,
//!   which exposes a dead connection, and every later event has reached both sets within a second.
//! - **No event comes twice.** The switch needs a pair for every event that the old shards have taken in those seconds.
//!
//! `state/resharding` has the rules of the log, and `agent/deliver/resharding` a shard's part. Call `Resharder::new`,
//! and spawn `Resharder::run`. [`Resharder::request`] carries out what an operator asks, on any node.

mod comparison;
mod guilds;
mod leader;
mod pairing;
mod plan;
mod problem;
mod sampler;
#[cfg(test)]
mod tests;
mod view;
mod wire;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tracing::info;

#[cfg(any(test, fuzzing))]
pub(crate) use wire::fuzz;
pub(crate) use {view::view, wire::NodeFacts};

use crate::agent::ShardRegistry;
use crate::api::{ChangeResult, RequestError, ReshardEnd, ReshardPlan, ReshardRequest};
use crate::model::{NodeId, UnixMillis};
use crate::raft::RaftHandle;
use crate::state::{
    ClusterConfig, Command, NodePresence, Outcome, State, resharding::ReshardCommand,
};
use crate::transport::{self, Peer, Protocol, StreamRefused, Transport};
use sampler::{ReadFacts, Sampler};
use wire::{NodeRequest, decode, encode};

/// How long a node may take to measure its disk.
const FACTS_WITHIN: Duration = Duration::from_secs(3);

/// A node's part in reshardings. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Resharder {
    raft: RaftHandle,
    transport: Transport,
    sampler: Sampler,
}

impl Resharder {
    /// Also starts to answer other nodes.
    pub(crate) fn new(
        raft: RaftHandle,
        transport: Transport,
        registry: ShardRegistry,
        facts: ReadFacts,
    ) -> Self {
        let sampler = Sampler { registry, facts };
        let serving = sampler.clone();
        let answer = move |_: Peer, request: Bytes| {
            let sampler = serving.clone();
            async move {
                let request = decode(&request).map_err(|_| StreamRefused::Failed)?;
                Ok(sampler.answer(&request).await.into())
            }
        };
        transport.register(Protocol::Reshard, transport::answer(answer));
        Self { raft, transport, sampler }
    }

    /// Plans a resharding, and begins it unless the request is a dry run. Repeating a request changes nothing.
    ///
    /// # Errors
    ///
    /// Why it is refused.
    pub async fn request(&self, request: ReshardRequest) -> Result<ReshardPlan, RequestError> {
        let (options, state) = (request.options().map_err(RequestError::Malformed)?, self.state());
        let unknown =
            || RequestError::Unavailable("the number of shards is not known yet".to_owned());
        let from = state.cluster_config().ok_or_else(unknown)?;
        let (total, intents) =
            (request.total.unwrap_or(from.total), request.intents.unwrap_or(from.intents));
        let to = ClusterConfig { total, intents, ..from };
        let present =
            state.nodes().iter().filter(|(_, node)| node.presence == NodePresence::Present);
        let answers = self.ask(present.map(|(id, _)| *id), &NodeRequest::Facts, FACTS_WITHIN).await;
        let named = |(id, answer): (NodeId, Option<(Instant, NodeFacts)>)| {
            (state.nodes()[&id].name.clone(), answer.map(|it| it.1))
        };
        let nodes: Vec<_> = answers.into_iter().map(named).collect();
        let plan = plan::plan(&self.state(), to, &nodes).map_err(RequestError::Conflict)?;
        if request.dry_run || plan.set.is_some() {
            return Ok(plan);
        }
        self.propose(ReshardCommand::Begin { from, to, options, at: UnixMillis::now() }).await?;
        info!(from = %from.total, to = %to.total, "a resharding begins");
        Ok(ReshardPlan { set: Some(self.state().resharding().last.0), ..plan })
    }

    /// Closes the side set.
    ///
    /// # Errors
    ///
    /// If it is not of the kind that the operator means.
    pub async fn end(&self, end: ReshardEnd) -> Result<ChangeResult, RequestError> {
        let state = self.state();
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
        match self.raft.propose(Command::Resharding(command)).await {
            Ok(Outcome::Applied) => Ok(()),
            Ok(_) => Err(RequestError::Conflict(
                "the shards have changed in the meantime; `apolo reshard` shows them".to_owned(),
            )),
            Err(error) => Err(RequestError::Unavailable(error.to_string())),
        }
    }

    /// Asks these nodes at once. Each answer comes with the time at which it has arrived.
    async fn ask<A: DeserializeOwned>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        request: &NodeRequest,
        within: Duration,
    ) -> Vec<(NodeId, Option<(Instant, A)>)> {
        let bytes = &encode(request);
        let ask = |node: NodeId| async move {
            let answer = if node == self.raft.id() {
                timeout(within, self.sampler.answer(request)).await.ok().map(Bytes::from)
            } else {
                self.transport.request(node, Protocol::Reshard, bytes, within).await.ok()
            };
            (node, answer.and_then(|bytes| Some((Instant::now(), decode(&bytes).ok()?))))
        };
        join_all(nodes.into_iter().map(ask)).await
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.raft.states().borrow())
    }
}
