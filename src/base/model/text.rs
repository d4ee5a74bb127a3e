//! Reads text from files and variables that people have written.
//!
//! Settings and tokens come from Windows editors, PowerShell, `docker --env-file`, copied `.env` lines and chat
//! messages. The functions here remove what these add. If a text is ambiguous, the error names the cause, but never
//! repeats the text, which may be a secret.

use std::{fs::File, io::Read as _, path::Path};

use encoding_rs::UTF_8;

/// Reads a text file of at most `bytes_max` bytes.
///
/// # Errors
///
/// Why the file can't be read, in words that follow its name.
#[doc(hidden)]
pub fn read(path: &Path, bytes_max: u64) -> Result<String, String> {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| error.to_string())?;
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    file.take(bytes_max + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    let read = bytes.len() as u64;
    if read > bytes_max {
        return Err(format!("it has {} bytes; the maximum is {bytes_max}", length.max(read)));
    }
    decode(&bytes)
}

/// Decodes a file: UTF-8, or UTF-16 with a byte-order mark, with any kind of line ends. In the result, lines end with
/// `\n`.
///
/// # Errors
///
/// The bytes are not text in one of these encodings.
#[doc(hidden)]
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        let line = 1 + before.matches('\n').count();
        return Err(format!("line {line} is not {}; save the file as UTF-8", encoding.name()));
    }
    with_plain_line_ends(&text)
}

/// The same, but malformed bytes become U+FFFD.
pub(crate) fn decode_lossy(bytes: &[u8]) -> Result<String, String> {
    with_plain_line_ends(&UTF_8.decode(bytes).0)
}

fn with_plain_line_ends(text: &str) -> Result<String, String> {
    if text.contains('\0') {
        return Err(
            "it contains zero bytes, like UTF-16 without a byte-order mark; save the file as UTF-8"
                .to_owned(),
        );
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Pairs of quotation marks that people and programs put around a value.
const QUOTES: [(char, char); 6] =
    [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('„', '“'), ('‘', '’')];

/// Removes white space, byte-order marks and a pair of quotation marks around a value.
pub(crate) fn trimmed(text: &str) -> &str {
    let mut text = text.trim_matches(is_blank);
    for (open, close) in QUOTES {
        let inner = text.strip_prefix(open).and_then(|rest| rest.strip_suffix(close));
        if let Some(inner) = inner.filter(|inner| !inner.contains([open, close])) {
            text = inner.trim_matches(is_blank);
        }
    }
    text
}

/// Whether a character is white space or invisible.
fn is_blank(letter: char) -> bool {
    letter.is_whitespace()
        || matches!(letter, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

/// Replaces full-width letters, digits and signs, as East Asian keyboards write them, with the usual ones.
pub(crate) fn half_width(text: &str) -> String {
    let half = |letter: char| match letter {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(letter) - 0xfee0).unwrap_or(letter),
        '\u{3000}' => ' ',
        _ => letter,
    };
    text.chars().map(half).collect()
}

/// Removes the fence that a chat message or README has around its code. All other lines keep their numbers.
#[doc(hidden)]
pub fn without_fence(text: &str) -> String {
    let is_fence = |line: &&str| line.trim_start().starts_with("```");
    if !text.lines().any(|line| is_fence(&line)) {
        return text.to_owned();
    }
    let lines = text.lines().map(|line| if is_fence(&line) { "" } else { line });
    lines.map(|line| format!("{line}\n")).collect()
}

/// Finds the secret in a text that may contain more: a line such as `DISCORD_TOKEN="…"`, possibly among others, in the
/// syntax of `.env` files, shells, PowerShell, YAML or JSON. `names` are the possible names of the secret.
///
/// # Errors
///
/// What the text contains instead, in words that follow its origin.
#[doc(hidden)]
pub fn secret<'a>(text: &'a str, names: &[&str]) -> Result<&'a str, String> {
    let is_content = |line: &&str| {
        !line.is_empty()
            && !line.starts_with('#')
            && !line.trim_matches('`').is_empty()
            && !line.starts_with("```")
    };
    let lines = || text.lines().map(|line| line.trim_matches(is_blank)).filter(is_content);
    let mut named = lines().filter_map(|line| assigned(line, names));
    if let Some(first) = named.next() {
        return if named.any(|other| other != first) {
            Err(format!("names {} more than once, with different values", names[0]))
        } else {
            Ok(first)
        };
    }
    let mut all = lines();
    match (all.next(), all.count()) {
        (None, _) => Err("is empty".to_owned()),
        (Some(line), 0) => Ok(alone(line)),
        (Some(_), more) => {
            Err(format!("has {} lines, none of which begins with {}=", more + 1, names[0]))
        }
    }
}

/// The value of a line that assigns one to any of `names`.
fn assigned<'a>(line: &'a str, names: &[&str]) -> Option<&'a str> {
    let (name, value) = line.split_once(['=', ':'])?;
    let name = name.trim_matches(is_blank);
    let name = ["export ", "set ", "ENV ", "- "]
        .iter()
        .find_map(|word| name.strip_prefix(word))
        .unwrap_or(name);
    // PowerShell's `$env:NAME = …` has a colon before its name.
    let (name, value) = match name {
        "$env" => value.split_once('=')?,
        name => (name, value),
    };
    let name = trimmed(name);
    names.iter().any(|known| known.eq_ignore_ascii_case(name)).then(|| alone(value))
}

/// Removes a comment, the comma or semicolon of a list, and quotation marks.
fn alone(text: &str) -> &str {
    let text = [" #", "\t#"].iter().fold(text, |text, it| text.split(it).next().unwrap_or(text));
    trimmed(text.trim_matches(is_blank).trim_end_matches([',', ';']))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: &[&str] = &["DISCORD_TOKEN", "TOKEN"];

    fn utf16_le(text: &str) -> Vec<u8> {
        let units = text.encode_utf16().flat_map(u16::to_le_bytes);
        [0xff, 0xfe].into_iter().chain(units).collect()
    }

    #[test]
    fn marks_encodings_and_line_ends_make_no_difference() {
        let big_endian: Vec<u8> = [0xfe, 0xff]
            .into_iter()
            .chain("a\nb".encode_utf16().flat_map(u16::to_be_bytes))
            .collect();

        for bytes in [
            b"a\nb".to_vec(),
            b"\xef\xbb\xbfa\r\nb".to_vec(),
            b"a\rb".to_vec(),
            utf16_le("a\r\nb"),
            big_endian,
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("a\nb"), "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_named_with_the_line() {
        assert_eq!(
            decode(b"a\nna\xefve").unwrap_err(),
            "line 2 is not UTF-8; save the file as UTF-8"
        );
        assert!(decode(b"a\0b\0").unwrap_err().contains("UTF-16 without a byte-order mark"));
        assert!(decode(&utf16_le("ab")[..5]).is_err());
    }

    #[test]
    fn quotes_and_invisible_characters_around_a_value_are_trimmed() {
        for text in [
            "data",
            "data\r",
            " 'data' ",
            "\"data\"",
            "“data”",
            "\u{feff}data\u{200b}",
            "\u{a0}data\t\n",
        ] {
            assert_eq!(trimmed(text), "data", "{text:?}");
        }
        assert_eq!(trimmed("'a','b'"), "'a','b'");
        assert_eq!(trimmed("it's"), "it's");
    }

    #[test]
    fn a_secret_is_found_in_the_line_that_names_it() {
        for text in [
            "abc.def",
            "abc.def # the shop's",
            "\"abc.def\"",
            "```\nabc.def\n```",
            "DISCORD_TOKEN=abc.def",
            "export DISCORD_TOKEN='abc.def'",
            "$env:DISCORD_TOKEN = \"abc.def\"",
            "# bot\nCLIENT_ID=7\nTOKEN=abc.def\n",
            "{\n  \"clientId\": \"7\",\n  \"token\": \"abc.def\",\n}",
        ] {
            assert_eq!(secret(text, NAMES), Ok("abc.def"), "{text}");
        }
    }

    #[test]
    fn a_text_that_may_hold_several_secrets_holds_none_and_is_not_repeated() {
        for text in ["", "\n# nothing\n", "s3cret\ns4cret", "TOKEN=s3cret\nDISCORD_TOKEN=s4cret"] {
            let problem = secret(text, NAMES).unwrap_err();

            assert!(!problem.contains("cret"), "{problem}");
        }
    }

    #[test]
    fn letters_of_full_width_are_the_same_letters() {
        assert_eq!(half_width("ｊｓｏｎ　１"), "json 1");
    }
}
