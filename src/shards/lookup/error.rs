//! Errors of queries.

use thiserror::Error;

/// Why a query has no answer.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum LookupError {
    /// The bot is not in the guild.
    #[error("the bot is not in this guild")]
    UnknownGuild,
    /// The user is not in the guild.
    #[error("the user is not a member of this guild")]
    UnknownMember,
    /// The guild has no such channel.
    #[error("the guild has no such channel or active thread")]
    UnknownChannel,
    /// The answer is not known at the moment, for this reason. Try again later.
    #[error("{0}")]
    Unavailable(String),
    /// Discord's data does not have the expected form.
    #[error("Discord's data can't be read: {0}")]
    Undecodable(String),
}

impl LookupError {
    /// The error's code, for metrics and for bots in other languages.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::UnknownGuild => "unknownGuild",
            Self::UnknownMember => "unknownMember",
            Self::UnknownChannel => "unknownChannel",
            Self::Unavailable(_) => "unavailable",
            Self::Undecodable(_) => "undecodable",
        }
    }
}

pub(super) fn unavailable(why: impl Into<String>) -> LookupError {
    LookupError::Unavailable(why.into())
}
