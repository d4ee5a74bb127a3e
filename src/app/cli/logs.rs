//! `apolo logs`.

use std::{collections::BTreeMap, time::Duration};

use super::{
    CommandFailure,
    configure::warn,
    dev_runs::FlagsOrDev,
    output::{json_line, say_exactly, timestamp},
};
use apolo_base::model::{UnixMillis, escaped, whole_millis};
use apolo_ports::api::{LogLine, LogsView};

/// How often `--follow` asks for new lines.
const LOOK_EVERY: Duration = Duration::from_millis(250);

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Each node keeps the last 1,000 lines of each process that it has started, of the
last three that have ended, and of the last one that has worked, also across a
restart. A line begins with the node, the bot shard if there is one, and the
process id. Tokens are hidden. With --endpoint, this needs APOLO_API_TOKEN.

Examples:
  apolo logs                          recent lines from all nodes
  apolo logs --follow --tail 20       the last 20 lines and new ones, until Ctrl-C
  apolo logs --since 10m --timestamps")]
pub(super) struct Arguments {
    /// Keep printing new lines
    #[arg(long, short)]
    follow: bool,
    /// Begin with only the last COUNT lines
    #[arg(long, short = 'n', visible_alias = "lines", value_name = "COUNT")]
    tail: Option<usize>,
    /// Show only lines that are younger than this, such as 10m
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    since: Option<Duration>,
    /// Show the time of each line
    #[arg(long, short)]
    timestamps: bool,
    /// Show only the copy with this bot shard
    #[arg(long, value_name = "SHARD")]
    bot_shard: Option<u32>,
    /// Print one JSON object on each line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    flags: FlagsOrDev,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { follow, tail, since, timestamps, bot_shard, json, flags } = arguments;
    let client = flags.client_for_bot()?;
    let from = since.map_or(0, |since| UnixMillis::now().0.saturating_sub(whole_millis(since)));
    let mut logs = client.logs("", bot_shard).await?;
    logs.lines.retain(|line| line.at_ms.0 >= from);
    logs.lines.drain(..logs.lines.len().saturating_sub(tail.unwrap_or(usize::MAX)));
    let (mut noted, mut numbers) = (Vec::new(), BTreeMap::new());
    loop {
        for line in &logs.lines {
            let last = numbers.insert(source(line), line.number).unwrap_or(line.number);
            if line.number > last + 1 {
                let (count, source) = (line.number - last - 1, source(line));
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
    }
}

fn source(line: &LogLine) -> String {
    let shard = line.bot_shard.map(|it| format!("/{it}")).unwrap_or_default();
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

    #[test]
    fn a_line_names_its_process_and_cannot_control_the_terminal() {
        let (node, text) = ("node-1".to_owned(), "\tat x\r\x1b]0;".to_owned());
        let line = LogLine { node, bot_shard: Some(2), pid: 47, text, ..LogLine::default() };

        assert_eq!(shown(&line, false), "node-1/2[47] \tat x\\r\\u{1b}]0;");
        assert!(shown(&line, true).starts_with("1970-01-01T00:00:00.000Z node-1/2[47] "));
    }
}
