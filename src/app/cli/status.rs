//! `apolo status`.

use std::{fmt::Write as _, time::Duration};

use console::{Style, Term};
use serde::Serialize;

use apolo_base::model::{HealthStatus, UnixMillis, escaped, escaped_lines};
use apolo_ports::api::{
    Cause, NodeRow, RaftRole, Readiness, StatusView, TroubleKind, bot_readiness, causes, effects,
    overall_verdict, readiness,
};

use super::{
    CommandFailure, bot_shards,
    client::ApiClient,
    configure::{configure, warn},
    dev_runs::FlagsOrDev,
    output::{clear, redraw, say_exactly, say_json, say_line_of_json, table, thousands},
    rest,
};

/// How often `--watch` refreshes.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// Longer lines are hard to read.
const COLUMNS_MAX: usize = 100;

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Any node answers for the whole cluster. The causes of problems come first, with
what to do. Then come the bot and the nodes. A terminal gets a short form, in
colour unless NO_COLOR is set. The long form marks a failing condition of /ready
with NO.

Examples:
  apolo status --watch
  apolo status --ready && echo ready
  apolo status --check >/dev/null || echo the bot is down
  apolo status --json | jq '.nodes[] | {name, role, shards}'
  apolo status --endpoint http://10.0.0.7:3000")]
pub(super) struct Arguments {
    /// Print the API's answer as JSON
    #[arg(long)]
    json: bool,
    /// Exit with status 1 unless the node is ready
    #[arg(long)]
    ready: bool,
    /// Exit with status 1 if the bot is down, as /ready?for=bot says
    #[arg(long)]
    check: bool,
    /// Refresh every second, until Ctrl-C
    #[arg(long, short, conflicts_with_all = ["ready", "check"])]
    watch: bool,
    /// Show the long form, with every warning
    #[arg(long, short)]
    verbose: bool,
    #[command(flatten)]
    flags: FlagsOrDev,
}

/// The API's answer, with the word that the short form begins with.
#[derive(Serialize)]
struct JudgedView<'a> {
    verdict: HealthStatus,
    #[serde(flatten)]
    view: &'a StatusView,
}

impl<'a> JudgedView<'a> {
    fn of(view: &'a StatusView) -> Self {
        Self { verdict: overall_verdict(view), view }
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    // A check must not pass because of a simulation.
    let client = if arguments.ready || arguments.check {
        ApiClient::new(&configure(arguments.flags.named)?)?
    } else {
        arguments.flags.client()?
    };
    if arguments.watch {
        return watch(&client, arguments.json, arguments.verbose).await;
    }
    let view = client.view().await?;
    if arguments.json {
        say_json(&JudgedView::of(&view))?;
    } else {
        show(&view, arguments.verbose)?;
    }
    if arguments.ready && !readiness(&view).ready {
        return Err(CommandFailure::failed(format!("{} is not ready", view.node.name)));
    }
    if arguments.check
        && let Some(down) =
            bot_readiness(&view).conditions.iter().find(|condition| !condition.holds)
    {
        return Err(CommandFailure::failed(format!("critical: {}", down.detail)));
    }
    Ok(())
}

/// Shows the status regularly. If the node does not answer, this is shown, and the command continues until the node is
/// back.
async fn watch(client: &ApiClient, json: bool, verbose: bool) -> Result<(), CommandFailure> {
    loop {
        let seen = client.view().await;
        match seen {
            Ok(view) if json => say_line_of_json(&JudgedView::of(&view))?,
            Ok(view) => clear().and_then(|()| show(&view, verbose))?,
            Err(failure) if json => warn(&failure.message()),
            Err(failure) => redraw(&failure.message())?,
        }
        tokio::time::sleep(WATCH_EVERY).await;
    }
}

fn show(view: &StatusView, verbose: bool) -> Result<(), CommandFailure> {
    let terminal = Term::stdout();
    let text = if terminal.is_term() && !verbose {
        summarise(view, COLUMNS_MAX.min(terminal.size().1.into()))
    } else {
        describe(view, verbose, UnixMillis::now())
    };
    let lines: Vec<_> = escaped_lines(text.trim_end()).lines().map(coloured).collect();
    say_exactly(&lines.join("\n")).map(drop)
}

/// Colours the word that begins a verdict or a warning, if the terminal wants colours.
fn coloured(line: &str) -> String {
    let Some((word, rest)) = line.split_once(':') else { return line.to_owned() };
    let style = match word {
        "healthy" => Style::new().green(),
        "degraded" | "warning" => Style::new().yellow(),
        "critical" => Style::new().red(),
        "note" | "waiting" => Style::new().cyan(),
        _ => return line.to_owned(),
    };
    format!("{}:{rest}", style.bold().apply_to(word))
}

/// The short form: the causes, the bot and the nodes.
fn summarise(view: &StatusView, columns: usize) -> String {
    let causes = causes(view);
    let gateway = view.gateway.as_ref();
    let mut text = String::new();
    let is_well = causes.first().is_none_or(|cause| cause.level == HealthStatus::Healthy);
    if is_well {
        text.push_str(&verdict(view));
    }
    for (nth, cause) in causes.iter().enumerate() {
        let word = match cause.level {
            HealthStatus::Healthy => "note",
            _ if nth > 0 => "warning",
            _ if view.waiting.is_some() => "waiting",
            level => word(level),
        };
        text.extend(lines_of(word, cause).map(|line| wrapped(&line, columns)));
    }
    if !is_well {
        text.push('\n');
        text.extend(totals(view));
    }
    text.extend(view.commands.map(|_| commands(view).lines().take(1).collect::<String>() + "\n"));
    if let Some(side) = view.resharding.as_ref().and_then(|resharding| resharding.side.as_ref()) {
        let _ = writeln!(text, "resharding: {}", side.summary());
    }
    match gateway.map(|gateway| (gateway, &gateway.copies)) {
        Some((_, Some(copies))) => text += &bot_shards::copies(copies, true),
        Some((gateway, None)) => text += &format!("{}\n\n", bot_shards::summary(gateway)),
        None => text.push('\n'),
    }
    if !view.nodes.is_empty() {
        let _ = writeln!(text, "{}", nodes(&view.nodes, true));
    }
    text + &format!("Seen from {}. --verbose shows everything.", view.node.name)
}

/// A cause, and below it the bot's error and the next step.
fn lines_of(word: &str, cause: &Cause) -> impl Iterator<Item = String> {
    let more = cause.error.iter().chain(&cause.step).map(|line| format!("  {}\n", escaped(line)));
    std::iter::once(format!("{word}: {}\n", escaped(&cause.text))).chain(more)
}

/// Breaks a line between words, and indents the rest.
fn wrapped(line: &str, columns: usize) -> String {
    let mut text = String::new();
    let mut used = 0;
    for word in line.split_inclusive(' ') {
        if used > 2 && used + word.trim_end().chars().count() > columns {
            text = format!("{}\n  ", text.trim_end());
            used = 2;
        }
        text.push_str(word);
        used += word.chars().count();
    }
    text
}

/// The long form.
fn describe(view: &StatusView, verbose: bool, now: UnixMillis) -> String {
    let mut text = String::new();
    let node = &view.node;
    let gateway = view.gateway.as_ref();
    let up = uptime(node.uptime_ms);
    let build = build(&node.version, node.commit.as_deref());
    let _ = writeln!(text, "{} ({}), apolo {build}, up {up}", node.name, node.id);
    text.push_str(&verdict(view));
    let readiness = readiness(view);
    text.push_str(&problems(view, &readiness, verbose));
    text.extend(
        gateway
            .and_then(|gateway| gateway.copies.as_ref())
            .map(|copies| bot_shards::copies(copies, false)),
    );
    if view.health.is_some() {
        text.push_str(&commands(view));
    }
    if let Some(gateway) = gateway {
        let _ = writeln!(text, "{}", bot_shards::summary(gateway));
        text.extend(gateway.held.map(bot_shards::line_of_held));
    }
    if let Some(side) = view.resharding.as_ref().and_then(|resharding| resharding.side.as_ref()) {
        let _ = writeln!(text, "resharding: {}", side.summary());
    }
    if let Some(obstacle) =
        view.resharding.as_ref().and_then(|resharding| resharding.obstacle.as_ref())
    {
        let _ = writeln!(text, "no automatic resharding: {obstacle}");
    }
    if let Some(rest) = view.rest.as_ref().filter(|rest| !rest.routes.is_empty()) {
        let _ = writeln!(text, "{}", rest::summary(rest));
    }
    if let Some(limits) = view.identifies {
        let resets = Duration::from_secs(limits.resets_at.since(now).as_secs());
        let _ = writeln!(
            text,
            "identifies: {} of {} left today, {} at a time{}",
            thousands(limits.remaining.into()),
            thousands(limits.total.into()),
            limits.max_concurrency,
            // The day is over, and a node will soon ask Discord for the new limit.
            match resets {
                Duration::ZERO => String::new(),
                resets => format!(", full again in {}", humantime::format_duration(resets)),
            },
        );
    }
    if view.kept.bytes > 0 {
        let bytes = thousands(view.kept.bytes);
        let limit = thousands(view.kept.limit);
        let _ = writeln!(text, "key-value data: {bytes} of {limit} bytes");
    }
    let mut tables = gateway.map(bot_shards::tables).unwrap_or_default();
    if view.nodes.len() > 1 {
        tables = format!("{}\n\n{tables}", nodes(&view.nodes, false));
    }
    if !tables.is_empty() {
        let _ = write!(text, "\n{tables}");
    }
    text.push_str(ready_line(view, readiness.ready));
    for condition in readiness.conditions.iter().filter(|condition| condition.holds) {
        let _ = writeln!(text, "  ok  {:<9} {}", condition.name, escaped(&condition.detail));
    }
    text
}

fn verdict(view: &StatusView) -> String {
    let Some(totals) = totals(view) else {
        return "the number of shards is not known yet\n".to_owned();
    };
    format!("{}: {totals}", word(view.verdict()))
}

const fn word(level: HealthStatus) -> &'static str {
    match level {
        HealthStatus::Healthy => "healthy",
        HealthStatus::Degraded => "degraded",
        HealthStatus::Critical => "critical",
    }
}

fn totals(view: &StatusView) -> Option<String> {
    let health = view.health?;
    Some(format!(
        "{} of {} shards ready, {} guilds, {} members{}\n",
        thousands(health.ready_shards.into()),
        thousands(health.total_shards.into()),
        thousands(health.total_guilds),
        thousands(health.total_members),
        // Without a lease, the node does not learn of changes.
        if view.lease { "" } else { ", as last known" },
    ))
}

/// The share of the commands that were answered in time, and where their time went.
fn commands(view: &StatusView) -> String {
    let Some(commands) = view.commands else {
        return "commands: unknown, because no answer has passed through apolo yet\n".to_owned();
    };
    let Some(share) = commands.share() else {
        return "commands: none in the last minute\n".to_owned();
    };
    // The last minute's commands may all be from before the trouble.
    if !commands.fallen && overall_verdict(view) == HealthStatus::Critical {
        return "commands: not shown, because the last minute says little about the present\n"
            .to_owned();
    }
    let in_time = thousands(commands.in_time.into());
    let received = thousands(commands.received.into());
    let mut text = format!(
        "commands: {share} answered in time, {in_time} of {received} counted in the last minute\n"
    );
    let times = commands.parts().into_iter().filter_map(|(part, times)| {
        times.map(|times| format!("{part} {} ms (p95 {})", times.median_ms, times.p95_ms))
    });
    for (title, line) in
        [("time", times.collect::<Vec<_>>().join(", ")), ("missed", commands.misses())]
    {
        if !line.is_empty() {
            let _ = writeln!(text, "  {title}: {line}");
        }
    }
    text
}

/// The failing conditions, and the warnings that are causes. With `verbose`, the other warnings follow.
fn problems(view: &StatusView, readiness: &Readiness, verbose: bool) -> String {
    let causes = causes(view);
    let failing = readiness.conditions.iter().filter(|condition| !condition.holds);
    let failing = failing
        .map(|condition| format!("  NO  {:<9} {}\n", condition.name, escaped(&condition.detail)));
    let warnings = causes.iter().filter(|cause| cause.is_warning).flat_map(|warning| {
        let is_past =
            warning.kind() == TroubleKind::CopyFailed && warning.level == HealthStatus::Healthy;
        lines_of(
            if is_past || warning.kind() == TroubleKind::StaysWithData {
                "note"
            } else {
                "warning"
            },
            warning,
        )
    });
    let others = if verbose { effects(view) } else { Vec::new() };
    let others = others.iter().map(|effect| format!("warning: {}\n", escaped(&effect.text)));
    failing.chain(warnings).chain(others).collect()
}

fn ready_line(view: &StatusView, is_ready: bool) -> &'static str {
    match (is_ready, view.verdict()) {
        (true, HealthStatus::Critical) => {
            "this node passes its own checks, but the bot is not served\n"
        }
        (true, _) => "ready\n",
        (false, _) => "not ready\n",
    }
}

/// A version with its commit. It is one word, because scripts count the columns.
fn build(version: &str, commit: Option<&str>) -> String {
    commit.map_or_else(|| version.to_owned(), |commit| format!("{version}+{commit}"))
}

pub(super) fn uptime(ms: u64) -> String {
    humantime::format_duration(Duration::from_secs(ms / 1_000)).to_string()
}

/// A short table has no ids.
fn nodes(nodes: &[NodeRow], is_short: bool) -> comfy_table::Table {
    let mut rows: Vec<_> = nodes.iter().collect();
    rows.sort_by(|one, other| one.name.cmp(&other.name));
    let rows = rows.into_iter().map(|node| {
        let role = match node.role {
            RaftRole::Leader => "leader",
            RaftRole::Voter => "voter",
            RaftRole::Learner => "learner",
            RaftRole::None => "-",
        };
        let state = match (node.lost, node.drains) {
            (true, _) => "lost",
            (false, true) if node.shards == 0 => "drained",
            (false, true) => "draining",
            (false, false) if is_short && node.said.is_none() => "silent",
            (false, false) => "present",
        };
        let said = node.said.as_ref();
        let dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        vec![
            node.name.clone(),
            role.to_owned(),
            state.to_owned(),
            thousands(node.shards as u64),
            dash(said.map(|said| thousands(said.lag))),
            dash(said.map(|said| format!("{:.1} ms", said.round_trip_us as f64 / 1_000.0))),
            dash(said.map(|said| uptime(said.uptime_ms))),
            dash(said.map(|said| build(&said.version, said.commit.as_deref()))),
            node.id.clone(),
        ]
    });
    let titles =
        ["node", "role", "state", ">shards", ">lag", ">answers in", ">up", "version", "id"];
    table(&titles[..titles.len() - usize::from(is_short)], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{ShardId, SystemHealth};
    use apolo_consensus::state::IdentifyLimits;
    use apolo_ports::api::{ExcessShards, NodeStatus, ShardRow, ShardTarget};

    #[test]
    fn an_upgrade_shows_which_nodes_run_the_new_commit() {
        let old = serde_json::json!({
            "id": "ab", "name": "apolo-0", "role": "voter", "lost": false, "drains": false, "shards": 1,
            "boot": 1, "version": "0.1.0", "uptimeMs": 5, "lag": 0, "roundTripUs": 9,
        });
        let mut new = old.clone();
        new["version"] = "0.2.0".into();
        new["commit"] = "12ab34c".into();
        let node = serde_json::from_value(new.clone()).unwrap();
        let nodes = [old, new].map(|row| serde_json::from_value(row).unwrap()).to_vec();

        let text =
            describe(&StatusView { node, nodes, ..StatusView::default() }, false, UnixMillis(0));

        assert!(text.starts_with("apolo-0 (ab), apolo 0.2.0+12ab34c, up"), "{text}");
        assert!(text.contains(" 0.1.0 ") && text.contains(" 0.2.0+12ab34c "), "{text}");
    }

    #[test]
    fn a_cause_is_wrapped_and_only_verbose_shows_what_follows_from_it() {
        let trouble = |kind: &str, text: &str| apolo_ports::api::Trouble {
            kind: kind.to_owned(),
            node: None,
            level: HealthStatus::Critical,
            text: text.to_owned(),
            why: None,
        };
        let troubles =
            vec![trouble("noBot", "no bot"), trouble("noQuorum", "no quorum\nat all here")];
        let view = StatusView { troubles, ..apolo_ports::api::sample_view(2) };

        let [piped, verbose] =
            [false, true].map(|is_verbose| describe(&view, is_verbose, UnixMillis(0)));

        let summary = summarise(&view, 24);
        assert!(
            summary.starts_with("critical: no quorum\\nat\n  all here\n  If they are"),
            "{summary}"
        );
        assert!(summary.contains("--help`.\n\n2 of 2"), "{summary}");
        assert_eq!([piped, verbose].map(|text| text.matches("warning: ").count()), [1, 2]);
    }

    #[test]
    fn ready_never_stands_beside_critical() {
        let mut view = apolo_ports::api::sample_view(2);
        assert!(describe(&view, false, UnixMillis(0)).contains("\nready\n"));

        view.health.as_mut().unwrap().status = HealthStatus::Critical;

        let text = describe(&view, false, UnixMillis(0));
        assert!(readiness(&view).ready);
        assert!(text.contains("\ncritical: ") && !text.contains("\nready"), "{text}");
    }

    #[test]
    fn no_good_share_of_commands_stands_beside_critical() {
        let all = apolo_ports::api::CommandsView { received: 9, in_time: 9, ..Default::default() };
        let mut view = StatusView { commands: Some(all), ..apolo_ports::api::sample_view(2) };
        let forms =
            |view: &StatusView| [summarise(view, 100), describe(view, false, UnixMillis(0))];
        assert!(forms(&view).iter().all(|form| form.contains("100 %")));

        view.health.as_mut().unwrap().status = HealthStatus::Critical;

        assert!(!forms(&view).concat().contains('%'));
    }

    #[test]
    fn a_node_whose_copies_are_suspended_is_not_called_healthy() {
        let health = SystemHealth {
            status: HealthStatus::Healthy,
            total_shards: 1,
            ready_shards: 1,
            total_guilds: 60,
            total_members: 600,
        };
        let node = Some("apolo-1".to_owned());
        let shards = vec![ShardRow { node, guilds_suspended: true, ..ShardRow::new(ShardId(0)) }];
        let view = StatusView { health: Some(health), shards, ..StatusView::default() };

        let text = describe(&view, false, UnixMillis(0));

        assert!(text.contains("degraded: 1 of 1 shards ready"), "{text}");
        assert!(text.contains("warning: the disk of apolo-1 is nearly full"), "{text}");
    }

    #[test]
    fn the_picture_of_a_node_that_is_not_ready_says_why() {
        let health = SystemHealth {
            status: HealthStatus::Critical,
            total_shards: 16,
            ready_shards: 0,
            total_guilds: 16_000,
            total_members: 1_234_567,
        };
        let view = StatusView {
            node: NodeStatus {
                id: "00000000000000ab".to_owned(),
                name: "apolo-0".to_owned(),
                version: "0.1.0".to_owned(),
                commit: None,
                uptime_ms: 3_723_000,
            },
            health: Some(health),
            identifies: Some(IdentifyLimits {
                max_concurrency: 16,
                total: 1_000,
                remaining: 984,
                resets_at: UnixMillis(7_200_000),
            }),
            target: Some(ShardTarget {
                shards_per_node: 8,
                over: vec![ExcessShards { node: "apolo-1".to_owned(), shards: 9 }],
            }),
            ..StatusView::default()
        };

        let text = describe(&view, false, UnixMillis(0));

        let expected = "\
apolo-0 (00000000000000ab), apolo 0.1.0, up 1h 2m 3s
critical: 0 of 16 shards ready, 16,000 guilds, 1,234,567 members, as last known
  NO  lease     has no lease, so it may not run shards
  NO  leader    no leader is known: `apolo status` shows the state of each node
warning: apolo-1 runs 9 shards, more than SHARDS_PER_POD (8): start more nodes
commands: unknown, because no answer has passed through apolo yet
identifies: 984 of 1,000 left today, 16 at a time, full again in 2h
not ready
  ok  member    is a member of its cluster
  ok  store     accepts writes
  ok  draining  does not drain
  ok  halt      shards may identify
  ok  shards    0 here
";
        assert_eq!(text, expected);
    }
}
