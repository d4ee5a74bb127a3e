//! Brings missing guilds into a copy.

use std::{collections::BTreeSet, sync::Arc};

use tokio::sync::oneshot;

use super::{
    GuildRecords,
    change::json::{elements, field},
    queue::{Fill, GuildCopyId, GuildCopyWork, WorkQueue},
    shard::id,
};
use apolo_base::model::{GuildId, Sequence};

/// Adds guilds to the copy of a shard, from a survey or from another node's copy. Dropping it ends that.
#[derive(Debug)]
pub struct GuildFiller {
    queue: Arc<WorkQueue>,
    copy: GuildCopyId,
    /// The guilds that READY has listed but that have not arrived yet. `None` before READY.
    missing: Option<BTreeSet<GuildId>>,
    guilds: usize,
}

impl GuildFiller {
    pub(super) const fn new(queue: Arc<WorkQueue>, copy: GuildCopyId) -> Self {
        Self { queue, copy, missing: None, guilds: 0 }
    }

    /// Takes an event of the survey's session, with its whole payload. Only READY, GUILD_CREATE and GUILD_DELETE
    /// matter.
    pub fn take(&mut self, name: &str, payload: String) {
        let Some(data) = field(&payload, "d") else { return };
        match name {
            "READY" => {
                let named = field(data, "guilds").and_then(elements).unwrap_or_default();
                self.missing =
                    Some(named.into_iter().filter_map(|guild| id(guild, "id")).collect());
                self.push(Fill::Ready(payload));
            }
            "GUILD_CREATE" | "GUILD_DELETE" => {
                if let (Some(missing), Some(guild)) = (&mut self.missing, id(data, "id")) {
                    missing.remove(&guild);
                }
                if name == "GUILD_CREATE" {
                    self.guilds += 1;
                    self.push(Fill::Guild(payload));
                }
            }
            _ => {}
        }
    }

    /// Starts with another node's copy of the same session, which contains all changes up to `position`.
    pub fn begin_copy(&self, own: Option<u64>, position: Sequence, guilds: Vec<GuildId>) {
        self.push(Fill::Copy { own, position, guilds });
    }

    /// Adds one guild of that copy.
    pub fn records(&self, guild: GuildId, records: GuildRecords) {
        self.push(Fill::Records(guild, records));
    }

    /// Whether READY has arrived.
    #[must_use]
    pub const fn has_begun(&self) -> bool {
        self.missing.is_some()
    }

    /// Whether all guilds that READY has listed have arrived.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.missing.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// The number of guilds that have arrived.
    #[must_use]
    pub const fn guilds(&self) -> usize {
        self.guilds
    }

    /// Call this when no more guilds will come. Those that are still missing are in an outage. Returns whether the copy
    /// is complete now. It is not if the shard has moved or started a new session, or if the disk is full.
    pub async fn finish(&self) -> bool {
        let (done, finished) = oneshot::channel();
        self.push(Fill::Finish(done));
        finished.await.unwrap_or_default()
    }

    fn push(&self, fill: Fill) {
        self.queue.push(self.copy, GuildCopyWork::Fill(fill));
    }
}

impl Drop for GuildFiller {
    fn drop(&mut self) {
        self.push(Fill::Stop);
    }
}
