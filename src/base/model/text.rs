//! Reads text from files and variables that people have written.
//!
//! Settings and tokens come from Windows editors, PowerShell and `docker --env-file`. The functions here remove what
//! these add. An error names the cause, but never repeats the text, which may be a secret.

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

/// Removes white space, byte-order marks and a pair of plain quotation marks around a value.
#[doc(hidden)]
pub fn trimmed(text: &str) -> &str {
    let mut text = text.trim_matches(is_blank);
    for quote in ['"', '\'', '`'] {
        let inner = text.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
        if let Some(inner) = inner.filter(|inner| !inner.contains(quote)) {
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

#[cfg(test)]
mod tests {
    use super::*;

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
        for text in
            ["data", "data\r", " 'data' ", "\"data\"", "\u{feff}data\u{200b}", "\u{a0}data\t\n"]
        {
            assert_eq!(trimmed(text), "data", "{text:?}");
        }
        assert_eq!(trimmed("'a','b'"), "'a','b'");
        assert_eq!(trimmed("it's"), "it's");
    }
}
