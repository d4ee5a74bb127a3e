//! Opens a node's ports. A default address may move; one that was set never does.

use std::{
    io::ErrorKind,
    net::{SocketAddr, UdpSocket},
};

use tokio::net::TcpListener;

use apolo_base::config::{Config, SettingKey};
use apolo_base::log::info;
use apolo_ports::http::{self, BindError, Port};
use apolo_ports::listener::OpenPort;

/// Listens on `address`, unless the port is `bound` already.
pub(super) async fn open(
    port: Port,
    address: SocketAddr,
    bound: Option<TcpListener>,
    config: &Config,
) -> Result<OpenPort, BindError> {
    let usual = Config::default();
    let (key, usual, name) = match port {
        Port::Http => (SettingKey::HttpAddr, Some(usual.http_addr), "the dashboard"),
        Port::Bot => (SettingKey::BotAddr, usual.bot_addr, "the WebSocket API"),
        Port::Gateway => (SettingKey::GatewayAddr, usual.gateway_addr, "the gateway"),
    };
    // A program in Rust sets an address without an origin.
    let is_default = !config.is_set(key) && usual == Some(address);
    let listener = match bound {
        Some(listener) => Ok(listener),
        None => http::bind(port, address).await,
    };
    match listener.map(OpenPort::from) {
        Ok(open) if is_default => Ok(open.giving_way(name)),
        Err(error)
            if is_default && config.runs_bot && error.reason.kind() == ErrorKind::AddrInUse =>
        {
            OpenPort::instead_of(address, name, "another process has").await.map_err(|_| error)
        }
        settled => settled,
    }
}

/// Lets the single node of a second bot take any UDP port. Nodes with peers are found by theirs.
///
/// Two nodes that start together both see a free port, so it goes to the one that has got its `gateway` as configured.
pub(super) fn choose_quic_port(config: &mut Config, gateway: Option<SocketAddr>) {
    let is_single = config.expect == 1 && config.peers.is_empty() && config.discover.is_none();
    let may_move = config.runs_bot && is_single && !config.is_set(SettingKey::QuicAddr);
    let is_second = !config.is_set(SettingKey::GatewayAddr) && gateway != config.gateway_addr;
    if may_move && (is_second || UdpSocket::bind(config.quic_addr).is_err()) {
        let port = config.quic_addr.port();
        info!(
            "UDP port {port} is left to another process; set --quic-addr before other nodes join"
        );
        config.quic_addr.set_port(0);
    }
}
