//! `apolo exec`.

use std::{
    ffi::OsString,
    future::pending,
    io::{self, IsTerminal as _},
    os::unix::process::CommandExt as _,
};

use futures_util::StreamExt as _;
use rustix::process::{Pid, Signal, getpid, kill_process, setsid, test_kill_process_group};
use url::Url;

use super::{
    BotCommand, alive, caught, failover, not_started,
    sandbox::SandboxFlags,
    silence,
    supervise::{TerminalWatch, is_under_nohup},
};
use crate::app::cli::{CommandFailure, configure::warn, output::say, tether};
use crate::app::node::free_port;
use crate::app::supervisor::{NOT_FOUND, NOT_RUNNABLE, shell_status};
use apolo_base::config::GATEWAY_URL_VARIABLE;
use apolo_base::system;

/// The signals that are passed on.
const PASSED_ON: [Signal; 4] = [Signal::TERM, Signal::HUP, Signal::USR1, Signal::USR2];

/// The signals that a terminal sends to the command itself. Without a terminal, they are passed on too.
const OF_TERMINAL: [Signal; 2] = [Signal::INT, Signal::QUIT];

#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(in crate::app::cli) struct Arguments {
    /// Address of a node's gateway, or of several with commas between them
    #[arg(long, value_name = "URL", env = GATEWAY_URL_VARIABLE, hide_env_values = true, default_value = "http://127.0.0.1:7420", value_delimiter = ',', value_parser = gateway)]
    gateway: Vec<String>,
    /// Become the command, and end as soon as this process does, which must be the parent
    #[arg(long, hide = true, value_name = "PID")]
    end_with: Option<i32>,
    /// Begin a new session before becoming the command
    #[arg(long, hide = true)]
    own_session: bool,
    /// Only ask a node to leave this default port, and print its new port
    #[arg(long, hide = true, value_name = "PORT", conflicts_with = "command")]
    free_port: Option<u16>,
    #[command(flatten)]
    sandbox: SandboxFlags,
    /// The bot's command, after --
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

const EXAMPLES: &str = "\
Examples:
  apolo exec -- node bot.js                                 at the node on this machine
  apolo exec --gateway http://apolo:7420 -- python bot.py   at a node elsewhere
  apolo exec --gateway node-1,node-2,node-3 -- npm start    at any that answers

The command, and all Node.js and Python processes that it starts, reach the node
instead of Discord's API and gateway. Signals are passed on, and the exit status
is the command's.";

/// Reads an address in any form that apolo prints, and returns its URL without a path.
fn gateway(text: &str) -> Result<String, String> {
    let text = text.trim();
    let url = match text.split_once("://") {
        None if text.contains(':') => format!("http://{text}"),
        None => format!("http://{text}:7420"),
        Some(("ws", rest)) => format!("http://{rest}"),
        Some(("wss", rest)) => format!("https://{rest}"),
        Some(_) => text.to_owned(),
    };
    let is_plain = |url: &Url| {
        let path = url.path().trim_end_matches('/');
        matches!(url.scheme(), "http" | "https") && matches!(path, "" | "/api" | "/api/v10")
    };
    let url = Url::parse(&url).ok().filter(is_plain);
    url.map(|url| url.origin().ascii_serialization())
        .ok_or_else(|| "expected the address of a node, such as http://apolo:7420".to_owned())
}

pub(in crate::app::cli) fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { gateway, end_with, own_session, free_port: wanted, sandbox, command } =
        arguments;
    if let Some(port) = wanted {
        return say(free_port(port).map_err(|_| CommandFailure::silent(1))?);
    }
    if let Some(folder) = &sandbox.keep_sandbox {
        return system::sandbox::keep(folder).map_err(|error| not_started(&error));
    }
    if own_session {
        setsid().map_err(|error| not_started(&error.into()))?;
    }
    sandbox.enter(&command)?;
    match end_with {
        Some(parent) => tether::end_with(parent).and_then(|()| Err(replace_process(&command))),
        None => crate::app::cli::wait_for(async {
            alive::prepare()?;
            let (gateway, _forwarding) = failover::one_address(gateway).await?;
            watch(BotCommand::new(command, gateway)?).await
        }),
    }
}

/// Replaces this process with the command. Returns only if that fails.
fn replace_process(command: &[OsString]) -> CommandFailure {
    let error = std::process::Command::new(&command[0]).args(&command[1..]).exec();
    let status = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_RUNNABLE };
    CommandFailure::failed(format!("can't run {}: {error}", command[0].display()))
        .with_status(status)
}

/// Runs the bot to its end, and passes signals on to it.
async fn watch(bot: BotCommand) -> Result<(), CommandFailure> {
    let of_terminal = if io::stdin().is_terminal() { &OF_TERMINAL[..] } else { &[] };
    let kinds = [&PASSED_ON[..], &OF_TERMINAL].concat();
    let mut signals = caught(&kinds).map_err(|error| not_started(&error))?;
    // Under `nohup`, a logout must not reach the bot.
    let terminal = if is_under_nohup() { TerminalWatch::start() } else { None };
    let mut process =
        bot.process_with(&[], Vec::new()).spawn().map_err(|error| not_started(&error))?;
    // In a group that another process leads, the bot's children can't be told from the others. `getpgrp` has no
    // answer if that process is outside the container. All processes end with PID 1 anyway.
    let leads_group = !getpid().is_init() && test_kill_process_group(getpid()).is_ok();
    let _tether = leads_group.then(|| tether::GroupTether::of(getpid()));
    let pid = process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let pass_on = async {
        while let Some(kind) = signals.next().await {
            if kind == Signal::HUP && TerminalWatch::has_hung_up(terminal.as_ref()).await {
                continue;
            }
            if let Some(pid) = pid
                && !of_terminal.contains(&kind)
            {
                // The process has not been waited for, so its id can't belong to another one.
                let _ = kill_process(pid, kind);
            }
        }
    };
    let advise = async {
        silence::explain(&bot).await.as_deref().into_iter().for_each(warn);
    };
    let status = tokio::select! {
        status = process.wait() => status.map_err(|error| not_started(&error))?,
        never = async { tokio::join!(pass_on, advise); pending().await } => never,
    };
    match shell_status(status) {
        0 => Ok(()),
        status => Err(CommandFailure::silent(status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_taken_in_every_form_that_apolo_prints() {
        let forms = ["apolo", "apolo:7420", "ws://apolo:7420", "http://apolo:7420/api/v10/"];
        for form in forms {
            assert_eq!(gateway(form).as_deref(), Ok("http://apolo:7420"), "{form}");
        }
        assert_eq!(gateway("wss://apolo").as_deref(), Ok("https://apolo"));
        for wrong in ["", "ftp://apolo", "http://apolo/below"] {
            assert!(gateway(wrong).is_err(), "{wrong}");
        }
    }
}
