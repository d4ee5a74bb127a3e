//! Nodes that a test can start, kill and start again with the data that they have stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use apolo::{
    cluster::{
        Candidates, Directory, FormationStanding, PeerAnswer, PeerQuestion, Seek, SeekError,
        SeekOutcome, Waiting, directory,
    },
    model::{BootEpoch, ClusterId, NodeId},
    store::{Backend, MemoryStore, Promise, StoreWrite, StoredSnapshot, WriteDone, WriteError},
    transport::{CertificateIdentity, SimulatedNetwork, Transport, TransportOptions},
};
use tokio::{sync::watch, task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The time limit of each wait. On the paused clock, waiting costs no real time.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) const X: ClusterId = ClusterId(Uuid::from_u128(0xa));
pub(crate) const Y: ClusterId = ClusterId(Uuid::from_u128(0xb));

pub(crate) fn at(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 7400))
}

pub(crate) fn candidates(hosts: &[u8]) -> Candidates {
    let peer = |host: &u8| format!("10.0.0.{host}").parse().expect("a peer");
    Candidates::new(hosts.iter().map(peer).collect(), None)
}

/// The clusters that have been formed, with their members. It takes the place of Raft.
pub(crate) type Formed = watch::Sender<BTreeMap<ClusterId, BTreeSet<NodeId>>>;

/// One node's settings and disk, which outlive its process.
#[derive(Clone)]
pub(crate) struct Pod {
    pub(crate) network: SimulatedNetwork,
    pub(crate) formed: Arc<Formed>,
    pub(crate) id: u64,
    pub(crate) host: u8,
    pub(crate) name: String,
    pub(crate) peers: Candidates,
    pub(crate) expect: usize,
    pub(crate) store: MemoryStore,
    pub(crate) lost: Option<ClusterId>,
    pub(crate) boot: u64,
}

/// Creates `count` nodes that have the same settings and share a network.
pub(crate) fn pods(count: u8, expect: usize) -> Vec<Pod> {
    let network = SimulatedNetwork::new(7);
    let formed = Arc::new(watch::Sender::new(BTreeMap::new()));
    let hosts: Vec<_> = (1..=count).collect();
    let pod = |host: u8| Pod {
        network: network.clone(),
        formed: formed.clone(),
        id: u64::from(host),
        host,
        name: format!("node-{host}"),
        peers: candidates(&hosts),
        expect,
        store: MemoryStore::default(),
        lost: None,
        boot: 1,
    };
    hosts.iter().map(|host| pod(*host)).collect()
}

/// How far a started node has come.
#[derive(Clone, Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Seeking,
    Done(SeekOutcome),
}

/// A running node. Dropping this does not stop it; [`Running::kill`] ends it at once, as SIGKILL does.
pub(crate) struct Running {
    pub(crate) pod: Pod,
    pub(crate) waiting: watch::Receiver<Option<Waiting>>,
    pub(crate) stage: watch::Receiver<Stage>,
    pub(crate) directory: watch::Receiver<Option<Directory>>,
    task: JoinHandle<()>,
}

impl Pod {
    fn standing(&self) -> FormationStanding {
        match (self.store.recovered().promise, self.lost) {
            (Some(promise), _) => FormationStanding::Promised(promise),
            (None, Some(cluster)) => FormationStanding::Lost(Some(cluster)),
            (None, None) => FormationStanding::Empty,
        }
    }

    pub(crate) fn transport(&self, identity: CertificateIdentity) -> Transport {
        let socket = self.network.join(at(self.host), identity);
        let mut options = TransportOptions::simulated(socket, BootEpoch(self.boot));
        options.seed = Some(self.id);
        Transport::start(options).expect("a transport")
    }

    /// Starts the node. It becomes a member in the same steps as a real node.
    pub(crate) fn start(&self) -> Running {
        self.start_with(Arc::new(self.store.clone()))
    }

    pub(crate) fn start_with(&self, store: Arc<dyn Backend>) -> Running {
        let (waits, waiting) = watch::channel(None);
        let (stages, stage) = watch::channel(Stage::Seeking);
        let (directories, directory) = watch::channel(None);
        let pod = self.clone();
        let task = tokio::spawn(async move {
            let joiner = pod.transport(CertificateIdentity::joiner(NodeId(pod.id)));
            let seek = pod.seek(joiner.clone(), store, waits);
            let outcome = seek.run(CancellationToken::new()).await.expect("an outcome");
            joiner.stop().await;
            stages.send_replace(Stage::Done(outcome.clone()));
            pod.belong(outcome, &directories).await;
        });
        Running { pod: self.clone(), waiting, stage, directory, task }
    }

    pub(crate) fn seek(
        &self,
        transport: Transport,
        store: Arc<dyn Backend>,
        waiting: watch::Sender<Option<Waiting>>,
    ) -> Seek {
        Seek {
            transport,
            store,
            candidates: self.peers.clone(),
            expect: self.expect,
            name: self.name.clone(),
            standing: self.standing(),
            seed: Some(u64::from(self.host) + 100 * self.boot),
            waiting,
        }
    }

    /// Acts on the outcome as the real node does, with a table of formed clusters in the place of Raft.
    async fn belong(self, outcome: SeekOutcome, directories: &watch::Sender<Option<Directory>>) {
        let (cluster, promise) = match outcome {
            SeekOutcome::Formed { promise, founder } => {
                if founder {
                    let members = promise.members.keys().copied().collect();
                    self.formed.send_modify(|formed| {
                        let before = formed.insert(promise.cluster, members);
                        assert!(before.is_none(), "formed twice");
                    });
                }
                (promise.cluster, Some(promise))
            }
            SeekOutcome::Join { cluster, .. } => (cluster, None),
        };
        let transport = self.transport(CertificateIdentity::server(cluster, NodeId(self.id)));
        let (tell, members) = watch::channel(BTreeSet::new());
        let stop = CancellationToken::new();
        let options = directory::DirectoryOptions {
            transport,
            candidates: self.peers.clone(),
            name: self.name.clone(),
            members,
            promise,
        };
        let (directory, _task) = Directory::start(options, stop.clone());
        let _end = stop.drop_guard();
        directories.send_replace(Some(directory));
        let mut formed = self.formed.subscribe();
        loop {
            let found = formed.borrow_and_update().get(&cluster).cloned();
            tell.send_replace(found.unwrap_or_default());
            if formed.changed().await.is_err() {
                return;
            }
        }
    }
}

impl Running {
    /// Waits for the outcome, up to the tests' time limit.
    pub(crate) async fn outcome(&self) -> SeekOutcome {
        let mut stage = self.stage.clone();
        let what = format!("{} becomes a member", self.pod.name);
        let waiting = self.waiting.clone();
        let done =
            tokio::time::timeout(PATIENCE, stage.wait_for(|stage| matches!(stage, Stage::Done(_))));
        match done.await {
            Ok(Ok(stage)) => match &*stage {
                Stage::Done(outcome) => outcome.clone(),
                Stage::Seeking => panic!("it was waited for"),
            },
            Ok(Err(_)) => panic!("never: {what}: it has ended"),
            Err(_) => {
                panic!("never: {what}: {:?}", waiting.borrow().as_ref().map(ToString::to_string))
            }
        }
    }

    pub(crate) fn is_seeking(&self) -> bool {
        matches!(*self.stage.borrow(), Stage::Seeking)
    }

    /// Waits until the node reports that it waits for something that `wanted` accepts.
    pub(crate) async fn waits(&self, wanted: impl Fn(&Waiting) -> bool) -> Waiting {
        let mut waiting = self.waiting.clone();
        let wanted = |waiting: &Option<Waiting>| waiting.as_ref().is_some_and(&wanted);
        let found = tokio::time::timeout(PATIENCE, waiting.wait_for(wanted)).await;
        match found {
            Ok(Ok(found)) => found.clone().expect("it was wanted"),
            _ => panic!("{} waits for {:?}", self.pod.name, *self.waiting.borrow()),
        }
    }

    /// Kills the node, as SIGKILL does. Returns its data, for the next start.
    pub(crate) fn kill(self) -> Pod {
        self.task.abort();
        self.pod.network.kill(at(self.pod.host));
        Pod { boot: self.pod.boot + 1, ..self.pod }
    }
}

/// Lets a minute pass on the paused clock, to check that something does not happen.
pub(crate) async fn a_minute() {
    sleep(Duration::from_secs(60)).await;
}

/// The promise of a formed cluster, and whether this node is the founder.
pub(crate) fn formed(outcome: SeekOutcome) -> (Promise, bool) {
    match outcome {
        SeekOutcome::Formed { promise, founder } => (promise, founder),
        SeekOutcome::Join { .. } => panic!("it joined"),
    }
}

/// Asks the node at `host` a question, as an unknown node, and returns the answer.
pub(crate) async fn ask(
    from: &Transport,
    host: u8,
    question: &PeerQuestion,
) -> Result<PeerAnswer, String> {
    let meeting = from.meet(at(host), PATIENCE).await.map_err(|error| error.to_string())?;
    let bytes = meeting.ask(&question.encode(), PATIENCE).await;
    Ok(PeerAnswer::decode(&bytes.map_err(|error| error.to_string())?).expect("an answer"))
}

/// A disk whose writes never finish.
pub(crate) struct Stuck(pub(crate) std::sync::Mutex<Vec<WriteDone>>);

impl std::fmt::Debug for Stuck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stuck").finish_non_exhaustive()
    }
}

impl Backend for Stuck {
    fn submit(&self, _: StoreWrite, done: WriteDone) {
        self.0.lock().expect("no panic").push(done);
    }

    fn save_snapshot(&self, _: &StoredSnapshot) -> Result<(), WriteError> {
        Ok(())
    }

    fn failure(&self) -> watch::Receiver<Option<WriteError>> {
        watch::Sender::new(None).subscribe()
    }
}

pub(crate) type Sought = Result<SeekOutcome, SeekError>;
