//! `apolo ship`: brings a commit to every machine, and goes back if it fails.
//!
//! ```text
//!  plan ──▶ link ── ssh, JSON lines ──▶ machine ──▶ git, the build, the node's socket
//! ```
//!
//! Promises:
//!
//! - Only one machine is changed before the commit has passed its trial and `--check` there. `--stop` builds on all machines
//!   that run the bot.
//! - If the bot has several processes, the other machines follow at once, and the run goes back if the new ones keep crashing.
//! - After a failure, the changed machines return to the last commit that passed. They do so by themselves if the
//!   connection breaks.
//! - A machine that lacks the commit is drained, unless it has a copy of the bot.
//! - No file that differs from `HEAD` is removed or overwritten. Only lock files are reset.
//! - The way back keeps a process that has survived, and otherwise starts the old code once.
//! - A stop that a run has made ends with that run, even if it is killed. If it leaves the bot stopped, its last line says so.
//!
//! The nodes never choose or fetch code: all of this needs a login on the machine.

mod address;
mod check;
mod cluster;
#[cfg(test)]
mod fixtures;
mod from_bot;
mod git;
mod link;
mod login;
mod machine;
mod memory;
mod names;
mod plan;
mod protocol;
mod shared_notes;
mod worktree;

use std::{
    env,
    io::{self, Write as _},
    time::Duration,
};

use super::{CommandFailure, configure::warn, output::say, shell::shell_word};
use address::MachineAddress;
use git::Git;
use link::Links;
use plan::{BotLeft, Order, Outcome, Refusal, Target, WayBack};
use protocol::{BuildSettings, Revision};

/// The exit status if the commit runs, but some machines lack it.
const INCOMPLETE: u8 = 2;

/// The time limit of a step without `--timeout`.
const TIMEOUT: Duration = Duration::from_mins(15);

/// A longer `--timeout` is a mistake.
const TIMEOUT_SECONDS_MAX: u64 = 24 * 60 * 60;

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Each machine needs a git clone of the bot, in which its node runs. The commit is
first built and deployed on one machine that runs the bot, and then on the
others. If it fails, the changed machines go back. A machine that lacks it is
drained.

--check runs here, with SHIP_COMMIT, SHIP_NODE and SHIP_BOT_SHARDS set. The
commit also fails if the bot ends during the check.

In a git folder, --build and the machines are remembered for the next time.
With no build given or remembered, the one that has last passed is used.

Examples:
  apolo ship --build 'npm ci' node-1:/srv/bot node-2:/srv/bot node-3:/srv/bot
  apolo ship                 the same again, with the newest commit
  apolo ship --ref v1.4.2
  apolo ship --check 'sleep 120 && ./errors-are-rare'
  apolo ship --rollback

Exit status: 0 every machine has the commit, 1 it was not deployed, 2 it runs
but the named machines lack it, 64 wrong arguments.")]
pub(super) struct Arguments {
    /// A machine that ssh reaches, and the bot's folder there [default: the current folder]
    #[arg(value_name = "[USER@]HOST:FOLDER")]
    machines: Vec<MachineAddress>,
    /// A branch of origin, a tag or a commit [default: the upstream branch]
    #[arg(long = "ref", value_name = "REF", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Return to the commit that passed before
    #[arg(long, conflicts_with = "name")]
    rollback: bool,
    /// Run this with sh -c after each checkout, also on the way back
    #[arg(long, value_name = "COMMAND")]
    build: Option<String>,
    /// Run this with sh -c when one machine has the commit, and go back if it fails
    #[arg(long, value_name = "COMMAND", conflicts_with = "rollback", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    check: Option<String>,
    /// Stop the bot before the first build, and start it afterwards
    #[arg(long)]
    stop: bool,
    /// Time limit of each fetch and build, and of each start of the bot [default: 900, and for a login three times the last good one]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=TIMEOUT_SECONDS_MAX))]
    timeout: Option<u64>,
    /// Carry out the steps that arrive on stdin: for `apolo ship` on another machine
    #[arg(long, hide = true, exclusive = true)]
    steps: bool,
    /// Carry on a run that the bot has started
    #[arg(long, hide = true, exclusive = true)]
    outlive_bot: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    if arguments.steps {
        return Box::pin(machine::serve()).await;
    }
    if arguments.outlive_bot {
        return from_bot::outlive().await;
    }
    if from_bot::is_caller() {
        return from_bot::hand_over(&typed_arguments()).await;
    }
    let Arguments { machines, name, rollback, build, check, stop, timeout, .. } = arguments;
    let git = Git::at(".");
    let given = memory::Choices { machines, build };
    let memory::Choices { machines, build } = given.or_remembered(&git).await?;
    let target = match name {
        _ if rollback => Target::Rollback,
        Some(name) => Target::Revision(Revision::Named(name)),
        None => Target::Revision(Revision::Upstream),
    };
    let has_build = build.is_some();
    let order = Order { target, check, stops: stop, has_build, has_machines: !machines.is_empty() };
    let settings = BuildSettings {
        command: build.unwrap_or_default(),
        is_chosen: has_build,
        limit: timeout.map_or(TIMEOUT, Duration::from_secs),
        login_limit: timeout.map(Duration::from_secs),
    };
    let mut links = Links::new(machines, settings);
    let labels = links.labels();
    let shipped = async {
        let prepared = plan::prepare(&mut links, labels, order).await?;
        // Only now, so that a mistyped folder does not replace the right one.
        given.remember(&git).await.unwrap_or_else(|why| warn(&why));
        Ok(prepared.ship().await)
    };
    let outcome = Box::pin(shipped).await;
    links.close().await;
    report(outcome.map_err(refuse)?)
}

/// The words after `apolo ship`.
fn typed_arguments() -> Vec<String> {
    let words = env::args_os().skip(1).skip_while(|word| word != "ship").skip(1);
    words.map(|word| word.to_string_lossy().into_owned()).collect()
}

fn refuse(refusal: Refusal) -> CommandFailure {
    let hosts = match refusal {
        Refusal::UnnamedHosts(hosts) => hosts,
        Refusal::Other(why) => {
            return CommandFailure::failed(format!("nothing was changed: {why}"));
        }
    };
    let failure = CommandFailure::failed("nothing was changed: other nodes can run the bot too")
        .help("Name all machines, as ssh reaches them, with the bot's folder there:");
    let folder = env::current_dir().unwrap_or_default();
    let mut words = typed_arguments();
    words.extend(hosts.iter().map(|host| format!("{host}:{}", folder.display())));
    let words: Vec<_> = words.iter().map(|word| shell_word(word)).collect();
    // A failure's own lines are wrapped, and this one must stay whole.
    let line = format!("apolo ship {}", words.join(" "));
    let _ = writeln!(io::stderr().lock(), "{failure}{}", apolo_base::model::escaped(&line));
    CommandFailure::silent(1)
}

fn report(outcome: Outcome) -> Result<(), CommandFailure> {
    match outcome {
        Outcome::Shipped { commit, lacking } if lacking.is_empty() => {
            say(format_args!("shipped: every machine has {commit}"))
        }
        Outcome::Shipped { commit, lacking } => {
            let text = format!("{commit} has passed, but is missing on {}", lacking.join(", "));
            Err(CommandFailure::failed(text)
                .help("Fix the cause, and run the same command again, with all machines that can run the bot.")
                .with_status(INCOMPLETE))
        }
        Outcome::Unfinished { commit, why } => {
            let text = format!("every machine has {commit}, but its last deploy has failed: {why}");
            Err(CommandFailure::failed(text)
                .help("Fix the cause and run `apolo deploy`, or go back with `apolo ship --rollback`.")
                .with_status(INCOMPLETE))
        }
        Outcome::Failed { commit, why, way_back } => {
            let failure = CommandFailure::failed(format!("{commit} was not deployed: {why}"));
            Err(failure.help(advice(&way_back)))
        }
    }
}

/// The last lines of a failed run.
fn advice(WayBack { commit, broken, bot }: &WayBack) -> String {
    let code = if broken.is_empty() {
        format!("The changed machines are back at the last commit that passed, {commit}.")
    } else {
        format!(
            "The bot may not work on {}. A machine that is only cut off goes back by itself. Otherwise fix the cause, and ship a commit that works.",
            broken.join(", ")
        )
    };
    match bot {
        BotLeft::Started => code,
        BotLeft::Stopped => format!("{code}\nThe bot is stopped: run `apolo start`."),
        BotLeft::Unknown => {
            format!(
                "{code}\nThe bot may be stopped. If it does not start once its node is back, run `apolo start`."
            )
        }
    }
}
