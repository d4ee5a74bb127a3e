//! The port for consumers, which are bots in any language.

use tokio::net::TcpListener;

use super::{NodeError, default_ports};
use apolo_base::config::Config;
use apolo_base::log::info;
use apolo_base::model::Token;
use apolo_ports::api;
use apolo_ports::consumer::{
    self, ConsumerHub, ConsumerServer, Consumers, GROUP_DEFAULT, PATH, TOKEN_FILE,
};
use apolo_ports::http::Port;
use apolo_ports::listener::PortAddress;

/// The open port, with its server and consumers.
#[derive(Debug)]
pub(super) struct BotPort {
    pub(super) address: PortAddress,
    pub(super) server: ConsumerServer,
    pub(super) consumers: Consumers,
}

/// The part that the API shows, and the supervisor uses.
#[derive(Clone, Debug)]
pub(super) struct ShownPort {
    address: PortAddress,
    pub(super) consumers: Consumers,
}

/// The token that consumers must present. Must be called after the data directory is open, because the token may be
/// created there.
pub(super) fn token(config: &Config) -> Result<Token, NodeError> {
    match &config.bot_token {
        Some(token) => Ok(token.clone()),
        None => Ok(consumer::token(&config.data_dir)?),
    }
}

impl BotPort {
    /// Opens the port, if it has an address.
    pub(super) async fn listen(
        consumers: Consumers,
        bound: Option<TcpListener>,
        config: &Config,
    ) -> Result<Option<Self>, NodeError> {
        let Some(address) = config.bot_addr else { return Ok(None) };
        let port = default_ports::open(Port::Bot, address, bound, config).await?;
        Ok(Some(Self {
            address: port.address(),
            server: ConsumerServer::start_on(port),
            consumers,
        }))
    }

    /// Starts to accept consumers.
    pub(super) fn open(&self, config: &Config, hub: ConsumerHub) {
        let shown = match &config.bot_token {
            Some(_) => "APOLO_BOT_TOKEN".to_owned(),
            None => config.data_dir.join(TOKEN_FILE).display().to_string(),
        };
        let waits_for = config.wait_for.join(", ");
        info!(
            url = self.shown().url(),
            token = shown,
            waits_for,
            "bots in any language connect here"
        );
        self.server.open(hub);
    }

    pub(super) fn shown(&self) -> ShownPort {
        ShownPort { address: self.address.clone(), consumers: self.consumers.clone() }
    }
}

impl ShownPort {
    pub(super) fn url(&self) -> String {
        format!("ws://{}{PATH}", self.address.now())
    }

    /// Updates the gauges. While the gateway serves the group `bot`, the group has no number of consumers.
    pub(super) fn publish(&self, is_served: bool) {
        self.consumers.publish();
        if is_served && self.consumers.groups().iter().any(|group| group.name == GROUP_DEFAULT) {
            metrics::gauge!("apolo_consumer_group_consumers", "group" => GROUP_DEFAULT)
                .set(f64::NAN);
        }
    }

    /// The groups, without the group `bot` while the gateway serves it.
    pub(super) fn view(&self, is_served: bool) -> api::ConsumersView {
        let mut groups = self.consumers.groups();
        groups.retain(|group| !is_served || group.name != GROUP_DEFAULT);
        api::ConsumersView { url: self.url(), groups }
    }
}
