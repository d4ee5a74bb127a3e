//! The guilds of each shard, and the number of members of each guild.
//!
//! These counts are replicated, because a RESUME does not bring GUILD_CREATE events again. So a new owner can't count
//! the guilds itself. When a guild leaves or returns from an outage, it changes the totals by its last count.

use std::{cmp::Ordering, sync::Arc};

use serde::{Deserialize, Serialize};

use apolo_base::model::{Checkpoint, Epoch, GuildId, SessionNumber, ShardId};

use super::shard::StaleCommand;

/// A shard's guilds in the order of their ids, as of a certain event.
///
/// Copies of the state share the list, because the state is copied with every batch of entries, and a shard may have
/// 2,500 guilds.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct GuildCounts {
    counted: Checkpoint,
    guilds: Arc<Vec<GuildSize>>,
}

/// A guild that the bot is in.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct GuildSize {
    /// The guild.
    pub guild: GuildId,
    /// The number of its members. `None` if the guild has been unavailable ever since the bot learned of it.
    pub members: Option<u32>,
}

/// What the owner of a shard has counted since its last report.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct GuildCountReport {
    /// The shard.
    pub shard: ShardId,
    /// The owner's epoch.
    pub epoch: Epoch,
    /// The last event that is included. It may be later than the last event that was handled, but is never earlier than
    /// a checkpoint.
    pub counted: Checkpoint,
    /// Whether guilds that are not listed are removed. This is the case in the first report of a session, because READY
    /// lists all guilds.
    pub whole: bool,
    /// Guilds that are new, or whose number of members has changed.
    pub here: Vec<GuildSize>,
    /// Guilds that the bot is no longer in.
    pub gone: Vec<GuildId>,
}

impl GuildCounts {
    /// The last event that is included in the counts.
    #[must_use]
    pub const fn counted(&self) -> Checkpoint {
        self.counted
    }

    /// The guilds, in the order of their ids.
    #[must_use]
    pub fn guilds(&self) -> &[GuildSize] {
        &self.guilds
    }

    /// The same counts, after their session has got another number.
    pub(super) fn renumbered(self, session: SessionNumber) -> Self {
        Self { counted: Checkpoint { session, ..self.counted }, ..self }
    }

    /// Applies a report, if it belongs to the shard's current session. A report may come in several parts with the same
    /// `counted`. Only the first part may be `whole`, and it is not applied twice, because that would undo the other
    /// parts.
    pub(super) fn take_in(
        &mut self,
        report: &GuildCountReport,
        current: Option<SessionNumber>,
    ) -> Result<(), StaleCommand> {
        let counts = match report.counted.cmp(&self.counted) {
            Ordering::Less => false,
            Ordering::Equal => !report.whole,
            Ordering::Greater => true,
        };
        if !counts || current != Some(report.counted.session) {
            return Err(StaleCommand);
        }
        self.counted = report.counted;
        let before: &[GuildSize] = if report.whole { &[] } else { &self.guilds };
        self.guilds = Arc::new(merged(before, &report.here, &report.gone));
        Ok(())
    }
}

/// Returns the guilds in `before` with those in `here` added or updated, and those in `gone` removed.
fn merged(before: &[GuildSize], here: &[GuildSize], gone: &[GuildId]) -> Vec<GuildSize> {
    let mut after = Vec::with_capacity(before.len() + here.len());
    after.extend_from_slice(before);
    // The sort is stable. If a guild is listed twice, the newer report comes last and wins.
    after.extend_from_slice(here);
    after.sort_by_key(|size| size.guild);
    after.dedup_by(|later, earlier| {
        let same = later.guild == earlier.guild;
        if same {
            *earlier = *later;
        }
        same
    });
    if !gone.is_empty() {
        after.retain(|size| !gone.contains(&size.guild));
    }
    after.shrink_to_fit();
    after
}
