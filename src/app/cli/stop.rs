//! `apolo stop` and `apolo start`.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{CommandFailure, client::ApiClient, configure::configure, output::say};
use apolo_base::config::ClientFlags;
use apolo_ports::api::{CopiesView, CopyRow, CopyStatus};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Ask any node. `stop` returns when every copy of the bot has ended, and `start`
when all are ready. The shards stay connected in between, and events wait. The
stop survives restarts and failovers.

Examples:
  apolo stop && npm run migrate && apolo start")]
pub(super) struct Arguments {
    #[command(flatten)]
    flags: ClientFlags,
}

/// How often to ask for the progress.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// A process has 3 s for its events, and is killed 10 s after its signal.
const STOPS_WITHIN: Duration = Duration::from_secs(30);

/// As long as a deploy's new process may take.
const STARTS_WITHIN: Duration = Duration::from_mins(15);

/// Whether the command is done, or why it has failed.
type Progress = Result<bool, String>;

pub(super) async fn stop(arguments: Arguments) -> Result<(), CommandFailure> {
    let copies = until_stopped(&request(arguments, "stop").await?).await?;
    let commands = copies.hold_commands_ms.map_or_else(
        || "Slash commands fail, because --hold-commands is not set".to_owned(),
        |ms| format!("Slash commands wait for up to {} s", ms / 1_000),
    );
    say(format_args!(
        "stopped until `apolo start`. Events wait for up to 10 minutes, as far as half of --backlog-size holds them.\n{commands}."
    ))
}

pub(super) async fn start(arguments: Arguments) -> Result<(), CommandFailure> {
    let copies = until_started(&request(arguments, "start").await?).await?;
    say(format_args!("started: {} of {} ready", copies.ready, copies.wanted))
}

async fn request(arguments: Arguments, verb: &str) -> Result<ApiClient, CommandFailure> {
    let client = ApiClient::new(&configure(arguments.flags)?)?;
    say(client.change(&[verb]).await?.done)?;
    Ok(client)
}

pub(super) async fn until_stopped(client: &ApiClient) -> Result<CopiesView, CommandFailure> {
    let help = "The stop stays in effect, and that node follows when it is back. Make sure that its machine is off, or run `apolo start`.";
    until_switched(client, "stop", has_stopped, STOPS_WITHIN, help).await
}

pub(super) async fn until_started(client: &ApiClient) -> Result<CopiesView, CommandFailure> {
    let help = "apolo keeps trying. `apolo status` shows how far it has come.";
    until_switched(client, "start", has_started, STARTS_WITHIN, help).await
}

async fn until_switched(
    client: &ApiClient,
    verb: &str,
    progress: fn(&CopiesView, bool) -> Progress,
    within: Duration,
    help: &'static str,
) -> Result<CopiesView, CommandFailure> {
    let late = Instant::now() + within;
    loop {
        let gateway = client.view().await?.gateway.unwrap_or_default();
        let copies = gateway.copies.unwrap_or_default();
        if copies.stopped != (verb == "stop") {
            return Err(CommandFailure::failed(format!("another command has undone the {verb}")));
        }
        let is_done = progress(&copies, Instant::now() >= late);
        // A bot on the WebSocket API never counts as ready.
        if is_done.map_err(|it| CommandFailure::failed(it).help(help))?
            || !copies.stopped && gateway.total.is_none()
        {
            return Ok(copies);
        }
        sleep(ASK_EVERY).await;
    }
}

fn has_stopped(copies: &CopiesView, is_late: bool) -> Progress {
    let running: Vec<_> = copies.rows.iter().filter(|it| !it.stopped).collect();
    if running.is_empty() || !is_late && running.iter().any(|it| it.status != CopyStatus::Lost) {
        return Ok(running.is_empty());
    }
    let names: Vec<_> = running.iter().map(|it| it.name()).collect();
    Err(format!("{} may still run, because its node can't be reached", names.join(", ")))
}

fn has_started(copies: &CopiesView, is_late: bool) -> Progress {
    match copies.rows.iter().find_map(CopyRow::crash) {
        Some(crash) => Err(crash),
        None if copies.hosts.is_empty() => Err("no node has the bot's command".to_owned()),
        None if is_late => Err("the bot is not ready in time".to_owned()),
        None => Ok(copies.ready == copies.wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_the_other_copies_and_then_names_a_lost_node() {
        let lost =
            CopyRow { node: "node-2".to_owned(), status: CopyStatus::Lost, ..CopyRow::default() };
        let progress = |stopped| {
            let rows = vec![lost.clone(), CopyRow { stopped, ..CopyRow::default() }];
            has_stopped(&CopiesView { rows, ..CopiesView::default() }, false)
        };

        assert_eq!(progress(false), Ok(false));
        assert!(progress(true).is_err_and(|it| it.starts_with("the bot on node-2 may still run")));
    }
}
