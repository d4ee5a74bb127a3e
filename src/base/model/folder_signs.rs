//! What a host has found in the bot's folder, apart from its source code.

use serde::{Deserialize, Serialize};

/// It travels outside the log. A checksum is `None` if it is not known.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderSigns {
    /// A checksum of the code that a build has written.
    pub built: Option<u32>,
    /// A checksum of the names and versions of the installed packages.
    pub packages: Option<u32>,
    /// Whether `.env` has another token than when the node started.
    pub has_new_token: bool,
}
