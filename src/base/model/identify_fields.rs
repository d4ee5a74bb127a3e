//! The fields of a bot's IDENTIFY that the cluster's shards repeat in their own.

use serde::{Deserialize, Serialize};

/// What a bot's IDENTIFY says about all its sessions, besides the intents and the presence.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(hidden)]
pub struct IdentifyFields {
    /// `properties.os`.
    pub os: String,
    /// `properties.browser`, which is usually the name of the library.
    pub browser: String,
    /// `properties.device`.
    pub device: String,
    /// `large_threshold`, if the bot has sent one.
    pub large_threshold: Option<u64>,
}

impl IdentifyFields {
    /// Takes the properties, and the threshold if the bot has sent one.
    pub fn new([os, browser, device]: [String; 3], large_threshold: Option<u64>) -> Self {
        Self { os, browser, device, large_threshold }
    }

    /// The app of Discord that the bot calls itself, such as `Discord iOS`. Users see that in the bot's status.
    pub fn app(&self) -> Option<&str> {
        Some(&*self.browser).filter(|browser| browser.starts_with("Discord "))
    }

    /// The name of the bot's library, as far as the fields show it.
    pub fn library(&self) -> &str {
        if self.app().is_some() { &self.device } else { &self.browser }
    }
}
