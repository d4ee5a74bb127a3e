//! Errors in the configuration, with advice for the operator.

use std::{fmt, path::PathBuf};

use thiserror::Error;

use super::{Origin, Setting, secret};

/// Why a value is invalid.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Invalid {
    /// What is wrong; reads after the value.
    pub problem: String,
    /// What was probably meant.
    pub instead: Option<String>,
    /// The text may hold a secret and must not be shown.
    pub secret: bool,
}

impl Invalid {
    pub(super) fn new(problem: impl Into<String>) -> Self {
        Self { problem: problem.into(), instead: None, secret: false }
    }

    pub(super) fn secret(problem: impl Into<String>) -> Self {
        Self { secret: true, ..Self::new(problem) }
    }

    pub(super) fn instead(self, text: impl Into<String>) -> Self {
        Self { instead: Some(text.into()), ..self }
    }

    pub(super) fn instead_closest<'a>(
        self,
        word: &str,
        known: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        Self { instead: closest(word, known).map(str::to_owned), ..self }
    }
}

/// An error in the configuration.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// A setting has an invalid value.
    #[error("{} {} ({origin})", Shown { key, text, secret: invalid.secret }, invalid.problem)]
    Invalid {
        /// The setting.
        key: &'static str,
        /// Its value.
        text: String,
        /// Where the value came from.
        origin: Origin,
        /// Why it is invalid.
        invalid: Box<Invalid>,
    },
    /// An environment variable is not UTF-8.
    #[error("the environment variable {variable} is not UTF-8")]
    NotUnicode {
        /// The variable.
        variable: String,
    },
    /// The settings file has an unknown key.
    #[error("{key} is not a setting ({origin})")]
    UnknownKey {
        /// The key.
        key: String,
        /// Where the key is.
        origin: Origin,
        /// The setting that was probably meant.
        closest: Option<&'static str>,
    },
    /// A setting of an earlier release is still set.
    #[error("the setting {key} was removed ({origin})")]
    Removed {
        /// The setting.
        key: &'static str,
        /// Where it was found.
        origin: Origin,
        /// What to do instead.
        upgrade_step: &'static str,
    },
    /// The settings file has a table or a date instead of text, a number or a list.
    #[error("{key} is a {kind}, not text or a number ({origin})")]
    WrongKind {
        /// The key.
        key: String,
        /// The kind of value that was found.
        kind: &'static str,
        /// Where the key is.
        origin: Origin,
    },
    /// The settings file or the command line has a secret.
    #[error("{name} must not be set here ({origin})")]
    SecretOutsideEnvironment {
        /// The key or flag.
        name: String,
        /// Where it was found.
        origin: Origin,
        /// The variable to use instead.
        variable: &'static str,
    },
    /// The settings file can't be read.
    #[error("the file {} can't be read: {reason} ({origin})", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The system's error.
        reason: String,
        /// Where the file was named.
        origin: Origin,
    },
    /// The settings file is not valid TOML.
    #[error("the file {} is not valid TOML: {reason}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The parser's message, without the file's content.
        reason: String,
    },
    /// A secret can't be used.
    #[error("the secret {origin} {problem}")]
    Secret {
        /// Where it came from.
        origin: Origin,
        /// What is wrong with it.
        problem: String,
    },
    /// A secret's variable and its `_FILE` variable are both set.
    #[error("{variable} and {variable}_FILE are both set")]
    SecretTwice {
        /// The first of the two.
        variable: &'static str,
    },
    /// The command needs the bot's token.
    #[error("there is no bot token: neither DISCORD_TOKEN nor DISCORD_TOKEN_FILE is set")]
    TokenMissing,
    /// Two settings contradict each other, or the bot's `.env` file has no token.
    #[error("{0}")]
    Conflict(String),
}

impl ConfigError {
    /// What to do, as a sentence.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        match self {
            Self::Invalid { key, invalid, .. } => {
                let expected = Setting::of(key).map_or("another value", |setting| setting.expected);
                Some(match &invalid.instead {
                    Some(text) => format!("Expected {expected}. Did you mean {text:?}?"),
                    None => format!("Expected {expected}."),
                })
            }
            Self::UnknownKey { closest: Some(key), .. } => Some(format!("Did you mean {key:?}?")),
            Self::UnknownKey { .. } => Some(
                "`apolo run --help` lists all settings. A key is the flag without `--`."
                    .to_owned(),
            ),
            Self::Removed { upgrade_step, .. } => Some((*upgrade_step).to_owned()),
            Self::WrongKind { .. } => Some("Write `key = \"value\"`.".to_owned()),
            Self::SecretOutsideEnvironment { variable: secret::JOIN_TOKEN, .. } => Some(
                "Other users can see command lines and settings files. Put the token into a file, and name the file with --join-token-file or APOLO_JOIN_TOKEN_FILE."
                    .to_owned(),
            ),
            Self::SecretOutsideEnvironment { variable, .. } => Some(format!(
                "Other users can see command lines and settings files. Set {variable}, or set {variable}_FILE to the name of a file that holds the secret."
            )),
            Self::Secret {
                origin: Origin::Environment(variable) | Origin::SecretFile { variable, .. },
                ..
            } if variable.starts_with(secret::DISCORD_TOKEN) => {
                Some("Expected only the token, as Discord's developer portal shows it.".to_owned())
            }
            Self::Secret {
                origin: Origin::Environment(variable) | Origin::SecretFile { variable, .. },
                ..
            } if variable.starts_with(super::NOTIFY_URL_VARIABLE) => {
                Some("Expected the URL of a webhook, as Discord's `Copy Webhook URL` gives it.".to_owned())
            }
            Self::Secret { .. } => Some("Expected only the token, on one line.".to_owned()),
            Self::SecretTwice { variable } => {
                Some(format!("Unset one of them. Keep {variable}_FILE if your secrets are mounted as files."))
            }
            Self::TokenMissing => Some(
                "Set one of them. To try apolo without a token, run `apolo dev`."
                    .to_owned(),
            ),
            Self::NotUnicode { .. } | Self::File { .. } | Self::Syntax { .. } | Self::Conflict(_) => None,
        }
    }
}

/// The maximum number of errors that are shown.
pub const ERRORS_SHOWN_MAX: usize = 20;

/// All errors in a configuration; never empty.
#[derive(Debug, Error)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, error) in self.0.iter().take(ERRORS_SHOWN_MAX).enumerate() {
            if nth > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{error}")?;
            if let Some(advice) = error.advice() {
                write!(f, ". {advice}")?;
            }
        }
        match self.0.len().saturating_sub(ERRORS_SHOWN_MAX) {
            0 => Ok(()),
            more => write!(f, "\nand {more} more"),
        }
    }
}

struct Shown<'a> {
    key: &'a str,
    text: &'a str,
    secret: bool,
}

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.secret {
            return write!(f, "the value of {}", self.key);
        }
        let shown: String = self.text.chars().take(TEXT_SHOWN_MAX).collect();
        let more = if shown.len() < self.text.len() { "…" } else { "" };
        write!(f, "{} = {shown:?}{more}", self.key)
    }
}

/// The word in `known` that is similar to `word`, which is probably a misspelling of it.
pub(super) fn closest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word: String = word.chars().take(TEXT_SHOWN_MAX).collect::<String>().to_ascii_lowercase();
    let distance =
        |candidate: &str| strsim::damerau_levenshtein(&word, &candidate.to_ascii_lowercase());
    known
        .into_iter()
        .map(|candidate| (distance(candidate), candidate))
        .filter(|(distance, candidate)| *distance * 3 <= candidate.len().max(3))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// How much of an invalid value is shown, in characters.
const TEXT_SHOWN_MAX: usize = 80;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_key_gets_a_suggestion_and_an_unrelated_one_gets_none() {
        let known = ["data-dir", "http-addr", "quic-addr"];

        assert_eq!(closest("data_dir", known), Some("data-dir"));
        assert_eq!(closest("HTTP-ADR", known), Some("http-addr"));
        assert_eq!(closest("colour", known), None);
    }
}
