//! The table of removed settings. Each is refused with its upgrade step, because ignoring it would change what a node does
//! without a word.

use super::{ConfigError, Origin};

/// A setting that an earlier release had.
#[derive(Debug)]
pub(super) struct RemovedSetting {
    /// Its key in the settings file; with `--` in front, its flag.
    pub(super) key: &'static str,
    /// Its environment variable, if it had one.
    pub(super) variable: Option<&'static str>,
    /// What to do instead, in sentences.
    upgrade_step: &'static str,
}

pub(super) const REMOVED_SETTINGS: &[RemovedSetting] = &[
    RemovedSetting { key: "reshard", variable: None, upgrade_step: "Use the flag --new-sessions." },
    RemovedSetting {
        key: "discord-addr",
        variable: Some("APOLO_DISCORD_ADDR"),
        upgrade_step: "The per-node port (3002) is gone. Remove the setting, and connect the bot to --gateway-addr (port 7420), with one set of processes for the whole cluster. If the value was `none`, it also closed port 7420: for that, set --gateway-addr or APOLO_GATEWAY_ADDR to `none`.",
    },
];

impl RemovedSetting {
    pub(super) fn of(key: &str) -> Option<&'static Self> {
        REMOVED_SETTINGS.iter().find(|removed| removed.key == key)
    }

    /// The error for this setting, which was found at `origin`.
    pub(super) const fn refusal(&self, origin: Origin) -> ConfigError {
        ConfigError::Removed { key: self.key, origin, upgrade_step: self.upgrade_step }
    }
}
