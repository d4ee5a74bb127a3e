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
//! - **No event that both sets get is lost.** A new shard skips an event only if it is paired, or has had no pair for a
//!   second. The old shards have finished every paired event. The others are not on their way to them: each has answered
//!   a heartbeat since, which exposes a dead connection, and no event has come late for ten seconds.
//! - **No event comes more often than Discord sent it to one set.** Each event of the old shards has a pair, or the new
//!   ones have answered a heartbeat without getting it. `mismatches` bounds how many such events there may be.
//!
//! `state/resharding` has the rules of the log, and `agent/deliver/resharding` a shard's part. Call `Resharder::new`,
//! and spawn `Resharder::run`. `node/admin/reshard` carries out what an operator asks, on any node, and begins a
//! resharding when a shard is nearly full.
//!
//! `Switch` gives the new shards their plain ids, a new epoch and a new session number. They resume, and apply the
//! skipped events only to their guild copies. Entry nodes subscribe at the new shards, and keep their claims.
//!
//! After close code 4010 or 4011, `Replace` makes a set without sessions live at once. `Command::Reshard` is not used
//! here: it belongs to `--new-sessions`, which drops every session (`node/start/discord.rs`).

mod comparison;
mod guilds;
mod leader;
mod mismatches;
mod pairing;
mod problem;
mod sampler;
#[cfg(test)]
mod tests;
mod wire;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

pub use comparison::needs_other_intents;
pub use wire::NodeFacts;
#[cfg(any(test, feature = "testing"))]
pub use wire::fuzz;

use crate::agent::ShardRegistry;
use apolo_base::model::NodeId;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{NodePresence, State};
use apolo_consensus::transport::{self, Peer, Protocol, StreamRefused, Transport};
use sampler::{ReadFacts, ReadObjection, Sampler};
use wire::{NodeRequest, decode, encode};

/// How long a node may take to measure its disk.
const FACTS_WITHIN: Duration = Duration::from_secs(3);

/// The one objection that concerns only the number of shards.
pub const FIXED_TOTAL: &str = "was started with --total-shards";

/// A node's part in reshardings. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Resharder {
    raft: RaftHandle,
    transport: Transport,
    sampler: Sampler,
}

impl Resharder {
    /// Also starts to answer other nodes.
    pub fn new(
        raft: RaftHandle,
        transport: Transport,
        registry: ShardRegistry,
        facts: ReadFacts,
        objection: ReadObjection,
    ) -> Self {
        let sampler = Sampler { registry, facts, objection };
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

    /// The name of each running node, and its facts if it answers.
    pub async fn facts(&self, state: &State) -> Vec<(String, Option<NodeFacts>)> {
        self.ask_running(state, &NodeRequest::Facts).await
    }

    /// Why the shards must not change by themselves. Every running node has to agree.
    pub async fn objection(&self, state: &State, changes_total: bool) -> Option<String> {
        let counts = |objection: &str| changes_total || objection != FIXED_TOTAL;
        if let Some(own) = (self.sampler.objection)().filter(|objection| counts(objection)) {
            return Some(format!("this node {own}"));
        }
        let answers = self.ask_running::<Option<String>>(state, &NodeRequest::Objection).await;
        answers.into_iter().find_map(|(name, answer)| match answer {
            Some(objection) => {
                Some(format!("{name} {}", objection.filter(|objection| counts(objection))?))
            }
            // A resharding that has begun goes on through a failover.
            None => {
                state.resharding().pending().is_none().then(|| format!("{name} does not answer"))
            }
        })
    }

    async fn ask_running<A: DeserializeOwned>(
        &self,
        state: &State,
        request: &NodeRequest,
    ) -> Vec<(String, Option<A>)> {
        let present =
            state.nodes().iter().filter(|(_, node)| node.presence == NodePresence::Present);
        let answers = self.ask(present.map(|(id, _)| *id), request, FACTS_WITHIN).await;
        let named = |(id, answer): (NodeId, Option<(Instant, A)>)| {
            (state.nodes()[&id].name.clone(), answer.map(|(_, answer)| answer))
        };
        answers.into_iter().map(named).collect()
    }

    pub const fn raft(&self) -> &RaftHandle {
        &self.raft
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

    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.raft.states().borrow())
    }
}
