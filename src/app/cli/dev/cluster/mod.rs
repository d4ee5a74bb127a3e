//! `apolo dev --nodes N`: a cluster of real processes with a simulated Discord, to try out failovers by killing nodes.
//!
//! With a bot's command, every node gets it, and the cluster chooses the one that runs it.
//!
//! It promises:
//!
//! - No node outlives it, even if it is killed.
//! - Every wait has a time limit.
//! - The exit status is 0 only if all events that the simulator has sent are covered by the cluster's last checkpoints,
//!   or wait for a bot that has gone.

mod balancer;
mod bot;
mod child;
mod deaths;
mod finish;
mod table;
mod verdict;

use std::{ffi::OsString, net::SocketAddr, path::Path, pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    Arguments, TOKEN, bot_token, dev_flags, gateway, listen, logs,
    panel::{Panel, PanelNode, client_at},
    picture::DrawnLines,
    poll::{PolledNodes, poll, until_guilds_are_copied},
    reshard_command,
    sandbox::Sandbox,
    verdict::of_live_shards,
};
use crate::app::cli::{
    CommandFailure, ca,
    client::ApiClient,
    configure::configure,
    dev_runs,
    launch::{TerminalUse, caught},
    output::say,
};
use crate::app::node::SAME_SIGNAL_WITHIN;
use crate::app::node::{NodeError, identify_time};
use apolo_base::config::{Config, SettingKey};
use apolo_base::log::warn;
use apolo_base::model::{Sequence, Token};
use apolo_consensus::transport::CertificateAuthority;
use apolo_ports::api::StatusView;
use apolo_ports::consumer::PATH;
use apolo_ports::http::Port;
use apolo_simulator::{Simulator, Truth};

use child::{Child, free_addresses};
use deaths::Deaths;
use verdict::{connected, judge};

/// How often the processes and the simulator are checked. This is also the precision of the measured outages.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How often the table is drawn on a terminal.
const DRAW_EVERY: Duration = Duration::from_millis(500);

/// How often a line is printed without a terminal.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// How long the nodes may take to form a cluster and connect all shards, in addition to the time for identifies. It
/// usually takes seconds, but a machine that is also compiling can be much slower.
const START_WITHIN: Duration = Duration::from_secs(240);

/// Settings that `apolo dev` uses itself, and does not pass on to the nodes.
const OWN_SETTINGS: &[&str] = &["data-dir", "ca-dir", "gateway-addr"];

/// The log of a node that shares the terminal with the bot: its errors, and what happens to the bot's process.
const LOG_BESIDE_BOT: &str = "error,apolo::supervisor=warn,apolo::cli=warn";

/// The state of a run.
struct ClusterRun {
    simulator: Simulator,
    children: Vec<Child>,
    clients: Arc<[ApiClient]>,
    seen: watch::Receiver<PolledNodes>,
    /// On a busy machine, there are rounds in which no node answers in time.
    last_view: Option<StatusView>,
    deaths: Deaths,
    panel: Panel,
    total: usize,
    picture: DrawnLines,
    started: Instant,
}

pub(super) async fn run(
    arguments: &Arguments,
    simulator: Simulator,
    panel: Panel,
    mut sandbox: Option<&mut Sandbox>,
) -> Result<(), CommandFailure> {
    let temporary = TempDir::with_prefix("apolo-dev-").map_err(|error| {
        CommandFailure::failed(format!("can't make a temporary directory: {error}"))
    })?;
    let screen = arguments.screen();
    let config = configure(arguments.flags.clone().or("log-level", "warn"))?;
    let log = logs(&config, screen.is_some(), &temporary)?;
    let kept = arguments.flags.has("data-dir");
    let root = if kept { config.data_dir.as_path() } else { temporary.path() };
    let stop = CancellationToken::new();
    let at_once = CancellationToken::new();
    tokio::spawn(interrupted(stop.clone(), at_once.clone()));

    let mut children = plan(arguments, &simulator, root, &config, sandbox.as_deref())?;
    let _announced = dev_runs::announce(&children.iter().map(Child::data_dir).collect::<Vec<_>>());
    let clients = clients_of(&children, &config)?;
    let (sender, seen) = watch::channel(PolledNodes::default());
    panel.introduce()?;
    say(format_args!("dashboard  http://{}/", children[0].addr))?;
    let balancer = open_gateway(&config, &children, &clients, seen.clone(), arguments).await?;
    let gateway = balancer.as_ref().map(|(address, _)| *address);
    if let Some(sandbox) = &mut sandbox {
        let of_nodes =
            children.iter().flat_map(|child| [Some(child.addr), Some(child.bots), child.gateway]);
        sandbox.allow(of_nodes.chain([gateway, Some(simulator.addr())]).flatten().collect())?;
    }
    say(format_args!("simulator  {}", simulator.api_url()))?;
    say(format_args!("data       {}", root.display()))?;
    if panel.has_bot() {
        arguments.sandbox.introduce()?;
    }
    if let Some(log) = log {
        say(format_args!("log        {}", log.display()))?;
    }
    // A killed node can't restore the modes that its bot has given the terminal.
    let _terminal = if panel.has_bot() { TerminalUse::begin() } else { None };
    start_nodes(&mut children, arguments, &config, root)?;
    tokio::spawn(poll(Arc::clone(&clients), sender));
    let run = ClusterRun {
        simulator,
        children,
        clients,
        seen,
        last_view: None,
        deaths: Deaths::default(),
        panel,
        total: arguments.shards as usize,
        picture: DrawnLines::new(screen),
        started: Instant::now(),
    };
    // The nodes are dropped with this future, which ends their processes.
    tokio::select! {
        result = live(run, arguments, &stop) => result,
        () = at_once.cancelled() => Err(CommandFailure::failed("a second signal stopped the run at once")),
    }
}

/// Starts the nodes, and says what to try with them.
fn start_nodes(
    children: &mut [Child],
    arguments: &Arguments,
    config: &Config,
    root: &Path,
) -> Result<(), CommandFailure> {
    for child in children.iter_mut() {
        let pid = child.start()?;
        say(format_args!("{:<10} http://{}  pid {pid}  kill -9 {pid}", child.name, child.addr))?;
    }
    let bots: Vec<_> = children.iter().map(|child| format!("ws://{}{PATH}", child.bots)).collect();
    say(format_args!("bots       {} ({})", bots.join(" "), bot_token(config)))?;
    say("The first address of each node is its dashboard.")?;
    let again = deaths::START_AGAIN_AFTER.as_secs();
    say(format_args!(
        "Kill a node and watch its shards resume. The node is restarted after {again} s."
    ))?;
    say(format_args!(
        "Or change their number: {}",
        reshard_command(arguments, &root.join(&children[0].name))
    ))
}

fn clients_of(children: &[Child], config: &Config) -> Result<Arc<[ApiClient]>, CommandFailure> {
    let client_of = |child: &Child| {
        let mut config = config.clone();
        config.endpoint = format!("http://{}", child.addr).parse().ok();
        ApiClient::new(&config)
    };
    children.iter().map(client_of).collect()
}

/// Opens the one address at which a bot reaches all nodes, and prints it. It is served until the handle is dropped.
async fn open_gateway(
    config: &Config,
    children: &[Child],
    clients: &Arc<[ApiClient]>,
    seen: watch::Receiver<PolledNodes>,
    arguments: &Arguments,
) -> Result<Option<(SocketAddr, AbortOnDropHandle<()>)>, CommandFailure> {
    let Some(address) = gateway::wanted(config) else { return Ok(None) };
    let listener = listen(Port::Gateway, address, gateway::is_given(config)).await?;
    let address = listener.local_addr().map_err(NodeError::Socket)?;
    gateway::introduce(address, arguments)?;
    let gateways = children.iter().filter_map(|child| child.gateway).collect();
    let hosts = if arguments.command.is_empty() { Arc::default() } else { Arc::clone(clients) };
    let balancing = tokio::spawn(balancer::balance(listener, gateways, seen, hosts));
    Ok(Some((address, AbortOnDropHandle::new(balancing))))
}

async fn live(
    mut run: ClusterRun,
    arguments: &Arguments,
    stop: &CancellationToken,
) -> Result<(), CommandFailure> {
    run.come_up(arguments, stop).await?;
    let mut starting = None;
    if run.panel.has_bot() {
        let sockets = run.children.iter().map(|child| client_at(&child.data_dir()));
        let ending = bot::end_earlier_stop(sockets.collect::<Result<_, _>>()?, run.seen.clone());
        starting = Some(AbortOnDropHandle::new(tokio::spawn(ending)));
    }
    let limit = arguments.run_for.map(|span| Instant::now() + span);
    run.watch(stop, limit).await?;
    drop(starting);
    Box::pin(finish::finish(run)).await
}

/// The nodes with their addresses. Creates the certificate authority if needed.
fn plan(
    arguments: &Arguments,
    simulator: &Simulator,
    root: &Path,
    config: &Config,
    sandbox: Option<&Sandbox>,
) -> Result<Vec<Child>, CommandFailure> {
    let failed =
        |what: &str, error: std::io::Error| CommandFailure::failed(format!("{what}: {error}"));
    let authority = config.ca_dir.clone().unwrap_or_else(|| root.join("ca"));
    if !CertificateAuthority::is_in(&authority) {
        std::fs::create_dir_all(root)
            .map_err(|error| failed(&format!("can't make {}", root.display()), error))?;
        // In the user's own directory, a key without its certificate may still be needed, so it must not be replaced.
        match config.ca_dir {
            Some(_) => ca::create(&authority)?,
            None => ca::create_anew(&authority)?,
        }
    }
    let mut addresses = free_addresses(3 * arguments.nodes)
        .map_err(|error| failed("can't find free ports on 127.0.0.1", error))?;
    let gateways = addresses.split_off(2 * arguments.nodes);
    let bots = addresses.split_off(arguments.nodes);
    let mut words: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    words.extend(arguments.flags.words(OWN_SETTINGS));
    words.extend([
        format!("--expect={}", arguments.nodes),
        format!("--ca-dir={}", authority.display()),
        format!("--discord-api={}", simulator.api_url()),
        format!("--total-shards={}", arguments.shards),
    ]);
    let bot = bot_words(arguments, sandbox);
    let log_level = if bot.is_empty() { "info" } else { LOG_BESIDE_BOT };
    for (key, text) in [("log-level", log_level), ("wait-for", "none")] {
        if !arguments.flags.has(key) {
            words.push(format!("--{key}={text}"));
        }
    }
    if !config.is_set(SettingKey::Intents) {
        words.push("--intents=ALL".to_owned());
        // Data of an earlier run may have other intents.
        if root.join("node-1").exists() {
            words.push("--new-sessions".to_owned());
        }
    }
    let bot_token = config.bot_token.as_ref().map_or(TOKEN, Token::expose);
    let child = |(nth, (addr, bots)): (usize, _)| {
        let name = format!("node-{}", nth + 1);
        let dir = root.join(&name);
        let gateway = gateway::wanted(config).map(|_| gateways[nth]);
        Child::new(name, (addr, bots), dir, &words)
            .with_gateway(gateway)
            .with_bot(&bot)
            .with_tokens(arguments.token(), bot_token)
    };
    Ok(addresses.into_iter().zip(bots).enumerate().map(child).collect())
}

/// The words that give a node the bot's command. None for a run without a bot.
fn bot_words(arguments: &Arguments, sandbox: Option<&Sandbox>) -> Vec<OsString> {
    if arguments.command.is_empty() {
        return Vec::new();
    }
    [dev_flags(sandbox).words(), vec!["--".into()], arguments.command.clone()].concat()
}

/// Cancels `stop` at the first signal to end, and `at_once` at the second.
async fn interrupted(stop: CancellationToken, at_once: CancellationToken) {
    let Ok(mut signals) = caught(&[Signal::INT, Signal::TERM, Signal::HUP]) else {
        warn!("signals can't be caught");
        return;
    };
    let mut next = async || {
        signals.next().await;
        Instant::now()
    };
    let first = next().await;
    stop.cancel();
    while next().await < first + SAME_SIGNAL_WITHIN {}
    at_once.cancel();
}

impl ClusterRun {
    /// Waits until every shard is connected.
    async fn come_up(
        &mut self,
        arguments: &Arguments,
        stop: &CancellationToken,
    ) -> Result<(), CommandFailure> {
        let identifies = identify_time(arguments.shards, arguments.max_concurrency);
        let deadline = self.started + START_WITHIN + 2 * identifies;
        let bar = self.bar();
        bar.set_message("the nodes are looking for each other");
        let mut ticks = looks();
        while !stop.is_cancelled() {
            tokio::select! {
                () = stop.cancelled() => break,
                _ = ticks.tick() => {}
            }
            let up = connected(&self.simulator.truth());
            let message = self.waits_for();
            if up > 0 {
                bar.set_message(format!("{} identifies at a time", arguments.max_concurrency));
            } else if let Some(message) = message {
                bar.set_message(message);
            }
            bar.set_position(up as u64);
            for line in self.tend_nodes()? {
                bar.suspend(|| say(line))?;
            }
            if let Some(failure) = self.deaths.failure.take() {
                bar.finish_and_clear();
                return Err(failure);
            }
            if up == self.total && self.all_kept() {
                bar.finish_and_clear();
                let took = self.started.elapsed().as_secs_f64();
                return say(format_args!("ready      {up} shards in {took:.1} s"));
            }
            if Instant::now() >= deadline {
                bar.finish_and_clear();
                let span = (deadline - self.started).as_secs();
                let tails: Vec<_> = self.children.iter().map(Child::log_tail).collect();
                return Err(CommandFailure::failed(format!(
                    "{up} of {} shards are connected after {span} s",
                    self.total
                ))
                .help(tails.join("\n")));
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Whether every shard's session is committed. Otherwise it would be lost together with its node.
    fn all_kept(&self) -> bool {
        let seen = self.seen.borrow();
        let shards = seen.view.as_ref().map_or(&[][..], |view| &view.shards);
        shards.len() == self.total && shards.iter().all(|row| row.checkpoint > Sequence(0))
    }

    fn bar(&self) -> ProgressBar {
        let target = if self.picture.is_term() {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let bar = ProgressBar::with_draw_target(Some(self.total as u64), target);
        let style = ProgressStyle::with_template("shards     {bar:30} {pos}/{len}  {msg}");
        bar.set_style(style.expect("a constant template"));
        bar
    }

    fn waits_for(&self) -> Option<String> {
        self.seen.borrow().waiting.clone()
    }

    /// Shows the table until `stop`, or until the time limit.
    async fn watch(
        &mut self,
        stop: &CancellationToken,
        limit: Option<Instant>,
    ) -> Result<(), CommandFailure> {
        let every = if self.picture.is_term() { DRAW_EVERY } else { TELL_EVERY };
        let mut next_draw = Instant::now();
        let mut last = None;
        let mut ticks = looks();
        let mut copied = pin!(until_guilds_are_copied(Arc::clone(&self.clients)).fuse());
        while !stop.is_cancelled() && limit.is_none_or(|limit| Instant::now() < limit) {
            tokio::select! {
                () = stop.cancelled() => break,
                () = &mut copied => {
                    self.picture.clear();
                    say("copied     every guild is on two nodes, so a kill now costs no identify")?;
                }
                _ = ticks.tick() => {}
            }
            self.tend()?;
            let now = Instant::now();
            // A bot's own output matters more than the counts.
            if now >= next_draw && !self.panel.has_bot() {
                next_draw = now + every;
                last = Some(self.draw(last, now)?);
            }
        }
        self.picture.clear();
        Ok(())
    }

    fn truth(&self) -> Truth {
        of_live_shards(self.simulator.truth(), self.total as u32)
    }

    /// Acts on the chat's buttons, restarts dead nodes, and returns the lines to print.
    fn tend_nodes(&mut self) -> Result<Vec<String>, CommandFailure> {
        if let Some(view) = &self.seen.borrow().view {
            self.last_view = Some(view.clone());
        }
        let truth = self.truth();
        let view = &self.last_view;
        let chat = &mut self.panel.chat;
        let mut lines =
            self.deaths.tend(&mut self.children, view.as_ref(), &truth, self.total, chat)?;
        lines.extend(chat.take_warnings());
        let nodes = self.children.iter().map(|child| PanelNode {
            name: &child.name,
            dashboard: child.addr,
            data_dir: child.data_dir(),
            is_running: child.pid().is_some(),
        });
        let doomed = self.panel.tend(view.as_ref(), &nodes.collect::<Vec<_>>());
        for child in self.children.iter().filter(|child| doomed.contains(&child.name)) {
            child.signal(Signal::KILL);
        }
        self.panel.check_command(view.as_ref())?;
        Ok(lines)
    }

    /// Follows a resharding, tends the nodes, and prints what has happened.
    fn tend(&mut self) -> Result<(), CommandFailure> {
        let live =
            self.seen.borrow().view.as_ref().and_then(|view| Some(view.resharding.as_ref()?.total));
        self.total = live.map_or(self.total, |total| total as usize);
        let lines = self.tend_nodes()?;
        if !lines.is_empty() {
            self.picture.clear();
        }
        lines.into_iter().try_for_each(say)?;
        // The node may have found that the bot goes past apolo. No other node must start it then.
        match self.deaths.failure.take() {
            Some(failure) if self.panel.has_bot() => Err(failure),
            _ => Ok(()),
        }
    }

    fn draw(
        &mut self,
        last: Option<(Instant, u64)>,
        now: Instant,
    ) -> Result<(Instant, u64), CommandFailure> {
        let truth = self.truth();
        let seen = self.seen.borrow().clone();
        let verdict = judge(&truth, &seen.checkpoints);
        let rate = last.map_or(0.0, |(at, sent)| {
            verdict.sent.saturating_sub(sent) as f64 / now.duration_since(at).as_secs_f64()
        });
        let sum = table::sum(&truth, &verdict, self.total, rate);
        if self.picture.is_term() {
            let rows = self.picture.rows(table::other_lines(self.children.len()));
            let tables = table::tables(&self.children, seen.view.as_ref(), rows);
            self.picture.show(&format!("\n{tables}\n\n{sum}\nPress Ctrl-C to stop"));
        } else {
            say(sum)?;
        }
        Ok((now, verdict.sent))
    }
}

fn looks() -> tokio::time::Interval {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}
