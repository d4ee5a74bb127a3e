//! Tests bots that use the node as if it were Discord. Discord itself is simulated.

mod address;
mod client;
mod events;
mod guilds;
mod hostile;
mod members;
mod presence;
mod processes;
mod scripted;
mod sessions;
mod voice;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use apolo::{
    Context, Event, GuildId, HandlerResult, Node, NodeError, Notice, Sequence, Token,
    bot::{DeliveryPoint, DynBot},
    config::Config,
    consumer::{Consumers, Group},
    gateway::EventTypeFlags,
    node::Options,
    simulator::Simulator,
};
use futures_util::future::BoxFuture;
use harness::{DEADLINE, bot, discord::small_bot};
use tempfile::TempDir;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use client::Client;

/// The token for Discord, which the bot also uses for the node.
const TOKEN: &str = "t0ken";

async fn discord(shards: u32, event_rate: f64) -> Simulator {
    let options = small_bot(shards, event_rate);
    Simulator::start(options).await.expect("the simulator starts")
}

/// A node in this process, and the ids of the messages that Discord has sent to it.
struct Beside {
    node: Node,
    consumers: Consumers,
    messages: Arc<Mutex<BTreeSet<String>>>,
    config: Config,
    _directory: TempDir,
}

impl Beside {
    async fn start(discord: &Simulator) -> Self {
        let directory = TempDir::new().expect("a directory");
        let mut config = configure(Config::default(), discord, &directory);
        config.discord_addr = Some(([127, 0, 0, 1], 0).into());
        Box::pin(Self::start_with(config, directory, Arc::default())).await
    }

    async fn start_with(
        config: Config,
        directory: TempDir,
        messages: Arc<Mutex<BTreeSet<String>>>,
    ) -> Self {
        let consumers = required_group();
        let node = start_for(consumers.clone(), config.clone(), messages.clone());
        let node = Box::pin(node).await.expect("it starts");
        Self { node, consumers, messages, config, _directory: directory }
    }

    /// Stops the node gracefully, and starts it again with the same data.
    async fn restart(self) -> Self {
        let Self { node, messages, config, _directory: directory, .. } = self;
        timeout(DEADLINE, node.shutdown()).await.expect("it stops");
        Box::pin(Self::start_with(config, directory, messages)).await
    }

    async fn connect(&self) -> Client {
        Client::connect(&bot::url(self.node.discord_addr().expect("it listens")), 41_250).await
    }

    async fn connect_to_gateway(&self) -> Client {
        Client::connect(&bot::url(self.node.gateway_addr().expect("it listens")), 10_000).await
    }

    /// A process that has its guilds.
    async fn bot(&self) -> Client {
        let mut bot = self.connect().await;
        bot.start().await;
        bot
    }

    /// Lets these processes read until every event is handled.
    async fn read_all(&self, bots: &mut [&mut Client]) {
        let deadline = Instant::now() + DEADLINE;
        while self.is_busy() {
            assert!(Instant::now() < deadline, "events wait for ever");
            for bot in &mut *bots {
                bot.hear_all().await;
            }
        }
    }

    /// Whether any events are still on their way to the bot or unhandled.
    fn is_busy(&self) -> bool {
        let shards = self.node.registry().shards();
        shards.iter().any(|now| now.progress.open > 0 || now.received > now.progress.delivered)
    }

    /// Checks that these messages include all that Discord has sent. Returns how many are repeats.
    fn repeated(&self, messages: &[String]) -> usize {
        let got: BTreeSet<_> = messages.iter().cloned().collect();
        let sent = self.messages.lock().expect("no panic");
        assert_eq!(sent.difference(&got).count(), 0, "{} were sent", sent.len());
        messages.len() - got.len()
    }
}

/// Adds everything that a node needs to run with the simulator, except the endpoint's address.
fn configure(mut config: Config, discord: &Simulator, directory: &TempDir) -> Config {
    config.data_dir = directory.path().join("data");
    config.http_addr = ([127, 0, 0, 1], 0).into();
    config.quic_addr = ([127, 0, 0, 1], 0).into();
    config.bot_addr = None;
    config.discord_api = discord.api_url().parse().expect("a URL");
    config.token = Token::parse(TOKEN);
    config
}

async fn start(config: Config, messages: Arc<Mutex<BTreeSet<String>>>) -> Result<Node, NodeError> {
    start_for(required_group(), config, messages).await
}

fn required_group() -> Consumers {
    Consumers::new(BTreeSet::from([Group::new("bot").expect("a name")]))
}

async fn start_for(
    consumers: Consumers,
    config: Config,
    messages: Arc<Mutex<BTreeSet<String>>>,
) -> Result<Node, NodeError> {
    let bot = Recording { consumers: Arc::new(consumers.clone()), messages };
    let options = Options { consumers: Some(consumers), ..Options::new(config, Arc::new(bot)) };
    timeout(DEADLINE, Node::start(options)).await.expect("in time")
}

/// Records the messages that pass through.
#[derive(Debug)]
struct Recording {
    consumers: Arc<Consumers>,
    messages: Arc<Mutex<BTreeSet<String>>>,
}

impl DynBot for Recording {
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult> {
        Box::pin(self.deliver(context, event).into_handler_result())
    }

    fn deliver(self: Arc<Self>, context: Context, event: Event) -> apolo::bot::PendingOutcome {
        if event.name() == "MESSAGE_CREATE" {
            let data: serde_json::Value =
                serde_json::from_str(event.data().expect("it has some")).expect("JSON");
            let id = data["id"].as_str().expect("an id").to_owned();
            self.messages.lock().expect("no panic").insert(id);
        }
        Arc::clone(&self.consumers).deliver(context, event)
    }

    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()> {
        Arc::clone(&self.consumers).notice(context, notice)
    }

    fn events(&self) -> EventTypeFlags {
        EventTypeFlags::all()
    }

    fn typed(&self) -> bool {
        false
    }

    fn introductions(&self) -> Option<watch::Receiver<u64>> {
        self.consumers.introductions()
    }

    fn introduce(
        self: Arc<Self>,
        context: Context,
        guild: GuildId,
        before: Sequence,
    ) -> BoxFuture<'static, HandlerResult> {
        Arc::clone(&self.consumers).introduce(context, guild, before)
    }

    fn asks_for_points(&self) -> Option<watch::Receiver<u64>> {
        self.consumers.asks_for_points()
    }

    fn take_point(&self, point: DeliveryPoint) {
        self.consumers.take_point(point);
    }
}
