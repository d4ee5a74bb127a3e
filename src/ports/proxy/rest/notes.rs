//! What the bot's requests show about the caches of its processes on the per-node port.

use std::{collections::BTreeMap, sync::Mutex};

use tokio::time::Instant;

use apolo_base::model::{GuildId, Unpoisoned as _};

/// Notes on the requests of all processes, because a request does not show its process.
#[derive(Debug, Default)]
pub(in crate::proxy) struct RequestNotes {
    last_login: Mutex<Option<Instant>>,
    /// Discord only returns guilds that the bot is in, which limits their number.
    fetched: Mutex<BTreeMap<GuildId, Instant>>,
}

impl RequestNotes {
    /// When the bot was last answered at `GET /gateway/bot`, with which a process begins its login.
    pub(in crate::proxy) fn last_login(&self) -> Option<Instant> {
        *self.last_login.lock().unpoisoned()
    }

    /// The guilds that Discord has returned for `GET /guilds/ID` since this time, or ever. discord.js adds them to its cache.
    pub(in crate::proxy) fn fetched_guilds(&self, since: Option<Instant>) -> Vec<GuildId> {
        let fetched = self.fetched.lock().unpoisoned();
        let later = fetched.iter().filter(|(_, at)| since.is_none_or(|since| since <= **at));
        later.map(|(guild, _)| *guild).collect()
    }

    pub(super) fn note_login(&self, now: Instant) {
        *self.last_login.lock().unpoisoned() = Some(now);
    }

    pub(super) fn note_fetched(&self, guild: GuildId, now: Instant) {
        self.fetched.lock().unpoisoned().insert(guild, now);
    }
}
