//! Knows which paths of the cluster are broken, and leads around them.
//!
//! Each node watches its links to the others (`links`), and its paths to Discord's gateway and API (`reach`, `probe`).
//! It sends its report to each voter, which answers with its own and with the problems that it has heard of. Nothing
//! enters the log, so this needs neither a leader nor a disk.
//!
//! | broken path | remedy |
//! |---|---|
//! | between an entry node and an owner | the relay takes a **detour** through a third node (`detour`) |
//! | to Discord's API | REST requests take a detour (`proxy/rest/detour.rs`) |
//! | to Discord's gateway | the leader moves the node's shards (`placement`), at once if one is busy (`urgent`) |
//! | from every node to both | a new process of the bot gets no READY yet (`line`) |
//!
//! No right depends on a report. A wrong one costs a detour or a handoff.
//!
//! A node probes Discord only in doubt, such as after 3 s without traffic, with a `HEAD /robots.txt` that has no token.
//! A 403 or 429 counts as no answer, unless the gateway still accepts a WebSocket. Shards move only to nodes that have
//! just heard from the gateway (`placement/reach.rs`). If no node reaches it, nothing moves.

mod detour;
mod line;
mod links;
mod probe;
mod reach;
mod report;
#[cfg(test)]
pub(crate) mod tests;
mod urgent;

pub(crate) use line::Line;
pub use links::LinkWatch;
pub use probe::Probe;
pub(crate) use reach::DiscordPath;
pub use reach::Reach;
pub use report::PathReport;
pub(crate) use urgent::GatewayDetail;
pub use urgent::UrgentLosses;

use std::{
    collections::BTreeMap,
    future::ready,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use crate::api::PathProblem;
use apolo_base::codec;
use apolo_base::model::{NodeId, Unpoisoned as _, whole_millis};
use apolo_consensus::state::State;
use apolo_consensus::transport::{self, Protocol, StreamRefused, Transport};
use detour::DetourServers;
use line::{Contact, LineWatch};
use reach::CONFIRMED_FOR;
use report::{LinkFault, NAMED_MAX, PathNews};

const VERSION: u8 = 1;

/// How often a node sends its report to each voter.
pub const EXCHANGE_EVERY: Duration = Duration::from_secs(1);

/// How long a report is used. One or two exchanges may fail.
const KEPT_FOR: Duration = Duration::from_secs(4);

/// What this node knows of the cluster's paths. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Paths {
    pub gateway: DiscordPath,
    pub api: DiscordPath,
    transport: Transport,
    known: Arc<Mutex<KnownPaths>>,
    servers: Arc<DetourServers>,
    urgent_reports: Arc<Notify>,
}

#[derive(Debug, Default)]
struct KnownPaths {
    own_links: Vec<(NodeId, LinkFault)>,
    line: LineWatch,
    /// The reports that came from their own nodes.
    direct: BTreeMap<NodeId, (Instant, PathReport)>,
    /// What came with them.
    details: BTreeMap<NodeId, (Instant, GatewayDetail)>,
    /// The reports that each voter has passed on.
    passed_on: BTreeMap<NodeId, (Instant, Vec<(NodeId, PathReport)>)>,
}

impl Paths {
    /// Starts to answer other nodes. Their detours run on the runtime of the caller.
    pub fn serve(transport: &Transport) -> Self {
        let paths = Self {
            gateway: DiscordPath::default(),
            api: DiscordPath::default(),
            transport: transport.clone(),
            known: Arc::default(),
            servers: Arc::default(),
            urgent_reports: Arc::default(),
        };
        let serving = paths.clone();
        let answer = transport::answer(move |peer, request| {
            let news = serving.read(peer.node, &request).ok_or(StreamRefused::NotServed);
            ready(news.map(|news| serving.write(&serving.answer(peer.node, news)).into()))
        });
        transport.register(Protocol::Paths, answer);
        paths.serve_detours();
        paths
    }

    pub fn set_own_links(&self, links: Vec<(NodeId, LinkFault)>) {
        self.known().own_links = links;
    }

    /// Sends this node's report to a voter, and keeps the answer. Returns `None` if there is none.
    pub async fn exchange(&self, voter: NodeId) -> Option<()> {
        if !self.is_connected(voter) {
            return None;
        }
        let request = self.write(&PathNews { own: self.own(), others: Vec::new() });
        let answer = self.transport.request(voter, Protocol::Paths, &request, EXCHANGE_EVERY).await;
        let PathNews { own, others } = self.read(voter, &answer.ok()?)?;
        let mut known = self.known();
        let now = Instant::now();
        known.direct.insert(voter, (now, own));
        known.passed_on.insert(voter, (now, others));
        Some(())
    }

    /// The current reports, including this node's.
    pub fn reports(&self) -> BTreeMap<NodeId, PathReport> {
        let own = (self.transport.identity().node, self.own());
        let known = self.known();
        let mut reports: BTreeMap<_, _> =
            known.passed_on.values().flat_map(|(_, reports)| reports.clone()).collect();
        reports.extend(known.direct.iter().map(|(node, (_, report))| (*node, report.clone())));
        reports.extend([own]);
        reports
    }

    /// Whether this node or one of the `running` ones reaches Discord. Probes it unless one has just heard it. The others
    /// probe when this one reports a loss.
    pub(crate) fn line(&self, running: impl Iterator<Item = NodeId>) -> Line {
        let reports = self.reports();
        let details = self.gateway_details();
        let me = self.transport.identity().node;
        let contact = |node: NodeId| {
            let paths = reports.get(&node).map(|report| [report.gateway, report.api]);
            // Just after an outage, a report confirms nothing.
            let heard_ms_ago = details.get(&node).and_then(|detail| detail.heard_ms_ago);
            if node == me && (self.gateway.is_heard() || self.api.is_heard())
                || paths.is_some_and(|paths| paths.contains(&Reach::Confirmed))
                || heard_ms_ago.is_some_and(|ms| Duration::from_millis(ms) < CONFIRMED_FOR)
            {
                Contact::Heard
            } else if paths == Some([Reach::Lost; 2]) {
                Contact::Lost
            } else {
                Contact::Unknown
            }
        };
        let contacts: Vec<_> = running.chain([me]).map(contact).collect();
        if !contacts.contains(&Contact::Heard) {
            self.gateway.await_answer();
            self.api.await_answer();
        }
        self.known().line.observe(&contacts, Instant::now())
    }

    /// The details of the current reports, including this node's, with their ages of now.
    pub fn gateway_details(&self) -> BTreeMap<NodeId, GatewayDetail> {
        let own = (self.transport.identity().node, self.gateway.detail());
        let known = self.known();
        let others = known.details.iter().map(|(node, (at, detail))| {
            let heard_ms_ago =
                detail.heard_ms_ago.map(|ms| ms.saturating_add(whole_millis(at.elapsed())));
            (*node, GatewayDetail { heard_ms_ago, ..*detail })
        });
        others.chain([own]).collect()
    }

    /// Completes when another node has begun to report an urgent loss. Only one task may wait for it.
    pub async fn urgent_report(&self) {
        self.urgent_reports.notified().await;
    }

    /// The problems of all nodes, with the names that they have in `state`.
    pub fn problems(&self, state: &State) -> Vec<PathProblem> {
        report::problems(&self.reports(), self.transport.identity().node, |node| {
            state.nodes().get(&node).map_or_else(|| node.to_string(), |known| known.name.clone())
        })
    }

    fn write(&self, news: &PathNews) -> Vec<u8> {
        codec::encode(VERSION, &(news, self.gateway.detail()))
    }

    /// Reads the news of a node, and keeps the detail behind them.
    fn read(&self, from: NodeId, bytes: &[u8]) -> Option<PathNews> {
        let (news, detail) = codec::decode::<(PathNews, GatewayDetail)>(VERSION, bytes).ok()?;
        let before = self.known().details.insert(from, (Instant::now(), detail));
        if detail.is_urgent && before.is_none_or(|(_, earlier)| !earlier.is_urgent) {
            self.urgent_reports.notify_one();
        }
        Some(news)
    }

    fn answer(&self, from: NodeId, news: PathNews) -> PathNews {
        let own = self.own();
        let mut known = self.known();
        known.direct.insert(from, (Instant::now(), news.own));
        let others = known.direct.iter().filter(|(_, (_, report))| report.has_problems());
        let others = others.take(NAMED_MAX).map(|(node, (_, report))| (*node, report.clone()));
        PathNews { own, others: others.collect() }
    }

    fn own(&self) -> PathReport {
        let links = self.known().own_links.clone();
        PathReport { gateway: self.gateway.reach(), api: self.api.reach(), links }
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.transport.watch(node).is_some_and(|peer| peer.borrow().is_some())
    }

    fn known(&self) -> MutexGuard<'_, KnownPaths> {
        let mut known = self.known.lock().unpoisoned();
        let now = Instant::now();
        known.direct.retain(|_, (at, _)| now < *at + KEPT_FOR);
        known.details.retain(|_, (at, _)| now < *at + KEPT_FOR);
        known.passed_on.retain(|_, (at, _)| now < *at + KEPT_FOR);
        known
    }
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<PathNews>(bytes);
    codec::fuzz::<(PathNews, GatewayDetail)>(bytes);
    codec::fuzz::<detour::Destination>(bytes);
}
