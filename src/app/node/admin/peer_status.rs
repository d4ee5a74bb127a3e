//! Direct requests between nodes, to read the status of shards or to restart them.
//!
//! The replicated state says who owns a shard, and what its checkpoint is. Only the owner knows what the shard's
//! connection is doing right now.
//!
//! The messages are JSON, because they contain rows of the API. New versions add fields to these, and nodes of
//! different versions must understand each other.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout},
};

use super::bot_shards::{NodeBacklogs, OwnGateway};
use super::logs::{BotOutput, LogPage};
use crate::app::commit::own_commit;
use crate::app::node::monitors::groups::OwnGroups;
use crate::app::node::monitors::health::{HealthCursor, HealthMonitor, HealthReport};
use crate::app::node::own_deploys::{CopyRequest, Replacement};
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::info;
use apolo_base::model::{LogIndex, NodeId, ShardId, ShardTotal};
use apolo_consensus::placement::NodeGroups;
use apolo_consensus::state::{NodePresence, State};
use apolo_consensus::transport::{self, PathQuality, Protocol, StreamRefused, Transport};
use apolo_ports::api::{RestView, ShardRow};
use apolo_shards::agent::ShardRegistry;

/// How long a node may take to answer. After that, it is shown as the replicated state knows it.
const ANSWER_WITHIN: Duration = Duration::from_millis(400);

/// How long a node may take to carry out a request to restart shards.
const ORDER_WITHIN: Duration = Duration::from_secs(2);

/// For how long answers are reused. A hundred readers then cost no more than one.
const FRESH: Duration = Duration::from_millis(500);

/// How long the last answer of a node is used if it does not answer again.
const KEPT_FOR: Duration = Duration::from_secs(3);

/// The most rows in one answer. Each takes half a kilobyte, and a frame may have one mebibyte.
const ROWS_MAX: usize = 1_024;

/// The health of this many nodes is written in less time than waking another thread takes.
const FEW_NODES: usize = 16;

/// A request to another node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
enum StatusRequest {
    /// Asks for the node's status, and its shards from `from` on.
    How {
        /// The first shard to return.
        from: ShardId,
    },
    /// Asks the node to restart these shards, if it runs them.
    Respawn(Vec<ShardId>),
    /// Asks what the node knows about the cluster's health.
    Health(HealthCursor),
    /// Asks for the node's consumer groups.
    Groups,
    /// Asks for the node's part of the backlogs of this many bot shards.
    Backlogs(ShardTotal),
    /// Asks for the bot's output after a line's id.
    Logs { after: u64, bot_shard: Option<u32> },
    /// Asks the node to end the sessions of these shards, if it runs them.
    EndSessions(Vec<ShardId>),
    /// Asks for something about the deploy of a copy.
    Copy(CopyRequest),
}

/// The answer to a request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
enum StatusAnswer {
    How(Box<StatusPage>),
    Respawned(u32),
    Health(HealthReport),
    Groups(NodeGroups),
    Backlogs(NodeBacklogs),
    Logs(LogPage),
    Copy(Option<Replacement>),
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
struct StatusPage {
    version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    commit: Option<String>,
    uptime_ms: u64,
    applied: LogIndex,
    rows: Vec<ShardRow>,
    /// The first shard of the next page, if there is one.
    next: Option<ShardId>,
    /// The node's REST requests. Only the first page has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rest: Option<RestView>,
}

/// The status of a node, as it reports it.
#[derive(Clone, Debug)]
pub(super) struct PeerReport {
    pub(super) version: String,
    pub(super) commit: Option<String>,
    pub(super) uptime_ms: u64,
    pub(crate) applied: LogIndex,
    pub(super) round_trip: Duration,
    at: Instant,
    /// The shards that run on the node.
    pub(crate) rows: BTreeMap<ShardId, ShardRow>,
    /// The number of bot shards that the node was asked about, and its answer.
    pub(crate) backlogs: Option<(ShardTotal, NodeBacklogs)>,
    pub(super) rest: Option<RestView>,
}

/// The answers of the other nodes.
#[derive(Debug, Default)]
pub(super) struct PeerAnswers {
    /// How far this node had applied the log when the answers arrived.
    pub(crate) applied: LogIndex,
    pub(crate) nodes: BTreeMap<NodeId, PeerReport>,
}

/// The last answers, and when they arrived.
type CachedAnswers = Option<(Instant, Arc<PeerAnswers>)>;

/// Asks the other nodes for their status.
#[derive(Clone, Debug)]
pub(in crate::app::node) struct PeerStatus {
    me: NodeId,
    transport: Transport,
    remembered: Arc<Mutex<CachedAnswers>>,
}

impl PeerStatus {
    pub(in crate::app::node) fn new(me: NodeId, transport: Transport) -> Self {
        Self { me, transport, remembered: Arc::default() }
    }

    /// The quality of the connection to each connected node.
    pub(super) fn paths(&self) -> BTreeMap<NodeId, PathQuality> {
        self.transport.paths().into_iter().collect()
    }

    /// Asks all running nodes. Those that do not answer in time are left out.
    pub(super) async fn ask(&self, states: &watch::Receiver<Arc<State>>) -> Arc<PeerAnswers> {
        let mut remembered = self.remembered.lock().await;
        if let Some((at, answers)) = remembered.as_ref()
            && at.elapsed() < FRESH
        {
            return Arc::clone(answers);
        }
        let others = self.others(&states.borrow());
        let total = states.borrow().claims().total();
        let asked = others.iter().copied().map(async |node| {
            let how = timeout(ANSWER_WITHIN, self.how(node));
            let (said, backlogs) = join(how, self.backlogs(node, total)).await;
            // Half an answer would make the sum of the backlogs jump.
            let is_whole = backlogs.is_some() || total.is_none();
            is_whole.then_some((node, PeerReport { backlogs, ..said.ok()?? }))
        });
        let mut answers: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
        for (node, said) in remembered.iter().flat_map(|(_, before)| before.nodes.iter()) {
            if said.at.elapsed() < KEPT_FOR && others.contains(node) {
                answers.entry(*node).or_insert_with(|| said.clone());
            }
        }
        let answers = PeerAnswers { applied: states.borrow().applied(), nodes: answers };
        let answers = Arc::new(answers);
        *remembered = Some((Instant::now(), Arc::clone(&answers)));
        answers
    }

    pub(in crate::app::node) fn others(&self, state: &State) -> Vec<NodeId> {
        let present =
            state.nodes().iter().filter(|(_, node)| node.presence == NodePresence::Present);
        present.map(|(id, _)| *id).filter(|id| *id != self.me).collect()
    }

    async fn how(&self, node: NodeId) -> Option<PeerReport> {
        let mut said: Option<PeerReport> = None;
        let mut from = ShardId(0);
        loop {
            let sent = Instant::now();
            let StatusAnswer::How(page) =
                self.request(node, &StatusRequest::How { from }, ANSWER_WITHIN).await?
            else {
                return None;
            };
            let StatusPage { version, commit, uptime_ms, applied, rows, next, rest } = *page;
            let round_trip = sent.elapsed();
            let known = said.get_or_insert_with(|| PeerReport {
                version,
                commit,
                uptime_ms,
                applied,
                round_trip,
                at: sent,
                rows: BTreeMap::new(),
                backlogs: None,
                rest,
            });
            known.rows.extend(rows.into_iter().map(|row| (row.shard, row)));
            match next {
                // Stops if the peer's pages do not advance, or this loop would never end.
                Some(next) if next > from => from = next,
                _ => return said,
            }
        }
    }

    /// Asks `node` for its part of the backlogs, if the bot uses the cluster's gateway. Every node then knows this
    /// request, because it can read the claims.
    async fn backlogs(
        &self,
        node: NodeId,
        total: Option<ShardTotal>,
    ) -> Option<(ShardTotal, NodeBacklogs)> {
        let total = total?;
        match self.request(node, &StatusRequest::Backlogs(total), ANSWER_WITHIN).await? {
            StatusAnswer::Backlogs(backlogs) => Some((total, backlogs)),
            _ => None,
        }
    }

    /// Asks `node` what it knows about the cluster's health.
    pub(in crate::app::node) async fn health(
        &self,
        node: NodeId,
        after: HealthCursor,
        within: Duration,
    ) -> Option<HealthReport> {
        match self.request(node, &StatusRequest::Health(after), within).await? {
            StatusAnswer::Health(report) => Some(report),
            _ => None,
        }
    }

    /// Asks `node` to restart shards. Returns how many it restarts.
    pub(in crate::app::node) async fn respawn(
        &self,
        node: NodeId,
        shards: Vec<ShardId>,
        new_session: bool,
    ) -> Option<u32> {
        let ask = if new_session {
            StatusRequest::EndSessions(shards)
        } else {
            StatusRequest::Respawn(shards)
        };
        match self.request(node, &ask, ORDER_WITHIN).await? {
            StatusAnswer::Respawned(count) => Some(count),
            _ => None,
        }
    }

    /// Asks `node` about the deploy of its copy.
    pub(super) async fn about_copy(
        &self,
        node: NodeId,
        request: CopyRequest,
    ) -> Option<Replacement> {
        match self.request(node, &StatusRequest::Copy(request), ORDER_WITHIN).await? {
            StatusAnswer::Copy(replacement) => replacement,
            _ => None,
        }
    }

    /// Asks `node` for its consumer groups.
    pub(in crate::app::node) async fn groups(&self, node: NodeId) -> Option<NodeGroups> {
        match self.request(node, &StatusRequest::Groups, ORDER_WITHIN).await? {
            StatusAnswer::Groups(groups) => Some(groups),
            _ => None,
        }
    }

    /// Asks `node` for its bot's output. The error says why there is none.
    pub(super) async fn logs(
        &self,
        node: NodeId,
        after: u64,
        bot_shard: Option<u32>,
    ) -> Result<LogPage, &'static str> {
        match self.request(node, &StatusRequest::Logs { after, bot_shard }, ORDER_WITHIN).await {
            Some(StatusAnswer::Logs(page)) => Ok(page),
            _ => Err("that node does not answer"),
        }
    }

    async fn request(
        &self,
        node: NodeId,
        ask: &StatusRequest,
        within: Duration,
    ) -> Option<StatusAnswer> {
        let request = serde_json::to_vec(ask).ok()?;
        let asked = self.transport.request(node, Protocol::Neighbour, &request, within);
        serde_json::from_slice(&asked.await.ok()?).ok()
    }
}

/// Answers requests of other nodes.
pub(in crate::app::node) fn serve(
    transport: &Transport,
    registry: ShardRegistry,
    groups: OwnGroups,
    gateway: OwnGateway,
    health: HealthMonitor,
    output: BotOutput,
    own_status: impl Fn() -> OwnStatus + Send + Sync + 'static,
) {
    let heard = health.clone();
    let answer = move |ask| match ask {
        StatusRequest::How { from } => StatusAnswer::How(Box::new(page(own_status(), from))),
        StatusRequest::Health(after) => StatusAnswer::Health(health.report(after)),
        StatusRequest::Groups => StatusAnswer::Groups(groups.now()),
        StatusRequest::Backlogs(total) => StatusAnswer::Backlogs(gateway.backlogs(total)),
        StatusRequest::Logs { after, bot_shard } => {
            StatusAnswer::Logs(output.page(after, bot_shard))
        }
        StatusRequest::Copy(request) => StatusAnswer::Copy(health.own_deploys().answer(request)),
        StatusRequest::EndSessions(shards) => {
            let count = shards.iter().filter(|shard| registry.end_session(**shard)).count();
            StatusAnswer::Respawned(u32::try_from(count).unwrap_or(u32::MAX))
        }
        StatusRequest::Respawn(shards) => {
            let count = shards.iter().filter(|shard| registry.respawn(**shard)).count();
            info!(shards = count, "restarting shards, as another node requested");
            StatusAnswer::Respawned(u32::try_from(count).unwrap_or(u32::MAX))
        }
    };
    let answer = Arc::new(answer);
    transport.register(
        Protocol::Neighbour,
        transport::answer(move |_, request: Bytes| {
            let answer = Arc::clone(&answer);
            let are_few = heard.node_count() <= FEW_NODES;
            async move {
                let ask = serde_json::from_slice(&request).map_err(|_| StreamRefused::Failed)?;
                let is_short =
                    are_few && matches!(ask, StatusRequest::Health(_) | StatusRequest::Groups);
                let write = move || serde_json::to_vec(&answer(ask));
                // Thousands of rows take milliseconds, and this thread also renews the lease.
                let answer = if is_short {
                    write()
                } else {
                    spawn_blocking(write).await.map_err(|_| StreamRefused::Failed)?
                };
                Ok(answer.map_err(|_| StreamRefused::Failed)?.into())
            }
        }),
    );
}

/// The status of this node.
#[derive(Debug, Default)]
pub(in crate::app::node) struct OwnStatus {
    pub(super) uptime_ms: u64,
    pub(crate) applied: LogIndex,
    /// The shards that run here, in order.
    pub(crate) rows: Vec<ShardRow>,
    pub(super) rest: Option<RestView>,
}

fn page(own_status: OwnStatus, from: ShardId) -> StatusPage {
    let OwnStatus { uptime_ms, applied, rows, rest } = own_status;
    let mut rows = rows.into_iter().filter(|row| row.shard >= from);
    let page = rows.by_ref().take(ROWS_MAX).collect();
    let next = rows.next().map(|row| row.shard);
    StatusPage {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: own_commit(),
        uptime_ms,
        applied,
        rows: page,
        next,
        rest: if from == ShardId(0) { rest } else { None },
    }
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = serde_json::from_slice::<StatusRequest>(bytes);
    let _ = serde_json::from_slice::<StatusAnswer>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::UnixMillis;

    fn own_status(shards: u32) -> OwnStatus {
        let rows = (0..shards).map(|shard| ShardRow::new(ShardId(shard))).collect();
        OwnStatus { uptime_ms: 5, applied: LogIndex(9), rows, rest: None }
    }

    #[test]
    fn the_pages_hold_every_shard_once_and_end() {
        let shards = apolo_base::model::SHARDS_MAX;
        let mut seen = Vec::new();
        let mut from = ShardId(0);
        loop {
            let page = page(own_status(shards), from);
            seen.extend(page.rows.iter().map(|row| row.shard.0));
            match page.next {
                Some(next) => from = next,
                None => break,
            }
        }

        assert_eq!(seen, (0..shards).collect::<Vec<_>>());
    }

    #[test]
    fn a_full_page_of_talkative_shards_fits_into_a_frame() {
        let mut own_status = own_status(ROWS_MAX as u32);
        for row in &mut own_status.rows {
            row.node = Some("n".repeat(63));
            row.note = Some("w".repeat(120));
            row.last_disconnect = Some("w".repeat(300));
            row.waits_until_ms = Some(UnixMillis(1_795_820_000_000));
        }

        let answer = StatusAnswer::How(Box::new(page(own_status, ShardId(0))));
        let bytes = serde_json::to_vec(&answer).unwrap();

        assert!(bytes.len() < Protocol::Neighbour.frame_max(), "{}", bytes.len());
    }

    #[test]
    fn the_backlogs_of_all_bot_shards_fit_into_a_frame() {
        let most = u64::MAX;
        let part = apolo_ports::api::BacklogView {
            events: most,
            bytes: most,
            oldest_ms: Some(most),
            dropped: most,
        };
        let parts = (0..apolo_base::model::BOT_SHARDS_MAX).map(|index| (index, part)).collect();
        let closed = (0..apolo_base::model::BOT_SHARDS_MAX).collect();
        let answer = StatusAnswer::Backlogs(NodeBacklogs {
            is_serving: true,
            parts,
            closed,
            ..NodeBacklogs::default()
        });

        let bytes = serde_json::to_vec(&answer).unwrap();

        assert!(bytes.len() < Protocol::Neighbour.frame_max(), "{}", bytes.len());
        assert_eq!(serde_json::from_slice::<StatusAnswer>(&bytes).unwrap(), answer);
    }

    /// New versions may add fields. So this checks that old messages can still be read, and not that new ones look the
    /// same.
    #[test]
    fn status_messages_of_version_1_are_still_read() {
        let recorded = include_str!("../../../../tests/data/node/neighbours-v1.txt");
        let rows = vec![ShardRow::new(ShardId(3))];
        let own_status = OwnStatus { uptime_ms: 5, applied: LogIndex(9), rows, rest: None };
        let page = StatusPage {
            version: "0.1.0".to_owned(),
            commit: None,
            ..page(own_status, ShardId(0))
        };
        let asks =
            [StatusRequest::How { from: ShardId(3) }, StatusRequest::Respawn(vec![ShardId(3)])];
        let answers = [StatusAnswer::How(Box::new(page)), StatusAnswer::Respawned(2)];

        let mut lines = recorded.lines();
        let read: Vec<StatusRequest> =
            lines.by_ref().take(2).map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(read, asks);
        let read: Vec<StatusAnswer> =
            lines.map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(read, answers);
    }
}
