//! `apolo run`.

use std::{collections::BTreeSet, ffi::OsString, io, path::Path, sync::Arc};

use tokio_util::sync::CancellationToken;

use super::{
    CommandFailure,
    configure::{configure, warn_in_log, warn_of_misplaced_settings},
    greeting,
    launch::{BotCommand, DevFlags, Inspector, bypass::guarded, catch_bot_signals, settle_folders},
};
use crate::app::node::{CopyHost, Node, NodeError, Options, WebForward, follow_stop_signals};
use crate::app::supervisor::{
    BotRules, CopyPlacement, CopyRunner, ReceivedSignals, Supervisor, SupervisorError,
};
use apolo_base::config::{Config, NodeFlags, SettingKey, WrongMention};
use apolo_base::log::info;
use apolo_base::model::{BOT_SHARDS_MAX, ShardTotal, Token};
use apolo_base::telemetry;
use apolo_discord::gateway::RestError;
use apolo_ports::consumer::{Consumers, Group};

#[derive(clap::Args, Debug)]
#[command(after_help = FIRST_EXAMPLES, after_long_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Apply a changed --total-shards or --intents to the whole cluster; each shard identifies once
    #[arg(long)]
    new_sessions: bool,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    bot: BotArguments,
}

#[derive(clap::Args, Debug)]
pub(super) struct BotArguments {
    /// Run this many copies of COMMAND in the cluster, each as one shard of the bot
    #[arg(long, value_name = "COUNT", requires = "command", value_parser = clap::value_parser!(u32).range(1..=i64::from(BOT_SHARDS_MAX)))]
    pub(super) bot_shards: Option<u32>,
    #[command(flatten)]
    pub(super) dev: DevFlags,
    /// A Node.js or Python bot to run unchanged, after --
    #[arg(value_name = "COMMAND", last = true)]
    pub(super) command: Vec<OsString>,
    /// Whether the cluster decides where the bot runs.
    #[arg(skip)]
    pub(super) is_placed: bool,
}

/// What the bot needs of the configuration, which the node takes.
struct BotSettings {
    rules: BotRules,
    inspector: Inspector,
    token: Token,
}

const FIRST_EXAMPLES: &str = "\
Examples:
  apolo run -- node bot.js                      with your bot; the token may be in .env
  apolo run --bot-memory 1.5G -- python bot.py  replace the bot when it leaks memory";

const EXAMPLES: &str = "\
Examples:
  apolo run -- node bot.js                        with your bot; the token may be in .env
  DISCORD_TOKEN=… apolo run                       run against Discord, with data in ./apolo-data
  DISCORD_TOKEN_FILE=/run/secrets/token apolo run --data-dir /var/lib/apolo
  apolo run --total-shards 32 --new-sessions      other shards, with new sessions
  apolo run --intents GUILDS,GUILD_MESSAGES --new-sessions

  Against `apolo simulate`:
  DISCORD_TOKEN=any apolo run --discord-api http://127.0.0.1:9900/api/v10

Without --new-sessions, a changed number of shards or changed intents are
refused, and the error says what the change costs. `apolo reshard` changes
them while the bot runs.

SIGTERM and SIGINT stop the bot, then the node within 30 s. The next start resumes
every session. A bot is restarted after a crash, and by `apolo deploy` or SIGHUP.";

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let mut config = configure(arguments.flags)?;
    warn_of_misplaced_settings(&config);
    let bot = BotArguments { is_placed: arguments.bot.bot_shards.is_some(), ..arguments.bot };
    config.check_holding(!bot.command.is_empty())?;
    if !bot.command.is_empty() {
        config.adapt_to_bot(Path::new(".env"))?;
    }
    Box::pin(node(config, arguments.new_sessions, bot)).await
}

/// Runs a node that passes its events to consumers, until it is told to stop. The bot's command may be empty.
pub(super) async fn node(
    mut config: Config,
    new_sessions: bool,
    bot: BotArguments,
) -> Result<(), CommandFailure> {
    // The nodes of `apolo dev` send no notifications.
    let token = config.require_token()?.clone();
    if !token.is_simulated() {
        config.find_webhook(Path::new(".env"))?;
    }
    warn_of_settings(&mut config, &bot);
    config.runs_bot = !bot.command.is_empty();
    if config.runs_bot {
        settle_folders(&mut config.data_dir);
    }
    let greets = greeting::shorten_log(&mut config);
    let settings =
        BotSettings { rules: BotRules::of(&config), inspector: Inspector::new(&config), token };
    telemetry::start_logs(&config, io::stderr)
        .map_err(|error| CommandFailure::failed(error.to_string()))?;
    let metrics =
        telemetry::Metrics::start().map_err(|error| CommandFailure::failed(error.to_string()))?;
    let web = open_web_port(config.web_forward, &bot).await?;
    let consumers = consumers(&config);
    let token_advice = config.advice_for_refused_token();
    let explain = |error| explain(error, &token_advice);
    let options = Options {
        consumers: Some(consumers.clone()),
        metrics: Some(metrics),
        reshard: new_sessions,
        ..Options::new(config, Arc::new(consumers))
    };
    let stop = CancellationToken::new();
    let signals = (!bot.command.is_empty()).then(|| catch_bot_signals(&stop)).transpose()?;
    // The bot's stop must not begin before its signal is known. A second signal still takes effect.
    tokio::spawn(follow_stop_signals(
        if bot.command.is_empty() { stop.clone() } else { stop.child_token() },
        signals.as_ref().map(|signals| signals.hurry.clone()).unwrap_or_default(),
    ));
    let node = tokio::select! {
        node = Node::start(options) => node.map_err(explain)?,
        () = stop.cancelled() => return Ok(()),
    };
    if greets {
        let gateway = if bot.command.is_empty() { node.gateway_addr() } else { None };
        let greeting = greeting::greet(node.own_bot_link(), gateway);
        tokio::spawn(stop.clone().run_until_cancelled_owned(greeting));
    } else {
        info!(http = %node.http_addr(), "serving /health, /ready, /metrics and /api/v1");
    }
    let ended = match signals {
        Some(signals) => Box::pin(with_bot(node, bot, settings, web, signals, &stop)).await?,
        None => Box::pin(node.run(stop)).await,
    };
    ended.map_err(explain)?;
    info!("every session can be resumed");
    Ok(())
}

/// Warns of settings that are wrong or ignored, and turns `--spares` off where it is ignored.
fn warn_of_settings(config: &mut Config, bot: &BotArguments) {
    if let Some(Err(wrong)) = config.notify_mention {
        warn_in_log(config, &format!("{wrong}; {}", WrongMention::FIX));
    }
    if bot.is_placed && std::mem::take(&mut config.spares) {
        warn_in_log(
            config,
            "--spares is ignored, because the cluster starts the bot where it is needed",
        );
    }
    if bot.is_placed && config.always_restarts == Some(false) {
        warn_in_log(
            config,
            "--restart on-failure is ignored, because the cluster keeps the bot running; use `apolo stop`",
        );
    }
    // For a trial at the simulator, a debug build is enough.
    if cfg!(debug_assertions) && config.discord_api.host_str() == Some("discord.com") {
        warn_in_log(
            config,
            "this is a debug build, which is several times slower; install apolo without --debug",
        );
    }
}

async fn open_web_port(
    ports: Option<(u16, u16)>,
    bot: &BotArguments,
) -> Result<Option<WebForward>, CommandFailure> {
    let Some((from, to)) = ports else { return Ok(None) };
    if !bot.is_placed || bot.command.is_empty() {
        return Err(CommandFailure::usage("--web-forward needs `apolo join … -- COMMAND`"));
    }
    WebForward::listen(from, to).await.map(Some).map_err(|error| {
        CommandFailure::failed(format!("can't listen on port {from} for --web-forward: {error}"))
    })
}

/// Runs a node, and the bot's command beside it. The inner error is the node's.
async fn with_bot(
    node: Node,
    BotArguments { bot_shards, dev, command, is_placed }: BotArguments,
    BotSettings { rules, inspector, token }: BotSettings,
    web: Option<WebForward>,
    signals: Arc<ReceivedSignals>,
    stop: &CancellationToken,
) -> Result<Result<(), NodeError>, CommandFailure> {
    let command = BotCommand::local(command, node.gateway_addr());
    let (command, guard) = match command.and_then(|command| dev.apply(command, &token)) {
        Ok(prepared) => prepared,
        Err(failure) => {
            Box::pin(node.shutdown()).await;
            return Err(failure);
        }
    };
    let reports = command.processes.clone();
    let supervisor = Supervisor::new(command, &node, rules).with_signals(signals);
    let inspect = inspector.run(CopyHost::of(&node), supervisor.clone(), reports);
    let forward = WebForward::serve(web, &node);
    let inspect = async {
        tokio::select! {
            never = inspect => never,
            never = forward => never,
        }
    };
    let total = bot_shards.and_then(|count| ShardTotal::new(count).ok());
    let placement = if is_placed { CopyPlacement::Cluster(total) } else { CopyPlacement::Here };
    let running = async {
        match Box::pin(CopyRunner::run(supervisor, node, placement, inspect, stop)).await {
            Err(SupervisorError::Node(error)) => Ok(Err(*error)),
            Err(error) => Err(error.into()),
            Ok(()) => Ok(Ok(())),
        }
    };
    guarded(guard, stop, Box::pin(running)).await
}

/// A node's error, with this advice if Discord has refused the token.
fn explain(error: NodeError, token_advice: &str) -> CommandFailure {
    match error {
        NodeError::Discord(RestError::Unauthorized) => {
            CommandFailure::usage(format!("Discord refuses the bot's token: {token_advice}"))
                .help("After a reset, copy the new token from Discord's developer portal. If the bot has its token from another place, you can also give it to apolo in DISCORD_TOKEN or DISCORD_TOKEN_FILE, which win over .env.")
        }
        error => error.into(),
    }
}

/// The consumers of a node, and the groups that it waits for.
///
/// It waits for none if no bot can connect. Without --bot-addr, it waits only if `wait-for` or `gateway-addr` is set, because older
/// versions did not wait in this case.
pub(super) fn consumers(config: &Config) -> Consumers {
    let is_asked_for = config.is_set(SettingKey::WaitFor);
    let is_gateway_set = config.is_set(SettingKey::GatewayAddr);
    let waits = config.bot_addr.is_some()
        || config.gateway_addr.is_some() && (is_gateway_set || is_asked_for);
    let required = config.wait_for.iter().filter_map(|name| Group::new(name).ok());
    Consumers::new(if waits { required.collect() } else { BTreeSet::new() })
}

impl From<NodeError> for CommandFailure {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Config(error) => error.into(),
            NodeError::Http(error) => Self::failed(error.to_string()).help(error.advice()),
            error if error.is_usage() => Self::usage(error.to_string()),
            error => Self::failed(error.to_string()),
        }
    }
}
