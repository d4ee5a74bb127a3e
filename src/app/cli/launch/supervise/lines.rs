//! Turns the bytes that a bot writes into lines that may be shown to others. Pure.

use std::sync::Arc;

use apolo_base::model::Token;

/// The rest of a longer line is dropped.
const LINE_BYTES_MAX: usize = 8 * 1024;

/// A shorter token is made up for a trial, and would match parts of ordinary words.
const SECRET_BYTES_MIN: usize = 8;

/// Tokens are hidden in whole lines, so it does not matter how the bytes are split.
#[derive(Debug)]
pub(super) struct LineSplitter {
    secrets: Arc<[Token]>,
    /// The beginning of the next line. It has one byte too many if it was cut.
    begun: Vec<u8>,
}

impl LineSplitter {
    pub(super) const fn new(secrets: Arc<[Token]>) -> Self {
        Self { secrets, begun: Vec::new() }
    }

    /// Takes bytes, of which only the last may end a line. Returns that line.
    pub(super) fn take(&mut self, bytes: &[u8]) -> Option<String> {
        let ended = bytes.strip_suffix(b"\n");
        let part = ended.unwrap_or(bytes);
        let room = LINE_BYTES_MAX + 1 - self.begun.len();
        self.begun.extend_from_slice(&part[..part.len().min(room)]);
        ended.map(|_| self.end_line())
    }

    /// The last line, if it has no end.
    pub(super) fn finish(mut self) -> Option<String> {
        (!self.begun.is_empty()).then(|| self.end_line())
    }

    fn end_line(&mut self) -> String {
        let is_cut = self.begun.len() > LINE_BYTES_MAX;
        let raw = std::mem::take(&mut self.begun);
        let mut text =
            console::strip_ansi_codes(String::from_utf8_lossy(&raw).trim_end_matches('\r'))
                .into_owned();
        for secret in
            self.secrets.iter().map(Token::expose).filter(|secret| secret.len() >= SECRET_BYTES_MIN)
        {
            text = text.replace(secret, "<redacted>");
        }
        if is_cut {
            // The cut may have gone through a token.
            let longest =
                self.secrets.iter().map(|secret| secret.expose().len()).max().unwrap_or(0);
            text.truncate(text.floor_char_boundary(text.len().saturating_sub(longest)));
            text.push_str(" [cut]");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "MTAw.GexAmp.of-a-token";

    /// The lines, if the bytes come in reads of this size.
    fn lines(bytes: &[u8], size: usize) -> Vec<String> {
        let mut splitter =
            LineSplitter::new([TOKEN, "any"].into_iter().filter_map(Token::parse).collect());
        let parts = bytes.chunks(size).flat_map(|read| read.split_inclusive(|byte| *byte == b'\n'));
        let mut lines: Vec<_> = parts.filter_map(|part| splitter.take(part)).collect();
        lines.extend(splitter.finish());
        lines
    }

    #[test]
    fn the_token_is_hidden_however_the_reads_split_it() {
        let written = format!("Bot {TOKEN}!\r\n\nmany \x1b[31mMTAw\x1b[0m.GexAmp.of-a-token, grün");

        for size in 1..=written.len() {
            assert_eq!(
                lines(written.as_bytes(), size),
                ["Bot <redacted>!", "", "many <redacted>, grün"]
            );
        }
    }

    #[test]
    fn an_endless_line_is_cut_and_shows_no_part_of_a_token() {
        for before in LINE_BYTES_MAX - TOKEN.len() - 2..LINE_BYTES_MAX + 2 {
            let written = format!("{}{TOKEN}{}\nnext\n", "x".repeat(before), "x".repeat(20_000));

            let lines = lines(written.as_bytes(), 1_000);

            assert!(lines[0].len() <= LINE_BYTES_MAX && lines[0].ends_with(" [cut]"));
            assert!(!lines[0].contains('M'), "{before}");
            assert_eq!(lines[1..], ["next"]);
        }
    }

    #[test]
    fn invalid_bytes_are_replaced() {
        assert_eq!(lines(b"a\xff\xc3\n", 1), ["a\u{fffd}\u{fffd}"]);
    }
}
