//! Writes words for a shell.

use std::borrow::Cow;

/// An argument or a path, as a word that `sh` reads as it is.
pub(super) fn shell_word(word: &str) -> Cow<'_, str> {
    shlex::try_quote(word).expect("arguments and paths have no zero bytes")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_quoted_word_is_never_code() {
        for word in ["node-1:/srv/bot", "", "npm ci && it's $(false) `x` \\ *", "~"] {
            let script = format!("printf '[%s]' {}", shell_word(word));

            let printed = Command::new("sh").args(["-c", &script]).output().unwrap().stdout;

            assert_eq!(printed, format!("[{word}]").as_bytes());
        }
    }
}
