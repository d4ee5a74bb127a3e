//! The port where bots that use any library connect as if it were Discord.

use std::{io, net::SocketAddr};

use tokio::net::TcpListener;
use tracing::{info, warn};

use super::NodeError;
use crate::config::{Config, Origin};
use crate::consumer::{Consumers, GROUP_DEFAULT, Group};
use crate::http::{self, Port};
use crate::proxy::{Hub, Server};

/// The open port.
#[derive(Debug)]
pub(super) struct ConsumerEndpoint {
    pub(super) address: SocketAddr,
    pub(super) server: Server,
    pub(super) consumers: Consumers,
}

/// Opens the port if the node has consumers and an address for it. If several nodes run on one machine, they have the
/// same default address, and only the first one gets the port.
pub(super) async fn listen(
    consumers: Option<Consumers>,
    bound: Option<TcpListener>,
    config: &Config,
) -> Result<Option<ConsumerEndpoint>, NodeError> {
    let Some((consumers, address)) = consumers.zip(config.discord_addr) else { return Ok(None) };
    let listener = match bound {
        Some(listener) => listener,
        None => match http::bind(Port::Discord, address).await {
            Ok(listener) => listener,
            Err(error) if is_default(config) && error.reason.kind() == io::ErrorKind::AddrInUse => {
                warn!(%address, "another process uses this port, so this node has no endpoint for unmodified bots; choose another port with --discord-addr, or none");
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        },
    };
    let address = listener.local_addr().map_err(NodeError::Socket)?;
    let server = Server::start(listener, &config.discord_api, config.require_token()?.clone())?;
    Ok(Some(ConsumerEndpoint { address, server, consumers }))
}

fn is_default(config: &Config) -> bool {
    matches!(config.origin("discord-addr"), Origin::Default)
}

impl ConsumerEndpoint {
    /// Starts to accept bots.
    pub(super) fn open(&self, hub: impl FnOnce(Consumers, Group) -> Hub) {
        let group = Group::new(GROUP_DEFAULT).expect("a name");
        info!(
            api = format!("http://{}/api", self.address),
            "bots in any library can connect here instead of to Discord"
        );
        self.server.open(hub(self.consumers.clone(), group));
    }
}
