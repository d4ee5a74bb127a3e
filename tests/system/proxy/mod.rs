//! Tests single frames on the cluster's gateway, with a node in this process. Discord itself is simulated or scripted.

mod address;
mod client;
mod guilds;
mod hostile;
mod members;
mod presence;
mod scripted;
mod sessions;

use std::{collections::BTreeSet, sync::Arc};

use apolo::{
    Node, NodeError, Token,
    config::Config,
    consumer::{Consumers, Group},
    node::Options,
    simulator::Simulator,
};
use harness::{DEADLINE, bot, discord::small_bot};
use tempfile::TempDir;
use tokio::time::timeout;

use client::Client;

/// The token for Discord, which the bot also uses for the node.
const TOKEN: &str = "t0ken";

async fn discord(shards: u32, event_rate: f64) -> Simulator {
    let options = small_bot(shards, event_rate);
    Simulator::start(options).await.expect("the simulator starts")
}

/// A node in this process, with the cluster's gateway at a free port.
struct Beside {
    node: Node,
    config: Config,
    _directory: TempDir,
}

impl Beside {
    async fn start(discord: &Simulator) -> Self {
        Self::start_with(discord, Config::default()).await
    }

    async fn start_with(discord: &Simulator, config: Config) -> Self {
        let directory = TempDir::new().expect("a directory");
        let mut config = configure(config, discord, &directory);
        config.gateway_addr = Some(([127, 0, 0, 1], 0).into());
        let node = start(config.clone()).await.expect("it starts");
        Self { node, config, _directory: directory }
    }

    /// Stops the node gracefully, and starts it again with the same data.
    async fn restart(self) -> Self {
        timeout(DEADLINE, self.node.shutdown()).await.expect("it stops");
        Self { node: start(self.config.clone()).await.expect("it starts"), ..self }
    }

    async fn connect(&self) -> Client {
        Client::connect(&bot::url(self.node.gateway_addr().expect("it listens"))).await
    }

    /// A process that has its guilds.
    async fn bot(&self) -> Client {
        let mut bot = self.connect().await;
        bot.start().await;
        bot
    }
}

/// Adds everything that a node needs to run with the simulator, except the gateway's address.
fn configure(mut config: Config, discord: &Simulator, directory: &TempDir) -> Config {
    config.data_dir = directory.path().join("data");
    config.http_addr = ([127, 0, 0, 1], 0).into();
    config.quic_addr = ([127, 0, 0, 1], 0).into();
    config.bot_addr = None;
    config.discord_api = discord.api_url().parse().expect("a URL");
    config.token = Token::parse(TOKEN);
    config
}

async fn start(config: Config) -> Result<Node, NodeError> {
    let consumers = Consumers::new(BTreeSet::from([Group::new("bot").expect("a name")]));
    let bot = Arc::new(consumers.clone());
    let options = Options { consumers: Some(consumers), ..Options::new(config, bot) };
    timeout(DEADLINE, Box::pin(Node::start(options))).await.expect("in time")
}
