//! Escapes text from other people before it is printed.

use std::{borrow::Cow, fmt::Write as _};

/// Escapes all characters that could forge or hide the text around them, such as `\n` or `\u{1b}`: line ends, terminal
/// sequences, invisible characters, and characters that change the direction of text. Every text that other people have
/// chosen must pass through this before it is shown. JSON has [`escaped_json`].
#[doc(hidden)]
pub fn escaped(text: &str) -> Cow<'_, str> {
    escaped_if(text, is_treacherous)
}

/// Does the same for a text of several lines. Parts of it may already have been [`escaped`].
#[doc(hidden)]
pub fn escaped_lines(text: &str) -> Cow<'_, str> {
    escaped_if(text, |c| c != '\n' && is_treacherous(c))
}

/// Does the same for JSON, which keeps its meaning. JSON itself escapes only the control characters of ASCII.
#[doc(hidden)]
pub fn escaped_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            // These three can only be white space between values.
            '\r' => escaped.push(' '),
            '\n' | '\t' => escaped.push(c),
            _ if is_treacherous(c) => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    let _ = write!(escaped, "\\u{unit:04x}");
                }
            }
            _ => escaped.push(c),
        }
    }
    escaped
}

fn escaped_if(text: &str, wanted: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&wanted) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if wanted(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Whether a character is a control character, or one of Unicode's format characters and separators that reorder, end
/// or hide text. The joiners (U+200C, U+200D) are allowed, because Persian words and many emoji need them.
fn is_treacherous(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}'
                | '\u{180e}'
                | '\u{200b}'
                | '\u{200e}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{fff9}'..='\u{fffb}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_has_the_same_value() {
        let json = "[\r\n\t\"\u{9b}2J\u{7f}\u{202e}\u{e0041}\u{e9}\"]";

        let shown = escaped_json(json);

        assert_eq!(shown, "[ \n\t\"\\u009b2J\\u007f\\u202e\\udb40\\udc41\u{e9}\"]");
        let value = |json| serde_json::from_str::<serde_json::Value>(json).unwrap();
        assert_eq!(value(&shown), value(json));
    }

    #[test]
    fn control_characters_are_escaped_and_ordinary_text_is_not() {
        for (text, shown) in [
            ("a\nb\r\tc", r"a\nb\r\tc"),
            ("\u{1b}[2Kgone\u{9b}1m", r"\u{1b}[2Kgone\u{9b}1m"),
            ("\u{202e}txt.exe", r"\u{202e}txt.exe"),
            ("a\u{2028}b\u{feff}", r"a\u{2028}b\u{feff}"),
        ] {
            assert_eq!(escaped(text), shown);
        }
        for text in
            ["na\u{ef}ve \"C:\\x\"", "e\u{301}", "\u{1f468}\u{200d}\u{1f469}\u{200d}\u{1f467}"]
        {
            assert_eq!(escaped(text), text);
        }
        assert_eq!(escaped_lines("one\ntwo\u{7}"), "one\ntwo\\u{7}");
    }
}
