//! Carries TCP connections out of the sandbox, and into it.

use std::{
    fmt, io,
    sync::{Arc, Once},
    time::Duration,
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

use apolo_base::log::warn;
use apolo_base::system::sandbox::SandboxKeeper;

/// The most connections of one port at once, which is as many as a node's gateway accepts. Further ones wait.
const CONNECTIONS_MAX: usize = 8_192;

/// How long a host may take to accept a connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(30);

/// The pause after a failed `accept`, which usually lacks a file descriptor.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Where the connections of a port go.
#[derive(Debug)]
pub(super) enum Destination {
    /// A host and a port. A name is resolved for each connection.
    Outside(String),
    /// A port of the bot.
    Inside(Arc<SandboxKeeper>, u16),
}

pub(super) async fn forward(listener: TcpListener, destination: Destination) {
    let shared = Arc::new((destination, Once::new()));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((caller, _)) = listener.accept().await else {
            sleep(ACCEPT_AGAIN_AFTER).await;
            continue;
        };
        let shared = Arc::clone(&shared);
        connections.spawn(async move {
            let (destination, warning) = &*shared;
            match destination.connect().await {
                Ok(callee) => carry(caller, callee).await,
                // The caller only sees that its connection is closed.
                Err(error) => warning.call_once(|| warn!(%error, "can't connect to {destination}")),
            }
        });
    }
}

async fn carry(mut caller: TcpStream, mut callee: TcpStream) {
    let _ = (caller.set_nodelay(true), callee.set_nodelay(true));
    // An error closes both connections, which tells both ends.
    let _ = copy_bidirectional(&mut caller, &mut callee).await;
}

impl Destination {
    async fn connect(&self) -> io::Result<TcpStream> {
        match self {
            Self::Outside(address) => timeout(CONNECT_WITHIN, TcpStream::connect(address)).await?,
            Self::Inside(keeper, port) => {
                let keeper = Arc::clone(keeper);
                let port = *port;
                let stream = spawn_blocking(move || keeper.connect(port)).await??;
                stream.set_nonblocking(true)?;
                TcpStream::from_std(stream)
            }
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outside(address) => write!(formatter, "{address} for the bot"),
            Self::Inside(_, port) => write!(formatter, "the bot's port {port}"),
        }
    }
}
