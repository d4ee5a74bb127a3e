//! Prints text, tables and JSON to stdout.

use std::net::{Ipv4Addr, SocketAddr};
use std::{
    fmt,
    io::{self, IsTerminal as _, Write},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use comfy_table::{Cell, CellAlignment, ContentArrangement, Table, presets};
use serde::Serialize;

use super::CommandFailure;
use apolo_base::model::{UnixMillis, escaped, escaped_json, escaped_lines};

/// Prints a line. It is not an error if the reader has closed the pipe, as `| head` does.
pub(super) fn say(line: impl fmt::Display) -> Result<(), CommandFailure> {
    say_on(line).map(drop)
}

/// Prints one line of a longer output. Returns whether the reader still reads.
pub(super) fn say_on(line: impl fmt::Display) -> Result<bool, CommandFailure> {
    say_exactly(&escaped_lines(&line.to_string()))
}

/// Prints text that is escaped already, or that goes to no terminal.
pub(super) fn say_exactly(text: &str) -> Result<bool, CommandFailure> {
    written(writeln!(io::stdout().lock(), "{text}"))
}

/// Prints JSON, indented.
pub(super) fn say_json(value: &impl Serialize) -> Result<(), CommandFailure> {
    say_exactly(&pretty_json(value)?).map(drop)
}

/// JSON for stdout, indented.
pub(super) fn pretty_json(value: &impl Serialize) -> Result<String, CommandFailure> {
    serde_json::to_string_pretty(value)
        .map(json_for_stdout)
        .map_err(|error| CommandFailure::failed(format!("can't write JSON: {error}")))
}

/// Escapes JSON if stdout is a terminal. A pipe gets it as it is.
pub(super) fn json_for_stdout(json: String) -> String {
    if io::stdout().is_terminal() { escaped_json(&json) } else { json }
}

/// Clears the terminal and prints the text. Without a terminal, only prints it.
pub(super) fn redraw(text: &str) -> Result<(), CommandFailure> {
    clear()?;
    say(text)
}

/// Clears the terminal, if there is one.
pub(super) fn clear() -> Result<(), CommandFailure> {
    let terminal = console::Term::stdout();
    if terminal.is_term() {
        written(terminal.clear_screen()).map(drop)?;
    }
    Ok(())
}

/// Prints JSON on one line, for programs that read line by line.
pub(super) fn say_line_of_json(value: &impl Serialize) -> Result<(), CommandFailure> {
    say_exactly(&json_line(value)?).map(drop)
}

/// JSON for stdout, on one line.
pub(super) fn json_line(value: &impl Serialize) -> Result<String, CommandFailure> {
    serde_json::to_string(value)
        .map(json_for_stdout)
        .map_err(|error| CommandFailure::failed(format!("can't write JSON: {error}")))
}

/// `2026-11-27T19:33:20.123Z`.
pub(super) fn timestamp(at: UnixMillis) -> String {
    date(at, humantime::format_rfc3339_millis)
}

/// A time in one of the forms of RFC 3339. That ends with the year 9999, so a later time is shown as a number.
pub(super) fn date(at: UnixMillis, form: fn(SystemTime) -> humantime::Rfc3339Timestamp) -> String {
    let mut text = String::new();
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(at.0));
    match time.map(|time| fmt::write(&mut text, format_args!("{}", form(time)))) {
        Some(Ok(())) => text,
        _ => format!("{} ms after 1970", at.0),
    }
}

/// Prints bytes.
pub(super) fn say_bytes(bytes: &[u8]) -> Result<(), CommandFailure> {
    written(io::stdout().lock().write_all(bytes)).map(drop)
}

/// Whether the text was written. `false` if the reader has closed the pipe.
fn written(result: io::Result<()>) -> Result<bool, CommandFailure> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(CommandFailure::failed(format!("can't write to stdout: {error}"))),
    }
}

/// Prints a list page by page, as a table or as one JSON array.
#[derive(Debug)]
pub(super) struct Listing {
    titles: &'static [&'static str],
    json: bool,
    /// The number of rows printed so far.
    count: usize,
}

impl Listing {
    pub(super) const fn new(titles: &'static [&'static str], json: bool) -> Self {
        Self { titles, json, count: 0 }
    }

    /// Prints some rows. `line` returns the cells of a row, and gets its number, counted from 1. Returns whether the
    /// reader still reads.
    pub(super) fn page<R: Serialize>(
        &mut self,
        rows: &[R],
        line: impl Fn(usize, &R) -> Vec<String>,
    ) -> Result<bool, CommandFailure> {
        let text = if self.json { self.json_of(rows)? } else { self.table_of(rows, line) };
        self.count += rows.len();
        written(io::stdout().lock().write_all(text.as_bytes()))
    }

    /// Ends the list. It may be empty.
    pub(super) fn end(self) -> Result<(), CommandFailure> {
        match (self.json, self.count) {
            (true, 0) => say("[]"),
            (true, _) => say("\n]"),
            (false, 0) => say(table(self.titles, [])),
            (false, _) => Ok(()),
        }
    }

    fn table_of<R>(&self, rows: &[R], line: impl Fn(usize, &R) -> Vec<String>) -> String {
        let lines = rows.iter().zip(self.count + 1..).map(|(row, number)| line(number, row));
        let titles_seen = usize::from(self.count > 0);
        table(self.titles, lines).lines().skip(titles_seen).map(|line| line + "\n").collect()
    }

    /// The rows in the format of [`say_json`], as a part of the whole array.
    fn json_of<R: Serialize>(&self, rows: &[R]) -> Result<String, CommandFailure> {
        let mut text = String::new();
        for (row, number) in rows.iter().zip(self.count..) {
            text.push_str(if number == 0 { "[\n  " } else { ",\n  " });
            text.push_str(&pretty_json(row)?.replace('\n', "\n  "));
        }
        Ok(text)
    }
}

/// A table without borders, which is easy to read for people and for `awk`. Cells are escaped, so each row is one line.
/// Columns whose title starts with `>` are aligned to the right.
pub(super) fn table(titles: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    let plain = titles.iter().map(|title| title.trim_start_matches('>'));
    let right: Vec<bool> = titles.iter().map(|title| title.starts_with('>')).collect();
    let align = |text: String, right: bool| {
        let side = if right { CellAlignment::Right } else { CellAlignment::Left };
        Cell::new(escaped(&text)).set_alignment(side)
    };
    table.set_header(plain.zip(&right).map(|(title, right)| align(title.to_owned(), *right)));
    for row in rows {
        table.add_row(row.into_iter().zip(&right).map(|(text, right)| align(text, *right)));
    }
    table
}

/// A number with separators: `1234567` becomes `1,234,567`.
pub(super) fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (nth, digit) in digits.chars().enumerate() {
        if nth > 0 && (digits.len() - nth).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// The address at which this machine's browser and bots can connect.
pub(super) fn reached(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        return SocketAddr::from((Ipv4Addr::LOCALHOST, address.port()));
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_set_apart() {
        let texts = [0, 999, 1_000, 1_234_567].map(thousands);

        assert_eq!(texts, ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn any_time_can_be_shown() {
        let texts = [1_000, 1_798_131_600_000_000].map(|ms| timestamp(UnixMillis(ms)));

        assert_eq!(texts, ["1970-01-01T00:00:01.000Z", "1798131600000000 ms after 1970"]);
    }

    #[test]
    fn a_cell_is_one_line_with_any_content() {
        let forged = "a\n   2  \u{1b}[1mb".to_owned();

        let table = table(&["key"], [vec![forged]]);

        assert_eq!(table.lines().count(), 2);
        assert!(table.to_string().contains(r"a\n   2  \u{1b}[1mb"), "{table}");
    }

    #[test]
    fn a_list_in_pages_reads_as_one() {
        let rows = [("a", 1), ("b", 20), ("c", 3)];
        let line = |number: usize, row: &(&str, i32)| vec![number.to_string(), row.0.to_owned()];
        let paged = |json| {
            let mut listing = Listing::new(&[">rank", "key"], json);
            let mut text = String::new();
            for page in rows.chunks(2) {
                let more = if json {
                    listing.json_of(page).unwrap()
                } else {
                    listing.table_of(page, line)
                };
                text.push_str(&more);
                listing.count += page.len();
            }
            text
        };

        assert_eq!(paged(true) + "\n]", serde_json::to_string_pretty(&rows).unwrap());
        let lines: Vec<_> = paged(false).lines().map(|line| line.trim_end().to_owned()).collect();
        assert_eq!(lines, [" rank  key", "    1  a", "    2  b", "    3  c"]);
    }

    #[test]
    fn numbers_are_aligned_to_the_right() {
        let row = |shard: &str, status: &str| vec![shard.to_owned(), status.to_owned()];
        let table = table(&[">shard", "status"], [row("7", "ready"), row("10", "dead")]);

        let lines: Vec<String> = table.lines().map(|line| line.trim_end().to_owned()).collect();

        assert_eq!(lines, [" shard  status", "     7  ready", "    10  dead"]);
    }
}
