//! The entry point of the library.

use std::{
    future::Future,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::Arc,
};

use serde::{Serialize, de::DeserializeOwned};
use tokio_util::sync::CancellationToken;

use crate::app::node::{Node, NodeError, Options, shutdown_requested};
use apolo_base::config::{self, Config, ConfigErrors, Environment, Sources};
use apolo_base::model::ShardId;
use apolo_base::telemetry::Metrics;
use apolo_discord::gateway::EventTypeFlags;
use apolo_services::ipc::{Call, Handlers};
use apolo_services::jobs::{IntoJobEnd, RunningJob, Worker, Workers};
use apolo_shards::bot::{
    Bot, ClosureBot, Context, DynBot, Erased, Event, HandlerError, IntoHandlerResult, Notice,
};

/// A bot with its configuration.
///
/// ```no_run
/// use apolo::Apolo;
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// Apolo::from_env()?
///     .on_event(|context, event| async move {
///         println!("shard {}: {}", context.shard(), event.name());
///     })
///     .run()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Apolo {
    config: Config,
    bot: ClosureBot,
    handlers: Handlers,
    workers: Workers,
    rest_proxy: Option<TcpListener>,
}

impl Apolo {
    /// Reads the configuration from the environment (`DISCORD_TOKEN`, `DISCORD_INTENTS`, `APOLO_DATA_DIR`, …) and from
    /// the file that `APOLO_CONFIG` names.
    ///
    /// # Errors
    ///
    /// [`ConfigErrors`] lists everything that is wrong: the value, where it came from, and what is expected.
    pub fn from_env() -> Result<Self, ConfigErrors> {
        let sources = Sources { environment: Environment::of_process(), ..Sources::default() };
        Ok(Self::new(config::load(&sources)?.config))
    }

    /// Uses this configuration.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            config,
            bot: ClosureBot::default(),
            handlers: Handlers::default(),
            workers: Workers::default(),
            rest_proxy: None,
        }
    }

    /// Handles events with a closure, which may return nothing or a `Result`. It replaces an earlier one.
    #[must_use]
    pub fn on_event<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(Context, Event) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoHandlerResult> + Send + 'static,
    {
        self.bot = self.bot.on_event(handler);
        self
    }

    /// Takes guilds into the bot's cache, such as that of `twilight-cache-inmemory`. The closure gets each guild as a
    /// GUILD_CREATE before its first event in this process, also after a restart and after a failover, when Discord sends
    /// none: see [`Bot::guild`].
    #[must_use]
    pub fn on_guild<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(Context, Event) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoHandlerResult> + Send + 'static,
    {
        self.bot = self.bot.on_guild(handler);
        self
    }

    /// Calls a closure when something happens to a shard.
    #[must_use]
    pub fn on_notice<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(Context, Notice) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.bot = self.bot.on_notice(handler);
        self
    }

    /// Handles messages from other shards: `handler` is called for each message with this event name. To send one, use
    /// [`Context::ipc`]; see [`Ipc`](crate::ipc::Ipc).
    ///
    /// ```no_run
    /// # fn register(apolo: apolo::Apolo) -> apolo::Apolo {
    /// apolo.register_handler("double", |_call, n: u64| async move { Ok(2 * n) })
    /// # }
    /// ```
    #[must_use]
    pub fn register_handler<Q, A, F, Fut>(self, event: impl Into<String>, handler: F) -> Self
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + 'static,
        F: Fn(Call, Q) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<A, HandlerError>> + Send + 'static,
    {
        self.handlers.register(event, false, handler);
        self
    }

    /// Handles the jobs of a queue. `handler` gets each job with its data. If it returns an error, the job is tried again
    /// later. To add a job, use [`Context::jobs`]; see [`jobs`](crate::jobs).
    ///
    /// ```no_run
    /// use apolo::jobs::{RunningJob, Worker};
    ///
    /// # async fn send(to: String, nonce: String) -> Result<(), std::io::Error> { Ok(()) }
    /// # fn register(apolo: apolo::Apolo) -> apolo::Apolo {
    /// apolo.work("mail", Worker::at_once(32), |job: RunningJob, to: String| async move {
    ///     send(to, job.nonce()).await
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn work<T, F, Fut>(mut self, queue: impl Into<Arc<str>>, worker: Worker, handler: F) -> Self
    where
        T: DeserializeOwned + Send + 'static,
        F: Fn(RunningJob, T) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoJobEnd> + Send + 'static,
    {
        self.workers.register(queue, worker, handler);
        self
    }

    /// Calls a closure when a shard is connected.
    #[must_use]
    pub fn on_shard_ready<F, Fut>(self, handler: F) -> Self
    where
        F: Fn(ShardId) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.on_shard(|notice| matches!(notice, Notice::ShardReady { .. }), handler)
    }

    /// Calls a closure when a shard is dead: it has had no connection for `SHARD_TIMEOUT`, or was closed with a fatal
    /// code.
    #[must_use]
    pub fn on_shard_dead<F, Fut>(self, handler: F) -> Self
    where
        F: Fn(ShardId) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.on_shard(|notice| matches!(notice, Notice::ShardDead { .. }), handler)
    }

    fn on_shard<F, Fut>(self, meant: fn(&Notice) -> bool, handler: F) -> Self
    where
        F: Fn(ShardId) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.on_notice(move |context, notice| {
            let told = meant(&notice).then(|| handler(context.shard()));
            async move {
                if let Some(told) = told {
                    told.await;
                }
            }
        })
    }

    /// Limits the bot to these events. Others count as handled and are not decoded.
    #[must_use]
    pub fn events(mut self, events: EventTypeFlags) -> Self {
        self.bot = self.bot.events(events);
        self
    }

    /// Delivers events as JSON only ([`Event::raw`]), which saves the time to decode them.
    #[must_use]
    pub fn raw(mut self) -> Self {
        self.bot = self.bot.raw();
        self
    }

    /// Opens a port on this machine that forwards requests to Discord's REST API, within one rate limit for the whole
    /// cluster. Returns its address: the API is at `http://ADDRESS/api/v10`.
    ///
    /// The port answers only once the node is starting. Don't wait for a request before you call [`Apolo::run`].
    ///
    /// # Errors
    ///
    /// If the system refuses a port.
    pub fn rest_proxy(&mut self) -> io::Result<SocketAddr> {
        if let Some(listener) = &self.rest_proxy {
            return listener.local_addr();
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        self.rest_proxy.insert(listener).local_addr()
    }

    /// Starts the node, and returns once it is a member of its cluster.
    ///
    /// # Errors
    ///
    /// [`NodeError`] says what is wrong and what to do.
    pub async fn start(self) -> Result<Node, NodeError> {
        Box::pin(Node::start(self.options(None)?)).await
    }

    /// Runs the node until SIGTERM or SIGINT. Then it lets handlers finish, commits their checkpoints, and returns. A
    /// second signal ends the process at once.
    ///
    /// # Errors
    ///
    /// [`NodeError`] if the node could not start, or had to stop.
    pub async fn run(self) -> Result<(), NodeError> {
        run(self.options(None)?).await
    }

    /// Like [`Apolo::run`], with your own implementation of [`Bot`].
    ///
    /// # Errors
    ///
    /// See [`Apolo::run`].
    pub async fn run_bot(self, bot: impl Bot) -> Result<(), NodeError> {
        run(self.options(Some(Arc::new(Erased::new(bot))))?).await
    }

    /// Like [`Apolo::start`], with your own implementation of [`Bot`].
    ///
    /// # Errors
    ///
    /// See [`Apolo::start`].
    pub async fn start_bot(self, bot: impl Bot) -> Result<Node, NodeError> {
        Box::pin(Node::start(self.options(Some(Arc::new(Erased::new(bot))))?)).await
    }

    /// The node's options, with this bot or with the closures.
    fn options(self, bot: Option<Arc<dyn DynBot>>) -> Result<Options, NodeError> {
        let Self { config, bot: closures, handlers, workers, rest_proxy } = self;
        config.check_holding(false)?;
        let bot = bot.unwrap_or_else(|| Arc::new(closures));
        let listener = rest_proxy.map(tokio::net::TcpListener::from_std).transpose();
        let rest_listener = listener.map_err(NodeError::Socket)?;
        // A bot that has a recorder of its own keeps it.
        let metrics = Metrics::start().ok();
        Ok(Options { handlers, workers, metrics, rest_listener, ..Options::new(config, bot) })
    }
}

async fn run(options: Options) -> Result<(), NodeError> {
    let stop = CancellationToken::new();
    let signals = tokio::spawn(shutdown_requested(stop.clone()));
    let node = tokio::select! {
        node = Box::pin(Node::start(options)) => node?,
        () = stop.cancelled() => return Ok(()),
    };
    let ran = Box::pin(node.run(stop)).await;
    signals.abort();
    apolo_base::telemetry::flush_logs();
    ran
}
