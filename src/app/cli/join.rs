//! `apolo join`.

use std::path::Path;

use super::{
    CommandFailure,
    configure::{configure, warn_in_log},
    run::node,
    tether,
};
use crate::config::{Config, NodeFlags};
use crate::node::has_proof;

#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Address of another node: HOST[:PORT], by default port 7400; this node may be included
    #[arg(value_name = "PEER")]
    peer: Vec<String>,
    /// Apply a changed --total-shards or --intents to the whole cluster; each shard identifies once
    #[arg(long = "new-sessions", alias = "reshard")]
    new_sessions: bool,
    /// End as soon as this process does, which must be the parent: for `apolo dev`
    #[arg(long, hide = true, value_name = "PID")]
    end_with: Option<i32>,
    #[command(flatten)]
    flags: NodeFlags,
}

const EXAMPLES: &str = "\
Examples:
  apolo ca create --ca-dir /etc/apolo/ca            once; copy the directory to every node
  apolo join node-1 node-2 node-3 --expect 3        the same line on each node, at every start
  apolo join --discover dns:apolo.default.svc --expect 3
  apolo join node-1 --join-token-file join.token    without ca.key: see `apolo token create`

The nodes look for each other. If one of them is in a cluster, the others join
it. Otherwise a new cluster forms once exactly --expect empty nodes can reach
each other. A node that has lost its disk joins again as a new member.";

/// The default directory of the certificate authority.
const CA_DIR: &str = "/etc/apolo/ca";

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { peer, new_sessions, end_with, mut flags } = arguments;
    if let Some(parent) = end_with {
        tether::end_with(parent)?;
    }
    if !peer.is_empty() {
        flags = flags.or("peers", peer.join(","));
    }
    let mut config = configure(flags)?;
    if config.peers.is_empty() && config.discover.is_none() && config.expect > 1 {
        return Err(CommandFailure::usage("no other nodes are named: neither PEER nor --discover was given")
            .help("Name the nodes (`apolo join node-1 node-2 node-3 --expect 3`), or a DNS name that lists them (`--discover dns:apolo`)."));
    }
    prove(&mut config)?;
    if config.expect > 1 && config.expect.is_multiple_of(2) {
        let expect = config.expect;
        let warning = format!(
            "--expect {expect} is even: {expect} nodes survive no more losses than {}",
            expect - 1
        );
        warn_in_log(&config, &warning);
    }
    Box::pin(node(config, new_sessions, Vec::new())).await
}

/// Checks that the node can authenticate: with a certificate authority, with a certificate that it got earlier, or with
/// a join token.
fn prove(config: &mut Config) -> Result<(), CommandFailure> {
    let usual = Path::new(CA_DIR);
    if config.ca_dir.is_none() && usual.is_dir() {
        config.ca_dir = Some(usual.to_owned());
    }
    let problem = match &config.ca_dir {
        Some(directory) if directory.is_dir() => return Ok(()),
        Some(directory) => {
            format!("there is no certificate authority: {} is not a directory", directory.display())
        }
        None if config.join_token_file.is_some() => return somewhere_to_go(config),
        None if has_proof(&config.data_dir) => return Ok(()),
        None => format!(
            "this node can't authenticate: it has neither a certificate authority (--ca-dir, by default {CA_DIR}) nor a join token (--join-token-file)"
        ),
    };
    Err(CommandFailure::usage(problem).help("For a new cluster, run `apolo ca create --ca-dir DIR`, copy the directory to every node, and name it with --ca-dir or APOLO_CA_DIR. To join a running cluster without its ca.key, run `apolo token create` on a member, put the token into a file, and name the file with --join-token-file or APOLO_JOIN_TOKEN_FILE."))
}

/// A node with a join token must know a member to show it to.
fn somewhere_to_go(config: &Config) -> Result<(), CommandFailure> {
    if !config.peers.is_empty() || config.discover.is_some() {
        return Ok(());
    }
    Err(CommandFailure::usage("no cluster to join is named: neither PEER nor --discover was given")
        .help("Name a member of the token's cluster: `apolo join node-1 --join-token-file FILE`."))
}
