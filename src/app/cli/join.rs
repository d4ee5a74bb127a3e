//! `apolo join`.

use std::path::Path;

use super::{
    CommandFailure,
    configure::{configure, warn_in_log, warn_of_misplaced_settings},
    run::{BotArguments, node},
};
use crate::app::node::has_proof;
use apolo_base::config::{Config, Environment, NodeFlags, load};

#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Address of another node: HOST[:PORT], by default port 7400; this node may be included
    #[arg(value_name = "PEER")]
    peer: Vec<String>,
    /// Apply a changed --total-shards or --intents to the whole cluster; each shard identifies once
    #[arg(long)]
    new_sessions: bool,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    bot: BotArguments,
}

const EXAMPLES: &str = "\
Examples:
  apolo ca create --ca-dir /etc/apolo/ca            once; copy the directory to every node
  apolo join node-1 node-2 node-3 --expect 3        the same line on each node, at every start
  apolo join node-1 node-2 node-3 --expect 3 -- npm start    one of them also runs your bot
  apolo join --discover dns:apolo.default.svc --expect 3
  apolo join node-1 --join-token-file join.token    without ca.key: see `apolo token create`

The nodes look for each other. If one of them is in a cluster, the others join
it. Otherwise a new cluster forms once exactly --expect empty nodes can reach
each other. A node that has lost its disk joins again as a new member.

If no peer is named anywhere else, the words after -- are peers.";

/// The default directory of the certificate authority.
const CA_DIR: &str = "/etc/apolo/ca";

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { peer, new_sessions, mut flags, bot } =
        arguments.with_peers(Environment::of_process())?;
    if !peer.is_empty() {
        flags = flags.or("peers", peer.join(","));
    }
    // `apolo dev` has warned already, and shows its nodes' output.
    let warns = !bot.dev.dev;
    let mut config = if warns {
        configure(flags).inspect(warn_of_misplaced_settings)?
    } else {
        load(&flags.sources(Environment::of_process())?)?.config
    };
    config.check_holding(bot.is_placed)?;
    if config.peers.is_empty() && config.discover.is_none() && config.expect > 1 {
        return Err(CommandFailure::usage("no other nodes are named: neither PEER nor --discover was given")
            .help("Name the nodes (`apolo join node-1 node-2 node-3 --expect 3`), or a DNS name that lists them (`--discover dns:apolo`)."));
    }
    prove(&mut config)?;
    if warns && config.expect > 1 && config.expect.is_multiple_of(2) {
        let expect = config.expect;
        let warning = format!(
            "--expect {expect} is even: {expect} nodes survive no more losses than {}",
            expect - 1
        );
        warn_in_log(&config, &warning);
    }
    if bot.is_placed {
        config.adapt_to_bot(Path::new(".env"))?;
    }
    config.find_token(Path::new(".env"))?;
    Box::pin(node(config, new_sessions, bot)).await
}

impl Arguments {
    /// Decides whether the words after `--` are the bot's command. In `apolo join -- PEER…` they are not.
    fn with_peers(mut self, environment: Environment) -> Result<Self, CommandFailure> {
        if self.peer.is_empty() && self.bot.bot_shards.is_none() && !self.bot.command.is_empty() {
            let config = load(&self.flags.clone().sources(environment)?)?.config;
            if config.peers.is_empty() && config.discover.is_none() {
                self.peer.extend(
                    self.bot.command.drain(..).map(|word| word.to_string_lossy().into_owned()),
                );
            }
        }
        self.bot.is_placed = !self.bot.command.is_empty();
        Ok(self)
    }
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

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::app::cli::{Cli, Command};

    #[test]
    fn words_after_the_dashes_are_peers_only_if_no_others_are_named() {
        let counts = |line: &str, variable: Option<(&str, &str)>| {
            let parsed = Cli::try_parse_from(line.split(' ')).unwrap().command;
            let Command::Join(arguments) = parsed else { panic!("{line}") };
            let arguments = arguments.with_peers(variable.into_iter().collect()).unwrap();
            (arguments.peer.len(), arguments.bot.command.len())
        };

        assert_eq!(counts("apolo join a b --expect 3 c -- npm start --silent", None), (3, 3));
        assert_eq!(counts("apolo join --discover dns:a -- npm start", None), (0, 2));
        assert_eq!(counts("apolo join -- npm start", Some(("APOLO_PEERS", "a"))), (0, 2));
        assert_eq!(counts("apolo join --expect 3 -- a b c", None), (3, 0));
    }
}
