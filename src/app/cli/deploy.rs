//! `apolo deploy`.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    CommandFailure, client::ApiClient, configure::warn, dev_runs::FlagsOrDev, output::say, replace,
    stop::AwaitedMachine, values,
};
use apolo_base::model::{escaped, whole_millis};
use apolo_ports::api::{ChangeResult, CopiesView, CopyRow, DeployOptions, StatusView, TroubleKind};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
First put the new code on every machine; then ask any node. The deploy stops at
the first copy that fails, or if its new processes keep crashing, with exit
status 1. Ctrl-C does not stop it.

Examples:
  apolo deploy
  apolo restart                 the same command
  apolo deploy --bot-shard 3    try the new code on one process")]
pub(super) struct Arguments {
    /// Replace only the process of this bot shard
    #[arg(long, value_name = "SHARD")]
    bot_shard: Option<u32>,
    /// How long a new process may take to log in, such as 10min for a migration [default: under stop-first, three times its last good start, and at least 45s]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    timeout: Option<Duration>,
    #[command(flatten)]
    flags: FlagsOrDev,
}

/// How often to ask for the progress.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(250);

/// How long the node may be silent or without a lease. A restart or an election takes less.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How long one step may take. A node gives a new process 15 minutes, and `--stop-delay` adds up to five.
const STEP_WITHIN: Duration = Duration::from_mins(21);

/// The longest `--timeout`.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);

/// A failure is reported no sooner. The hosts look at their folders when a deploy begins, and tell each other once a second.
pub(super) const CAUSE_WITHIN: Duration = Duration::from_secs(3);

/// How many lines of a process that has failed are shown. A stack trace follows the cause.
const LAST_LINES: usize = 25;

pub(super) const SUPERSEDED: &str = "the deploy has stopped: a newer deploy has replaced it";

/// Why the copies may never get ready.
const NEVER_CONNECTED: &str = "the bot has never connected to a node's gateway; if it talks to Discord itself, give its library the node's address: see docs/other-libraries.md";

/// What programs print if they can't run twice.
const CONFLICTS: [&str; 6] =
    ["already in use", "already running", "is locked", "lockfile", "lock file", "singletonlock"];

/// What a deploy has to show.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum DeployUpdate {
    Line(String),
    Warning(String),
    /// A warning that the machines do not all have the same code.
    OtherCode(String),
}

/// How far a deploy has come.
#[derive(Clone, Debug, Eq, PartialEq)]
enum DeployProgress {
    /// It has come to the copy with this name. The first one has number 1.
    Replacing {
        number: usize,
        name: String,
    },
    /// A copy that has moved meanwhile has started with the new code, and is not ready yet.
    AwaitingCopies,
    Done,
    Failed(String),
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let client = arguments.flags.client()?;
    let show = async |update| match update {
        DeployUpdate::Line(line) => say(line),
        DeployUpdate::Warning(warning) | DeployUpdate::OtherCode(warning) => {
            warn(&warning);
            Ok(())
        }
    };
    let options =
        DeployOptions { is_urgent: false, timeout_ms: arguments.timeout.map(whole_millis) };
    match arguments.bot_shard {
        Some(bot_shard) => replace::run(&client, bot_shard, options, show).await,
        None => follow(&client, options, show).await,
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = values::duration(text)?;
    if (Duration::from_secs(1)..=TIMEOUT_MAX).contains(&timeout) {
        Ok(timeout)
    } else {
        Err("expected a time from 1s to 1day".to_owned())
    }
}

/// How long one step of a deploy with these options may take.
pub(super) fn step_within(options: DeployOptions) -> Duration {
    STEP_WITHIN + Duration::from_millis(options.timeout_ms.unwrap_or_default())
}

/// Begins a deploy, and waits for its end.
pub(super) async fn follow(
    client: &ApiClient,
    options: DeployOptions,
    show: impl AsyncFn(DeployUpdate) -> Result<(), CommandFailure>,
) -> Result<(), CommandFailure> {
    let begun: ChangeResult = client.deploy(None, options).await?;
    show(DeployUpdate::Line(begun.done)).await?;
    let began = Instant::now();
    let mut heard = began;
    let mut advanced = began;
    let mut deploy_number = None;
    let mut shown = None;
    let mut shown_notes = BTreeSet::new();
    let mut absence = AwaitedMachine::default();
    let mut has_shown_outage = false;
    while heard.elapsed() < SILENCE_MAX && advanced.elapsed() < step_within(options) {
        let view = client.view().await.ok().filter(|view| view.lease);
        if awaits_discord(view.as_ref(), &mut has_shown_outage, &show).await? {
            advanced = Instant::now();
        }
        let gateway = view.and_then(|view| view.gateway).unwrap_or_default();
        if let Some(copies) = gateway.copies {
            heard = Instant::now();
            if copies.deploy > *deploy_number.get_or_insert(copies.deploy) {
                return Err(CommandFailure::failed(SUPERSEDED));
            }
            absence.check(&copies)?;
            let progress = progress(&copies);
            // A note follows the line about its copy.
            if shown.is_some()
                || matches!(progress, DeployProgress::Done | DeployProgress::Failed(_))
            {
                for update in new_notes(&copies.deploy_notes, &mut shown_notes) {
                    show(update).await?;
                }
            }
            match &progress {
                DeployProgress::Done => return conclude(client, &copies, None, &show).await,
                DeployProgress::Failed(_) if began.elapsed() < CAUSE_WITHIN => {}
                DeployProgress::Failed(why) => {
                    return conclude(client, &copies, Some(why), &show).await;
                }
                _ if shown.as_ref() == Some(&progress) => {}
                DeployProgress::Replacing { number, name } => {
                    let line =
                        format!("{number} of {}: replacing {}", copies.wanted, escaped(name));
                    show(DeployUpdate::Line(line)).await?;
                }
                DeployProgress::AwaitingCopies => {
                    show(DeployUpdate::Line("waiting until all copies are ready".to_owned()))
                        .await?;
                    if gateway.total.is_none() {
                        show(DeployUpdate::Warning(NEVER_CONNECTED.to_owned())).await?;
                    }
                }
            }
            if shown.as_ref() != Some(&progress) {
                shown = Some(progress);
                advanced = heard;
            }
        }
        sleep(ASK_EVERY).await;
    }
    Err(no_progress())
}

/// Whether an outage of Discord holds the new process up, which has no time limit. Says that once.
pub(super) async fn awaits_discord(
    view: Option<&StatusView>,
    has_shown: &mut bool,
    show: &impl AsyncFn(DeployUpdate) -> Result<(), CommandFailure>,
) -> Result<bool, CommandFailure> {
    let mut troubles = view.into_iter().flat_map(|view| &view.troubles);
    let Some(wait) = troubles.find(|trouble| trouble.kind() == TroubleKind::ReadyWithheld) else {
        return Ok(false);
    };
    if !std::mem::replace(has_shown, true) {
        show(DeployUpdate::Warning(escaped(&wait.text).to_string())).await?;
    }
    Ok(true)
}

/// Shows the end of a deploy.
async fn conclude(
    client: &ApiClient,
    copies: &CopiesView,
    failure: Option<&str>,
    show: &impl AsyncFn(DeployUpdate) -> Result<(), CommandFailure>,
) -> Result<(), CommandFailure> {
    for warning in warnings(copies) {
        show(warning).await?;
    }
    let Some(why) = failure else {
        let done = format!("deployed: {0} of {0} replaced and ready", copies.wanted);
        return show(DeployUpdate::Line(done)).await;
    };
    if let Some(row) = copies.rows.iter().find(|row| row.outdated) {
        for update in last_lines(client, row).await.unwrap_or_default() {
            show(update).await?;
        }
    }
    Err(failed(why, copies))
}

/// The warnings of the status.
pub(super) fn warnings(copies: &CopiesView) -> Vec<DeployUpdate> {
    let update = |warning: &String| {
        if copies.code_differences.contains(warning) {
            DeployUpdate::OtherCode(warning.clone())
        } else {
            DeployUpdate::Warning(warning.clone())
        }
    };
    copies.warnings.iter().map(update).collect()
}

/// The nodes' notes about a deploy that are not in `shown` yet.
pub(super) fn new_notes(notes: &[String], shown: &mut BTreeSet<String>) -> Vec<DeployUpdate> {
    let mut updates = Vec::new();
    for note in notes {
        if shown.insert(note.clone()) {
            updates.push(DeployUpdate::Line(escaped(note).to_string()));
        }
    }
    updates
}

fn progress(copies: &CopiesView) -> DeployProgress {
    let outdated = || copies.rows.iter().filter(|row| row.outdated);
    let next = outdated().next().map(CopyRow::name);
    if let Some(why) = &copies.deploy_failure {
        let why = next.map_or_else(|| why.clone(), |name| format!("{name}: {why}"));
        return DeployProgress::Failed(why);
    }
    if copies.hosts.is_empty() {
        return DeployProgress::Failed("no node with the bot's command is left".to_owned());
    }
    if let Some(name) = next {
        let number = (copies.wanted as usize).saturating_sub(outdated().count()) + 1;
        return DeployProgress::Replacing { number, name };
    }
    // A bot copy that has moved meanwhile has started with the new code, but no node has judged it.
    match copies.rows.iter().find_map(CopyRow::crash) {
        Some(crash) => DeployProgress::Failed(crash),
        None if copies.ready < copies.wanted => DeployProgress::AwaitingCopies,
        None => DeployProgress::Done,
    }
}

/// The last output of the copy's process that has failed. `None` for a caller that may not read the logs.
pub(super) async fn last_lines(client: &ApiClient, row: &CopyRow) -> Option<Vec<DeployUpdate>> {
    // The node may still be reading them.
    sleep(ASK_EVERY).await;
    let mut lines = client.logs("", row.bot_shard).await.ok()?.lines;
    lines.retain(|line| line.node == row.node && Some(line.pid) == row.failed_pid);
    let last = &lines[lines.len().saturating_sub(LAST_LINES)..];
    let mut updates: Vec<_> =
        last.iter().map(|line| DeployUpdate::Line(super::logs::shown(line, false))).collect();
    let has_words = |words: &&str| last.iter().any(|line| line.text.to_lowercase().contains(words));
    if CONFLICTS.iter().any(has_words) {
        let advice = "if the bot can't run twice, it needs `--deploy stop-first`, the default";
        updates.push(DeployUpdate::Warning(advice.to_owned()));
    }
    Some(updates)
}

pub(super) fn no_progress() -> CommandFailure {
    CommandFailure::failed("the node reports no progress of the deploy")
        .help("The deploy may still go on. `apolo status` shows how far it has come.")
}

pub(super) fn failed(why: &str, copies: &CopiesView) -> CommandFailure {
    if !copies.token_changed_on.is_empty() {
        return CommandFailure::failed(format!("the deploy has stopped, and the token has changed: {why}"))
            .help("A node refuses every token but the one that it has read at its start. Restart all nodes, with the new token in each .env.");
    }
    CommandFailure::failed(format!("the deploy has stopped: {why}"))
        .help("`apolo logs` shows what the bot has printed. Fix or restore the code on every machine, and deploy again. A copy that restarts or moves runs the code that it finds.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_ports::api::CopyStatus;

    #[test]
    fn a_copy_that_has_moved_during_the_deploy_must_get_ready_too() {
        let with = |status, ready| {
            let last_end = Some("exit status: 1".to_owned());
            let rows = vec![CopyRow { status, last_end, ..CopyRow::default() }];
            let hosts = vec!["node-1".to_owned()];
            progress(&CopiesView { wanted: 1, ready, hosts, rows, ..CopiesView::default() })
        };

        assert_eq!(with(CopyStatus::Starting, 0), DeployProgress::AwaitingCopies);
        assert!(matches!(with(CopyStatus::Crashed, 0), DeployProgress::Failed(_)));
        assert_eq!(with(CopyStatus::Ready, 1), DeployProgress::Done);
    }
}
