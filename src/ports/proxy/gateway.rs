//! What the connections of the cluster's gateway share.

use std::{net::IpAddr, sync::Mutex, time::Duration};

use serde_json::Value;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{IntentVerdict, connection::admission::Refusal};
use crate::{paths::Line, relay::Relay};
use apolo_base::model::{ShardTotal, Token};
use apolo_consensus::{
    lease::OwnLease,
    state::{NodePresence, claims::BotProcess},
};
use apolo_discord::gateway::Interactions;
use apolo_shards::held::HeldCommands;
use apolo_shards::lookup::GuildLookup;

/// How long a working line takes at most to answer a probe.
const PROBE_ANSWERED_WITHIN: Duration = Duration::from_secs(1);

/// How often a process looks for that answer. It adds little to a round trip.
const PROBE_CHECK_EVERY: Duration = Duration::from_millis(5);

/// The parts of the node that the cluster's gateway uses once the node is a member of a cluster.
#[derive(Debug)]
pub struct GatewayPort {
    pub relay: Relay,
    pub lookup: GuildLookup,
    pub messages: super::BotMessages,
    pub interactions: Interactions,
    pub counters: super::BotShardCounters,
    /// Set under `--hold-commands`.
    pub held: Option<HeldCommands>,
    pub ending: super::EndingSessions,
    pub supervised: super::SupervisedConnections,
    /// When a process that will report that it is ready was last loading guilds.
    pub loading_at: Mutex<Option<Instant>>,
    /// Events are sent only while the node has a lease, because its claims may move without one.
    pub lease: OwnLease,
    /// The bot's token. Bots use the same one here as at Discord.
    pub token: Token,
    /// Whether this node starts the bot.
    pub runs_bot: bool,
    /// Whether new processes wait instead of taking over.
    pub has_spares: bool,
    /// The presence for a bot that sets none.
    pub presence: Option<Value>,
    /// The name of this machine or pod.
    pub machine: String,
    /// Set if the cluster learns its intents from the bot.
    pub verdicts: Option<watch::Receiver<IntentVerdict>>,
}

impl GatewayPort {
    /// The cluster's number of shards, as soon as bots can be served.
    pub(super) fn shards(&self) -> Option<ShardTotal> {
        self.relay.state().cluster_config().map(|config| config.total)
    }

    /// The intents of the cluster.
    pub(super) fn intents(&self) -> u64 {
        self.relay.state().cluster_config().map_or(u64::MAX, |config| config.intents)
    }

    /// Whether a process may get READY now. Alone, its login needs Discord, and its ready listeners rely on that.
    pub(super) fn reaches_discord(&self) -> bool {
        self.line() == Line::Up
    }

    /// Waits briefly for the answer to a probe, if one is needed. A longer wait is committed, which would slow the start.
    pub(super) async fn probe_discord(&self) {
        let late = Instant::now() + PROBE_ANSWERED_WITHIN;
        while self.line() == Line::Probed && Instant::now() < late {
            sleep(PROBE_CHECK_EVERY).await;
        }
    }

    fn line(&self) -> Line {
        let state = self.relay.state();
        let running =
            state.nodes().iter().filter(|(_, node)| node.presence == NodePresence::Present);
        let line = self.relay.paths().line(running.map(|(id, _)| *id));
        self.supervised.note_line(line, Instant::now());
        line
    }

    /// Whether all shards of a process know their guilds, and it need not wait for its intents.
    pub(super) fn can_serve(&self, process: &BotProcess) -> Result<bool, Refusal> {
        let state = self.relay.state();
        let is_known = |shard| state.guild_counts().contains_key(&shard);
        let live = state
            .cluster_config()
            .filter(|config| process.bot_shard.shards(config.total).all(is_known));
        let Some(verdicts) = &self.verdicts else { return Ok(live.is_some()) };
        verdicts.borrow().admits(process.intents, live.map(|config| config.intents))
    }

    /// An address that means the same on every node.
    pub(super) fn address_of(&self, from: IpAddr) -> String {
        let from = from.to_canonical();
        if from.is_loopback() { format!("localhost@{}", self.machine) } else { from.to_string() }
    }
}
