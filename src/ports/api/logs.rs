//! The output of the bot's processes, as the API shows it.

use serde::{Deserialize, Serialize};

use super::{CopyStatus, StatusView, TroubleKind};
use apolo_base::model::UnixMillis;

/// How far before the end of a process's output its error is looked for. A stack trace follows it.
const ERROR_LINES_MAX: usize = 60;

/// The most characters of that error, which are two rows of a terminal.
pub(super) const ERROR_CHARS_MAX: usize = 190;

/// Which lines a caller wants.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogsRequest {
    /// The cursor of an earlier answer. Only later lines are returned.
    pub after: String,
    /// Only the lines of the copies with this bot shard.
    pub bot_shard: Option<u32>,
}

/// The recent output of the bot's processes on all nodes.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Logs"))]
pub struct LogsView {
    /// The lines, oldest first.
    pub lines: Vec<LogLine>,
    /// Send this as `after` to get the lines that follow.
    pub cursor: String,
    /// Which output is missing, and why.
    pub notes: Vec<String>,
}

/// A line that a process of the bot has written to its standard output or error.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogLine {
    /// When it was written by its node's clock, in milliseconds since 1970.
    pub at_ms: UnixMillis,
    /// The name of the node.
    pub node: String,
    /// The copy's bot shard. `None` without `--bot-shards`.
    pub bot_shard: Option<u32>,
    /// The id of the process that apolo has started. Lines of its children have it too.
    pub pid: u32,
    /// Counts the lines of that process from 1, also those that are no longer kept.
    pub number: u64,
    /// The text, without colours and tokens.
    pub text: String,
    /// Whether that process has crashed or hung since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub crashed: bool,
}

impl StatusView {
    /// The output that says why the bot does not run, if it has crashed.
    pub fn crashed_output(&self) -> Option<LogsRequest> {
        let rows = &self.gateway.as_ref()?.copies.as_ref()?.rows;
        let crashed = rows.iter().find(|row| row.status == CopyStatus::Crashed);
        let unready = rows.iter().find(|row| row.status != CopyStatus::Ready);
        let bot_shard = crashed.or(unready).and_then(|row| row.bot_shard);
        let has_crashed = crashed.is_some() || self.has_trouble(TroubleKind::BotCrashes);
        has_crashed.then(|| LogsRequest { after: String::new(), bot_shard })
    }
}

impl LogsView {
    /// The beginning of [`Self::error_line`].
    pub(crate) fn last_error(&self) -> Option<String> {
        Some(self.error_line()?.chars().take(ERROR_CHARS_MAX).collect())
    }

    /// The line that most likely says why the bot has crashed. The newest process may be the next one, so the one before it
    /// counts too.
    pub fn error_line(&self) -> Option<String> {
        let lines = || self.lines.iter().rev().filter(|line| !line.text.trim().is_empty());
        let newest = lines().next()?;
        let is_same =
            |one: &LogLine, other: &LogLine| one.pid == other.pid && one.node == other.node;
        let before = lines().find(|line| !is_same(line, newest)).unwrap_or(newest);
        let ends = [newest, before].map(|last| lines().filter(move |line| is_same(line, last)));
        let mut searched = ends.into_iter().flat_map(|lines| lines.take(ERROR_LINES_MAX));
        let text = searched.find(|line| line.is_error()).map_or_else(
            || {
                let longer = if before.number > newest.number { before } else { newest };
                format!("last output: {}", longer.text.trim())
            },
            |line| line.text.clone(),
        );
        Some(text)
    }
}

impl LogLine {
    /// Whether it begins like an uncaught error of JavaScript or Python, or like the end of their runtimes.
    fn is_error(&self) -> bool {
        let name = self.text.split([':', ' ', '[']).next().unwrap_or_default().to_lowercase();
        name.ends_with("error") || name.ends_with("exception") || name == "fatal"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last_error(processes: &[&str]) -> Option<String> {
        let mut logs = LogsView::default();
        for (output, pid) in processes.iter().zip(1..) {
            for (text, number) in output.lines().map(str::to_owned).zip(1..) {
                logs.lines.push(LogLine { pid, number, text, ..LogLine::default() });
            }
        }
        logs.last_error()
    }

    #[test]
    fn the_error_is_found_above_its_stack_trace_and_before_the_next_start() {
        let node = "  throw new Error(x);\nError [CODE]: no module\n    at a.js:1\n\nNode.js v22";
        let python = "Traceback:\n  File a.py\ndiscord.errors.LoginFailure: no token";

        assert_eq!(
            last_error(&["Error: old", node, "starting"]).unwrap(),
            "Error [CODE]: no module"
        );
        assert_eq!(last_error(&[node, "KeyError: 'a'"]).unwrap(), "KeyError: 'a'");
        let unknown = last_error(&["Error: old", python, "starting"]).unwrap();
        assert_eq!(unknown, "last output: discord.errors.LoginFailure: no token");
        assert_eq!(last_error(&[]), None);
    }

    #[test]
    fn the_end_of_a_runtime_is_found_above_its_native_stack() {
        for fatal in ["FATAL ERROR: Reached heap limit", "Fatal Python error: Segmentation fault"] {
            let output = format!("{fatal}\n 1: 0xb8a3e0 node::Abort() [node]");

            assert_eq!(last_error(&[&output]).unwrap(), fatal);
        }
    }
}
