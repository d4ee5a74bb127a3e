//! `apolo logs`.

use std::{collections::BTreeMap, time::Duration};

use super::{
    CommandFailure,
    configure::warn,
    dev_runs::FlagsOrDev,
    output::{json_line, say_exactly, timestamp},
    values,
};
use apolo_base::model::{UnixMillis, escaped, whole_millis};
use apolo_ports::api::{LogLine, LogsView};

/// How often `--follow` asks for new lines.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// So many last lines of a process usually have its error and its stack trace.
const END_LINES: usize = 25;

/// For how long `--tail` points to a crash that it hides. The owner may look only the next morning.
const CRASH_NAMED_FOR: Duration = Duration::from_hours(24);

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Each node keeps the last 1,000 lines of each process that it has started, of the
last three that have ended, and of the last one that has worked, also across a
restart. A line begins with the node, the bot shard if there is one, and the
process id. Tokens are hidden. With --endpoint, this needs APOLO_API_TOKEN.

Examples:
  apolo logs                          recent lines from all nodes
  apolo logs --follow --tail 20       the last 20 lines and new ones, until Ctrl-C
  apolo logs --pid 4711 --tail 50     the end of one process
  apolo logs --since 10m --timestamps")]
pub(super) struct Arguments {
    /// Keep printing new lines
    #[arg(long, short)]
    follow: bool,
    /// Begin with only the last COUNT lines
    #[arg(long, short = 'n', visible_alias = "lines", value_name = "COUNT")]
    tail: Option<usize>,
    /// Show only lines that are younger than this, such as 10m
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    since: Option<Duration>,
    /// Show the time of each line
    #[arg(long, short)]
    timestamps: bool,
    /// Show only the copy with this bot shard
    #[arg(long, value_name = "SHARD")]
    bot_shard: Option<u32>,
    /// Show only the process with this id
    #[arg(long, value_name = "ID")]
    pid: Option<u32>,
    /// Print one JSON object on each line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: FlagsOrDev,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { follow, tail, since, timestamps, bot_shard, pid, json, flags } = arguments;
    let client = flags.client()?;
    let from = since.map_or(0, |since| UnixMillis::now().0.saturating_sub(whole_millis(since)));
    let mut logs = client.logs("", bot_shard).await?;
    let is_wanted = |line: &LogLine| pid.is_none_or(|pid| line.pid == pid);
    logs.lines.retain(|line| line.at_ms.0 >= from && is_wanted(line));
    if let Some(pid) = pid
        && logs.lines.is_empty()
    {
        logs.notes.push(format!("no node has such lines of process {pid}"));
    }
    let cut = logs.lines.len().saturating_sub(tail.unwrap_or(usize::MAX));
    logs.notes.extend(hidden_crash(&logs.lines, cut, UnixMillis::now()));
    logs.lines.drain(..cut);
    let mut noted = Vec::new();
    let mut numbers = BTreeMap::new();
    loop {
        for line in &logs.lines {
            let last = numbers.insert(source(line), line.number).unwrap_or(line.number);
            if line.number > last + 1 {
                let count = line.number - last - 1;
                let source = source(line);
                warn(&format!(
                    "{count} lines of {source} are left out, because they came too fast"
                ));
            }
            if !say_exactly(&if json { json_line(line)? } else { shown(line, timestamps) })? {
                return Ok(());
            }
        }
        logs.notes.iter().filter(|note| !noted.contains(*note)).for_each(|note| warn(note));
        if !follow {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
        let LogsView { cursor, notes, .. } = logs;
        noted = notes;
        // Lines after the node's restart should be shown too.
        logs = client.logs(&cursor, bot_shard).await.unwrap_or_else(|failure| {
            let notes = vec![format!("{}; trying again", failure.message())];
            LogsView { lines: Vec::new(), cursor, notes }
        });
        logs.lines.retain(is_wanted);
    }
}

/// Says how to see the end of the last process that has crashed, if later lines have pushed it before the `cut`.
fn hidden_crash(lines: &[LogLine], cut: usize, now: UnixMillis) -> Option<String> {
    let last = lines.iter().rfind(|line| line.crashed)?;
    let count_in = |part: &[LogLine]| {
        part.iter().filter(|line| line.pid == last.pid && line.node == last.node).count()
    };
    let visible = &lines[cut..];
    let is_hidden = count_in(visible) < count_in(lines).min(visible.len()).min(END_LINES);
    if !is_hidden || last.at_ms.plus(CRASH_NAMED_FOR) < now {
        return None;
    }
    Some(format!(
        "{} has crashed earlier: `apolo logs --pid {} --tail 50` shows its end",
        source(last),
        last.pid
    ))
}

fn source(line: &LogLine) -> String {
    let shard = line.bot_shard.map(|bot_shard| format!("/{bot_shard}")).unwrap_or_default();
    format!("{}{shard}[{}]", escaped(&line.node), line.pid)
}

/// A bot may print what Discord's users have written, so only tabs reach the terminal as they are.
pub(super) fn shown(line: &LogLine, has_time: bool) -> String {
    let time = if has_time { timestamp(line.at_ms) + " " } else { String::new() };
    let parts: Vec<_> = line.text.split('\t').map(escaped).collect();
    format!("{time}{} {}", source(line), parts.join("\t"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 100 lines of a process that has ended, and so many of the next one.
    fn after_an_end(crashed: bool, later: usize) -> Vec<LogLine> {
        let line =
            |pid, crashed| LogLine { node: "a".to_owned(), pid, crashed, ..LogLine::default() };
        [vec![line(7, crashed); 100], vec![line(8, false); later]].concat()
    }

    fn note(lines: &[LogLine], tail: usize) -> Option<String> {
        hidden_crash(lines, lines.len().saturating_sub(tail), UnixMillis(0))
    }

    #[test]
    fn a_tail_that_hides_the_end_of_a_crashed_process_says_how_to_see_it() {
        for later in [48, 60] {
            let note = note(&after_an_end(true, later), 50).unwrap();

            assert!(note.starts_with("a[7] has crashed"), "{note}");
            assert!(note.contains("`apolo logs --pid 7 --tail 50`"), "{note}");
        }
    }

    #[test]
    fn a_tail_says_nothing_of_a_shown_crash_an_old_one_or_another_end() {
        let lines = after_an_end(true, 60);

        assert_eq!([note(&lines, 85), note(&lines[..100], 5)], [None, None]);
        assert_eq!(hidden_crash(&lines, 110, UnixMillis(1).plus(CRASH_NAMED_FOR)), None);
        assert_eq!(note(&after_an_end(false, 60), 50), None);
    }

    #[test]
    fn a_line_names_its_process_and_cannot_control_the_terminal() {
        let node = "node-1".to_owned();
        let text = "\tat x\r\x1b]0;".to_owned();
        let line = LogLine { node, bot_shard: Some(2), pid: 47, text, ..LogLine::default() };

        assert_eq!(shown(&line, false), "node-1/2[47] \tat x\\r\\u{1b}]0;");
        assert!(shown(&line, true).starts_with("1970-01-01T00:00:00.000Z node-1/2[47] "));
    }
}
