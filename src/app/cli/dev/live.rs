//! The table that `apolo dev` shows while a single node runs.

use std::{collections::BTreeMap, time::Duration};

use console::Term;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::{
    DevRun,
    panel::{Panel, PanelNode},
    picture::DrawnLines,
};
use crate::app::cli::output::{say, table, thousands};
use crate::app::node::identify_time;
use apolo_base::model::{ShardId, ShardStatus};
use apolo_shards::agent::ShardNow;

/// How often the table is drawn on a terminal.
const DRAW_EVERY: Duration = Duration::from_millis(500);

/// How often a line is printed without a terminal.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// The lines that are not rows of the table: its heading, the summary, the prompt, and what was printed before.
const OTHER_LINES: usize = 14;

/// Shows the progress of the start and then the table, until `stop` or until the time limit.
pub(super) async fn watch(
    run: &DevRun,
    panel: &mut Panel,
    screen: Option<Term>,
    max_concurrency: u32,
    stop: &CancellationToken,
    limit: Option<Instant>,
) {
    let bar = start_bar(run, screen.as_ref(), max_concurrency);
    let every = if screen.is_some() { DRAW_EVERY } else { TELL_EVERY };
    let mut ticks = interval(Duration::from_millis(100));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut view = Live::new(screen.clone());
    let mut next_draw = Instant::now();
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            now = ticks.tick() => {
                if limit.is_some_and(|limit| now >= limit) {
                    break;
                }
                tend(run, panel);
                for warning in panel.chat.take_warnings() {
                    view.picture.clear();
                    let _ = say(warning);
                }
                let shards = run.node.registry().shards();
                let ready = ready(&shards);
                bar.set_position(ready);
                let up = Some(ready) == bar.length();
                if up && !bar.is_finished() {
                    bar.finish_and_clear();
                    let took = run.started.elapsed().as_secs_f64();
                    // If the terminal is gone, the process gets a signal, which ends the run.
                    let _ = say(format_args!("ready      {ready} shards in {took:.1} s"));
                }
                // A bot's own output matters more than the counts.
                if now >= next_draw && !panel.has_bot() && (bar.is_finished() || screen.is_none()) {
                    next_draw = now + every;
                    view.draw(run, &shards, now);
                }
            }
        }
    }
    bar.finish_and_clear();
    view.picture.clear();
}

fn tend(run: &DevRun, panel: &mut Panel) {
    let seen = run.seen.borrow();
    let name = seen.view.as_ref().and_then(|view| view.leader.as_deref()).unwrap_or("node");
    let dashboard = run.node.own_bot_link().http_addr();
    let data_dir = run.data_dir.clone();
    panel.tend(seen.view.as_ref(), &[PanelNode { name, dashboard, data_dir, is_running: true }]);
}

fn start_bar(run: &DevRun, screen: Option<&Term>, max_concurrency: u32) -> ProgressBar {
    let total =
        run.node.state().cluster_config().map_or(0, |cluster_config| cluster_config.total.get());
    let target = screen.map_or_else(ProgressDrawTarget::hidden, |screen| {
        ProgressDrawTarget::term(screen.clone(), 10)
    });
    let bar = ProgressBar::with_draw_target(Some(total.into()), target);
    let style = ProgressStyle::with_template("shards     {bar:40} {pos}/{len}  {msg}")
        .expect("a constant template");
    bar.set_style(style);
    let seconds = identify_time(total, max_concurrency).as_secs_f64();
    bar.set_message(format!(
        "one IDENTIFY first, then {max_concurrency} every 5 s: about {seconds:.0} s"
    ));
    bar
}

fn ready(shards: &[ShardNow]) -> u64 {
    shards.iter().filter(|now| now.status.shard == ShardStatus::Ready).count() as u64
}

/// Draws the table, and remembers the counts of the last drawing.
struct Live {
    picture: DrawnLines,
    last: BTreeMap<ShardId, u64>,
    last_at: Option<Instant>,
}

impl Live {
    const fn new(screen: Option<Term>) -> Self {
        Self { picture: DrawnLines::new(screen), last: BTreeMap::new(), last_at: None }
    }

    fn draw(&mut self, run: &DevRun, shards: &[ShardNow], now: Instant) {
        let counts = run.bot.by_shard();
        let span = self.last_at.map_or(f64::INFINITY, |at| now.duration_since(at).as_secs_f64());
        let rate = |shard: &ShardId| {
            let before = self.last.get(shard).copied().unwrap_or(0);
            let count = counts.get(shard).copied().unwrap_or(0);
            count.saturating_sub(before) as f64 / span
        };
        // An empty sum of floats is -0, which would be printed.
        let total = counts.keys().map(rate).fold(0.0, |sum, rate| sum + rate);
        let handled: u64 = counts.values().sum();
        let sum = format!(
            "{} of {} shards ready, {total:.0} events/s, {} handled, up {:.0} s",
            ready(shards),
            shards.len(),
            thousands(handled),
            run.started.elapsed().as_secs_f64()
        );
        if self.picture.is_term() {
            let rows = self.picture.rows(OTHER_LINES);
            let state = run.node.state();
            let shown = chosen(shards, rows);
            let table = table(TITLES, shown.iter().map(|now| row(now, &state, rate(&now.shard))));
            let left_out = shards.len() - shown.len();
            let more =
                if left_out > 0 { format!("\n… and {left_out} more") } else { String::new() };
            self.picture.show(&format!("\n{table}{more}\n\n{sum}    Press Ctrl-C to stop"));
        } else {
            let _ = say(&sum);
        }
        self.last = counts;
        self.last_at = Some(now);
    }
}

/// The rows that fit. Shards that are not ready are preferred, because they are more interesting.
fn chosen(shards: &[ShardNow], rows: usize) -> Vec<&ShardNow> {
    let mut order: Vec<&ShardNow> = shards.iter().collect();
    order.sort_by_key(|now| (now.status.shard == ShardStatus::Ready, now.shard));
    order.truncate(rows);
    order.sort_by_key(|now| now.shard);
    order
}

const TITLES: &[&str] = &[
    ">shard",
    "state",
    ">session",
    ">latency",
    ">guilds",
    ">events/s",
    ">sequence",
    ">checkpoint",
];

fn row(now: &ShardNow, state: &apolo_consensus::state::State, rate: f64) -> Vec<String> {
    let checkpoint = state.shards().get(&now.shard).map(|shard| shard.checkpoint().sequence.0);
    let latency = now.status.latency.map(|span| format!("{:.1} ms", span.as_secs_f64() * 1_000.0));
    vec![
        now.shard.to_string(),
        now.status.shard.as_str().to_owned(),
        now.progress.session.to_string(),
        latency.unwrap_or_else(|| "-".to_owned()),
        thousands(now.progress.totals.guilds.into()),
        format!("{rate:.0}"),
        thousands(now.received.0),
        checkpoint.map_or_else(|| "-".to_owned(), thousands),
    ]
}
