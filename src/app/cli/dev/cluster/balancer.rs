//! Gives a bot one address for the gateways of all nodes, as a Service does on Kubernetes. So the bot can resume at once,
//! whichever node is killed.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::bot::find_host;
use crate::app::cli::{client::ApiClient, dev::poll::PolledNodes};

/// The most connections at once, which is as many as a node's gateway accepts.
const CONNECTIONS_MAX: usize = 8_192;

/// How long a node on this machine may take to accept a connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

/// The pause after a failed `accept`, which usually lacks a file descriptor.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Passes each connection on to a node, preferably to a ready one. `gateways` is in the order of the nodes.
///
/// It keeps to one node while that is ready, because only the node that has given the bot a held command takes its answer.
///
/// `hosts` has the nodes if they run the bot. A node counts only the connections to its own gateway for its process, so that
/// node comes first. The last poll would be too old for a bot that starts quickly.
pub(super) async fn balance(
    listener: TcpListener,
    gateways: Vec<SocketAddr>,
    seen: watch::Receiver<PolledNodes>,
    hosts: Arc<[ApiClient]>,
) {
    let mut connections = JoinSet::new();
    let mut chosen = None;
    loop {
        let Ok((bot, _)) = listener.accept().await else {
            sleep(ACCEPT_AGAIN_AFTER).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            let ready = seen.borrow().ready.clone();
            let mut order: Vec<_> = gateways.iter().copied().enumerate().collect();
            order.sort_by_key(|(nth, _)| (!ready.contains(nth), Some(*nth) != chosen));
            chosen = order.first().map(|(nth, _)| *nth);
            connections.spawn(forward(bot, order, Arc::clone(&hosts)));
        }
    }
}

/// Connects the bot with the first of these nodes that accepts.
async fn forward(mut bot: TcpStream, mut order: Vec<(usize, SocketAddr)>, hosts: Arc<[ApiClient]>) {
    let host = find_host(&hosts).await;
    order.sort_by_key(|(nth, _)| Some(*nth) != host);
    for (_, address) in order {
        if let Ok(Ok(mut node)) = timeout(CONNECT_WITHIN, TcpStream::connect(address)).await {
            let _ = (bot.set_nodelay(true), node.set_nodelay(true));
            let _ = copy_bidirectional(&mut bot, &mut node).await;
            return;
        }
    }
}
