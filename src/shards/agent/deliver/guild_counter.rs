//! Counts a shard's guilds and members as its events pass.

use std::sync::{Arc, Mutex};

use crate::agent::report::{
    live_guild_counts::{LiveGuildCounts, ShardGuildTotals},
    uncommitted_guild_counts::UncommittedGuildCounts,
};
use apolo_base::model::{Checkpoint, Unpoisoned as _};
use apolo_discord::gateway::EventName;

/// Keeps the live counts, and leaves each change for the agent to commit.
pub(super) struct GuildCounter {
    live: LiveGuildCounts,
    uncommitted: Arc<Mutex<UncommittedGuildCounts>>,
}

impl GuildCounter {
    pub(super) const fn new(
        live: LiveGuildCounts,
        uncommitted: Arc<Mutex<UncommittedGuildCounts>>,
    ) -> Self {
        Self { live, uncommitted }
    }

    pub(super) fn begin_session(&mut self) {
        self.live.begin_session();
    }

    pub(super) fn observe(&mut self, name: &EventName, json: &str, at: Checkpoint) {
        if LiveGuildCounts::counts(name)
            && let Some(counted) = self.live.observe(name.as_str(), json, at.sequence)
        {
            self.uncommitted.lock().unpoisoned().note(at.session, at.sequence, counted);
        }
    }

    pub(super) fn totals(&self) -> ShardGuildTotals {
        self.live.totals()
    }
}
