//! Finds the other members' addresses and keeps this node connected to them.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    stream::{StreamExt as _, iter},
};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{
    store::Promise,
    transport::{Addresses, CertificateRole, Peer, Protocol, StreamRefused, Transport, answer},
};
use apolo_base::log::{debug, info, warn};
use apolo_base::model::{ClusterId, NodeId};
use apolo_base::vital::vital;

use super::{
    AskingNode, Candidates, MemberAddress, PeerAnswer, PeerQuestion,
    address_book::AddressBook,
    look::{ANSWER_WITHIN, QuestionOutcome, ask_all},
};
use apolo_base::model::Unpoisoned as _;

/// How often connections are checked. The transport dials a lost peer by itself; this check finds the peer's new
/// address if it has changed.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The shortest and the longest wait between two searches for members that are not connected.
const SEARCH_EVERY_MIN: Duration = Duration::from_millis(100);
const SEARCH_EVERY_MAX: Duration = Duration::from_secs(1);

/// How many connected members are asked for addresses at the same time.
const ASKED_MAX: usize = 8;

/// How many peers an answer contains at most. A joining node needs only one of them, and a member knows most already.
const PEERS_MAX: usize = 256;

/// If the cluster is still not formed after this time, the operator is told what to do if the founder is gone for good.
const FOUNDER_PATIENCE: Duration = Duration::from_secs(30);

/// How long a node may wait to be admitted before it looks for more members than those that it has met.
const ADMISSION_PATIENCE: Duration = Duration::from_secs(1);

/// How often the only member asks its configured peers. So a node with a copy of its data directory learns of it.
const ALONE_SEARCH_EVERY: Duration = Duration::from_secs(3);

/// The options with which a directory is started.
#[derive(Clone, Debug)]
pub struct DirectoryOptions {
    /// The node's transport, as a member. The directory serves its join protocol from now on.
    pub transport: Transport,
    /// The configured peers, where members may be found.
    pub candidates: Candidates,
    /// This node's name.
    pub name: String,
    /// The members according to Raft, this node included: voters and learners. Empty until the first log entry has
    /// arrived.
    pub members: watch::Receiver<BTreeSet<NodeId>>,
    /// The promise that this node made, if the cluster was not formed yet when it started.
    pub promise: Option<Promise>,
}

/// Finds the other members' addresses. Clones are cheap and share everything.
#[derive(Clone, Debug)]
pub struct Directory {
    shared: Arc<DirectoryState>,
}

#[derive(Debug)]
struct DirectoryState {
    transport: Transport,
    candidates: Candidates,
    name: String,
    me: NodeId,
    cluster: ClusterId,
    members: watch::Receiver<BTreeSet<NodeId>>,
    promise: Option<Promise>,
    book: Mutex<AddressBook>,
    /// The members that this node has heard of while it waits to be admitted. One of them is the leader.
    heard_of: Mutex<BTreeSet<NodeId>>,
    foreign: AtomicU64,
}

impl Directory {
    /// Keeps all members connected until `stop` is cancelled.
    #[must_use]
    pub fn start(options: DirectoryOptions, stop: CancellationToken) -> (Self, JoinHandle<()>) {
        let identity = *options.transport.identity();
        let shared = Arc::new(DirectoryState {
            transport: options.transport,
            candidates: options.candidates,
            name: options.name,
            me: identity.node,
            cluster: identity.cluster,
            members: options.members,
            promise: options.promise,
            book: Mutex::default(),
            heard_of: Mutex::default(),
            foreign: AtomicU64::new(0),
        });
        let serving = shared.clone();
        let serve = move |peer: Peer, request: Bytes| {
            let answered = serving.answer(&peer, &request);
            async move { answered }
        };
        shared.transport.register(Protocol::Join, answer(serve));
        let keeping = shared.clone();
        let task = tokio::spawn(async move {
            stop.run_until_cancelled(vital("the search for peers", keeping.keep())).await;
        });
        (Self { shared }, task)
    }

    /// The present or last known address of a member.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.shared.book().addresses(node).first().copied()
    }

    /// How often a member of another cluster answered at one of this cluster's addresses.
    #[must_use]
    pub fn foreigners(&self) -> u64 {
        self.shared.foreign.load(Relaxed)
    }
}

impl DirectoryState {
    fn book(&self) -> MutexGuard<'_, AddressBook> {
        self.book.lock().unpoisoned()
    }

    /// The promise, as long as the cluster is not formed.
    fn unformed(&self) -> Option<&Promise> {
        if self.members.borrow().is_empty() { self.promise.as_ref() } else { None }
    }

    /// The other members. Until the cluster is formed, these are the other nodes in the promise.
    fn others(&self) -> BTreeSet<NodeId> {
        let mut others = match self.unformed() {
            Some(promise) => promise.members.keys().copied().collect(),
            None if self.awaits_admission() => self.heard_of.lock().unpoisoned().clone(),
            None => self.members.borrow().clone(),
        };
        others.remove(&self.me);
        others
    }

    fn awaits_admission(&self) -> bool {
        self.promise.is_none() && self.members.borrow().is_empty()
    }

    async fn keep(self: Arc<Self>) {
        let mut members = self.members.clone();
        let mut named = BTreeSet::new();
        let mut wait = SEARCH_EVERY_MIN;
        let mut searched: Option<Instant> = None;
        let began = Instant::now();
        let mut told = false;
        loop {
            // 1. Tell the transport which nodes are members.
            members.mark_unchanged();
            self.name(&mut named);
            // 2. Search for members that are not connected, with growing pauses.
            let missing = self.missing(&named);
            let is_outside = self.awaits_admission() && began.elapsed() >= ADMISSION_PATIENCE;
            if missing.is_empty() && !is_outside {
                wait = SEARCH_EVERY_MIN;
            } else if searched.is_none_or(|at| at.elapsed() >= wait) {
                self.search(&missing).await;
                searched = Some(Instant::now());
                wait = (wait * 2).min(SEARCH_EVERY_MAX);
            }
            // 3. Tell the operator if the founder has not formed the cluster for long.
            if !told && began.elapsed() >= FOUNDER_PATIENCE && self.remind() {
                told = true;
            }
            // 4. Wait until the members change or the next check is due.
            let is_alone = named.is_empty() && !members.borrow().is_empty();
            let is_whole = missing.is_empty() && !self.awaits_admission() && !named.is_empty();
            let pause = if missing.is_empty() { CHECK_EVERY } else { wait.min(CHECK_EVERY) };
            tokio::select! {
                biased;
                // If the list of members is no longer updated, keep the last one.
                changed = members.changed() => if changed.is_err() { sleep(pause).await },
                () = self.disconnection(&named).then(|()| sleep(SEARCH_EVERY_MIN)), if is_whole => {}
                () = sleep(pause), if !is_alone && !is_whole => {}
                () = sleep(ALONE_SEARCH_EVERY).then(|()| self.search(&missing)), if is_alone && !self.candidates.is_empty() => {}
            }
        }
    }

    /// Waits until one of these nodes is not connected.
    async fn disconnection(&self, nodes: &BTreeSet<NodeId>) {
        let lost = |node: &NodeId| {
            let peer = self.transport.watch(*node);
            Box::pin(async { peer?.wait_for(Option::is_none).await.ok().map(drop) })
        };
        futures_util::future::select_all(nodes.iter().map(lost)).await;
    }

    /// Adds new members to the transport, and removes nodes that are no longer members.
    fn name(self: &Arc<Self>, named: &mut BTreeSet<NodeId>) {
        let others = self.others();
        self.book().keep(&others);
        for node in others.difference(named).copied() {
            let finding = Arc::downgrade(self);
            let addresses = Addresses::resolved_by(move || {
                let found = finding.upgrade().map(|shared| shared.book().addresses(node));
                async move { found.unwrap_or_default() }
            });
            self.transport.peer(node, addresses);
        }
        for node in named.difference(&others) {
            self.transport.forget(*node);
        }
        *named = others;
    }

    /// The members that are not connected. Records the addresses of those that are.
    fn missing(&self, named: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut missing = named.clone();
        for peer in self.transport.connected() {
            self.book().met(peer.node, peer.address);
            missing.remove(&peer.node);
        }
        missing
    }

    /// Looks for members at every known or configured address, and asks the connected members for the addresses of
    /// others.
    async fn search(&self, missing: &BTreeSet<NodeId>) {
        let question = self.question();
        let connected = self.transport.connected();
        let bytes = question.encode();
        let mut asked = Vec::with_capacity(connected.len());
        for peer in &connected {
            let request = self.transport.request(peer.node, Protocol::Join, &bytes, ANSWER_WITHIN);
            asked.push(request.boxed());
        }
        let asking = iter(asked).buffer_unordered(ASKED_MAX).for_each(|answered| {
            if let Some(answer) = answered.ok().and_then(|bytes| PeerAnswer::decode(&bytes).ok()) {
                self.learn(&answer, None);
            }
            std::future::ready(())
        });
        let looking = async {
            let found = connected.iter().map(|peer| peer.address).collect::<BTreeSet<_>>();
            let mut addresses = self.candidates.resolve().await.addresses;
            addresses.extend(self.book().all());
            addresses.retain(|address| !found.contains(address));
            for (address, reply) in ask_all(&self.transport, addresses, &question.encode()).await {
                match reply {
                    QuestionOutcome::Answer(node, answer) => {
                        self.learn(&answer, Some(node));
                        self.book().met(node, address);
                    }
                    QuestionOutcome::Foreign => self.note_foreign(address),
                    QuestionOutcome::Silent
                    | QuestionOutcome::Myself
                    | QuestionOutcome::Unclear(_) => {}
                }
            }
        };
        tokio::join!(asking, looking);
        debug!(missing = missing.len(), "looked for missing members");
    }

    fn question(&self) -> PeerQuestion {
        let node = self.me;
        let name = self.name.clone();
        let from = AskingNode { node, name, boot: self.transport.boot() };
        let mut sees = self.others();
        sees.insert(self.me);
        PeerQuestion::WhoAreYou { from, sees }
    }

    /// Records the addresses that a member of this cluster has reported.
    fn learn(&self, answer: &PeerAnswer, from: Option<NodeId>) {
        if let PeerAnswer::Member { cluster, peers, .. } = answer
            && *cluster == self.cluster
        {
            let mut book = self.book();
            if self.awaits_admission() {
                let mut heard_of = self.heard_of.lock().unpoisoned();
                let room = PEERS_MAX.saturating_sub(heard_of.len());
                heard_of
                    .extend(from.into_iter().chain(peers.iter().map(|peer| peer.node)).take(room));
                book.keep(&heard_of);
            }
            peers.iter().for_each(|peer| book.told(peer.node, peer.address));
        }
    }

    fn note_foreign(&self, address: SocketAddr) {
        metrics::counter!("apolo_cluster_foreign_members_total").increment(1);
        if self.foreign.fetch_add(1, Relaxed) == 0 {
            warn!(
                %address,
                "a member of another cluster answers at one of this cluster's addresses, and is ignored; check \
                 --peers and --discover"
            );
        }
    }

    /// Tells the operator that this node still waits for the founder. Returns false if it does not.
    fn remind(&self) -> bool {
        let Some(promise) = self.unformed() else { return false };
        info!(
            cluster = %promise.cluster, founder = %promise.founder,
            "the cluster is not formed yet: waiting for the founder; if that node is gone for good, delete the data \
             directories of all nodes that have agreed to form the cluster"
        );
        true
    }

    fn answer(&self, peer: &Peer, request: &Bytes) -> Result<Bytes, StreamRefused> {
        let answer = match PeerQuestion::decode(request) {
            Ok(PeerQuestion::WhoAreYou { from, .. }) if from.node == peer.node => {
                if peer.role == CertificateRole::Server {
                    self.book().met(peer.node, peer.address);
                }
                self.introduce()
            }
            Ok(PeerQuestion::Promise(promise)) if promise.founder == peer.node => {
                match self.unformed() {
                    Some(own) if *own == promise => PeerAnswer::Kept,
                    Some(own) => PeerAnswer::refused(format!(
                        "it has agreed to form cluster {} with node {}",
                        own.cluster, own.founder
                    )),
                    None => {
                        PeerAnswer::refused(format!("it is a member of cluster {}", self.cluster))
                    }
                }
            }
            Ok(_) => {
                warn!(node = %peer.node, address = %peer.address, "a peer sent a request in another node's name");
                return Err(StreamRefused::NotAllowed);
            }
            Err(error) => PeerAnswer::refused(error.to_string()),
        };
        Ok(answer.encode().into())
    }

    fn introduce(&self) -> PeerAnswer {
        let node = self.me;
        let name = self.name.clone();
        let cluster = self.cluster;
        if let Some(promise) = self.unformed() {
            let sees = promise.members.keys().copied().collect();
            return PeerAnswer::Promised { node, name, cluster, founder: promise.founder, sees };
        }
        let others = self.others();
        let book = self.book();
        let known = others.into_iter().filter_map(|node| {
            let address = *book.addresses(node).first()?;
            Some(MemberAddress { node, name: String::new(), address })
        });
        let peers = known.take(PEERS_MAX).collect();
        PeerAnswer::Member { node, name, cluster, peers }
    }
}
