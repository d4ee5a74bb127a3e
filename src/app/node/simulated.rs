//! What the deterministic simulation needs of a node beyond its public interface.

use std::{
    net::IpAddr,
    sync::{Arc, Weak},
};

use tokio::{io::DuplexStream, sync::Notify};

use super::{Node, NodeError, Options, host::Host};
use crate::app::node::admin::reshard::ReshardAdmin;
use apolo_consensus::{raft::RaftHandle, transport::Transport};
use apolo_ports::api::Source;
use apolo_ports::proxy::SimulatedPort;
use apolo_shards::bot::{Bot, DynBot, Erased};
use apolo_shards::control::AdminServer;

/// Reaches into a node while [`Node::run`] owns it.
#[derive(Debug)]
pub struct NodeProbe {
    /// Its Raft.
    pub raft: RaftHandle,
    /// Takes an operator's requests.
    pub admin: AdminServer,
    /// Lets it leave the cluster.
    pub leave: Arc<Notify>,
    /// Changes the shards.
    pub resharder: ReshardAdmin,
    /// Answers as its HTTP port does.
    pub api: Weak<dyn Source>,
    gateway: Option<SimulatedPort>,
    transport: Transport,
}

impl NodeProbe {
    /// Connects a bot's process at the address `from` to the cluster's gateway, if the node has opened it.
    #[must_use]
    pub fn connect(&self, from: IpAddr) -> Option<DuplexStream> {
        self.gateway.as_ref().map(|port| port.connect(from))
    }

    /// Adds the dropped events that its queues have counted to the metric, which follows them only every 250 ms.
    pub fn publish_dropped(&self) {
        self.gateway.iter().for_each(SimulatedPort::publish_dropped);
    }

    /// Makes a new connection to each peer, as after the renewal of its certificate.
    pub fn replace_connections(&self) {
        for peer in self.transport.connected() {
            self.transport.refresh(peer.node);
        }
    }
}

/// Starts a node on a simulated host.
///
/// # Errors
///
/// As [`Node::start`].
pub async fn start(options: Options, host: Arc<dyn Host>) -> Result<(Node, NodeProbe), NodeError> {
    let node = Box::pin(super::start::start(options, host)).await?;
    let probe = NodeProbe {
        raft: node.member.raft.clone(),
        admin: node.admin.clone(),
        leave: Arc::clone(&node.leave),
        resharder: node.services.resharder.clone(),
        api: node.api.clone(),
        gateway: node.endpoints.gateway.as_ref().map(|endpoint| endpoint.server.simulated_port()),
        transport: node.member.transport.clone(),
    };
    Ok((node, probe))
}

/// A bot in the form that [`Options`] takes.
pub fn erased(bot: impl Bot) -> Arc<dyn DynBot> {
    Arc::new(Erased::new(bot))
}
