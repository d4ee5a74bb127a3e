//! The first lines of `apolo run`: the bot's name, its shards, and the dashboard's address.

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::output::reached;
use crate::app::node::OwnBotLink;
use apolo_base::config::{Config, LogFormat, SettingKey};
use apolo_base::log::info;
use apolo_base::model::escaped;
use apolo_base::telemetry;

/// Warnings, who has asked for a change, what happens to the bot's process, and ports that move.
const QUIET_LOG: &str = "warn,apolo::audit=info,apolo::cli=info,apolo::supervisor=info,\
    apolo::listener=info,apolo::node::default_ports=info";

/// What a node with peers adds: the reason why it is not a member yet, and where the bot moves.
const CLUSTER_LOG: &str =
    ",apolo::cluster::seek=info,apolo::node::copies=info,apolo::control::bot_copies=info";

/// How long the greeting waits for the bot's name, which comes with the first READY.
const NAME_WITHIN: Duration = Duration::from_secs(10);

/// How often it looks for the name.
const NAME_EVERY: Duration = Duration::from_millis(50);

/// Shortens the log where it would hide a bot's output, or where a person watches a single node. Returns whether it
/// did. A level that was set stays, and so does a collector's JSON.
pub(super) fn shorten_log(config: &mut Config) -> bool {
    let has_peers = !config.peers.is_empty() || config.discover.is_some();
    let is_short = config.log_format == LogFormat::Text
        && !config.is_set(SettingKey::LogLevel)
        && (config.runs_bot || !has_peers && io::stderr().is_terminal());
    if is_short {
        config.log_level = [QUIET_LOG, if has_peers { CLUSTER_LOG } else { "" }].concat();
    }
    is_short
}

/// Greets with plain lines. `gateway` is given if the user has to connect the bot.
pub(super) async fn greet(node: OwnBotLink, gateway: Option<std::net::SocketAddr>) {
    let named = async {
        loop {
            match node.bot_name().await {
                Some(name) => return name,
                None => sleep(NAME_EVERY).await,
            }
        }
    };
    let name = timeout(NAME_WITHIN, named).await;
    let Some(cluster) = node.states().borrow().cluster_config() else {
        return info!(http = %node.http_addr(), "the node runs");
    };
    let name = name.unwrap_or_else(|_| format!("application {}", cluster.application));
    let mut lines = vec![
        format!("bot        {}", escaped(&name)),
        format!("shards     {}", cluster.total),
        format!("dashboard  http://{}/", reached(node.http_addr())),
    ];
    lines.extend(gateway.map(|address| format!("gateway    http://{}/api", reached(address))));
    telemetry::log_plainly(&(lines.join("\n") + "\n"));
}
