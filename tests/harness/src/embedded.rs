//! Several whole nodes in this process with one simulator, and the commands that operators run.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Output,
    sync::Arc,
    time::Duration,
};

use apolo::{
    Node, NodeError, NodeId, Token,
    bot::ClosureBot,
    config::Config,
    http::{RaftRole, StatusView},
    ipc::Ipc,
    jobs::Jobs,
    kv::Kv,
    model::UnixMillis,
    node::Options,
    simulator::Simulator,
    transport::CertificateAuthority,
};
use futures_util::future::join_all;
use tempfile::TempDir;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{DEADLINE, anywhere, apolo, discord::small_bot, free_address, http};

pub struct Cluster {
    pub discord: Simulator,
    _directory: TempDir,
    pub places: Vec<Place>,
    shards: u32,
    bot: Arc<ClosureBot>,
}

/// A node's configuration, and the node itself while it runs.
pub struct Place {
    pub name: String,
    pub config: Config,
    pub id: Option<NodeId>,
    /// The node's handle for messages between shards.
    pub ipc: Option<Ipc>,
    /// The node's handle for key-value data.
    pub kv: Option<Kv>,
    /// The node's handle for the job queue.
    pub jobs: Option<Jobs>,
    running: Option<Running>,
}

struct Running {
    stop: CancellationToken,
    ended: JoinHandle<Result<(), NodeError>>,
}

impl Cluster {
    /// Starts nodes that form a cluster, and waits until `shards` shards are connected.
    pub async fn of(nodes: usize, shards: u32) -> Self {
        Self::with_bot(nodes, shards, ClosureBot::default()).await
    }

    /// The same as [`Self::of`], with this bot on each node.
    pub async fn with_bot(nodes: usize, shards: u32, bot: ClosureBot) -> Self {
        let options = small_bot(shards, f64::from(shards) * 20.0);
        let discord = Simulator::start(options).await.expect("the simulator starts");
        let directory = TempDir::new().expect("a directory");
        let ca = directory.path().join("ca");
        CertificateAuthority::create(&ca, UnixMillis::now()).expect("an authority");
        let addresses: Vec<_> = (0..nodes).map(|_| free_address()).collect();
        let peers: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        let place = |(nth, address): (usize, &SocketAddr)| {
            let name = format!("node-{}", nth + 1);
            let mut config = config(&discord, &directory.path().join(&name));
            config.name.clone_from(&name);
            config.http_addr = free_address();
            config.quic_addr = *address;
            config.peers.clone_from(&peers);
            config.expect = nodes;
            config.ca_dir = Some(ca.clone());
            Place { name, config, id: None, ipc: None, kv: None, jobs: None, running: None }
        };
        let places = addresses.iter().enumerate().map(place).collect();
        let mut cluster =
            Self { discord, _directory: directory, places, shards, bot: Arc::new(bot) };
        cluster.start((0..nodes).collect()).await;
        cluster.whole(nodes).await;
        cluster
    }

    /// Starts these nodes at the same time.
    pub async fn start(&mut self, which: Vec<usize>) {
        let starts = which.iter().map(|nth| {
            let config = self.places[*nth].config.clone();
            Node::start(Options::new(config, self.bot.clone()))
        });
        let nodes = timeout(DEADLINE, join_all(starts)).await.expect("they start");
        for (nth, node) in which.into_iter().zip(nodes) {
            let node = node.expect("it starts");
            let place = &mut self.places[nth];
            place.id = Some(node.id());
            place.ipc = Some(node.ipc().clone());
            place.kv = Some(node.kv().clone());
            place.jobs = Some(node.jobs().clone());
            let stop = CancellationToken::new();
            let ended = tokio::spawn(node.run(stop.clone()));
            place.running = Some(Running { stop, ended });
        }
    }

    /// Starts a node that may refuse to start.
    pub async fn try_start(&self, nth: usize) -> Result<Node, NodeError> {
        let config = self.places[nth].config.clone();
        let start = Node::start(Options::new(config, self.bot.clone()));
        timeout(DEADLINE, start).await.expect("there is an answer")
    }

    /// Stops a node as SIGTERM does, and waits until it has ended.
    pub async fn stop(&mut self, nth: usize) {
        self.ask_to_stop(&[nth]);
        self.ended(nth).await.expect("it ends in good order");
    }

    /// Stops several nodes at the same time as SIGTERM does. [`Self::ended`] returns how each of them ends.
    pub fn ask_to_stop(&self, which: &[usize]) {
        for nth in which {
            self.places[*nth].running.as_ref().expect("it runs").stop.cancel();
        }
    }

    /// Stops all nodes at the same time as SIGTERM does, and returns how they ended.
    pub async fn stop_all(&mut self) -> Vec<(usize, Result<(), NodeError>)> {
        self.ask_to_stop(&self.running());
        let mut ends = Vec::new();
        for nth in self.running() {
            ends.push((nth, self.ended(nth).await));
        }
        ends
    }

    /// Waits until a node has ended, and returns how.
    pub async fn ended(&mut self, nth: usize) -> Result<(), NodeError> {
        let running = self.places[nth].running.take().expect("it runs");
        timeout(DEADLINE, running.ended).await.expect("it ends").expect("it does not panic")
    }

    /// Waits until this many nodes are present and every shard is connected.
    pub async fn whole(&self, nodes: usize) -> StatusView {
        let shards = self.shards;
        self.sees("every shard connected", |view| {
            let present = view.nodes.iter().filter(|node| !node.lost).count();
            let ready = view.health.as_ref().map_or(0, |health| health.ready_shards);
            present == nodes && ready == shards && view.leader.is_some()
        })
        .await
    }

    /// Waits until a running node reports a status that `wanted` accepts.
    pub async fn sees(&self, what: &str, wanted: impl Fn(&StatusView) -> bool) -> StatusView {
        let waited = async {
            loop {
                for nth in self.running() {
                    if let Some(view) = http::view(self.places[nth].config.http_addr).await
                        && wanted(&view)
                    {
                        return view;
                    }
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(DEADLINE, waited).await.unwrap_or_else(|_| panic!("never came: {what}"))
    }

    pub fn running(&self) -> Vec<usize> {
        let runs = |nth: &usize| self.places[*nth].running.is_some();
        (0..self.places.len()).filter(runs).collect()
    }

    /// Runs a command over a node's socket.
    pub async fn apolo(&self, nth: usize, words: &[&str]) -> Output {
        let mut command = apolo();
        command.args(words).arg("--data-dir").arg(self.data_dir(nth));
        let output = spawn_blocking(move || command.output()).await;
        output.expect("it does not panic").expect("the binary was built for this test")
    }

    pub fn data_dir(&self, nth: usize) -> PathBuf {
        self.places[nth].config.data_dir.clone()
    }

    pub fn index_of(&self, name: &str) -> usize {
        self.places.iter().position(|place| place.name == name).expect("a node of this cluster")
    }
}

/// The names of the nodes with this role.
pub fn with_role(view: &StatusView, role: RaftRole) -> Vec<String> {
    view.nodes.iter().filter(|node| node.role == role).map(|node| node.name.clone()).collect()
}

/// The settings of a single node with this Discord, on any free ports.
pub fn config(discord: &Simulator, data_dir: &Path) -> Config {
    let mut config = Config::default();
    config.data_dir = data_dir.to_owned();
    config.http_addr = anywhere();
    config.quic_addr = anywhere();
    config.discord_api = discord.api_url().parse().expect("a URL");
    config.token = Token::parse("any");
    config
}
