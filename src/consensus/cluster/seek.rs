//! Searches for a cluster until this node has formed one, or knows which one to join.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    stream::{StreamExt as _, iter},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use thiserror::Error;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{
    store::{Backend, Promise, WriteError},
    transport::{Peer, Protocol, Stream, Transport},
};
use apolo_base::log::info;
use apolo_base::model::{ClusterId, NodeId};

use super::{
    Candidates, Decision, FormationStanding, HeardPeer, PeerAnswer, PeerQuestion, Waiting,
    formation::{FormationServer, PeerSurvey},
    look::{PROMISE_WITHIN, QuestionOutcome, ask, ask_all},
};

/// The wait between two searches. A cluster forms, or a node joins one, two or three searches after the last node was
/// started.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The additional wait for each address. A search costs two handshakes of 1.5 ms for each address, one on either end,
/// and many waiting nodes must not take the CPU from other programs.
const LOOK_EVERY_ADDRESS: Duration = Duration::from_millis(10);

/// The random part of the wait, up or down. It keeps nodes that were started together from searching in step.
const JITTER: f64 = 0.25;

/// How many promises are requested at the same time.
const PROMISES_MAX: usize = 32;

/// The options for a search.
#[derive(Clone, Debug)]
pub struct Seek {
    /// The node's transport, as a joining node. The search serves its join protocol from now on.
    pub transport: Transport,
    /// The store to which a promise is written.
    pub store: Arc<dyn Backend>,
    /// The configured peers.
    pub candidates: Candidates,
    /// How many nodes form a cluster.
    pub expect: usize,
    /// This node's name.
    pub name: String,
    /// Whether this node is empty, has made a promise, or has lost its cluster's data.
    pub standing: FormationStanding,
    /// A seed that makes jitter and the cluster's id repeatable in tests.
    pub seed: Option<u64>,
    /// Shows what the node is waiting for. `None` once the search has ended.
    pub waiting: watch::Sender<Option<Waiting>>,
}

/// The result of a search.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum SeekOutcome {
    /// This node is one of the first members. If it is the founder, all nodes have made their promises, and it must
    /// initialise Raft with exactly these members. The others start Raft with an empty log and the cluster's identity;
    /// the founder then contacts them.
    ///
    /// The data directory already contains the cluster's id. Until the founder's first log entry arrives,
    /// [`Directory`](super::Directory) needs the promise, because the founder may ask for it again.
    Formed {
        /// What was promised.
        promise: Promise,
        /// Whether this node is the founder.
        founder: bool,
    },
    /// There is a cluster to join. Before the caller stores any data of the cluster, it must write the cluster's id to
    /// the data directory ([`StoreWrite::Cluster`](crate::store::StoreWrite::Cluster)).
    Join {
        /// The cluster.
        cluster: ClusterId,
        /// Members and their addresses. Those that answered come first.
        peers: Vec<(NodeId, SocketAddr)>,
    },
}

/// Why a search ended without a result.
#[derive(Debug, Error)]
pub enum SeekError {
    /// The search was cancelled.
    #[error("stopped before this node became a member")]
    Stopped,
    /// A promise could not be stored durably.
    #[error("could not save the agreement to form a cluster: {0}")]
    Store(#[from] WriteError),
}

impl Seek {
    /// Searches until there is a result, however long that takes.
    ///
    /// # Errors
    ///
    /// [`SeekError`].
    pub async fn run(self, stop: CancellationToken) -> Result<SeekOutcome, SeekError> {
        let me = self.transport.identity().node;
        let random =
            self.seed.map_or_else(rand::make_rng, |seed| StdRng::seed_from_u64(seed ^ me.0));
        let formation = FormationServer::new(
            me,
            self.name.clone(),
            self.expect,
            self.standing.clone(),
            self.store.clone(),
        );
        let serving = formation.clone();
        self.transport.register(Protocol::Join, move |peer: Peer, protocol, stream: Stream| {
            serving.clone().serve(peer, protocol, stream)
        });
        let waiting = self.waiting.clone();
        let kept = BTreeSet::from([me]);
        let logged = (String::new(), Instant::now());
        let mut seeker = Seeker { seek: self, formation, random, kept, logged };
        let outcome =
            stop.run_until_cancelled(seeker.run()).await.unwrap_or(Err(SeekError::Stopped));
        waiting.send_replace(None);
        outcome
    }
}

struct Seeker {
    seek: Seek,
    formation: Arc<FormationServer>,
    random: StdRng,
    /// The members that have agreed to this node's own promise. They never withdraw it.
    kept: BTreeSet<NodeId>,
    /// The last reason in the log, and when this kind of wait began.
    logged: (String, Instant),
}

impl Seeker {
    async fn run(&mut self) -> Result<SeekOutcome, SeekError> {
        self.show_waiting(Waiting::Looking);
        let formation = self.formation.clone();
        loop {
            // 1. Ask all addresses. The search ends if this node promises to follow another founder meanwhile.
            let look = tokio::select! {
                biased;
                kept = formation.over() => return Ok(formed(kept?, false)),
                look = self.survey_peers() => look,
            };
            // 2. Decide, and act on the decision.
            if let Some(outcome) = self.act(&look).await? {
                return Ok(outcome);
            }
            // 3. Wait before the next search.
            let pause = self.pause(look.heard.len());
            tokio::select! {
                biased;
                kept = formation.over() => return Ok(formed(kept?, false)),
                () = sleep(pause) => {}
            }
        }
    }

    fn pause(&mut self, addresses: usize) -> Duration {
        let addresses = u32::try_from(addresses).unwrap_or(u32::MAX);
        let spread = self.random.random_range(1.0 - JITTER..=1.0 + JITTER);
        (LOOK_EVERY + LOOK_EVERY_ADDRESS.saturating_mul(addresses)).mul_f64(spread)
    }

    /// Asks all configured addresses, and all nodes that have asked this one.
    async fn survey_peers(&self) -> PeerSurvey {
        let resolution = self.seek.candidates.resolve().await;
        let mut addresses = resolution.addresses.clone();
        addresses.extend(self.formation.callers());
        let question = self.formation.question(self.seek.transport.boot());
        let replies = ask_all(&self.seek.transport, addresses, &question).await;
        let mut look =
            PeerSurvey { unresolved: resolution.failures.clone(), ..PeerSurvey::default() };
        let own = self.formation.own_addresses();
        for (address, reply) in replies {
            let heard = match reply {
                QuestionOutcome::Silent if own.contains(&address) => HeardPeer::Myself,
                QuestionOutcome::Silent => continue,
                QuestionOutcome::Myself => HeardPeer::Myself,
                QuestionOutcome::Answer(_, answer) => HeardPeer::Answer(answer),
                QuestionOutcome::Unclear(reason) => HeardPeer::Unclear(reason),
                QuestionOutcome::Foreign => {
                    HeardPeer::Unclear("it belongs to another cluster".to_owned())
                }
            };
            look.heard.insert(address, heard);
        }
        look.silent = resolution.unheard(|address| look.heard.contains_key(address));
        look
    }

    async fn act(&mut self, look: &PeerSurvey) -> Result<Option<SeekOutcome>, SeekError> {
        match self.formation.decide(look.clone()) {
            Decision::Join { cluster, peers } if self.formation.join(cluster).await => {
                info!(%cluster, peers = peers.len(), "found a cluster to join");
                Ok(Some(SeekOutcome::Join { cluster, peers }))
            }
            Decision::Join { .. } => Ok(None),
            Decision::Follow(promise) => Ok(Some(formed(promise, false))),
            Decision::Found { members } => {
                let cluster = self.mint();
                let founder = self.formation.me;
                let promise = Promise { cluster, founder, members };
                if self.formation.found(promise.clone()).await? {
                    return Ok(self.collect(promise, look).await);
                }
                Ok(None)
            }
            Decision::Collect(promise) => Ok(self.collect(promise, look).await),
            Decision::Wait(waiting) => {
                self.show_waiting(waiting);
                Ok(None)
            }
        }
    }

    /// Creates the cluster's id. It is random, except in a simulation with a seed.
    fn mint(&mut self) -> ClusterId {
        match self.seek.seed {
            Some(_) => {
                ClusterId(uuid::Builder::from_random_bytes(self.random.random()).into_uuid())
            }
            None => ClusterId::mint(),
        }
    }

    /// Asks the members that have not agreed to the promise yet.
    async fn collect(&mut self, promise: Promise, look: &PeerSurvey) -> Option<SeekOutcome> {
        let question = PeerQuestion::Promise(promise.clone()).encode();
        let mut places = BTreeMap::new();
        for (address, heard) in &look.heard {
            if let HeardPeer::Answer(answer) = heard
                && let Some((node, _)) = answer.who()
            {
                places.entry(node).or_insert(*address);
            }
        }
        let mut asked = Vec::new();
        for (node, name) in promise.members.iter().filter(|(node, _)| !self.kept.contains(node)) {
            let transport = &self.seek.transport;
            let question = &question;
            let place = places.get(node).copied();
            let asking = async move {
                let reply = match place {
                    Some(address) => ask(transport, address, question, PROMISE_WITHIN).await,
                    None => QuestionOutcome::Silent,
                };
                (*node, name.clone(), reply)
            };
            asked.push(asking.boxed());
        }
        let replies: Vec<_> = iter(asked).buffer_unordered(PROMISES_MAX).collect().await;
        let mut missing = BTreeMap::new();
        for (node, name, reply) in replies {
            let reason = match reply {
                QuestionOutcome::Answer(by, PeerAnswer::Kept) if by == node => {
                    self.kept.insert(node);
                    continue;
                }
                QuestionOutcome::Answer(_, PeerAnswer::Refused { reason })
                | QuestionOutcome::Unclear(reason) => reason,
                QuestionOutcome::Silent => "no answer".to_owned(),
                QuestionOutcome::Answer(..)
                | QuestionOutcome::Myself
                | QuestionOutcome::Foreign => "another node answers at its address".to_owned(),
            };
            missing.insert(name, reason);
        }
        if missing.is_empty() {
            info!(cluster = %promise.cluster, members = promise.members.len(), "all nodes have agreed to form the cluster");
            return Some(formed(promise, true));
        }
        self.show_waiting(Waiting::Promises { cluster: promise.cluster, missing });
        None
    }

    /// Tells the operator what the node is waiting for, once for each new reason.
    fn show_waiting(&mut self, waiting: Waiting) {
        let (logged, since) = &mut self.logged;
        if self.seek.waiting.borrow().as_ref().map(discriminant) != Some(discriminant(&waiting)) {
            *since = Instant::now();
        }
        let reason = waiting.after(since.elapsed());
        if reason != *logged {
            info!(%reason, "not a member yet");
            *logged = reason;
        }
        self.seek.waiting.send_if_modified(|told| told.replace(waiting) != *told);
    }
}

const fn formed(promise: Promise, founder: bool) -> SeekOutcome {
    SeekOutcome::Formed { promise, founder }
}
