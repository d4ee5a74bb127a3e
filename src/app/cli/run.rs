//! `apolo run`.

use std::{ffi::OsString, io, path::Path, sync::Arc};

use tokio_util::sync::CancellationToken;

use super::{
    CommandFailure,
    configure::configure,
    launch::{BotCommand, Supervisor, beside},
};
use crate::config::{Config, NodeFlags, Origin};
use crate::consumer::{Consumers, Group};
use crate::log::info;
use crate::node::{Node, NodeError, Options, shutdown_requested};
use crate::telemetry;

#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Apply a changed --total-shards or --intents to the whole cluster; each shard identifies once
    #[arg(long = "new-sessions", alias = "reshard")]
    new_sessions: bool,
    #[command(flatten)]
    flags: NodeFlags,
    /// A Node.js or Python bot to run unchanged beside the node, after --
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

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

SIGTERM and SIGINT stop the node within 30 s. The next start resumes every
session. A bot is restarted after a crash, and deployed anew on SIGHUP.";

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let mut config = configure(arguments.flags)?;
    if !arguments.command.is_empty() {
        config.adapt_to_bot(Path::new(".env"))?;
    }
    Box::pin(node(config, arguments.new_sessions, arguments.command)).await
}

/// Runs a node that passes its events to consumers, until it is told to stop. `bot` is a command to run beside it, or
/// empty.
pub(super) async fn node(
    config: Config,
    new_sessions: bool,
    bot: Vec<OsString>,
) -> Result<(), CommandFailure> {
    config.require_token()?;
    telemetry::start_logs(&config, io::stderr)
        .map_err(|error| CommandFailure::failed(error.to_string()))?;
    let metrics =
        telemetry::Metrics::start().map_err(|error| CommandFailure::failed(error.to_string()))?;
    let consumers = consumers(&config);
    let options = Options {
        consumers: Some(consumers.clone()),
        metrics: Some(metrics),
        reshard: new_sessions,
        ..Options::new(config, Arc::new(consumers))
    };
    let stop = CancellationToken::new();
    tokio::spawn(shutdown_requested(stop.clone()));
    let node = tokio::select! {
        node = Node::start(options) => node?,
        () = stop.cancelled() => return Ok(()),
    };
    info!(http = %node.http_addr(), "serving /health, /ready, /metrics and /api/v1");
    let supervisor = (!bot.is_empty()).then(|| {
        Supervisor::new(BotCommand::local(bot, node.gateway_addr())?).with_deploys(node.states())
    });
    let supervisor = match supervisor.transpose() {
        Ok(supervisor) => supervisor,
        Err(failure) => {
            Box::pin(node.shutdown()).await;
            return Err(failure);
        }
    };
    let running = async { Ok(node.run(stop.clone()).await?) };
    beside(supervisor, &stop, Box::pin(running)).await?;
    info!("every session can be resumed");
    Ok(())
}

/// The consumers of a node, and the groups that it waits for.
///
/// It waits for none if no bot can connect. Without --bot-addr, it waits only if `wait-for` or `gateway-addr` is set, because older
/// versions did not wait in this case.
pub(super) fn consumers(config: &Config) -> Consumers {
    let is_asked_for = !matches!(config.origin("wait-for"), Origin::Default);
    let has_gateway =
        config.gateway_addr.is_some() && !matches!(config.origin("gateway-addr"), Origin::Default);
    let waits =
        config.bot_addr.is_some() || has_gateway || config.discord_addr.is_some() && is_asked_for;
    let required = waits.then(|| config.wait_for.iter()).into_iter().flatten();
    Consumers::new(required.filter_map(|name| Group::new(name).ok()).collect())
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
