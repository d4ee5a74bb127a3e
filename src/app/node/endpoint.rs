//! The ports where bots connect. On the cluster's gateway, the node is Discord to bots that use any library.

use std::{io, net::SocketAddr};

use futures_util::future::join_all;
use tokio::net::TcpListener;

use super::{
    BotOutput, LastCall, NodeError, consumers::BotPort, copy_signs::CopySigns, default_ports,
    rest::RestService,
};
use apolo_base::config::{Config, SettingKey};
use apolo_base::log::{info, warn};
use apolo_ports::consumer::Consumers;
use apolo_ports::http::Port;
use apolo_ports::listener::OpenPort;
use apolo_ports::proxy::{EndingSessions, GatewayPort, PortKind, Server, SupervisedConnections};

/// The ports, as far as they are open, and the rate limit of their REST requests.
#[derive(Debug)]
pub(super) struct Endpoints {
    pub(super) gateway: Option<Endpoint>,
    /// The port for the REST requests of a bot in Rust.
    pub(super) rest_only: Option<Endpoint>,
    pub(super) bot_port: Option<BotPort>,
    pub(super) rest: RestService,
    pub(super) ending: EndingSessions,
    pub(super) supervised: SupervisedConnections,
    pub(super) copy_signs: CopySigns,
    pub(super) last_call: LastCall,
    pub(super) output: BotOutput,
}

/// An open port.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    pub(super) server: Server,
}

impl Endpoints {
    /// Opens the ports that have an address. `for_consumers` is their port, if it is open already.
    pub(super) async fn listen(
        consumers: Consumers,
        for_consumers: Option<TcpListener>,
        config: &Config,
    ) -> Result<Self, NodeError> {
        let endpoints = Self::serve(bind_gateway(config).await?, None, config)?;
        Ok(Self { bot_port: BotPort::listen(consumers, for_consumers, config).await?, ..endpoints })
    }

    /// For a node that handles its events itself. If there is a port, it forwards REST requests.
    pub(super) fn for_rest(bound: Option<TcpListener>, config: &Config) -> Result<Self, NodeError> {
        Self::serve(None, bound.map(OpenPort::from), config)
    }

    fn serve(
        gateway: Option<OpenPort>,
        rest_only: Option<OpenPort>,
        config: &Config,
    ) -> Result<Self, NodeError> {
        let rest = RestService::start(config).holding_commands(config)?;
        let serve = |listener: OpenPort, kind| {
            let address = listener.address().now();
            let token = config.require_token()?.clone();
            let server = Server::start(listener, &config.discord_api, token, rest.port(kind))?;
            Ok::<_, NodeError>(Endpoint { address, server })
        };
        Ok(Self {
            gateway: gateway.map(|listener| serve(listener, PortKind::Gateway)).transpose()?,
            rest_only: rest_only.map(|listener| serve(listener, PortKind::RestOnly)).transpose()?,
            bot_port: None,
            supervised: rest.supervised.clone(),
            rest,
            ending: EndingSessions::default(),
            copy_signs: CopySigns::default(),
            last_call: LastCall::new(config.stop_timeout),
            output: BotOutput::new(config),
        })
    }

    /// Completes when all ports have stopped, and their last REST requests have their answers.
    pub(super) fn requests_finished(&self) -> impl Future<Output = Vec<()>> + use<> {
        let open = [&self.gateway, &self.rest_only].into_iter().flatten();
        join_all(open.map(|endpoint| endpoint.server.requests_finished()).collect::<Vec<_>>())
    }

    /// Starts to accept bots.
    pub(super) fn open(&self, gateway: GatewayPort) {
        if let Some(Endpoint { address, server }) = &self.gateway {
            info!(
                api = format!("http://{address}/api"),
                "bots in any library can connect here instead of to Discord"
            );
            server.open(gateway);
        }
    }
}

/// The address of the cluster's gateway, if the node opens it.
pub(crate) fn gateway_address(config: &Config) -> Option<SocketAddr> {
    let is_default = !config.is_set(SettingKey::GatewayAddr);
    let is_chosen = !is_default || config.gateway_addr != Config::default().gateway_addr;
    let address = config.gateway_addr?;
    if !config.guild_state && is_chosen {
        warn!(
            "this node does not open --gateway-addr, because bots need the guilds that `--guild-state off` does not keep"
        );
    }
    config.guild_state.then_some(address)
}

/// If several nodes run on one machine, they have the same default address, and only the first one gets the port.
async fn bind_gateway(config: &Config) -> Result<Option<OpenPort>, NodeError> {
    let Some(address) = gateway_address(config) else { return Ok(None) };
    let is_default = !config.is_set(SettingKey::GatewayAddr);
    match default_ports::open(Port::Gateway, address, None, config).await {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if is_default && error.reason.kind() == io::ErrorKind::AddrInUse => {
            warn!(%address, "another process uses this port, so bots can't reach this node there; choose another port with --gateway-addr, or none");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}
