//! Checks the way to Discord's gateway: the root certificates, and a connection as far as HELLO.

use tokio::time::Instant;
use url::Url;

use super::Finding;
use crate::base::config::Config;
use crate::base::model::Token;
use crate::discord::gateway::{Hosts, checkup::await_hello, dial};

/// `None` if the API has no TLS.
pub(super) fn roots(config: &Config) -> Option<Finding> {
    let roots = (config.discord_api.scheme() == "https").then(dial::machine_roots)?;
    let count = roots.usable.len();
    Some(match &roots.problem {
        Some(problem) => {
            Finding::warning("roots", problem, "correct SSL_CERT_FILE or SSL_CERT_DIR")
        }
        None => {
            Finding::ok("roots", format!("Mozilla's, and {count} certificates of this machine"))
        }
    })
}

/// The hosts that a node would trust, if the API names this gateway. They refuse a URL that is not trusted.
pub(super) fn hosts(config: &Config, url: &str) -> Hosts {
    let hosts = Hosts::of_api(&config.discord_api);
    hosts.clone().with_gateway(url).unwrap_or(hosts)
}

pub(super) async fn hello(config: &Config, url: &str, token: &Token) -> Finding {
    let began = Instant::now();
    if let Err(cause) = Box::pin(await_hello(&hosts(config, url), url, token)).await {
        let fix = "let this machine open WebSockets to Discord, directly or through HTTPS_PROXY";
        return Finding::failure("gateway", cause, fix);
    }
    let way = Url::parse(url).map(|url| dial::way_to(&url)).unwrap_or_default();
    Finding::ok("gateway", format!("HELLO from {way} after {} ms", began.elapsed().as_millis()))
}
