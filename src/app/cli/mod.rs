//! The command line: parses the arguments, and has a file for each command.
//!
//! It promises:
//!
//! - The exit status is 0 if the command succeeded, 1 if it failed, and 64 if arguments or settings are wrong.
//! - Every error says how to fix the problem, where this is known.
//! - Tables and JSON go to stdout, errors and log lines to stderr.
//!
//! Only this folder prints to the terminal.

mod backup;
#[cfg(feature = "simulator")]
mod bench;
mod bot_shards;
mod ca;
mod changes;
mod client;
mod completions;
mod config;
mod configure;
mod deploy;
#[cfg(feature = "simulator")]
mod dev;
mod dev_runs;
#[cfg(feature = "simulator")]
mod distribution;
mod doctor;
mod events;
mod failure;
mod greeting;
mod guild;
mod health;
mod help;
mod install;
mod jobs;
mod join;
mod kv;
mod launch;
mod leave;
mod logs;
mod man;
mod output;
mod recover;
mod replace;
mod reshard;
mod rest;
mod run;
mod shards;
mod shell;
mod ship;
#[cfg(feature = "simulator")]
mod simulate;
mod startup;
mod status;
mod stop;
mod tether;
mod tips;
mod token;
mod unhalt;
mod values;
mod version;

use std::{io::Write, process::ExitCode};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use failure::{CommandFailure, USAGE};

/// Run a Discord bot's gateway shards on several machines, with no Redis or other store
#[derive(Debug, Parser)]
#[command(
    name = "apolo",
    version,
    max_term_width = WIDTH_MAX,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = EXAMPLES
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a single node with all of the bot's shards, and optionally the bot
    Run(run::Arguments),
    /// Run a node that forms a cluster with others, or joins one, and optionally the bot
    Join(join::Arguments),
    /// Run a Node.js or Python bot so that it reaches a node instead of Discord
    Exec(launch::exec::Arguments),
    /// Restart the bot with its new code, one copy after the other
    #[command(visible_alias = "restart")]
    Deploy(deploy::Arguments),
    /// Bring a git commit to every machine and deploy it, or go back if it fails
    Ship(ship::Arguments),
    /// End the bot's processes, while its shards stay connected
    Stop(stop::Arguments),
    /// Start the bot again after `stop`
    Start(stop::StartArguments),
    /// Print a systemd unit that starts the node and the bot at every boot
    Startup(startup::Arguments),
    /// Try apolo against a simulated Discord, without a token
    #[cfg(feature = "simulator")]
    Dev(dev::Arguments),
    /// Run only the Discord simulator, for bots in any library
    #[cfg(feature = "simulator")]
    Simulate(simulate::Arguments),
    /// Show the state of a node and its cluster
    Status(status::Arguments),
    /// Show where each shard runs and what it is doing
    Shards(shards::Arguments),
    /// Show any guild of the bot, as Discord would send it now
    Guild(guild::Arguments),
    /// Show what happened in the cluster, such as failovers and how long they took
    Events(events::Arguments),
    /// Show the bot's recent output from all nodes, also that before a crash
    Logs(logs::Arguments),
    /// Show the bot's REST requests, their rate limit, and how near Discord's ban is
    Rest(rest::Arguments),
    /// Hand off a node's shards, and give it none until `undrain`
    #[command(after_help = changes::DRAIN)]
    Drain(changes::NodeArguments),
    /// Let a drained node run shards again
    #[command(after_help = changes::UNDRAIN)]
    Undrain(changes::NodeArguments),
    /// Move a shard to a node
    Move(changes::MoveArguments),
    /// Restart the connection and the handlers of a shard, or of all
    Respawn(changes::RespawnArguments),
    /// Change the number of shards, or the intents, while the bot runs
    Reshard(reshard::Arguments),
    /// Make another node the leader
    TransferLeader(changes::TransferArguments),
    /// Remove a running node from the cluster, and stop it
    Leave(leave::Arguments),
    /// Remove a node that is lost for good
    Remove(changes::RemoveArguments),
    /// Continue with one node after the quorum is lost for good
    Recover(recover::Arguments),
    /// Let shards identify again after a fatal close code
    Unhalt(unhalt::Arguments),
    /// Create, list and revoke join tokens
    Token(token::Arguments),
    /// Create, rotate and inspect the cluster's certificate authority (CA)
    Ca(ca::Arguments),
    /// Read and change key-value data: values, counters, leaderboards, locks
    Kv(kv::Arguments),
    /// Show and change the job queue: add, list, retry, remove, pause and limit
    Jobs(jobs::Arguments),
    /// Write all key-value data, jobs and schedules to a file
    Backup(backup::Arguments),
    /// Replace all key-value data with a backup, and add its jobs
    Restore(backup::RestoreArguments),
    /// Show the value and the source of every setting
    Config(config::Arguments),
    /// Check the machine, the settings and the bot's token, and say what to fix
    Doctor(doctor::Arguments),
    /// Check whether a node is alive or ready, for container health checks
    Health(health::Arguments),
    /// Run a benchmark
    #[cfg(feature = "simulator")]
    Bench(bench::Arguments),
    /// Print a completion script for a shell
    Completions(completions::Arguments),
    /// Print the manual page, or write a page for every command
    Man(man::Arguments),
    /// Copy this program to a file, for init containers
    Install(install::Arguments),
    /// Print the version, the platform and the commit
    Version(version::Arguments),
}

/// The maximum width of help texts on wide terminals.
const WIDTH_MAX: usize = 100;

const EXAMPLES: &str = "\
Examples:
  apolo dev                                     try apolo with a simulated Discord
  apolo run -- node bot.js                      run a node and your bot, unchanged
  apolo run --config /etc/apolo.toml            run a single node; the token is in DISCORD_TOKEN
  apolo join node-1 node-2 node-3 --expect 3    run one of three nodes; the same line on each
  apolo simulate --port 9900                    simulate Discord for any bot
  apolo status                                  show the state of the node in ./apolo-data
  apolo shards --data-dir /var/lib/apolo        ask a node with another data directory
  apolo status --endpoint http://10.0.0.7:3000  ask a node on another machine
  apolo events --follow                         watch what happens in the cluster
  apolo logs --follow                           watch the bot's output, wherever it runs
  apolo doctor                                  check whether this machine can run a node
  apolo kv put greeting hello                   set a value that every node can read
  apolo jobs                                    count the jobs of every queue
  apolo backup bot.apolo                        back up the key-value data

Every setting has a flag, an environment variable and a key in the file that
--config names. Secrets are read only from the environment: DISCORD_TOKEN,
APOLO_API_TOKEN, APOLO_BOT_TOKEN and APOLO_NOTIFY_URL. Add _FILE to the
variable's name to give a file that holds the secret.

Exit status: 0 done, 1 failed, 64 wrong arguments or settings.";

/// All commands with their arguments, for tests of the documentation.
#[doc(hidden)]
#[must_use]
pub fn definition() -> clap::Command {
    help::with_groups(Cli::command())
}

/// Runs the command in the process's arguments.
pub fn run() -> ExitCode {
    let cli = match definition()
        .try_get_matches()
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches))
    {
        Ok(cli) => cli,
        Err(error) => {
            let asked = !error.use_stderr();
            let command = std::env::args_os().nth(1).unwrap_or_default();
            let _ = tips::add_to(error, command.to_str()).print();
            return if asked { ExitCode::SUCCESS } else { ExitCode::from(USAGE) };
        }
    };
    let result = dispatch(cli.command);
    launch::flush_bot_output();
    // A blocked log must not keep the process from ending.
    let can_write = apolo_base::telemetry::flush_logs();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if can_write {
                let _ = write!(std::io::stderr().lock(), "{failure}");
            }
            failure.exit_code()
        }
    }
}

fn dispatch(command: Command) -> Result<(), CommandFailure> {
    let runs_bot =
        matches!(command, Command::Exec(_)) || std::env::args_os().any(|argument| argument == "--");
    if runs_bot && std::process::id() == 1 {
        return wait_for(launch::init::run());
    }
    if matches!(command, Command::Run(_) | Command::Join(_) | Command::Doctor(_)) {
        allow_more_descriptors();
    }
    match command {
        Command::Run(arguments) => wait_for(run::run(arguments)),
        Command::Join(arguments) => wait_for(join::run(arguments)),
        Command::Exec(arguments) => launch::exec::run(arguments),
        Command::Deploy(arguments) => wait_for(deploy::run(arguments)),
        Command::Ship(arguments) => wait_for(ship::run(arguments)),
        Command::Stop(arguments) => wait_for(stop::stop(arguments)),
        Command::Start(arguments) => wait_for(stop::start(arguments)),
        Command::Startup(arguments) => startup::run(arguments),
        Command::Ca(arguments) => ca::run(&arguments),
        #[cfg(feature = "simulator")]
        Command::Dev(arguments) => wait_for(dev::run(arguments)),
        #[cfg(feature = "simulator")]
        Command::Simulate(arguments) => wait_for(simulate::run(arguments)),
        Command::Status(arguments) => wait_for(status::run(arguments)),
        Command::Shards(arguments) => wait_for(shards::run(arguments)),
        Command::Guild(arguments) => wait_for(guild::run(arguments)),
        Command::Events(arguments) => wait_for(events::run(arguments)),
        Command::Logs(arguments) => wait_for(logs::run(arguments)),
        Command::Rest(arguments) => wait_for(rest::run(arguments)),
        Command::Respawn(arguments) => wait_for(changes::respawn(arguments)),
        Command::Reshard(arguments) => wait_for(reshard::run(arguments)),
        Command::Config(arguments) => config::run(arguments),
        Command::Doctor(arguments) => wait_for(doctor::run(arguments)),
        Command::Health(arguments) => wait_for(health::run(arguments)),
        Command::Man(arguments) => man::run(&arguments),
        Command::Drain(arguments) => wait_for(changes::drain(arguments)),
        Command::Undrain(arguments) => wait_for(changes::undrain(arguments)),
        Command::Move(arguments) => wait_for(changes::move_shard(arguments)),
        Command::TransferLeader(arguments) => wait_for(changes::transfer_leader(arguments)),
        Command::Leave(arguments) => wait_for(leave::run(arguments)),
        Command::Remove(arguments) => wait_for(changes::remove(arguments)),
        Command::Recover(arguments) => wait_for(recover::run(arguments)),
        Command::Token(arguments) => wait_for(token::run(arguments)),
        Command::Kv(arguments) => wait_for(kv::run(arguments)),
        Command::Jobs(arguments) => wait_for(jobs::run(arguments)),
        Command::Backup(arguments) => wait_for(backup::run(arguments)),
        Command::Restore(arguments) => wait_for(backup::restore(arguments)),
        Command::Unhalt(arguments) => wait_for(unhalt::run(arguments)),
        #[cfg(feature = "simulator")]
        Command::Bench(arguments) => bench::run(&arguments),
        Command::Completions(arguments) => completions::run(&arguments),
        Command::Install(arguments) => install::run(&arguments),
        Command::Version(arguments) => version::run(&arguments),
    }
}

/// Runs an asynchronous command to completion.
fn wait_for(
    command: impl Future<Output = Result<(), CommandFailure>>,
) -> Result<(), CommandFailure> {
    // The process must have one crypto provider before it opens a connection.
    apolo_base::crypto::install_provider();
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandFailure::failed(format!("can't start the runtime: {error}")))?
        .block_on(command)
}

/// Raises the limit on open files, as Node.js and Go do. A shard has three, so the usual 1,024 would soon be used up.
fn allow_more_descriptors() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    /// The most that macOS accepts.
    const WANTED: u64 = 10_240;
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(WANTED, |maximum| maximum.min(WANTED));
    limit.current = limit.current.map(|current| current.max(wanted));
    // `apolo doctor` warns of a limit that stays low.
    let _ = setrlimit(Resource::Nofile, limit);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_and_every_flag_explains_itself() {
        fn check(command: &clap::Command) {
            for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
                let named = format!("{} {}", command.get_name(), argument.get_id());
                assert!(argument.get_help().is_some(), "{named}");
            }
            for inner in command.get_subcommands() {
                assert!(inner.get_about().is_some(), "{}", inner.get_name());
                check(inner);
            }
        }

        check(&Cli::command());
    }

    #[test]
    fn texts_below_the_options_are_wrapped_once() {
        fn check(command: &clap::Command) {
            let text = command.get_after_long_help().or_else(|| command.get_after_help());
            let text = text.map(ToString::to_string).unwrap_or_default();
            for line in text.lines() {
                assert!(line.chars().count() <= WIDTH_MAX, "{}: {line}", command.get_name());
            }
            command.get_subcommands().for_each(check);
        }

        check(&Cli::command());
    }
}
