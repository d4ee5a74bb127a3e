//! `apolo reshard`.

use std::{
    fmt::Write as _,
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use tokio::time::{Instant, sleep};

use super::{
    CommandFailure,
    client::ApiClient,
    configure::{configure, warn},
    failure::Again,
    output::{say, say_json, thousands},
    values,
};
use apolo_base::config::{ClientFlags, Intents};
use apolo_base::model::{DISCORD_GUILDS_PER_SHARD_MAX, ShardTotal, escaped, whole_millis};
use apolo_ports::api::{ReshardPlan, ReshardRequest, ReshardStage, ReshardView, StatusView};

/// How often the node is asked for the progress.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How long the node may be away or without a leader. That is enough for an election, and for a restart.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long the comparison and the switch take once all shards are connected.
const SWITCH_TAKES: Duration = Duration::from_secs(12);

#[derive(clap::Args, Debug)]
#[command(after_help = "\
The new shards connect beside the old ones, and take over after a short pause.
The bot keeps running, and loses no event. Interrupting this command does not
stop the change, and repeating it follows the change again.

Examples:
  apolo reshard                 show the shards and Discord's recommendation
  apolo reshard 24              show the cost, ask, and change to 24 shards
  apolo reshard 24 --yes        the same without asking; ends when they deliver
  apolo reshard --intents GUILDS,GUILD_MESSAGES
  apolo reshard --abort         close the new shards before they take over")]
#[command(group(clap::ArgGroup::new("change").multiple(true).args(["total", "new_intents"])))]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(super) struct Arguments {
    /// The new number of shards
    #[arg(value_name = "N", value_parser = total)]
    total: Option<ShardTotal>,
    /// The new intents, by name or as a number
    #[arg(long = "intents", value_name = "LIST", value_parser = intents)]
    new_intents: Option<u64>,
    /// Do not ask
    #[arg(long, short, requires = "change")]
    yes: bool,
    /// How long events may pause while handlers finish [default: 2s]
    #[arg(long, value_name = "TIME", value_parser = values::duration, requires = "change")]
    pause_max: Option<Duration>,
    /// Switch although the two sets get different events; the first ones may come twice
    #[arg(long, requires = "change")]
    allow_repeats: bool,
    /// Abort if the new shards have not taken over after this time [default: 30m]
    #[arg(long, value_name = "TIME", value_parser = values::duration, requires = "change")]
    timeout: Option<Duration>,
    /// Close the new shards before they take over
    #[arg(long, conflicts_with_all = ["change", "end_calls"])]
    abort: bool,
    /// Close the old sessions that are kept for voice calls
    #[arg(long, conflicts_with = "change")]
    end_calls: bool,
    /// Print the shards and the progress as JSON
    #[arg(long, conflicts_with_all = ["change", "abort", "end_calls"])]
    json: bool,
    #[command(flatten)]
    flags: ClientFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let request = ReshardRequest {
        total: arguments.total,
        intents: arguments.new_intents,
        pause_max_ms: arguments.pause_max.map(whole_millis),
        timeout_ms: arguments.timeout.map(whole_millis),
        allow_repeats: arguments.allow_repeats,
        dry_run: true,
    };
    let options = request.options().map_err(CommandFailure::usage)?;
    let client = ApiClient::new(&configure(arguments.flags)?)?;
    if arguments.abort || arguments.end_calls {
        let end = if arguments.abort { "abort" } else { "end-calls" };
        return say(client.change(&["reshard", end]).await?.done);
    }
    if request.total.is_none() && request.intents.is_none() {
        let view = view(&client).await?;
        return if arguments.json { say_json(&view) } else { say(describe(&view).trim_end()) };
    }
    let mut plan: ReshardPlan = client.post(&["reshard"], &request).await?;
    if plan.set.is_none() {
        say(cost(&plan))?;
        plan.warnings.iter().for_each(|warning| warn(warning));
        if plan.connect_ms + whole_millis(SWITCH_TAKES) > options.timeout_ms {
            return Err(CommandFailure::failed(
                "the new shards can't take over within the time limit",
            )
            .help("Raise --timeout."));
        }
        if !arguments.yes {
            confirm()?;
        }
        let request = ReshardRequest { dry_run: false, ..request };
        plan = patiently(async || client.post(&["reshard"], &request).await).await?;
    }
    follow(&client, &plan).await
}

/// Waits until the shards of the plan deliver.
async fn follow(client: &ApiClient, plan: &ReshardPlan) -> Result<(), CommandFailure> {
    let style = ProgressStyle::with_template("{bar:30} {wide_msg}").expect("a constant template");
    let bar = ProgressBar::new(plan.to.into()).with_style(style);
    let mut told = None;
    loop {
        let view = patiently(async || view(client).await).await?;
        let is_live = Some(view.set) == plan.set;
        if is_live
            && let Ok(StatusView { halted: Some(halt), .. }) = client.view().await
            && view.delivering < view.total as usize
        {
            bar.finish_and_clear();
            let text = format!("Discord has closed a shard with {}", halt.code);
            return Err(CommandFailure::failed(text).help("`apolo status` says what to do."));
        }
        match view.side.as_ref().filter(|side| Some(side.set) == plan.set) {
            _ if is_live && view.delivering == view.total as usize => {
                bar.finish_and_clear();
                say(format_args!("{} shards deliver the bot's events", view.total))?;
                return view.side.map_or(Ok(()), |side| say(side.summary()));
            }
            _ if is_live => bar.set_message(format!("{} new shards deliver", view.delivering)),
            // A later resharding has made this set the old one already.
            Some(side) if side.stage == ReshardStage::Calls => return Ok(()),
            Some(side) => {
                bar.set_position(side.connected as u64);
                bar.set_message(escaped(&side.summary()).to_string());
                if bar.is_hidden() && told.replace(side.stage) != Some(side.stage) {
                    say(side.summary())?;
                }
            }
            None => {
                bar.finish_and_clear();
                let reason =
                    view.aborted.unwrap_or_else(|| "another one has replaced it".to_owned());
                return Err(CommandFailure::failed(format!(
                    "the resharding was aborted: {reason}"
                ))
                .help(format!("The bot has {} shards, and has lost no event.", view.total)));
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Repeats a request while the node is away or has no leader.
async fn patiently<T>(
    ask: impl AsyncFn() -> Result<T, CommandFailure>,
) -> Result<T, CommandFailure> {
    let until = Instant::now() + PATIENCE;
    loop {
        match ask().await {
            Err(failure) if failure.again() == Again::Soon && Instant::now() < until => {
                sleep(LOOK_EVERY).await
            }
            answer => return answer,
        }
    }
}

async fn view(client: &ApiClient) -> Result<ReshardView, CommandFailure> {
    let view = client.view().await?;
    view.resharding.ok_or_else(|| {
        let text = format!("{} has not started yet", view.node.name);
        CommandFailure::failed(text)
            .help("`apolo status` shows what it waits for.")
            .with_again(Again::Soon)
    })
}

pub(super) fn confirm() -> Result<(), CommandFailure> {
    if !io::stdin().is_terminal() {
        return Err(CommandFailure::usage("there is no terminal to ask on").help("Add --yes."));
    }
    let mut answer = String::new();
    let mut terminal = io::stderr();
    let asked = write!(terminal, "Go on? [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
    let is_yes = asked.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
    if is_yes { Ok(()) } else { Err(CommandFailure::failed("nothing was changed")) }
}

fn describe(view: &ReshardView) -> String {
    let fullest = view.fullest;
    let most = thousands(DISCORD_GUILDS_PER_SHARD_MAX);
    let mut text = format!("shards       {}\n", view.total);
    let _ = writeln!(
        text,
        "fullest      shard {}, with {} of at most {most} guilds",
        fullest.shard,
        thousands(fullest.guilds.into())
    );
    let _ = match view.recommended {
        Some(more) if more > view.total => {
            writeln!(text, "recommended  {more}; `apolo reshard {more}` changes it")
        }
        Some(total) => writeln!(text, "recommended  {total}"),
        None => Ok(()),
    };
    let _ = match (&view.side, &view.aborted) {
        (Some(side), _) => writeln!(text, "resharding   {}", side.summary()),
        (None, Some(reason)) => writeln!(text, "resharding   the last one was aborted: {reason}"),
        (None, None) => Ok(()),
    };
    if let Some(obstacle) = &view.obstacle {
        let _ = writeln!(text, "automatic    no: {obstacle}");
    }
    text
}

fn cost(plan: &ReshardPlan) -> String {
    let ReshardPlan { from, to, identifies, identifies_left, .. } = plan;
    let time = Duration::from_secs(plan.connect_ms / 1_000) + SWITCH_TAKES;
    format!(
        "shards      {from} to {to}\nidentifies  {identifies} of the {identifies_left} left today\ntime        about {}\ndisk        up to {} more on a node, until the old shards close",
        humantime::format_duration(time),
        HumanBytes(plan.disk_bytes)
    )
}

fn total(text: &str) -> Result<ShardTotal, String> {
    let number = text.parse().map_err(|_| "expected a number of shards".to_owned())?;
    ShardTotal::new(number).map_err(|error| error.to_string())
}

fn intents(text: &str) -> Result<u64, String> {
    Intents::parse(text).map(Intents::bits).map_err(|error| match error.instead {
        Some(instead) => format!("{}; did you mean {instead}?", error.problem),
        None => error.problem,
    })
}
