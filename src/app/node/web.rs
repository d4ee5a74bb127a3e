//! `--web-forward`: a port on every node that leads to the bot's web server, wherever that runs.
//!
//! A Kubernetes Service can't select the bot's pod, because a pod's only readiness already paces rolling updates.

use std::{
    future::pending,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::Node;
use apolo_base::log::warn;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::transport::Transport;
use apolo_ports::http::{Port, bind};

/// How long a copy may take to accept a connection. It allows for one lost packet.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);

/// Further connections are closed, so that visitors can't use up the node's file descriptors.
const CONNECTIONS_MAX: usize = 2048;

/// How often closed connections are logged.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The open port.
#[derive(Debug)]
pub(crate) struct WebForward {
    listener: TcpListener,
    bot_port: u16,
}

impl WebForward {
    pub(crate) async fn listen(port: u16, bot_port: u16) -> io::Result<Self> {
        let bound = bind(Port::Http, (Ipv6Addr::UNSPECIFIED, port).into()).await;
        Ok(Self { listener: bound.map_err(|error| error.reason)?, bot_port })
    }

    /// Forwards connections, if there is a port. They end with the future, which also holds the node's store open.
    pub(crate) fn serve(port: Option<Self>, node: &Node) -> impl Future<Output = !> + use<> {
        let raft = node.member.raft.clone();
        let transport = node.member.transport.clone();
        async move {
            let Some(Self { listener, bot_port }) = port else { return pending().await };
            let mut connections = JoinSet::new();
            let mut logged = None::<Instant>;
            loop {
                let reason = tokio::select! {
                    accepted = listener.accept() => match accepted {
                        Ok((visitor, _)) if connections.len() < CONNECTIONS_MAX => {
                            connections.spawn(forward(visitor, hosts(&raft, &transport), bot_port));
                            continue;
                        }
                        Ok(_) => "too_many",
                        Err(_) => {
                            sleep(Duration::from_millis(100)).await;
                            "not_accepted"
                        }
                    },
                    Some(ended) = connections.join_next() => match ended {
                        Ok(false) => "no_server",
                        _ => continue,
                    },
                };
                metrics::counter!("apolo_web_forward_failures_total", "reason" => reason)
                    .increment(1);
                if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                    logged = Some(Instant::now());
                    warn!(reason, bot_port, "--web-forward could not pass a visitor on to the bot");
                }
            }
        }
    }
}

/// The machines with a ready copy: first those whose copy stays, and of these first this one.
fn hosts(raft: &RaftHandle, transport: &Transport) -> Vec<IpAddr> {
    let state = raft.states().borrow().clone();
    let mut copies: Vec<_> =
        state.copies().placed.values().filter(|copy| state.is_serving(copy)).collect();
    copies.sort_by_key(|copy| (copy.is_stopping, copy.node != raft.id()));
    let address = |node| {
        if node == raft.id() {
            return Some(Ipv4Addr::LOCALHOST.into());
        }
        transport.watch(node)?.borrow().as_ref().map(|peer| peer.address.ip())
    };
    copies.into_iter().filter_map(|copy| address(copy.node)).collect()
}

/// Returns whether a copy has accepted the connection.
async fn forward(mut visitor: TcpStream, hosts: Vec<IpAddr>, port: u16) -> bool {
    for host in hosts {
        if let Ok(Ok(mut bot)) = timeout(CONNECTS_WITHIN, TcpStream::connect((host, port))).await {
            let _ = visitor.set_nodelay(true).and_then(|()| bot.set_nodelay(true));
            let _ = copy_bidirectional(&mut visitor, &mut bot).await;
            return true;
        }
    }
    false
}
