//! Answers the questions of other nodes while this node is not a member yet. All promises are made here.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use crate::{
    store::{Backend, Promise, StoreWrite, WriteError},
    transport::{Peer, Protocol, Stream, StreamRefused},
};
use apolo_base::log::{info, warn};
use apolo_base::model::{ClusterId, NodeId};

use super::{
    AskingNode, FormationStanding, HeardPeer, PeerAnswer, PeerQuestion, PeersView, PromiseVerdict,
    consider,
    decide::{Decision, answered_at, decide, own_addresses, sees},
};
use apolo_base::model::Unpoisoned as _;

/// How long a node that has asked this one counts as seen. A searching node asks at least every two seconds. A node
/// that has stopped, or has come back with a new id, must not prevent a cluster for long.
const CALLER_SEEN: Duration = Duration::from_secs(10);

/// How many callers are remembered. As many addresses are searched at most.
const CALLERS_MAX: usize = 256;

/// How long receiving a question and sending the answer may take.
const STREAM_WITHIN: Duration = Duration::from_secs(5);

/// The result of one search.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerSurvey {
    pub(super) heard: BTreeMap<SocketAddr, HeardPeer>,
    pub(super) silent: BTreeSet<SocketAddr>,
    pub(super) unresolved: Vec<(String, String)>,
}

#[derive(Debug)]
pub(super) struct FormationServer {
    pub(super) me: NodeId,
    pub(super) name: String,
    expect: usize,
    store: Arc<dyn Backend>,
    state: Mutex<FormationState>,
    /// Held while a promise is made or a cluster is joined, because a node does only one of these, and only once.
    turn: tokio::sync::Mutex<()>,
    /// Set when the node has promised to follow another founder and has answered it, or when that promise could not be
    /// stored.
    over: watch::Sender<Option<Result<Promise, WriteError>>>,
}

#[derive(Debug)]
struct FormationState {
    standing: FormationStanding,
    /// `None` until this node has asked all addresses once.
    look: Option<PeerSurvey>,
    callers: BTreeMap<NodeId, SeenCaller>,
}

#[derive(Debug)]
struct SeenCaller {
    name: String,
    address: SocketAddr,
    /// Where this node has answered it.
    own_addresses: BTreeSet<SocketAddr>,
    at: Instant,
}

impl FormationServer {
    pub(super) fn new(
        me: NodeId,
        name: String,
        expect: usize,
        standing: FormationStanding,
        store: Arc<dyn Backend>,
    ) -> Arc<Self> {
        let state = FormationState { standing, look: None, callers: BTreeMap::new() };
        Arc::new(Self {
            me,
            name,
            expect,
            store,
            state: Mutex::new(state),
            turn: tokio::sync::Mutex::default(),
            over: watch::Sender::new(None),
        })
    }

    fn state(&self) -> MutexGuard<'_, FormationState> {
        let mut state = self.state.lock().unpoisoned();
        state.callers.retain(|_, called| called.at.elapsed() < CALLER_SEEN);
        state
    }

    /// Waits until this node has promised to follow another founder, and has told it so.
    ///
    /// # Errors
    ///
    /// The promise could not be stored durably.
    pub(super) async fn over(&self) -> Result<Promise, WriteError> {
        let mut over = self.over.subscribe();
        let found = over.wait_for(Option::is_some).await;
        found.ok().and_then(|over| over.clone()).unwrap_or(Err(WriteError::Closed))
    }

    /// The addresses of the nodes that have asked this one.
    pub(super) fn callers(&self) -> BTreeSet<SocketAddr> {
        self.state().callers.values().map(|called| called.address).collect()
    }

    /// The addresses at which other nodes have lately found this one.
    pub(super) fn own_addresses(&self) -> BTreeSet<SocketAddr> {
        self.state().callers.values().flat_map(|called| &called.own_addresses).copied().collect()
    }

    /// The encoded question that this node asks others.
    pub(super) fn question(&self, boot: apolo_base::model::BootEpoch) -> Vec<u8> {
        let (sees, answered) =
            self.viewed(&self.state(), |_, view| (sees(view), answered_at(view.heard)));
        let from = AskingNode { node: self.me, name: self.name.clone(), boot };
        PeerQuestion::WhoAreYou { from, sees }.encode_with(&answered)
    }

    /// Records the result of a search, and decides what to do next.
    pub(super) fn decide(&self, look: PeerSurvey) -> Decision {
        let mut state = self.state();
        state.look = Some(look);
        self.viewed(&state, decide)
    }

    fn viewed<T>(
        &self,
        state: &FormationState,
        judge: impl FnOnce(&FormationStanding, &PeersView<'_>) -> T,
    ) -> T {
        let nothing = PeerSurvey::default();
        let look = state.look.as_ref().unwrap_or(&nothing);
        let called = state.callers.iter();
        let callers = called.map(|(node, called)| (*node, called.name.clone())).collect();
        let view = PeersView {
            me: self.me,
            name: &self.name,
            expect: self.expect,
            heard: &look.heard,
            silent: &look.silent,
            unresolved: &look.unresolved,
            callers: &callers,
        };
        judge(&state.standing, &view)
    }

    /// Stores this node's own promise as the founder. Returns false if it has promised to follow another founder
    /// meanwhile.
    pub(super) async fn found(&self, promise: Promise) -> Result<bool, WriteError> {
        let _turn = self.turn.lock().await;
        if self.state().standing != FormationStanding::Empty {
            return Ok(false);
        }
        self.promise(promise).await?;
        Ok(true)
    }

    /// Commits this node to joining `cluster` while it runs. Returns false if it has promised to form another cluster
    /// meanwhile.
    pub(super) async fn join(&self, cluster: ClusterId) -> bool {
        let _turn = self.turn.lock().await;
        let mut state = self.state();
        match &state.standing {
            FormationStanding::Promised(_) => false,
            FormationStanding::Empty | FormationStanding::Lost(_) => {
                state.standing = FormationStanding::Lost(Some(cluster));
                true
            }
        }
    }

    /// Stores the promise durably before it takes effect or is reported to another node.
    async fn promise(&self, promise: Promise) -> Result<(), WriteError> {
        let (done, written) = oneshot::channel();
        let write = StoreWrite::Promise(promise.clone());
        self.store.submit(write, Box::new(move |result| drop(done.send(result))));
        written.await.unwrap_or(Err(WriteError::Closed))?;
        let cluster = promise.cluster;
        let founder = promise.founder;
        info!(%cluster, %founder, members = promise.members.len(), "agreed to form a cluster");
        self.state().standing = FormationStanding::Promised(promise);
        Ok(())
    }

    /// Serves one stream of the join protocol.
    pub(super) async fn serve(self: Arc<Self>, peer: Peer, _: Protocol, mut stream: Stream) {
        let Ok(Some(request)) = stream.receive(STREAM_WITHIN).await else { return };
        let (answer, kept) = match self.answer(&peer, &request).await {
            Ok(answered) => answered,
            Err(refused) => return stream.refuse(refused),
        };
        let sent = stream.send(&answer.encode(), STREAM_WITHIN).await;
        stream.finish();
        if let Some(promise) = kept
            && sent.is_ok()
        {
            self.over.send_replace(Some(Ok(promise)));
        }
    }

    async fn answer(
        &self,
        peer: &Peer,
        request: &Bytes,
    ) -> Result<(PeerAnswer, Option<Promise>), StreamRefused> {
        match PeerQuestion::decode(request) {
            Ok(PeerQuestion::WhoAreYou { from, .. }) if from.node == peer.node => {
                let own = own_addresses(self.me, &PeerQuestion::answered_in(request));
                Ok((self.introduce(peer, from, own), None))
            }
            Ok(PeerQuestion::Promise(promise)) if promise.founder == peer.node => {
                Ok(self.keep(peer, promise).await)
            }
            Ok(_) => {
                warn!(node = %peer.node, address = %peer.address, "a peer sent a request in another node's name");
                Err(StreamRefused::NotAllowed)
            }
            Err(error) => Ok((PeerAnswer::refused(error.to_string()), None)),
        }
    }

    fn introduce(
        &self,
        peer: &Peer,
        from: AskingNode,
        own_addresses: BTreeSet<SocketAddr>,
    ) -> PeerAnswer {
        let mut state = self.state();
        if state.callers.len() < CALLERS_MAX || state.callers.contains_key(&from.node) {
            let called = SeenCaller {
                name: from.name,
                address: peer.address,
                own_addresses,
                at: Instant::now(),
            };
            state.callers.insert(from.node, called);
        }
        let node = self.me;
        let name = self.name.clone();
        let sees = self.viewed(&state, |_, view| sees(view));
        match &state.standing {
            FormationStanding::Empty => {
                let expect = u64::try_from(self.expect).unwrap_or(u64::MAX);
                PeerAnswer::Empty { node, name, expect, sees }
            }
            FormationStanding::Promised(Promise { cluster, founder, .. }) => {
                PeerAnswer::Promised { node, name, cluster: *cluster, founder: *founder, sees }
            }
            FormationStanding::Lost(cluster) => PeerAnswer::Lost { node, name, cluster: *cluster },
        }
    }

    /// Answers a founder's request for a promise. Also returns the promise, if this node has made it.
    async fn keep(&self, peer: &Peer, promise: Promise) -> (PeerAnswer, Option<Promise>) {
        let _turn = self.turn.lock().await;
        let (verdict, made) = {
            let state = self.state();
            let made = matches!(state.standing, FormationStanding::Promised(_));
            let unsure = state.look.is_none() && !made;
            let judged = |standing: &FormationStanding, view: &PeersView<'_>| {
                consider(standing, view, peer.node, &promise)
            };
            if unsure {
                (PromiseVerdict::Refuse("it is still looking for other nodes".to_owned()), made)
            } else {
                (self.viewed(&state, judged), made)
            }
        };
        if let PromiseVerdict::Refuse(reason) = verdict {
            return (PeerAnswer::refused(reason), None);
        }
        if !made && let Err(error) = self.promise(promise.clone()).await {
            let reason = error.to_string();
            if !matches!(error, WriteError::OtherCluster(_)) {
                self.over.send_replace(Some(Err(error)));
            }
            return (PeerAnswer::refused(reason), None);
        }
        (PeerAnswer::Kept, Some(promise))
    }
}
