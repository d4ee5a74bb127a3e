//! One address for all nodes, like a Service of Kubernetes.

use std::net::SocketAddr;

use harness::free_address;
use tokio::{
    io::{copy, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::watch,
};
use tokio_util::task::AbortOnDropHandle;

/// Passes each connection on to the first node that takes it.
pub(super) struct Service {
    address: SocketAddr,
    nodes: watch::Sender<Vec<SocketAddr>>,
    _task: AbortOnDropHandle<()>,
}

impl Service {
    pub(super) async fn start(nodes: Vec<SocketAddr>) -> Self {
        let address = free_address();
        let (nodes, listed) = watch::channel(nodes);
        let listener = TcpListener::bind(address).await.expect("the port is free");
        let task = tokio::spawn(async move {
            while let Ok((bot, _)) = listener.accept().await {
                tokio::spawn(pass_on(bot, listed.clone()));
            }
        });
        Self { address, nodes, _task: AbortOnDropHandle::new(task) }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sets the nodes for later connections.
    pub(super) fn list(&self, nodes: Vec<SocketAddr>) {
        self.nodes.send_replace(nodes);
    }

    /// Passes on nothing more that bots send on their present connections. Later ones wait for the next [`Self::list`].
    pub(super) fn mute(&self) {
        self.list(Vec::new());
    }
}

async fn pass_on(
    mut bot: TcpStream,
    mut listed: watch::Receiver<Vec<SocketAddr>>,
) -> std::io::Result<()> {
    let nodes =
        listed.wait_for(|nodes| !nodes.is_empty()).await.map_err(std::io::Error::other)?.clone();
    let mut node = TcpStream::connect(&nodes[..]).await?;
    bot.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let muted = async { listed.wait_for(Vec::is_empty).await.is_ok() };
    tokio::select! {
        biased;
        true = muted => {}
        copied = copy_bidirectional(&mut bot, &mut node) => return copied.map(drop),
    }
    copy(&mut node, &mut bot).await.map(drop)
}
