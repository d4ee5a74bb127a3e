//! Raft in memory, alone or on a simulated network, for tests.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{Leadership, LogStandings, RaftHandle, RaftOptions};
use crate::state::{Command, Outcome};
use crate::store::{Backend, MemoryStore, Recovered};
use crate::transport::{
    CertificateIdentity, NetworkConditions, SimulatedNetwork, Transport, TransportOptions,
};
use apolo_base::model::{BootEpoch, ClusterId, Format, NodeId, Profile};

pub(super) const PATIENCE: Duration = Duration::from_secs(20);

pub(super) async fn start(
    node: NodeId,
    store: Arc<dyn Backend>,
    recovered: Recovered,
) -> RaftHandle {
    let options = RaftOptions {
        node,
        store,
        recovered,
        transport: None,
        profile: Profile::Lan,
        standings: None,
    };
    RaftHandle::start(options).await.unwrap()
}

impl RaftHandle {
    /// A cluster of one node without a disk, which leads. For tests of higher layers.
    pub async fn sole_voter_in_memory(node: NodeId) -> Self {
        let handle = start(node, Arc::new(MemoryStore::default()), Recovered::default()).await;
        handle.form([node]).await.unwrap();
        until_leading(&handle).await;
        handle
    }
}

pub(super) async fn until_leading(handle: &RaftHandle) -> u64 {
    let mut leadership = handle.leadership();
    let led = leadership.wait_for(|seen| matches!(seen, Leadership::Leading { .. }));
    let led = timeout(PATIENCE, led).await.expect("it leads in time").unwrap();
    let Leadership::Leading { term } = *led else { unreachable!() };
    term
}

/// A node that can be killed, and started again with its stored data.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) memory: MemoryStore,
    pub(super) boot: u64,
    pub(super) standings: Option<Arc<LogStandings>>,
    pub(super) running: Option<(RaftHandle, Transport)>,
}

#[derive(Debug)]
pub struct Cluster {
    pub(super) network: SimulatedNetwork,
    pub(super) id: ClusterId,
    pub(super) members: Vec<Member>,
}

pub(super) fn address(node: NodeId) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node.0).unwrap()], 7400))
}

pub(super) fn start_named(node: u64, boot: u64) -> Command {
    Command::StartNode { node: NodeId(node), name: node.to_string(), boot: BootEpoch(boot) }
}

impl Cluster {
    /// A cluster with this many nodes. The first `voters` of them vote.
    pub async fn formed(nodes: u64, voters: u64) -> Self {
        let network = SimulatedNetwork::new(7);
        let mut cluster = Self { network, id: ClusterId::mint(), members: Vec::new() };
        for id in 1..=nodes {
            let id = NodeId(id);
            let memory = MemoryStore::default();
            cluster.members.push(Member { id, memory, boot: 0, standings: None, running: None });
            cluster.start(id).await;
        }
        cluster.handle(1).form((1..=voters).map(NodeId)).await.unwrap();
        let leader = cluster.leader().await;
        let form = Command::Form { cluster: cluster.id };
        assert_eq!(leader.propose(form).await, Ok(Outcome::Applied));
        cluster
    }

    pub async fn start(&mut self, id: NodeId) {
        let everyone: Vec<_> = self.members.iter().map(|member| member.id).collect();
        let socket = self.network.join(address(id), CertificateIdentity::server(self.id, id));
        let member = self.members.iter_mut().find(|member| member.id == id).unwrap();
        member.boot += 1;
        let recovered = member.memory.recovered();
        let standings = Arc::new(LogStandings::new(&recovered, Format::MAX));
        let options = TransportOptions::simulated(socket, BootEpoch(member.boot));
        let transport = Transport::start(options.with_local(standings.clone())).unwrap();
        let options = RaftOptions {
            node: id,
            store: Arc::new(member.memory.clone()),
            recovered,
            transport: Some(transport.clone()),
            profile: Profile::Lan,
            standings: Some(standings.clone()),
        };
        let handle = RaftHandle::start(options).await.unwrap();
        member.standings = Some(standings);
        member.running = Some((handle, transport.clone()));
        for peer in (1..=everyone.len() as u64 + 3).map(NodeId).filter(|peer| *peer != id) {
            transport.peer(peer, address(peer));
        }
    }

    pub async fn kill(&mut self, id: NodeId) {
        self.network.kill(address(id));
        let member = self.members.iter_mut().find(|member| member.id == id).unwrap();
        let (handle, transport) = member.running.take().unwrap();
        handle.shutdown().await;
        transport.stop().await;
    }

    /// Cuts the connections between two nodes, including requests in progress. The nodes connect again.
    pub fn cut(&self, one: NodeId, other: NodeId) {
        self.network.cut(address(one), address(other));
    }

    /// Lets every packet take this long.
    pub fn delay(&self, delay: Duration) {
        self.network
            .set_conditions_everywhere(NetworkConditions { delay, ..NetworkConditions::default() });
    }

    pub fn handle(&self, id: u64) -> RaftHandle {
        let member = self.members.iter().find(|member| member.id == NodeId(id)).unwrap();
        member.running.as_ref().unwrap().0.clone()
    }

    pub fn running(&self) -> impl Iterator<Item = &RaftHandle> {
        self.members.iter().filter_map(|member| member.running.as_ref().map(|running| &running.0))
    }

    pub async fn leader(&self) -> RaftHandle {
        until("a leader", || self.running().any(RaftHandle::is_leader)).await;
        self.running().find(|handle| handle.is_leader()).unwrap().clone()
    }

    /// Waits until every running node has applied the newest state.
    pub async fn settled(&self) {
        let target = self.running().map(|handle| handle.states().borrow().applied()).max().unwrap();
        let all = || self.running().all(|handle| handle.states().borrow().applied() >= target);
        until("all have applied it", all).await;
    }
}

pub async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, wait).await.unwrap_or_else(|_| panic!("waited too long for {what}"));
}
