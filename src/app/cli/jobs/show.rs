//! Prints jobs and queues for people.

use std::{fmt::Write as _, time::Duration};

use super::super::output::{table, thousands, timestamp};
use apolo_base::model::{UnixMillis, escaped};
use apolo_consensus::state::jobs::{JobPriority, JobRate};
use apolo_ports::api::{JobRow, JobState, QueueRow, QueuesView, ScheduleRow};

const QUEUES: &[&str] =
    &["queue", ">waiting", ">running", ">delayed", ">failed", ">oldest", ">slots", "note"];

/// A row for each queue, and the memory that is used.
pub(super) fn queues(view: &QueuesView) -> String {
    let mib = |bytes: u64| format!("{:.1}", bytes as f64 / 1_048_576.0);
    let rows = view.queues.iter().map(|row| {
        let counts = [row.waiting, row.running, row.delayed, row.failed];
        let oldest = row.oldest_ms.map_or_else(|| "-".to_owned(), time);
        let slots = thousands(row.slots.into());
        let counts = counts.into_iter().map(|count| thousands(count.into()));
        let mut cells = vec![row.queue.clone()];
        cells.extend(counts.chain([oldest, slots, notes(row).join(", ")]));
        cells
    });
    format!(
        "{}\n\nmemory: {} of {} MiB, failed jobs {} of {} MiB",
        table(QUEUES, rows),
        mib(view.bytes),
        view.limit >> 20,
        mib(view.failed_bytes),
        view.failed_limit >> 20
    )
}

/// A row for each schedule.
pub(super) fn schedules(rows: &[ScheduleRow]) -> String {
    let rows = rows.iter().map(|row| {
        let next = row.next_at.map_or_else(|| "never".to_owned(), timestamp);
        vec![row.queue.clone(), row.name.clone(), row.pattern.clone(), row.zone.clone(), next]
    });
    table(&["queue", "name", "pattern", "zone", "next"], rows).to_string()
}

/// What is unusual about a queue.
fn notes(row: &QueueRow) -> Vec<String> {
    let is_stuck = row.slots == 0 && row.waiting + row.delayed > 0;
    let limits =
        row.at_once.map(|at_once| format!("at most {} at once", thousands(at_once.into())));
    let notes = [
        row.paused.then(|| "paused".to_owned()),
        is_stuck.then(|| "no workers".to_owned()),
        limits,
        row.rate.map(|limit| format!("at most {}", rate(limit))),
    ];
    notes.into_iter().flatten().collect()
}

/// A queue's settings in one line.
pub(super) fn settings(row: &QueueRow) -> String {
    let state = if row.paused { "paused" } else { "not paused" };
    let at_once = row.at_once.map_or_else(
        || "any number at once".to_owned(),
        |at_once| format!("at most {} at once", thousands(at_once.into())),
    );
    let rate = row
        .rate
        .map_or_else(|| "at any rate".to_owned(), |limit| format!("at most {}", rate(limit)));
    format!("{}: {state}; {at_once}, {rate}", escaped(&row.queue))
}

/// As it is typed.
pub(super) fn rate(JobRate { jobs, per_ms }: JobRate) -> String {
    let time = humantime::format_duration(Duration::from_millis(per_ms.into())).to_string();
    let time = time.replace(' ', "");
    format!("{jobs}/{}", if time == "1s" { "s" } else { &time })
}

pub(super) const JOBS: &[&str] = &[">id", "queue", "name", "state", ">attempts", ">age", "note"];

pub(super) fn job(_: usize, row: &JobRow) -> Vec<String> {
    let age = UnixMillis::now().since(row.added_at).as_millis();
    vec![
        row.id.to_string(),
        row.queue.clone(),
        row.name.clone(),
        row.state.to_string(),
        row.attempts.to_string(),
        time(u64::try_from(age).unwrap_or(u64::MAX)),
        [now(row), row.error.clone()].into_iter().flatten().collect::<Vec<_>>().join("; "),
    ]
}

/// What a job is doing or waits for.
fn now(row: &JobRow) -> Option<String> {
    match row.state {
        JobState::Waiting => row.waited_ms.map(|ms| format!("for {}", time(ms))),
        JobState::Delayed => {
            let after = row.starts_in_ms.map(|ms| format!("starts in {}", time(ms)));
            after.or_else(|| row.starts_at.map(|at| format!("starts at {}", timestamp(at))))
        }
        JobState::Running => {
            let node = row.node.as_ref().map(|node| format!("on {node}"))?;
            let since = row.running_ms.map(|ms| format!(" for {}", time(ms)));
            Some(node + &since.unwrap_or_default())
        }
        JobState::Failed => None,
    }
}

/// A job, with a line for each thing that is known.
pub(super) fn details(row: &JobRow) -> String {
    let attempts = row
        .attempts_max
        .map_or_else(|| row.attempts.to_string(), |most| format!("{} of {most}", row.attempts));
    let priority = match row.priority {
        JobPriority::High => Some("high".to_owned()),
        JobPriority::Normal => None,
        JobPriority::Low => Some("low".to_owned()),
    };
    let state = [Some(row.state.to_string()), now(row)].into_iter().flatten().collect::<Vec<_>>();
    let lines = [
        ("job", Some(row.id.to_string())),
        ("queue", Some(row.queue.clone())),
        ("name", Some(row.name.clone())),
        ("state", Some(state.join(" "))),
        ("added", Some(timestamp(row.added_at))),
        ("failed", row.failed_at.map(timestamp)),
        ("priority", priority),
        ("attempts", Some(attempts)),
        ("lost workers", (row.losses > 0).then(|| row.losses.to_string())),
        ("key", row.once.clone()),
        ("error", row.error.clone()),
        ("data", Some(row.data.get().to_owned())),
    ];
    let mut text = String::new();
    for (what, value) in lines {
        if let Some(value) = value {
            let _ = writeln!(text, "{what:<13} {}", escaped(&value));
        }
    }
    text.trim_end().to_owned()
}

/// `retried 3 jobs`.
pub(super) fn changed(what: &str, count: u64) -> String {
    match count {
        0 => "nothing to do".to_owned(),
        count => format!("{what} {}", jobs(count)),
    }
}

pub(super) fn jobs(count: u64) -> String {
    match count {
        1 => "1 job".to_owned(),
        count => format!("{} jobs", thousands(count)),
    }
}

/// A time with its two largest units: `3m 20s`.
fn time(ms: u64) -> String {
    let seconds = ms / 1_000;
    let [days, hours, minutes] = [86_400, 3_600, 60].map(|unit| seconds / unit);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, _, _) => format!("{hours}h {}m", minutes % 60),
        (_, _, _) => format!("{days}d {}h", hours % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_says_why_its_jobs_do_not_start() {
        let row =
            QueueRow { waiting: 1, paused: true, at_once: Some(2_000), ..QueueRow::default() };

        assert_eq!(notes(&row), ["paused", "no workers", "at most 2,000 at once"]);
        assert_eq!(notes(&QueueRow { slots: 1, ..QueueRow::default() }), [""; 0]);
    }

    #[test]
    fn a_time_has_two_units_at_most() {
        let shown = [999, 61_000, 3_660_000, 90_000_000].map(time);

        assert_eq!(shown, ["0s", "1m 1s", "1h 1m", "1d 1h"]);
    }
}
