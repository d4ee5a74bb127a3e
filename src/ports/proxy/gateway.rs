//! What the connections of the cluster's gateway share.

use std::{net::IpAddr, sync::Mutex};

use serde_json::Value;
use tokio::{sync::watch, time::Instant};

use super::IntentVerdict;
use crate::base::model::{Format, ShardTotal, Token};
use crate::consensus::lease::OwnLease;
use crate::discord::gateway::Interactions;
use crate::ports::relay::Relay;
use crate::shards::held::HeldCommands;
use crate::shards::lookup::GuildLookup;

/// The parts of the node that the cluster's gateway uses once the node is a member of a cluster.
#[derive(Debug)]
pub(crate) struct GatewayPort {
    pub(crate) relay: Relay,
    pub(crate) lookup: GuildLookup,
    pub(crate) messages: super::BotMessages,
    pub(crate) interactions: Interactions,
    /// Set under `--hold-commands`.
    pub(crate) held: Option<HeldCommands>,
    pub(crate) ending: super::EndingSessions,
    pub(crate) supervised: super::SupervisedConnections,
    /// When a process that will report that it is ready was last loading guilds.
    pub(crate) loading_at: Mutex<Option<Instant>>,
    /// Events are sent only while the node has a lease, because its claims may move without one.
    pub(crate) lease: OwnLease,
    /// The bot's token. Bots use the same one here as at Discord.
    pub(crate) token: Token,
    /// Whether this node starts the bot.
    pub(crate) runs_bot: bool,
    /// Whether new processes wait instead of taking over.
    pub(crate) has_spares: bool,
    /// The presence for a bot that sets none.
    pub(crate) presence: Option<Value>,
    /// The name of this machine or pod.
    pub(crate) machine: String,
    /// Set if the cluster learns its intents from the bot.
    pub(crate) verdicts: Option<watch::Receiver<IntentVerdict>>,
}

impl GatewayPort {
    /// The cluster's number of shards, as soon as bots can be served. That needs a format with claims.
    pub(super) fn shards(&self) -> Option<ShardTotal> {
        let state = self.relay.state();
        state
            .cluster_config()
            .filter(|_| state.format() >= Format::CLAIMS)
            .map(|config| config.total)
    }

    /// The intents of the cluster.
    pub(super) fn intents(&self) -> u64 {
        self.relay.state().cluster_config().map_or(u64::MAX, |config| config.intents)
    }

    /// An address that means the same on every node.
    pub(super) fn address_of(&self, from: IpAddr) -> String {
        let from = from.to_canonical();
        if from.is_loopback() { format!("localhost@{}", self.machine) } else { from.to_string() }
    }
}
