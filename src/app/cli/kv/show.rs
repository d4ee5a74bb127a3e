//! Prints key-value data for people and for scripts.

use std::{
    io::{self, IsTerminal as _},
    iter,
    time::Duration,
};

use super::super::{
    CommandFailure,
    output::{json_line, say, say_bytes, say_exactly, say_json, thousands},
};
use apolo_base::model::{escaped, escaped_lines};
use apolo_ports::api::{KvChange, KvDone, KvRow, KvScore, KvText};

/// The maximum length of a value in a table, in characters. The key has to fit on the same line of a terminal.
const SHOWN_MAX: usize = 60;

/// Prints only the value. A pipe gets it exactly as it was set. Other kinds of data are described.
pub(super) fn row(row: &KvRow, json: bool) -> Result<(), CommandFailure> {
    match &row.value {
        _ if json => say_json(row),
        Some(value) if io::stdout().is_terminal() => say_exactly(&for_terminal(value)).map(drop),
        Some(KvText::Text(text)) => say_exactly(text).map(drop),
        Some(hex) => say_bytes(&hex.bytes().unwrap_or_default()),
        None => say(escaped(&content(row))),
    }
}

/// Text keeps only its line ends and tabs as they are. Other bytes are shown as hexadecimal digits.
fn for_terminal(value: &KvText) -> String {
    let text = value.bytes().and_then(|bytes| String::from_utf8(bytes).ok());
    let (KvText::Text(digits) | KvText::Hex(digits)) = value;
    text.map_or_else(
        || format!("0x{}", escaped(digits)),
        |text| text.split('\t').map(escaped_lines).collect::<Vec<_>>().join("\t"),
    )
}

pub(super) const KEYS: &[&str] = &["key", "kind", ">revision", ">ttl", "content"];

pub(super) fn key(_: usize, row: &KvRow) -> Vec<String> {
    let ttl = row.ttl_ms.map_or_else(|| "-".to_owned(), left);
    let kind = row.kind.to_string();
    let revision = row.modified.to_string();
    vec![row.key.clone(), kind, revision, ttl, content(row)]
}

pub(super) const SCORES: &[&str] = &[">rank", ">score", "member"];

pub(super) fn score(rank: usize, KvScore { member, score }: &KvScore) -> Vec<String> {
    vec![rank.to_string(), number(*score), member.clone()]
}

/// Prints the resulting number if there is one, so that scripts can use it.
pub(super) fn done(done: &KvDone, json: bool) -> Result<(), CommandFailure> {
    match done {
        _ if json => say_json(done),
        KvDone { number: Some(number), .. } => say(number),
        KvDone { revision: Some(revision), .. } => say(format_args!("revision {revision}")),
        _ => say("nothing to do"),
    }
}

/// A change in one line, even if the value has several.
pub(super) fn change(change: &KvChange, json: bool) -> Result<String, CommandFailure> {
    if json {
        return json_line(change);
    }
    let KvChange { revision, key, change: what, value, number, name } = change;
    let key = escaped(key);
    let words = iter::once(format!("{revision}  {what}  {key}"))
        .chain(name.as_deref().map(|name| escaped(name).into_owned()))
        .chain(number.map(|number| number.to_string()))
        .chain(value.as_ref().map(shortened));
    Ok(words.collect::<Vec<_>>().join("  "))
}

fn content(row: &KvRow) -> String {
    match row {
        KvRow { value: Some(value), .. } => shortened(value),
        KvRow { holder: Some(holder), created, .. } => {
            format!("held by {holder} with token {created}")
        }
        KvRow {
            number: Some(members),
            kind: apolo_consensus::state::kv::ValueKind::Leaderboard,
            ..
        } => {
            format!("{} members", number(*members))
        }
        KvRow { number: Some(count), .. } => count.to_string(),
        KvRow { .. } => String::new(),
    }
}

fn shortened(value: &KvText) -> String {
    let (text, prefix) = match value {
        KvText::Text(text) => (text, ""),
        KvText::Hex(digits) => (digits, "0x"),
    };
    let spaced = |c: char| if c.is_control() { ' ' } else { c };
    let line: String = text.chars().take(SHOWN_MAX).map(spaced).collect();
    let line = escaped(&line);
    let more = if text.chars().nth(SHOWN_MAX).is_some() { "…" } else { "" };
    format!("{prefix}{line}{more}")
}

fn number(number: i64) -> String {
    let sign = if number < 0 { "-" } else { "" };
    format!("{sign}{}", thousands(number.unsigned_abs()))
}

fn left(ttl_ms: u64) -> String {
    let span = Duration::from_secs(ttl_ms.div_ceil(1_000));
    humantime::format_duration(span).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_one_line_with_any_name_in_it() {
        let forged = KvChange {
            revision: 7,
            key: "a\n8  deleted  b".to_owned(),
            change: "acquired".to_owned(),
            value: None,
            number: None,
            name: Some("me\u{202e}\n".to_owned()),
        };

        let line = change(&forged, false).unwrap();

        assert_eq!(line, r"7  acquired  a\n8  deleted  b  me\u{202e}\n");
        let json = change(&forged, true).unwrap();
        assert_eq!(serde_json::from_str::<KvChange>(&json).unwrap(), forged);
    }

    #[test]
    fn in_a_terminal_text_stays_text_and_other_bytes_are_digits() {
        let shown = |bytes: &[u8]| for_terminal(&KvText::of(bytes));

        assert_eq!(shown(b"two\n\tlines"), "two\n\tlines");
        assert_eq!(shown(b"\x1b[2Jgone\r"), r"\u{1b}[2Jgone\r");
        assert_eq!(shown("\u{202e}txt".as_bytes()), r"\u{202e}txt");
        assert_eq!(shown(b"\x9b\x00"), "0x9b00");
    }

    #[test]
    fn a_long_value_or_one_of_many_lines_takes_one_line() {
        let text = KvText::Text(format!("two\nlines {}", "x".repeat(100)));

        let line = shortened(&text);

        assert!(line.starts_with("two lines xxx") && line.ends_with('…'), "{line}");
        assert_eq!(line.chars().count(), SHOWN_MAX + 1);
        assert_eq!(shortened(&KvText::Hex("ff00".to_owned())), "0xff00");
        assert_eq!(number(-1_234), "-1,234");
    }
}
