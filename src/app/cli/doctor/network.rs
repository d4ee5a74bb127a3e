//! Checks of the network: the node's ports, the name server, and the names of other nodes.

use std::{
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use tokio::{net::lookup_host, time::Instant};

use super::{CheckVerdict, Finding, running};
use crate::app::node;
use apolo_base::config::{Config, SettingKey};
use apolo_ports::http::{self, Port};

/// A working name server answers much sooner. The system waits 5 s for one that does not.
const LOOKUP_SLOW_FROM: Duration = Duration::from_secs(1);

/// Checks whether the node's ports are free, or used by the node itself.
pub(super) async fn ports(config: &Config) -> Vec<Finding> {
    if running(config).await {
        return vec![Finding::ok("ports", "in use by the node that runs here")];
    }
    let mut findings = vec![tcp("http port", Port::Http, config.http_addr).await];
    if let Some(address) = config.bot_addr {
        findings.push(tcp("bot port", Port::Bot, address).await);
    }
    if let Some(address) = node::gateway_address(config) {
        let mut finding = tcp("gateway port", Port::Gateway, address).await;
        // A node starts without a port that was not asked for, if it is taken.
        let is_default = !config.is_set(SettingKey::GatewayAddr);
        if finding.verdict == CheckVerdict::Failure && is_default {
            finding.verdict = CheckVerdict::Warning;
        }
        findings.push(finding);
    }
    let address = config.quic_addr;
    findings.push(match UdpSocket::bind(address) {
        Ok(_) => Finding::ok("quic port", format!("{address}/udp is free")),
        Err(error) => Finding::failure(
            "quic port",
            format!("can't listen on {address}/udp: {error}"),
            "stop the process that uses the port, or choose another port with --quic-addr",
        ),
    });
    findings
}

async fn tcp(check: &'static str, port: Port, address: SocketAddr) -> Finding {
    match http::bind(port, address).await {
        Ok(_) => Finding::ok(check, format!("{address} is free")),
        Err(error) => Finding::failure(check, error.to_string(), error.advice()),
    }
}

/// Warns if looking up Discord's name is slow. The system's own time limit ends the look-up.
pub(super) async fn name_server(config: &Config) -> Option<Finding> {
    let host = config.discord_api.domain()?;
    let began = Instant::now();
    // Behind a proxy it may fail, and without one, the check of the token says so.
    drop(lookup_host((host, 0)).await.ok()?);
    let took = Some(began.elapsed()).filter(|duration| *duration >= LOOKUP_SLOW_FROM)?;
    Some(Finding::warning(
        "name server",
        format!(
            "looking up {host} takes {:.1} s, which delays each new connection",
            took.as_secs_f64()
        ),
        "the first name server in /etc/resolv.conf probably does not answer: remove or repair it",
    ))
}

/// Checks whether the names of other nodes resolve.
pub(super) async fn names(config: &Config) -> Vec<Finding> {
    if config.peers.is_empty() && config.discover.is_none() {
        return vec![Finding::skipped("names", "no other nodes are named (--peers, --discover)")];
    }
    match node::resolve(config).await {
        Err(error) => vec![Finding::failure("names", error.to_string(), "correct --peers")],
        Ok(found) => {
            let addresses: Vec<_> = found.addresses.iter().map(ToString::to_string).collect();
            let mut findings = Vec::new();
            if !addresses.is_empty() {
                findings.push(Finding::ok("names", addresses.join(", ")));
            }
            // On Kubernetes, a pod has no name before it is started.
            findings.extend(found.failures.into_iter().map(|(name, why)| {
                let fix = "start that node, or correct --peers or --discover";
                Finding::warning("names", format!("{name}: {why}"), fix)
            }));
            findings
        }
    }
}
