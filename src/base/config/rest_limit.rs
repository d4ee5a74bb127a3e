//! The value of `--rest-limit`.

use std::fmt;

use super::{Invalid, value};

/// The highest limit that can be set. Discord's highest known one is 1,200.
const LIMIT_MAX: u64 = 100_000;

/// How the bot's REST requests are limited.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[doc(hidden)]
pub enum RestLimit {
    /// With a global limit that is learned from Discord.
    #[default]
    Auto,
    /// With this global limit, in requests a second.
    Fixed(u32),
    /// Not at all.
    Off,
}

impl RestLimit {
    pub(super) fn parse(text: &str) -> Result<Self, Invalid> {
        match text.to_ascii_lowercase().as_str() {
            "auto" => Ok(Self::Auto),
            // YAML reads a bare `off` as `false`.
            word if word == "off" || value::is_none(word) => Ok(Self::Off),
            _ => value::count(text, 1..=LIMIT_MAX).map(|count| Self::Fixed(count as u32)),
        }
    }

    pub const fn fixed(self) -> Option<u32> {
        if let Self::Fixed(limit) = self { Some(limit) } else { None }
    }
}

impl fmt::Display for RestLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Fixed(limit) => limit.fmt(f),
            Self::Off => f.write_str("off"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_word_or_a_positive_number() {
        for text in ["auto", "1200", "off"] {
            assert_eq!(RestLimit::parse(text).unwrap().to_string(), text);
        }
        for text in ["0", "-1", "100001", "50/s", "on", ""] {
            assert!(RestLimit::parse(text).is_err(), "{text}");
        }
    }
}
