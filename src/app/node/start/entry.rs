//! Opens the data directory and joins or forms a cluster. There is no time limit.
//!
//! Order of calls: [`NodeEntry::enter`] opens the store, `find_cluster` finds the cluster, and `start` starts Raft. `begin`
//! then waits until the cluster knows that this node runs.

use std::{collections::BTreeSet, io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::join;
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    enrol,
    identity::{LocalAuthority, Proof, Trust},
    member::{ClusterMember, name_members, watch_lease},
};
use crate::app::node::host::Host;
use crate::app::node::{
    NodeError,
    admin::startup_status::NodeCore,
    monitors::{clocks::NodeClocks, directory::DirectoryWatch, space, ticks::Ticks},
};
use apolo_base::config::Config;
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;
use apolo_base::model::{BootEpoch, ClusterId, Formats, NodeId};
use apolo_base::vital::{VitalTasks, vital};
use apolo_consensus::cluster::{
    Candidates, Directory, FormationStanding, Seek, SeekOutcome as Found, Waiting, directory,
};
use apolo_consensus::lease::{OwnLease, Timing};
use apolo_consensus::raft::{self, LogStandings, RaftFailure, RaftHandle};
use apolo_consensus::store::{self, Backend, OpenError, OpenStore, Promise, StoreWrite};
use apolo_consensus::transport::{
    CertificateIdentity, Credentials, LocalHello, StoredCertificate, Transport, TransportStartError,
};

/// How long to wait until the UDP port is free. This process may have used it a moment ago.
const PORT_WITHIN: Duration = Duration::from_secs(3);

/// The wait between two attempts to open it.
const PORT_EVERY: Duration = Duration::from_millis(20);

/// What a node needs to become a member.
pub(in crate::app::node) struct NodeEntry {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) config: Config,
    pub(crate) candidates: Candidates,
    /// Publishes what the node waits for.
    pub(crate) waiting: watch::Sender<Option<Waiting>>,
    /// Set to true once this process owns the data directory.
    pub(crate) opened: watch::Sender<bool>,
    /// Publishes the state of Raft and the disk, once Raft runs.
    pub(crate) core: watch::Sender<Option<NodeCore>>,
    /// Collects the times that other nodes tell.
    pub(crate) clocks: NodeClocks,
    pub(crate) vital: VitalTasks,
    pub(crate) stop: CancellationToken,
}

/// An open store of a node that knows its cluster.
struct OpenedNode {
    store: Arc<dyn Backend>,
    identity: store::DirectoryIdentity,
    recovered: store::Recovered,
    cluster: ClusterId,
    promise: Option<Promise>,
    /// Whether this node has to initialise the cluster.
    founder: bool,
    /// Members that were found on the way, with their addresses.
    met: Vec<(NodeId, SocketAddr)>,
}

impl NodeEntry {
    /// Becomes a member of a cluster: the one in the data directory, an existing one, or a new one.
    pub(in crate::app::node) async fn enter(&self) -> Result<ClusterMember, NodeError> {
        match self.enter_as_it_is().await {
            // The old data has been quarantined, and a tombstone is left. The second attempt joins as a new node.
            Err(error @ NodeError::OldCopy(_)) if !self.candidates.is_empty() => {
                warn!(%error, "joining again as a new node");
                self.enter_as_it_is().await
            }
            entered => entered,
        }
    }

    async fn enter_as_it_is(&self) -> Result<ClusterMember, NodeError> {
        let opened = self.open(None).await;
        let opened = match opened {
            Err(NodeError::Store(error)) => self.recover(error).await?,
            opened => opened?,
        };
        self.opened.send_replace(true);
        self.waiting.send_replace(Some(Waiting::Looking));
        for repair in &opened.repairs {
            warn!(?repair, "the data directory was repaired");
        }
        let new = opened.identity.cluster.is_none() && opened.recovered.is_empty();
        let trust = Trust::open(&self.config, opened.identity.node, new)?;
        let (settled, proof) = self.find_cluster(opened, trust).await?;
        self.start(settled, proof).await
    }

    async fn open(
        &self,
        join: Option<ClusterId>,
    ) -> Result<OpenStore<Arc<dyn Backend>>, NodeError> {
        let host = Arc::clone(&self.host);
        let directory = self.config.data_dir.clone();
        let options = store::StoreOptions { join, ..store::StoreOptions::default() };
        let opened = spawn_blocking(move || host.open_store(&directory, &options)).await;
        Ok(opened.expect("opening a store does not panic")?)
    }

    /// Opens a directory whose data is lost or quarantined. The node may only join the cluster that it belonged to, and
    /// does so under a new id.
    async fn recover(&self, error: OpenError) -> Result<OpenStore<Arc<dyn Backend>>, NodeError> {
        let Some(lost) = error.tombstone().and_then(|tombstone| tombstone.cluster) else {
            return Err(error.into());
        };
        if self.candidates.is_empty() {
            return Err(error.into());
        }
        warn!(%error, "this node joins its cluster again, as a new member");
        let node = store::StoreOptions::default().node;
        let trust = match Trust::open(&self.config, node, false)? {
            Trust::Proof(Proof::Authority(authority)) => authority,
            // The token names the cluster. It is presented once the directory is open.
            Trust::Proof(Proof::Given(_)) | Trust::Invited(_) | Trust::Expired(..) => {
                return self.open(Some(lost)).await;
            }
        };
        let memory: Arc<dyn Backend> = Arc::new(store::MemoryStore::default());
        let standing = FormationStanding::Lost(Some(lost));
        match self.seek_cluster(&trust, node, BootEpoch(1), memory, standing).await? {
            Found::Join { cluster, .. } => self.open(Some(cluster)).await,
            Found::Formed { .. } => Err(error.into()),
        }
    }

    /// Finds out which cluster this node belongs to.
    async fn find_cluster(
        &self,
        opened: OpenStore<Arc<dyn Backend>>,
        trust: Trust,
    ) -> Result<(OpenedNode, Proof), NodeError> {
        let OpenStore { store, identity, recovered, .. } = opened;
        let standing = FormationStanding::of(&identity, &recovered);
        let mut settled = OpenedNode {
            cluster: identity.cluster.unwrap_or_else(ClusterId::mint),
            promise: recovered.promise.clone(),
            founder: false,
            met: Vec::new(),
            store,
            identity,
            recovered,
        };
        let authority = match trust {
            Trust::Proof(Proof::Authority(authority)) => authority,
            Trust::Proof(Proof::Given(kept)) => return self.settle_with(settled, *kept).await,
            Trust::Invited(token) => {
                let enrolled = self.enrol(*token, &settled.identity, self.waiting.clone()).await?;
                settled.met = enrolled.members;
                return self.settle_with(settled, enrolled.kept).await;
            }
            Trust::Expired(expired, token) => {
                let renewed = Box::pin(self.renew(&expired, token, &settled.identity)).await?;
                return self.settle_with(settled, renewed).await;
            }
        };
        let Some(standing) = standing else { return Ok((settled, Proof::Authority(authority))) };
        let node = settled.identity.node;
        let boot = settled.identity.boot;
        match self
            .seek_cluster(&authority, node, boot, Arc::clone(&settled.store), standing)
            .await?
        {
            Found::Formed { promise, founder } => {
                settled.cluster = promise.cluster;
                settled.promise = Some(promise);
                settled.founder = founder;
            }
            Found::Join { cluster, peers } => {
                // Stored first, because a directory that loses its log must still know which cluster it belonged to.
                name_cluster(settled.store.as_ref(), cluster).await?;
                settled.cluster = cluster;
                settled.met = peers;
            }
        }
        Ok((settled, Proof::Authority(authority)))
    }

    /// Takes the cluster from the node's certificate, so there is no need to search.
    async fn settle_with(
        &self,
        mut settled: OpenedNode,
        kept: StoredCertificate,
    ) -> Result<(OpenedNode, Proof), NodeError> {
        let promised = settled.promise.as_ref().map(|promise| promise.cluster);
        settled.cluster = enrol::cluster_of(&kept, settled.identity.cluster.or(promised))?;
        if settled.identity.cluster.is_none() {
            name_cluster(settled.store.as_ref(), settled.cluster).await?;
        }
        Ok((settled, Proof::Given(Box::new(kept))))
    }

    /// Opens the QUIC port. If the node has just searched for a cluster, the port may still be in use.
    async fn listen(
        &self,
        credentials: &Arc<Credentials>,
        boot: BootEpoch,
        local: Arc<dyn LocalHello>,
    ) -> Result<Transport, NodeError> {
        let options = || {
            let quic = self.host.transport(self.config.quic_addr, Arc::clone(credentials), boot);
            let quic = quic.with_profile(self.config.profile).with_local(Arc::clone(&local));
            quic.with_clocks(self.clocks.heard.clone())
        };
        let listening = async {
            loop {
                match Transport::start(options()) {
                    Err(TransportStartError::Bind { reason, .. })
                        if reason.kind() == io::ErrorKind::AddrInUse =>
                    {
                        sleep(PORT_EVERY).await;
                    }
                    started => return started,
                }
            }
        };
        match timeout(PORT_WITHIN, listening).await {
            Ok(started) => Ok(started?),
            Err(_) => Ok(Transport::start(options())?),
        }
    }

    async fn seek_cluster(
        &self,
        authority: &LocalAuthority,
        node: NodeId,
        boot: BootEpoch,
        store: Arc<dyn Backend>,
        standing: FormationStanding,
    ) -> Result<Found, NodeError> {
        let credentials = authority.credentials(&CertificateIdentity::joiner(node))?;
        let seeker = Arc::new(Formats::allowing(self.config.format_max));
        let transport = self.listen(&credentials, boot, seeker).await?;
        let seek = Seek {
            transport: transport.clone(),
            store,
            candidates: self.candidates.clone(),
            expect: self.config.expect,
            name: self.config.name.clone(),
            standing,
            seed: None,
            waiting: self.waiting.clone(),
        };
        let beside = join(
            self.clocks.log_changes(None),
            authority.look_after(credentials, self.stop.clone()),
        );
        let found = tokio::select! {
            found = seek.run(self.stop.clone()) => found,
            _ = beside => unreachable!("the clocks are watched for as long as that takes"),
        };
        transport.stop().await;
        Ok(found?)
    }

    /// Starts Raft and everything around it. Returns once the cluster knows that this node runs.
    async fn start(&self, settled: OpenedNode, proof: Proof) -> Result<ClusterMember, NodeError> {
        let OpenedNode { store, identity, recovered, cluster, promise, founder, mut met } = settled;
        let me = identity.node;
        let boot = identity.boot;
        let empty = recovered.is_empty();
        let credentials = proof.credentials(&CertificateIdentity::server(cluster, me))?;
        let standings = Arc::new(LogStandings::new(&recovered, self.config.format_max));
        let transport = self.listen(&credentials, boot, standings.clone()).await?;
        // 1. Find members, if none are known yet.
        if matches!(proof, Proof::Given(_)) && empty && met.is_empty() {
            met = self.find_members(&transport).await?;
        }
        // 2. Start Raft.
        let lease = self.host.lease(Timing::of(self.config.profile));
        let raft = RaftHandle::start(raft::RaftOptions {
            node: me,
            store: Arc::clone(&store),
            recovered,
            transport: Some(transport.clone()),
            profile: self.config.profile,
            standings: Some(standings.clone()),
        })
        .await?;
        enrol::bar_removed(&raft, &transport);
        // 3. Start the tasks that keep the member connected and observe it.
        let authority = proof.directory();
        let stop = CancellationToken::new();
        let mut tasks = self.keep_finding(&raft, &transport, promise.as_ref(), met, &stop);
        if matches!(proof, Proof::Given(_)) {
            tasks.push(self.remember_members(&raft, &transport, &stop));
        }
        let NodeCore { ticks, space, .. } =
            self.observe(&raft, &transport, &lease, &mut tasks, &stop);
        let data_dir = self.config.data_dir.clone();
        let own = Arc::clone(&credentials);
        let peers = transport.clone();
        let renewal =
            proof.look_after(own, peers, (data_dir.clone(), self.candidates.clone()), stop.clone());
        tasks.push(tokio::spawn(vital("the renewal of the certificate", renewal)));
        // Only Raft may hold the store now. Stopping the member waits until the store is closed.
        let backend = store;
        let store = backend.failure();
        drop(backend);
        let told = standings.told();
        let member = ClusterMember {
            me,
            cluster,
            directory: DirectoryWatch::of(&data_dir),
            data_dir,
            boot,
            raft,
            ticks,
            space,
            lease,
            transport,
            credentials,
            store,
            stop,
            tasks,
            told,
            vital: self.vital,
        };
        self.begin(member, founder && empty, promise, authority).await
    }

    /// Starts the tasks that observe Raft's loop, the disk, the clocks and the lease, and publishes what they see.
    fn observe(
        &self,
        raft: &RaftHandle,
        transport: &Transport,
        lease: &OwnLease,
        tasks: &mut Vec<JoinHandle<()>>,
        stop: &CancellationToken,
    ) -> NodeCore {
        let ticks = Ticks::new();
        let (seen, space) = watch::channel(None);
        let turns = ticks.clone().watch(raft.clone(), stop.clone());
        let disk = space::watch(self.config.data_dir.clone(), seen, stop.clone());
        let clocks = self.clocks.clone().watch(raft.states(), transport.clone(), stop.clone());
        let lease = watch_lease(lease.clone(), raft.clone(), stop.clone());
        tasks.extend([
            tokio::spawn(vital("the check of Raft's loop", turns)),
            tokio::spawn(vital("the check of the disk's space", disk)),
            tokio::spawn(vital("the comparison of clocks", clocks)),
            tokio::spawn(vital("the task that observes the lease", lease)),
        ]);
        let core = NodeCore { raft: raft.clone(), ticks, space, vital: self.vital };
        self.core.send_replace(Some(core.clone()));
        core
    }

    /// Keeps finding the addresses of the other members for as long as the node runs.
    fn keep_finding(
        &self,
        raft: &RaftHandle,
        transport: &Transport,
        promise: Option<&Promise>,
        met: Vec<(NodeId, SocketAddr)>,
        stop: &CancellationToken,
    ) -> Vec<JoinHandle<()>> {
        let (members, known) = watch::channel(BTreeSet::new());
        let options = directory::DirectoryOptions {
            transport: transport.clone(),
            candidates: self.candidates_and_members(),
            name: self.config.name.clone(),
            members: known,
            promise: promise.cloned(),
        };
        let (_directory, keeping) = Directory::start(options, stop.clone());
        for (node, address) in met {
            transport.peer(node, address);
        }
        let naming = tokio::spawn(vital(
            "the search for peers",
            name_members(raft.clone(), members, stop.clone()),
        ));
        vec![keeping, naming]
    }

    /// Waits until the cluster knows that this node runs.
    async fn begin(
        &self,
        member: ClusterMember,
        forms: bool,
        promise: Option<Promise>,
        authority: Option<PathBuf>,
    ) -> Result<ClusterMember, NodeError> {
        enrol::renew_expired(&member.raft, &member.transport, authority.clone());
        let entered = member.take_place(self, forms, promise);
        let entered = tokio::select! {
            entered = entered => entered,
            ended = member.ended() => Err(ended),
            () = self.stop.cancelled() => Err(NodeError::Stopped),
        };
        if entered.is_err() {
            // This holds the store open, which has to be closed now.
            self.core.send_replace(None);
        }
        match entered {
            Ok(()) => {
                enrol::receive(&member.raft, &member.transport, authority);
                Ok(member)
            }
            Err(NodeError::OldCopy(reason)) => Err(member.set_aside(reason).await),
            Err(NodeError::Removed) if member.has_left().await => {
                // The data is quarantined, not deleted. A recovery may have removed this node although it knew less
                // than this directory.
                let reason = "this node was leaving when it was killed, and is no longer a member";
                Err(member.set_aside(reason.to_owned()).await)
            }
            Err(error) => {
                member.leave().await;
                Err(error)
            }
        }
    }
}

/// Stores in the data directory which cluster it belongs to.
async fn name_cluster(store: &dyn Backend, cluster: ClusterId) -> Result<(), NodeError> {
    let (done, written) = oneshot::channel();
    store.submit(StoreWrite::Cluster(cluster), Box::new(move |result| drop(done.send(result))));
    match written.await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(NodeError::Failed(RaftFailure::Store(error))),
        Err(_) => Err(NodeError::Ended("the store's writer")),
    }
}
