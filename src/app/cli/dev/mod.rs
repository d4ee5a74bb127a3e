//! `apolo dev`: tries apolo with a simulated Discord. One node runs in the same process, and several run as child
//! processes.

mod bot;
mod cluster;
mod gateway;
mod live;
mod panel;
mod picture;
mod poll;
mod recorder;
mod sandbox;
mod verdict;

use std::{
    ffi::OsString,
    fs::File,
    future::pending,
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use clap::builder::ArgPredicate::IsPresent;
use console::Term;
use futures_util::future::OptionFuture;
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    CommandFailure,
    client::ApiClient,
    configure::{configure, warn_of_misplaced_settings},
    dev_runs,
    launch::{BotCommand, DevFlags, bypass::guarded, catch_bot_signals, is_under_nohup},
    output::{reached, say, thousands},
    run::consumers,
    values,
};
use crate::app::node::{Node, NodeError, Options, shutdown_requested};
use crate::app::supervisor::{BotEnd, BotRules, CopyRunner, Supervisor};
use apolo_base::config::{Config, Environment, Intents, NodeFlags, SettingKey, load};
use apolo_base::model::{ShardTotal, Token};
use apolo_base::telemetry;
use apolo_ports::consumer::PATH;
use apolo_ports::http::{self, Port};
use apolo_simulator::{self as simulator, Simulator, Truth};

use bot::DevBot;
use panel::Panel;
use poll::PolledNodes;
use recorder::{RecordedCounts, Recorder};
use sandbox::{Sandbox, SandboxArguments};
use verdict::{DeliveryVerdict, judge, of_live_shards, without_late_starts};

/// The token of consumers, unless the user sets another one.
const TOKEN: &str = "simulated";

/// How long the last events may take to reach a handler, after the simulator has stopped sending new ones.
const SETTLE_WITHIN: Duration = Duration::from_secs(10);

/// How often this is checked.
const SETTLE_EVERY: Duration = Duration::from_millis(50);

/// The simulator's port in a run with a bot, if it is free. So an open chat finds the next run.
const CHAT_PORT: u16 = 9_901;

/// The log file of a run on a terminal, where log lines would disturb the table.
const LOG_FILE: &str = "dev.log";

#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Number of nodes; several run as separate processes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = nodes)]
    nodes: usize,
    /// Number of shards; with a bot's command, 2 by default
    #[arg(long, value_name = "N", default_value_t = 16, default_value_if("command", IsPresent, "2"), value_parser = clap::value_parser!(u32).range(1..=4096))]
    shards: u32,
    /// Number of guilds, at most 2,500 for each shard; by default 4,000, in a debug build 200, and with a bot's command 20
    #[arg(long, value_name = "N", default_value_if("command", IsPresent, "20"))]
    guilds: Option<u64>,
    /// Events a second over all shards; with a bot's command, 5 by default
    #[arg(
        long,
        value_name = "N",
        default_value_t = 500.0,
        default_value_if("command", IsPresent, "5")
    )]
    event_rate: f64,
    /// Number of shards that may identify at once
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1024))]
    max_concurrency: u32,
    /// Seed for guilds, members and events
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Stop after this time and print a summary; several nodes count from when all shards are connected
    #[arg(long = "for", value_name = "DURATION", value_parser = values::duration)]
    run_for: Option<Duration>,
    #[command(flatten)]
    sandbox: SandboxArguments,
    #[command(flatten)]
    flags: NodeFlags,
    /// A Node.js or Python bot to run unchanged, after --
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

impl Arguments {
    /// A debug build, as of `cargo run`, needs half a minute of processor time for 4,000 guilds.
    fn guilds(&self) -> u64 {
        self.guilds.unwrap_or(if cfg!(debug_assertions) { 200 } else { 4_000 })
    }

    /// The token of the simulated bot. A node with it admits a bot with any token.
    fn token(&self) -> Token {
        simulator::token(self.seed)
    }

    fn needs_sandbox(&self) -> bool {
        !self.command.is_empty() && !self.sandbox.no_sandbox
    }

    /// Checks the settings. A single node keeps the defaults of `apolo run`. Several are there to show a failover, so
    /// the bot moves. Unless a setting says otherwise, it also gets every event, and its commands wait for it.
    fn prepare(&mut self) -> Result<(), CommandFailure> {
        check_guilds(self)?;
        check_flags(&self.flags, self.nodes)?;
        let config = load(&self.flags.clone().sources(Environment::of_process())?)?.config;
        warn_of_misplaced_settings(&config);
        config.check_holding(!self.command.is_empty())?;
        if self.nodes == 1 {
            return Ok(());
        }
        if !config.is_set(SettingKey::Repeats) {
            self.flags = self.flags.clone().or("repeats", "on");
        }
        if self.command.is_empty() {
            return Ok(());
        }
        if self.flags.has("bot-moves") && !config.bot_moves {
            return Err(CommandFailure::usage("--bot-moves never has no effect here")
                .help("With --nodes, the bot always moves, to show a failover."));
        }
        self.flags = self.flags.clone().or("bot-moves", "always");
        if !config.is_set(SettingKey::HoldCommands) {
            self.flags = self.flags.clone().or("hold-commands", "2min");
        }
        // With held commands, each deploy and the end of the run would wait for 5 s.
        if config.stop_delay.is_none() {
            self.flags = self.flags.clone().or("stop-delay", "1s");
        }
        Ok(())
    }

    /// The terminal, unless the user's bot writes to it. A table would overwrite its output.
    fn screen(&self) -> Option<Term> {
        Some(Term::stderr()).filter(|screen| screen.is_term() && self.command.is_empty())
    }
}

const EXAMPLES: &str = "\
Examples:
  apolo dev                                    16 shards, 500 events a second, until Ctrl-C
  apolo dev -- node bot.js                     with your own bot, and a page to talk to it
  apolo dev --allow-host db:5432 -- npm start  let the bot reach a test database
  apolo dev --for 30s                          for 30 s; the exit status is 0 if no event was lost
  apolo dev --shards 64 --event-rate 5000      with more shards and events
  apolo dev --nodes 3                          a cluster: kill -9 a node and watch
  apolo dev --data-dir ./dev-data              keep the node's data after the run

This needs neither a token nor Discord. It accepts any token and all intents.
Your bot runs in a sandbox: it reaches only apolo, and its changes to files are
gone after a deploy or the run. A single node has the defaults of `apolo run`,
and --nodes sets `--bot-moves always --repeats on --hold-commands 2min`. In the
same folder, `apolo status`, `logs`, `events` and `deploy` find this run. Other
commands need its --data-dir.";

/// Settings that `apolo dev` controls, and what to use instead.
const REFUSED: &[(&str, &str)] = &[
    (
        "discord-api",
        "`apolo dev` has its own simulated Discord; `apolo run --discord-api URL` uses another one.",
    ),
    ("total-shards", "Use --shards."),
    ("users-per-shard", "Use --shards."),
    ("expect", "Use --nodes."),
    ("peers", "Use --nodes."),
    ("discover", "Use --nodes."),
    ("join-token-file", "Use --nodes."),
];

/// With several nodes, it controls these as well.
const REFUSED_OF_SEVERAL: &[(&str, &str)] = &[
    ("name", "With --nodes, the nodes are called node-1, node-2 and so on."),
    ("http-addr", "With --nodes, each node gets a free address, which is printed."),
    ("quic-addr", "With --nodes, each node gets a free address, which is printed."),
    ("bot-addr", "With --nodes, each node gets a free address, which is printed."),
];

/// Refuses flags that would have no effect.
fn check_flags(flags: &NodeFlags, nodes: usize) -> Result<(), CommandFailure> {
    let of_several = if nodes > 1 { REFUSED_OF_SEVERAL } else { &[] };
    match REFUSED.iter().chain(of_several).find(|(key, _)| flags.has(key)) {
        Some((key, instead)) => {
            Err(CommandFailure::usage(format!("--{key} has no effect here")).help(*instead))
        }
        None => Ok(()),
    }
}

/// How a node has to start the user's bot.
fn dev_flags(sandbox: Option<&Sandbox>) -> DevFlags {
    DevFlags {
        dev: true,
        dev_sandbox: sandbox.map(Sandbox::keeper),
        dev_sandbox_folder: sandbox.map(|sandbox| sandbox.folder().into()),
        dev_token_file: Environment::of_process().raw("DISCORD_TOKEN_FILE").is_some(),
    }
}

/// Listens on this address. If the user has not set it and the port is in use, a free port is used instead.
async fn listen(
    port: Port,
    address: SocketAddr,
    given: bool,
) -> Result<TcpListener, CommandFailure> {
    let listener =
        if given { http::bind(port, address).await } else { http::bind_free(port, address).await };
    Ok(listener.map_err(NodeError::Http)?)
}

/// The state of a run.
struct DevRun {
    simulator: Simulator,
    node: Node,
    bot: Recorder,
    data_dir: PathBuf,
    started: Instant,
    /// The node is asked only in a run with a bot.
    seen: watch::Receiver<PolledNodes>,
}

pub(super) async fn run(mut arguments: Arguments) -> Result<(), CommandFailure> {
    let total =
        ShardTotal::new(arguments.shards).map_err(|e| CommandFailure::usage(e.to_string()))?;
    arguments.prepare()?;
    let mut sandbox = None;
    if arguments.needs_sandbox() {
        sandbox = Some(Sandbox::open(&arguments.sandbox).await?);
    }
    let simulator = start_simulator(&arguments, total).await?;
    let panel = Panel::open(&simulator, &arguments);
    if arguments.nodes > 1 {
        return Box::pin(cluster::run(&arguments, simulator, panel, sandbox.as_mut())).await;
    }
    Box::pin(run_single(&arguments, total, simulator, panel, sandbox.as_mut())).await
}

async fn run_single(
    arguments: &Arguments,
    total: ShardTotal,
    simulator: Simulator,
    mut panel: Panel,
    mut sandbox: Option<&mut Sandbox>,
) -> Result<(), CommandFailure> {
    let screen = arguments.screen();
    let temporary = TempDir::with_prefix("apolo-dev-").map_err(|error| {
        CommandFailure::failed(format!("can't make a temporary directory: {error}"))
    })?;
    let ports = ["http-addr", "bot-addr"].map(|key| arguments.flags.has(key));
    let mut config = single_config(arguments, &simulator, &temporary)?;
    config.total_shards = Some(total);
    let log = logs(&config, screen.is_some(), &temporary)?;
    let metrics =
        telemetry::Metrics::start().map_err(|error| CommandFailure::failed(error.to_string()))?;
    let listener = listen(Port::Http, config.http_addr, ports[0]).await?;
    let bot_listener = match config.bot_addr {
        Some(address) => Some(listen(Port::Bot, address, ports[1]).await?),
        None => None,
    };
    find_gateway_port(&mut config).await?;

    let stop = CancellationToken::new();
    tokio::spawn(shutdown_requested(stop.clone()));
    let bot = Recorder::default();
    let consumers = consumers(&config);
    let both = DevBot { recorder: bot.clone(), consumers: Arc::new(consumers.clone()) };
    let options = Options {
        consumers: Some(consumers),
        bot_listener,
        metrics: Some(metrics),
        listener: Some(listener),
        // A kept directory may have other intents, and this simulator knows none of its sessions.
        reshard: true,
        ..Options::new(config.clone(), Arc::new(both))
    };
    let node = Node::start(options).await?;
    let _announced = dev_runs::announce(std::slice::from_ref(&config.data_dir));
    let (sender, seen) = watch::channel(PolledNodes::default());
    if panel.has_bot() {
        // By its socket, because the HTTP port gives way to a bot that wants it.
        let mut local = config.clone();
        local.endpoint = None;
        let client = ApiClient::new(&local)?;
        tokio::spawn(poll::poll([client].into(), sender));
    }
    let data_dir = config.data_dir.clone();
    let run = DevRun { simulator, node, bot, data_dir, started: Instant::now(), seen };
    if let Some(sandbox) = &mut sandbox {
        sandbox.allow(bots_ports(&run, &arguments.flags))?;
    }
    let mut own_bot = None;
    if panel.has_bot() {
        let command = BotCommand::local(arguments.command.clone(), run.node.gateway_addr())?;
        let (command, guard) = dev_flags(sandbox.as_deref()).apply(command, &arguments.token())?;
        own_bot = Some((Supervisor::new(command, &run.node, BotRules::of(&config)), guard));
    }
    panel.introduce()?;
    introduce(&run, arguments, &config, log)?;
    let (supervisor, guard) = own_bot.unzip();
    let running = supervisor.map(|supervisor| run_bot(supervisor, &run.node, &panel, &stop));
    let running = OptionFuture::from(running.transpose()?);
    let limit = arguments.run_for.map(|span| run.started + span);
    let last_call = run.node.own_bot_link().last_call;
    let watched = async {
        let _ended = last_call.begun.drop_guard_ref();
        live::watch(&run, &mut panel, screen, arguments.max_concurrency, &stop, limit).await;
        Box::pin(finish(run, panel, config)).await
    };
    let both = async {
        let (finished, ran) = tokio::join!(Box::pin(watched), Box::pin(running));
        ran.transpose()?;
        finished
    };
    guarded(guard.flatten(), &stop, Box::pin(both)).await
}

/// Runs the user's bot until its node stops. If the bot ends for good, `stop` is cancelled.
fn run_bot(
    supervisor: Supervisor,
    node: &Node,
    panel: &Panel,
    stop: &CancellationToken,
) -> Result<impl Future<Output = Result<(), CommandFailure>> + use<>, CommandFailure> {
    let signals = catch_bot_signals(stop)?;
    let running = CopyRunner::new(supervisor.with_signals(signals.clone()), node).run_for_dev();
    let has_exited = panel.has_exited.clone();
    let stop = stop.clone();
    Ok(async move {
        let _ended = stop.drop_guard_ref();
        // The chat and `apolo deploy` deploy, so SIGHUP ends the run.
        let hangup = async {
            signals.deploy.notified().await;
            if !is_under_nohup() {
                stop.cancel();
            }
            pending::<!>().await
        };
        let end = tokio::select! {
            end = Box::pin(running) => end?,
            never = hangup => never,
        };
        has_exited.store(end == BotEnd::Exited, Ordering::Relaxed);
        Ok(())
    })
}

/// The ports that the bot reaches from its sandbox. It may want the default ports from 3000 on for itself.
fn bots_ports(run: &DevRun, flags: &NodeFlags) -> Vec<SocketAddr> {
    let mut ports = vec![run.simulator.addr()];
    ports.extend(run.node.gateway_addr());
    ports.extend(run.node.bot_addr());
    if flags.has("http-addr") {
        ports.push(run.node.http_addr());
    }
    ports
}

/// The configuration of a single node.
fn single_config(
    arguments: &Arguments,
    simulator: &Simulator,
    temporary: &TempDir,
) -> Result<Config, CommandFailure> {
    let flags = &arguments.flags;
    let mut config = configure(flags.clone().or("log-level", "warn,apolo::listener=info"))?;
    if !flags.has("data-dir") {
        config.data_dir = temporary.path().join("data");
    }
    if !flags.has("quic-addr") {
        // No other node connects to this port, and several runs may be active at once.
        config.quic_addr = ([127, 0, 0, 1], 0).into();
    }
    if arguments.needs_sandbox() && !config.is_set(SettingKey::BotAddr) {
        // In the sandbox, a port can't give way to the bot. The bot finds this one in a variable.
        config.bot_addr.iter_mut().for_each(|address| address.set_port(0));
    }
    if !flags.has("wait-for") {
        config.wait_for = Vec::new();
    }
    if !config.is_set(SettingKey::Intents) {
        config.intents = Intents::ALL;
    }
    config.discord_api = simulator.api_url().parse().expect("the simulator's URL parses");
    config.token = Some(arguments.token());
    config.bot_token = config.bot_token.or_else(|| Token::parse(TOKEN));
    // Variables that are set for a real node must not make this one wait for other nodes.
    config.expect = 1;
    config.peers = Vec::new();
    config.discover = None;
    config.join_token_file = None;
    Ok(config)
}

/// Moves the gateway to a free port, if the user has not set its address and the usual port is in use.
async fn find_gateway_port(config: &mut Config) -> Result<(), CommandFailure> {
    if let Some(address) = gateway::wanted(config)
        && !gateway::is_given(config)
    {
        let free = listen(Port::Gateway, address, false).await?;
        config.gateway_addr = Some(free.local_addr().map_err(NodeError::Socket)?);
    }
    Ok(())
}

/// The maximum number of nodes, so that a small machine can run them.
const NODES_MAX: usize = 5;

fn nodes(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=NODES_MAX).contains(number));
    number.ok_or_else(|| format!("expected a number from 1 to {NODES_MAX}"))
}

fn check_guilds(arguments: &Arguments) -> Result<(), CommandFailure> {
    let most = u64::from(arguments.shards) * apolo_base::model::DISCORD_GUILDS_PER_SHARD_MAX;
    if arguments.guilds() <= most {
        return Ok(());
    }
    let needed = arguments.guilds().div_ceil(apolo_base::model::DISCORD_GUILDS_PER_SHARD_MAX);
    Err(CommandFailure::usage(format!(
        "{} guilds don't fit on {} shards: Discord allows 2,500 on each",
        thousands(arguments.guilds()),
        arguments.shards
    ))
    .help(format!("Use --shards {needed} or more, or --guilds {most} or fewer.")))
}

async fn start_simulator(
    arguments: &Arguments,
    total: ShardTotal,
) -> Result<Simulator, CommandFailure> {
    let options = simulated(arguments, total);
    let addr = SocketAddr::new(options.addr.ip(), CHAT_PORT);
    if !arguments.command.is_empty()
        && let Ok(simulator) =
            Simulator::start(simulator::Options { addr, ..options.clone() }).await
    {
        return Ok(simulator);
    }
    Simulator::start(options).await.map_err(|error| CommandFailure::failed(error.to_string()))
}

fn simulated(arguments: &Arguments, total: ShardTotal) -> simulator::Options {
    // Discord allows a large bot more than the thousand identifies a day of a small one (Gateway docs, "Session Start
    // Limit").
    let identifies = (2 * arguments.shards).max(1_000);
    simulator::Options {
        seed: arguments.seed,
        guilds: arguments.guilds(),
        recommended_shards: total,
        event_rate: arguments.event_rate,
        max_concurrency: arguments.max_concurrency,
        session_start_total: identifies,
        session_start_remaining: identifies,
        ..simulator::Options::default()
    }
}

/// Starts the log. It goes to stderr, or to a file if a table is drawn.
fn logs(
    config: &Config,
    draws: bool,
    temporary: &TempDir,
) -> Result<Option<PathBuf>, CommandFailure> {
    let failed = |error: telemetry::AlreadyStarted| CommandFailure::failed(error.to_string());
    if !draws {
        telemetry::start_logs(config, io::stderr).map_err(failed)?;
        return Ok(None);
    }
    let path = temporary.path().join(LOG_FILE);
    let file = File::create(&path).map_err(|error| {
        CommandFailure::failed(format!("can't write {}: {error}", path.display()))
    })?;
    telemetry::start_logs(config, Arc::new(file)).map_err(failed)?;
    Ok(Some(path))
}

fn introduce(
    run: &DevRun,
    arguments: &Arguments,
    config: &Config,
    log: Option<PathBuf>,
) -> Result<(), CommandFailure> {
    let http = reached(run.node.http_addr());
    say(format_args!("dashboard  http://{http}/ (also /health /ready /metrics /api/v1/shards)"))?;
    say(format_args!("simulator  {}", run.simulator.api_url()))?;
    if let Some(address) = run.node.gateway_addr() {
        gateway::introduce(address, arguments)?;
    }
    if let Some(address) = run.node.bot_addr() {
        say(format_args!("bots       ws://{}{PATH} ({})", reached(address), bot_token(config)))?;
    }
    say(format_args!("data       {}", config.data_dir.display()))?;
    if !arguments.command.is_empty() {
        arguments.sandbox.introduce()?;
    }
    match log {
        Some(path) => say(format_args!("log        {}", path.display())),
        None => Ok(()),
    }
}

/// Says which token bots must use. A token that the user has set is not printed.
fn bot_token(config: &Config) -> String {
    match &config.bot_token {
        Some(token) if token.expose() != TOKEN => "with your APOLO_BOT_TOKEN".to_owned(),
        _ => format!("with APOLO_BOT_TOKEN={TOKEN}"),
    }
}

/// Stops the events, waits for the last ones, stops the node, and prints the summary.
async fn finish(run: DevRun, mut panel: Panel, mut config: Config) -> Result<(), CommandFailure> {
    let ran = run.started.elapsed();
    run.simulator.set_event_rate(0.0);
    let late = Instant::now() + SETTLE_WITHIN;
    let state = run.node.state();
    let total = state.cluster_config().map_or(0, |config| config.total.get());
    let seen =
        || (of_live_shards(run.simulator.truth(), total), run.bot.counts().with_skipped(&state));
    let settled = loop {
        let (truth, counts) = seen();
        if judge(&truth, &counts).missing == 0 || Instant::now() >= late {
            break truth;
        }
        sleep(SETTLE_EVERY).await;
    };
    config.endpoint =
        format!("http://{}", reached(run.node.own_bot_link().http_addr())).parse().ok();
    let view = ApiClient::new(&config)?.view().await.ok();
    panel.observe(view.as_ref());
    let backlog = view.and_then(|view| view.gateway).unwrap_or_default().backlog;
    let draining = Instant::now();
    run.node.shutdown().await;
    let drained = draining.elapsed();
    let (truth, counts) = seen();
    let truth = without_late_starts(truth, &settled, &counts);
    let verdict = judge(&truth, &counts);
    run.simulator.stop().await;
    summarise(&truth, &counts, &verdict, ran, drained)?;
    if verdict.is_good() {
        return panel.conclude(backlog);
    }
    Err(CommandFailure::failed(complaint(&verdict)))
}

fn summarise(
    truth: &Truth,
    counts: &RecordedCounts,
    verdict: &DeliveryVerdict,
    ran: Duration,
    drained: Duration,
) -> Result<(), CommandFailure> {
    say("")?;
    say(format_args!(
        "ran {:.1} s, drained in {:.0} ms",
        ran.as_secs_f64(),
        drained.as_secs_f64() * 1_000.0
    ))?;
    say(format_args!(
        "events     {} sent, {} handled, {} redelivered, {} lost",
        thousands(verdict.sent),
        thousands(counts.events()),
        thousands(counts.redelivered),
        thousands(verdict.missing)
    ))?;
    say(format_args!(
        "sessions   {} identifies, {} resumes, {} dropped by Discord",
        thousands(truth.identifies_accepted + truth.identifies_refused),
        thousands(truth.resumes_accepted),
        counts.lost.len()
    ))
}

fn complaint(verdict: &DeliveryVerdict) -> String {
    let mut what = Vec::new();
    if verdict.missing > 0 {
        what.push(format!("{} events were lost", thousands(verdict.missing)));
    }
    for (rule, count) in &verdict.broken {
        what.push(format!("Discord's rule {rule} was broken {count} times"));
    }
    if verdict.token_reset {
        what.push("more identifies were used than a day allows".to_owned());
    }
    what.join("; ")
}

/// The command that changes the number of shards, through the node with this data directory.
fn reshard_command(arguments: &Arguments, data_dir: &std::path::Path) -> String {
    let total = arguments.shards + arguments.shards.div_ceil(2);
    format!("apolo reshard {total} --data-dir {}", data_dir.display())
}
