//! `apolo stop` and `apolo start`.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{CommandFailure, client::ApiClient, configure::configure, output::say};
use apolo_base::config::ClientFlags;
use apolo_base::model::escaped;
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

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Ask any node. The command returns when every copy of the bot is ready.

Without --bot-moves always, the bot stays on one node, its home. --on chooses
that node, as in a new cluster where several have the bot's command. To move the
bot, stop it, copy its data, and name the new node; apolo copies no file. If its
machine is lost, --on needs no stop.

Examples:
  apolo stop && npm run migrate && apolo start
  apolo stop && scp coins.json node-2:/srv/bot/ && apolo start --on node-2")]
pub(super) struct StartArguments {
    /// Make this node the bot's home, and start it with the files that it finds there
    #[arg(long, value_name = "NODE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    on: Option<String>,
    /// With several --bot-shards: the one that --on is about, from 0
    #[arg(long, value_name = "N", requires = "on")]
    bot_shard: Option<u32>,
    #[command(flatten)]
    flags: ClientFlags,
}

/// How often to ask for the progress.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// How long a stop may take, besides the node's `--stop-delay` and `--stop-timeout`.
const STOPS_WITHIN: Duration = Duration::from_secs(20);

/// As long as a deploy's new process may take.
const STARTS_WITHIN: Duration = Duration::from_mins(15);

/// How long a start watches for a crash if no process has ever logged in. That is as long as a trial takes.
const WATCHES_FOR: Duration = Duration::from_secs(5);

/// How long a command waits for the bot's home. A restart of its node takes less.
const RETURNS_WITHIN: Duration = Duration::from_secs(30);

/// Ends a command that waits for a bot whose home stays away, or that has none.
#[derive(Debug, Default)]
pub(super) struct AwaitedMachine {
    since: Option<Instant>,
}

impl AwaitedMachine {
    pub(super) fn check(&mut self, copies: &CopiesView) -> Result<(), CommandFailure> {
        if let Some(obstacle) = &copies.start_obstacle {
            return Err(CommandFailure::failed(escaped(obstacle).to_string()));
        }
        let Some(node) = &copies.awaited_node else {
            self.since = None;
            return Ok(());
        };
        if self.since.get_or_insert_with(Instant::now).elapsed() < RETURNS_WITHIN {
            return Ok(());
        }
        Err(CommandFailure::failed(format!("the bot waits for its home, {node}")).help(
            "Start that node with the bot's command; the bot then starts with the code that it finds there. `apolo start --on NODE` starts it on another node, without its data.",
        ))
    }
}

/// Whether the command is done, or why it has failed.
type Progress = Result<bool, String>;

pub(super) async fn stop(arguments: Arguments) -> Result<(), CommandFailure> {
    let copies = until_stopped(&request(arguments.flags, &["stop"]).await?).await?;
    let commands = copies.hold_commands_ms.map_or_else(
        || "Slash commands fail, because --hold-commands is not set".to_owned(),
        |ms| format!("Slash commands wait for up to {} s", ms / 1_000),
    );
    say(format_args!(
        "stopped until `apolo start`. Events wait for up to 10 minutes, as far as half of --backlog-size holds them.\n{commands}."
    ))
}

pub(super) async fn start(arguments: StartArguments) -> Result<(), CommandFailure> {
    let index = arguments.bot_shard.map(|index| index.to_string());
    let mut path = vec!["start"];
    path.extend(arguments.on.as_deref());
    path.extend(index.as_deref());
    let client = request(arguments.flags, &path).await?;
    let copies = until_copy_started(&client, arguments.bot_shard).await?;
    if copies.ready == 0 {
        return say("started: `apolo status` shows when it is ready");
    }
    say(format_args!("started: {} of {} ready", copies.ready, copies.wanted))
}

async fn request(flags: ClientFlags, path: &[&str]) -> Result<ApiClient, CommandFailure> {
    let client = ApiClient::new(&configure(flags)?)?;
    say(client.change(path).await?.done)?;
    Ok(client)
}

pub(super) async fn until_stopped(client: &ApiClient) -> Result<CopiesView, CommandFailure> {
    let help = "The stop stays in effect, and that node follows when it is back. Make sure that its machine is off, or run `apolo start`.";
    let began = Instant::now();
    loop {
        let copies = client.view().await?.gateway.unwrap_or_default().copies.unwrap_or_default();
        if !copies.stopped {
            return Err(CommandFailure::failed("another command has undone the stop"));
        }
        let allowed_ms = copies.stop_delay_ms.into_iter().chain(copies.stop_timeout_ms).sum();
        let is_late = began.elapsed() >= STOPS_WITHIN + Duration::from_millis(allowed_ms);
        let progress = has_stopped(&copies, is_late);
        if progress.map_err(|why| CommandFailure::failed(why).help(help))? {
            return Ok(copies);
        }
        sleep(ASK_EVERY).await;
    }
}

pub(super) async fn until_started(client: &ApiClient) -> Result<CopiesView, CommandFailure> {
    until_copy_started(client, None).await
}

/// Waits for the copy of this bot shard, or else for all. The others may have lost their homes too.
async fn until_copy_started(
    client: &ApiClient,
    bot_shard: Option<u32>,
) -> Result<CopiesView, CommandFailure> {
    let help = "apolo keeps trying. `apolo status` shows how far it has come.";
    let began = Instant::now();
    let mut absence = AwaitedMachine::default();
    loop {
        let gateway = client.view().await?.gateway.unwrap_or_default();
        let copies = gateway.copies.unwrap_or_default();
        if copies.stopped {
            return Err(CommandFailure::failed("another command has undone the start"));
        }
        if bot_shard.is_none() {
            absence.check(&copies)?;
        }
        let progress = has_started(&copies, bot_shard, began.elapsed() >= STARTS_WITHIN);
        let is_done = progress.map_err(|why| CommandFailure::failed(why).help(help))?;
        // A bot on the WebSocket API never counts as ready.
        if is_done || gateway.total.is_none() && began.elapsed() >= WATCHES_FOR {
            return Ok(copies);
        }
        sleep(ASK_EVERY).await;
    }
}

fn has_stopped(copies: &CopiesView, is_late: bool) -> Progress {
    let running: Vec<_> = copies.rows.iter().filter(|row| !row.stopped).collect();
    if running.is_empty() || !is_late && running.iter().any(|row| row.status != CopyStatus::Lost) {
        return Ok(running.is_empty());
    }
    let names: Vec<_> = running.iter().map(|row| row.name()).collect();
    Err(format!("{} may still run, because its node can't be reached", names.join(", ")))
}

fn has_started(copies: &CopiesView, bot_shard: Option<u32>, is_late: bool) -> Progress {
    let is_meant =
        |row: &&CopyRow| bot_shard.is_none_or(|index| row.bot_shard.unwrap_or(0) == index);
    let rows = || copies.rows.iter().filter(is_meant);
    match rows().find_map(CopyRow::crash) {
        Some(crash) => Err(crash),
        None if copies.hosts.is_empty() => Err("no node has the bot's command".to_owned()),
        None if is_late => Err("the bot is not ready in time".to_owned()),
        None if bot_shard.is_some() => Ok(rows().any(|row| row.status == CopyStatus::Ready)),
        None => Ok(copies.ready == copies.wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_command_gives_up_only_on_a_machine_that_stays_away() {
        let away = CopiesView { awaited_node: Some("node-2".to_owned()), ..CopiesView::default() };
        let mut absence = AwaitedMachine::default();
        let mut goes_on = Vec::new();

        for copies in [&away, &CopiesView::default(), &away, &away] {
            goes_on.push(absence.check(copies).is_ok());
            tokio::time::advance(RETURNS_WITHIN).await;
        }

        assert_eq!(goes_on, [true, true, true, false]);
    }

    #[test]
    fn a_stop_waits_for_the_other_copies_and_then_names_a_lost_node() {
        let lost =
            CopyRow { node: "node-2".to_owned(), status: CopyStatus::Lost, ..CopyRow::default() };
        let progress = |stopped| {
            let rows = vec![lost.clone(), CopyRow { stopped, ..CopyRow::default() }];
            has_stopped(&CopiesView { rows, ..CopiesView::default() }, false)
        };

        assert_eq!(progress(false), Ok(false));
        assert!(
            progress(true).is_err_and(|error| error.starts_with("the bot on node-2 may still run"))
        );
    }
}
