//! Tests bots in other languages, which connect to a node as consumers. Discord is simulated.

mod client;
pub(crate) mod cluster;
mod events;
pub(crate) mod guilds;
mod hostile;
mod jobs;
mod messages;
mod reshard;
mod survive;

use std::{cell::Cell, collections::BTreeSet, net::SocketAddr, sync::Arc};

use apolo::{
    Node, Token,
    config::Config,
    consumer::{Consumers, Group},
    node::Options,
    simulator::{self, Simulator},
};
use harness::{DEADLINE, discord::small_bot, embedded::config, until};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::timeout;

use client::{Consumer, TOKEN};

async fn discord(shards: u32, event_rate: f64) -> Simulator {
    start_discord(small_bot(shards, event_rate)).await
}

/// For [`within_the_buffer`]. A node assumes Discord's largest buffer only for shards with so many guilds.
async fn discord_for_kills(shards: u32, event_rate: f64) -> Simulator {
    let guilds = u64::from(shards) * 60;
    start_discord(simulator::Options { guilds, ..small_bot(shards, event_rate) }).await
}

/// Runs `kills`, and ends Discord's events after them. On a slow machine the events end sooner, because a checkpoint that
/// falls behind by three quarters of the buffer may cost the session.
async fn within_the_buffer(discord: &Simulator, kills: impl Future<Output = ()>) {
    const SESSION_EVENTS_MAX: u64 = 2_000;
    let has_ended = Cell::new(false);
    let kills = async {
        kills.await;
        has_ended.set(true);
    };
    let ends_events = async {
        let is_full =
            || discord.truth().sessions.iter().any(|session| session.last >= SESSION_EVENTS_MAX);
        until("the end of the events", async || has_ended.get() || is_full()).await;
        discord.set_event_rate(0.0);
    };
    tokio::join!(kills, ends_events);
}

async fn start_discord(options: simulator::Options) -> Simulator {
    let options = simulator::Options {
        // The tests count events by their sequences, and recognise sessions by their READY.
        replay_ready: true,
        // More events than a slow machine can miss over several restarts, so that no session is lost.
        buffer: Some(20_000),
        ..options
    };
    Simulator::start(options).await.expect("the simulator starts")
}

/// A node in this process that holds events back until these groups have handled them.
struct Beside {
    node: Node,
    address: SocketAddr,
    directory: TempDir,
}

impl Beside {
    async fn start(discord: &Simulator, wait_for: &[&str]) -> Self {
        let directory = TempDir::new().expect("a directory");
        let mut config = config(discord, &directory.path().join("data"));
        config.bot_addr = Some(([127, 0, 0, 1], 0).into());
        config.gateway_addr = Some(([127, 0, 0, 1], 0).into());
        config.bot_token = Token::parse(TOKEN);
        Self::start_with(config, wait_for, directory).await
    }

    async fn start_with(config: Config, wait_for: &[&str], directory: TempDir) -> Self {
        let groups: BTreeSet<_> =
            wait_for.iter().map(|name| Group::new(name).expect("a name")).collect();
        let consumers = Consumers::new(groups);
        let options = Options {
            consumers: Some(consumers.clone()),
            ..Options::new(config, Arc::new(consumers))
        };
        let node = timeout(DEADLINE, Node::start(options)).await.expect("in time");
        let node = node.expect("it starts");
        let address = node.bot_addr().expect("it listens");
        Self { node, address, directory }
    }

    /// Waits until every shard is connected.
    async fn whole(&self, shards: u32) {
        let ready = || self.node.system_health().map_or(0, |health| health.ready_shards);
        until("every shard connected", async || ready() == shards).await;
    }
}

fn ack(event: &Value) -> Value {
    json!({ "type": "ack", "delivery": event["delivery"] })
}

fn is_event(told: &Value) -> bool {
    told["type"] == "event"
}
