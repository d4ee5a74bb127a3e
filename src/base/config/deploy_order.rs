//! The value of `--deploy`.

use super::Invalid;

/// How a deploy replaces a process of the bot.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[doc(hidden)]
pub enum DeployOrder {
    /// The old process ends once the new one works.
    StartFirst,
    /// The new process starts once the old one has ended.
    #[default]
    StopFirst,
}

impl DeployOrder {
    pub(super) fn parse(text: &str) -> Result<Self, Invalid> {
        let mut all = [Self::StartFirst, Self::StopFirst].into_iter();
        all.find(|order| text.eq_ignore_ascii_case(order.as_str()))
            .ok_or_else(|| Invalid::new("is not an order of deploying"))
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::StartFirst => "start-first",
            Self::StopFirst => "stop-first",
        }
    }
}
