//! The settings for which it matters whether the owner has set them.

use super::{Config, Origin};

/// A setting whose default value means something else than the same value from the owner.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SettingKey {
    /// `--bot-addr`
    BotAddr,
    /// `--data-dir`
    DataDir,
    /// `--gateway-addr`
    GatewayAddr,
    /// `--hang-timeout`
    HangTimeout,
    /// `--hold-commands`
    HoldCommands,
    /// `--http-addr`
    HttpAddr,
    /// `--intents`
    Intents,
    /// `--log-level`
    LogLevel,
    /// `--quic-addr`
    QuicAddr,
    /// `--repeats`
    Repeats,
    /// `--wait-for`
    WaitFor,
}

impl SettingKey {
    /// Its key in the table of settings.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::BotAddr => "bot-addr",
            Self::DataDir => "data-dir",
            Self::GatewayAddr => "gateway-addr",
            Self::HangTimeout => "hang-timeout",
            Self::HoldCommands => "hold-commands",
            Self::HttpAddr => "http-addr",
            Self::Intents => "intents",
            Self::LogLevel => "log-level",
            Self::QuicAddr => "quic-addr",
            Self::Repeats => "repeats",
            Self::WaitFor => "wait-for",
        }
    }
}

impl Config {
    /// Whether a flag, a variable or the settings file has given this setting.
    #[doc(hidden)]
    #[must_use]
    pub fn is_set(&self, key: SettingKey) -> bool {
        self.origin(key.as_str()) != Origin::Default
    }
}
