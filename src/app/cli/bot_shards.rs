//! The part of `apolo status` about the bot's processes on the cluster's gateway.

use std::fmt::Write as _;

use super::{
    output::{table, thousands},
    status::uptime,
};
use apolo_ports::api::{
    BotShardRow, CopiesView, CopyRow, GatewayView, HeldView, ProcessView, WaitReason,
    WaitingProcess,
};

/// The most rows in each table, so that the status fits on a screen. `--json` has all of them.
const ROWS_MAX: usize = 16;

/// The gateway's address, and a summary of the bot shards.
pub(super) fn summary(gateway: &GatewayView) -> String {
    let url = gateway.url.as_deref().unwrap_or("not open on this node");
    let Some(total) = gateway.total else {
        return format!("gateway: {url}, no bot is connected there");
    };
    format!(
        "gateway: {url}, {} of {} bot shards connected, {} events wait, {} dropped",
        thousands(gateway.connected.into()),
        thousands(total.into()),
        thousands(gateway.backlog.events),
        thousands(gateway.backlog.dropped),
    )
}

/// How many commands wait for the bot, and what has become of earlier ones.
pub(super) fn line_of_held(held: HeldView) -> String {
    let HeldView { waiting, answered, unanswered, expired, refused, failed } = held;
    let [waiting, answered, unanswered, expired, refused, failed] =
        [waiting, answered, unanswered, expired, refused, failed].map(thousands);
    format!(
        "held commands: {waiting} wait, {answered} answered, {unanswered} unanswered, {expired} expired, {refused} refused, {failed} failed\n"
    )
}

/// Where the bot runs, what it uses, and how long it was last away. The short form ends with its commit.
pub(super) fn copies(all: &CopiesView, is_short: bool) -> String {
    let CopiesView { ready, wanted, hosts, .. } = all;
    let mut text = format!(
        "copies of the bot: {ready} of {wanted} ready; nodes with its command: {}\n",
        hosts.len()
    );
    if !is_short && let Some((away, back)) = all.last_away_ms.zip(all.back_for_ms) {
        let _ = writeln!(text, "last away for {}, until {} ago", uptime(away + 500), uptime(back));
    }
    let mut shown = all.clone();
    shown.abridge(ROWS_MAX);
    let titles = &COPIES[..COPIES.len() - if is_short { 2 } else { 0 }];
    text + "\n" + &abridged(titles, shown.rows.iter().map(copy).collect(), all.rows.len())
}

/// The tables of bot shards and waiting processes.
pub(super) fn tables(gateway: &GatewayView) -> String {
    let mut shown = gateway.clone();
    shown.abridge(ROWS_MAX);
    abridged(BOT_SHARDS, shown.bot_shards.iter().map(bot_shard).collect(), gateway.bot_shards.len())
        + &abridged(WAITING, shown.waiting.iter().map(waiting).collect(), gateway.waiting_count)
}

/// A table with some of `all` rows, followed by a blank line.
fn abridged(titles: &[&str], rows: Vec<Vec<String>>, all: usize) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let more = all.saturating_sub(rows.len());
    let mut text = format!("{}\n", table(titles, rows));
    if more > 0 {
        let _ = writeln!(text, " … and {} more; --json lists all", thousands(more as u64));
    }
    text + "\n"
}

const COPIES: &[&str] = &[
    ">copy",
    "runs on",
    "status",
    ">restarts",
    "last end",
    ">up",
    ">memory",
    "commit",
    ">processor",
    "release",
];

const BOT_SHARDS: &[&str] = &[
    ">bot shard",
    "status",
    "process",
    "library",
    "entry node",
    ">events/s",
    ">answered",
    ">backlog",
    ">bytes",
    ">oldest",
    ">dropped",
];

const WAITING: &[&str] = &[">waits for", "process", "library", "entry node", "why"];

fn copy(row: &CopyRow) -> Vec<String> {
    let usage = row.usage.as_ref();
    let dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let status = if row.stopped {
        "stopped"
    } else if row.silent {
        "silent"
    } else {
        row.status.as_str()
    };
    vec![
        row.bot_shard.unwrap_or_default().to_string(),
        row.node.clone(),
        format!("{status}{}", if row.outdated { ", not deployed" } else { "" }),
        thousands(row.bot_restarts.max(row.restarts).into()),
        dash(row.last_end.clone()),
        dash(usage.map(|usage| uptime(usage.uptime_ms))),
        dash(usage.and_then(|usage| Some(format!("{} MiB", thousands(usage.memory_bytes? >> 20))))),
        dash(usage.and_then(|usage| Some(usage.commit.as_ref()?.chars().take(7).collect()))),
        dash(usage.and_then(|usage| Some(format!("{} %", usage.processor_percent?)))),
        dash(row.release.clone()),
    ]
}

fn bot_shard(row: &BotShardRow) -> Vec<String> {
    let backlog = row.backlog;
    let oldest = backlog.oldest_ms.map(|ms| format!("{:.1} s", ms as f64 / 1_000.0));
    let mut cells = vec![row.bot_shard.to_string(), row.status.as_str().to_owned()];
    cells.extend(row.process.as_ref().map_or_else(|| ["-"; 3].map(str::to_owned), process));
    let rate = row.figures.map(|figures| format!("{:.1}", figures.events_per_minute as f64 / 60.0));
    let share = row.figures.and_then(|figures| figures.share());
    cells.extend([
        rate.unwrap_or_else(|| "-".to_owned()),
        share.unwrap_or_else(|| "-".to_owned()),
        thousands(backlog.events),
        thousands(backlog.bytes),
        oldest.unwrap_or_else(|| "-".to_owned()),
        thousands(backlog.dropped),
    ]);
    cells
}

fn waiting(waiter: &WaitingProcess) -> Vec<String> {
    let why = match waiter.reason {
        WaitReason::Spare => "spare: takes over when the process ends",
        WaitReason::Fallback => "fallback: takes over again if its successor ends",
        WaitReason::Takeover => "is taking over",
        WaitReason::Paused => "takeovers are paused for up to 5 minutes",
        WaitReason::Resume => "is resuming its session",
        WaitReason::Guilds => "waits for its guilds, or for Discord",
    };
    let mut cells = vec![format!("{} of {}", waiter.bot_shard, waiter.total)];
    cells.extend(process(&waiter.process));
    cells.push(why.to_owned());
    cells
}

fn process(process: &ProcessView) -> [String; 3] {
    [process.address.clone(), process.library.clone(), process.node.clone()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_ports::api::{BotShardFigures, CopyStatus, sample_gateway};

    #[test]
    fn a_bot_shard_shows_its_events_a_second_and_its_answered_share() {
        let mut gateway = sample_gateway(2);
        let figures = BotShardFigures {
            events_per_minute: 90,
            commands: 8,
            in_time: 6,
            ..BotShardFigures::default()
        };
        gateway.bot_shards[1].figures = Some(figures);

        let cells: Vec<_> =
            gateway.bot_shards.iter().map(|row| bot_shard(row)[5..7].join(", ")).collect();

        assert_eq!(BOT_SHARDS[5..7], [">events/s", ">answered"]);
        assert_eq!(cells, ["-, -", "1.5, 75 %"]);
    }

    #[test]
    fn a_silent_copy_is_not_shown_as_ready() {
        let row = CopyRow { status: CopyStatus::Ready, silent: true, ..CopyRow::default() };

        assert_eq!(copy(&row)[2], "silent");
    }

    #[test]
    fn thousands_of_bot_shards_fit_on_a_screen_with_the_one_that_lacks_a_process() {
        let mut gateway = sample_gateway(4_096);
        gateway.bot_shards[4_000] = BotShardRow { bot_shard: 4_000, ..BotShardRow::default() };

        let text = tables(&gateway);

        assert_eq!(text.lines().count(), ROWS_MAX + 3, "{text}");
        assert!(text.contains("4000  missing") && text.contains("and 4,080 more"), "{text}");
    }
}
