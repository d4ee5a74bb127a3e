//! The steps of a node's start, in their order.

use std::{net::SocketAddr, sync::Arc};

use futures_util::future::OptionFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{assemble::Parts, discord::DiscordApi, entry::NodeEntry, member::ClusterMember};
use crate::app::node::{
    Node, NodeError, Options,
    admin::startup_status::StartupStatus,
    candidates, default_ports,
    endpoint::Endpoints,
    history::History,
    host::Host,
    monitors::{clocks::NodeClocks, notify},
    threads::Threads,
};
use apolo_base::config::Config;
use apolo_consensus::cluster::Waiting;
use apolo_discord::gateway::{DiscordRest, RestLimits};
use apolo_ports::api;
use apolo_ports::http::{self, HttpServer};
use apolo_ports::listener::OpenPort;

/// Starts a node on `host`.
pub(in crate::app::node) async fn start(
    mut options: Options,
    host: Arc<dyn Host>,
) -> Result<Node, NodeError> {
    // 1. Check the settings, and open the ports.
    apolo_base::crypto::install_provider();
    let token = options.config.require_token()?.clone();
    let candidates = candidates(&options.config)?;
    let Ports { listener, http_addr, endpoints } = Ports::open(&mut options).await?;
    let Options { config, bot, handlers, workers, consumers, metrics, reshard, .. } = options;
    let rest = rest_client(&config)?.setting(endpoints.rest.interactions.clock().clone());
    let discord = DiscordApi::new(rest, &config, reshard);

    // 2. Serve HTTP, which shows from now on what the node waits for.
    let waiting = watch::Sender::new(Some(Waiting::Opening));
    let core = watch::Sender::new(None);
    let waits = waiting.subscribe();
    let clocks = NodeClocks::new(config.name.clone());
    let startup_status = Arc::new(StartupStatus::new(
        &config,
        metrics.clone(),
        waits,
        core.subscribe(),
        clocks.clone(),
    ));
    notify::start(&config, &startup_status);
    let source = Arc::clone(&startup_status) as Arc<dyn api::Source>;
    let http = HttpServer::start_on(listener, config.api_token.clone(), source);

    // 3. Become a member of a cluster.
    let stop = CancellationToken::new();
    let _stopped_if_dropped = stop.clone().drop_guard();
    let threads = Threads::start(host.as_ref()).map_err(NodeError::Threads)?;
    let told = waiting.clone();
    let vital = threads.vital_tasks();
    let own = config.clone();
    let opened = watch::Sender::new(false);
    let history = host.saves_history().then(|| {
        let output = endpoints.output.clone();
        let failure = startup_status.history_failure.clone();
        History::new(&config.data_dir, startup_status.told(), output, failure)
    });
    let entry =
        NodeEntry { host, config: own, candidates, waiting, opened, core, clocks, vital, stop };
    let member = match become_member(entry, &threads, &http, history.as_ref()).await {
        Ok(member) => member,
        Err(error) => {
            http.stop().await;
            return Err(error);
        }
    };

    // 4. Ask Discord about the bot, and start everything else.
    let parts = Parts {
        threads,
        config,
        bot,
        handlers,
        workers,
        metrics,
        token,
        startup_status,
        http,
        http_addr,
        endpoints,
        consumers,
    };
    let mut node = Box::pin(parts.assemble(member, discord, &told)).await?;
    node.history = history.map(|history| history.keep(node.stop.rest.clone()));
    Ok(node)
}

/// The ports that are open from a node's start.
struct Ports {
    listener: OpenPort,
    http_addr: SocketAddr,
    endpoints: Endpoints,
}

impl Ports {
    /// Takes the listeners out of `options`, and opens the others.
    async fn open(options: &mut Options) -> Result<Self, NodeError> {
        let Options { config, consumers, listener, rest_listener, bot_listener, .. } = options;
        let listener =
            default_ports::open(http::Port::Http, config.http_addr, listener.take(), config)
                .await?;
        let http_addr = listener.address().now();
        let endpoints = match consumers {
            Some(consumers) => {
                Endpoints::listen(consumers.clone(), bot_listener.take(), config).await?
            }
            None => Endpoints::for_rest(rest_listener.take(), config)?,
        };
        default_ports::choose_quic_port(
            config,
            endpoints.gateway.as_ref().map(|endpoint| endpoint.address),
        );
        Ok(Self { listener, http_addr, endpoints })
    }
}

/// Joins or forms a cluster, on the node's own threads.
async fn become_member(
    entry: NodeEntry,
    threads: &Threads,
    http: &HttpServer,
    history: Option<&History>,
) -> Result<ClusterMember, NodeError> {
    let mut is_open = entry.opened.subscribe();
    let directory = entry.config.data_dir.clone();
    // Once this process owns the data directory, `apolo status` can connect to the socket in it.
    let socket = async {
        match is_open.wait_for(|open| *open).await.map(drop) {
            Ok(()) => {
                apolo_base::data_dir::hide_from_git(&directory, "*");
                OptionFuture::from(history.map(History::restore)).await;
                http.serve_socket(&directory).map_err(NodeError::Socket)
            }
            Err(_never_opened) => Ok(()),
        }
    };
    let entered = threads.run(Box::pin(async move { entry.enter().await }));
    tokio::try_join!(entered, socket).map(|(member, ())| member)
}

/// The client for Discord's API. It tries each call once, so that the result can be shown before the next attempt.
fn rest_client(config: &Config) -> Result<DiscordRest, NodeError> {
    let limits = RestLimits { attempts: 1, ..RestLimits::default() };
    Ok(DiscordRest::new(&config.discord_api, config.require_token()?.clone(), limits)?)
}
