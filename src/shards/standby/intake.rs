//! Writes guilds from another node into this node's copy.

use apolo_discord::guilds::{GuildFiller, GuildRecords};

use super::message::Item;

/// The most bytes of one guild's records: the longest record that a copy accepts, and some changes.
const GUILD_MAX: usize = 80 * 1024 * 1024;

/// Joins the parts of a copy.
#[derive(Debug)]
pub(super) struct GuildCopyAssembler {
    filler: GuildFiller,
    partial: Vec<u8>,
}

impl GuildCopyAssembler {
    pub(super) const fn new(filler: GuildFiller) -> Self {
        Self { filler, partial: Vec::new() }
    }

    /// Takes a part of a copy. Ignores all other items.
    pub(super) fn take(&mut self, item: Item) {
        match item {
            Item::Begin { reach, own, guilds, .. } => {
                self.partial.clear();
                self.filler.begin_copy(own, reach.position, guilds);
            }
            Item::Records { guild, up_to, is_last, mut bytes, .. } => {
                if self.partial.len() + bytes.len() > GUILD_MAX {
                    // The record is now damaged, which makes the copy incomplete.
                    self.partial.clear();
                }
                self.partial.append(&mut bytes);
                if is_last {
                    let bytes = std::mem::take(&mut self.partial);
                    self.filler.records(guild, GuildRecords { up_to, bytes });
                }
            }
            Item::End(_) | Item::Change { .. } | Item::Position { .. } | Item::LetGo(_) => {}
        }
    }

    /// Called after the last guild. Returns whether the copy is complete.
    pub(super) async fn finish(&self) -> bool {
        self.filler.finish().await
    }
}
