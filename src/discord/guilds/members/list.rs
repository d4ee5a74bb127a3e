//! A guild's list of members at one moment.

use std::io;

use super::{
    block::{self, Members},
    file::{list_body, members},
};
use crate::guilds::{
    change::{
        fold::text,
        json::{JsonNode, elements, field},
    },
    file::{
        RecordReader,
        index::IndexEntry,
        record::{self, RecordHead, RecordKind},
    },
};
use apolo_base::model::{GuildId, Sequence};

/// All members of a guild as they were at one moment. They are read from the disk in blocks. This may happen on any
/// thread and take any time, while the copy continues.
#[derive(Debug)]
pub struct MemberList {
    file: RecordReader,
    blocks: Vec<Box<[IndexEntry]>>,
    /// The event that completed the list.
    complete: Sequence,
}

impl MemberList {
    pub(super) const fn new(
        file: RecordReader,
        blocks: Vec<Box<[IndexEntry]>>,
        complete: Sequence,
    ) -> Self {
        Self { file, blocks, complete }
    }

    /// The size of the records of all blocks.
    pub(super) fn bytes(&self) -> u64 {
        self.blocks.iter().flatten().map(|entry| entry.place.bytes()).sum()
    }

    /// Reads the list's records, for another node.
    pub(super) fn records(&self, guild: GuildId) -> io::Result<Vec<u8>> {
        let head = |kind, sequence| RecordHead { kind, is_last: false, sequence, guild };
        let mut records = Vec::new();
        let body = list_body(self.blocks.len() as u32, true);
        record::encode(&mut records, head(RecordKind::Guild, self.complete), &[&body]);
        for IndexEntry { sequence, place } in self.blocks.iter().flatten() {
            record::encode(&mut records, head(place.kind, *sequence), &[&self.file.read(*place)?]);
        }
        Ok(records)
    }

    /// The number of blocks. Each has some hundred members, or none.
    #[must_use]
    pub const fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Reads the members of a block, by user id. Each is a JSON object as Discord sends it.
    ///
    /// # Errors
    ///
    /// If the file is damaged.
    pub fn read(&self, block: usize) -> io::Result<Members> {
        members(&self.file, self.blocks.get(block).map_or(&[], |entries| entries))
    }

    /// The block that a user belongs to, if the user is a member.
    #[must_use]
    pub fn block_of(&self, user: u64) -> usize {
        block::of(user, u32::try_from(self.blocks.len()).unwrap_or(u32::MAX)) as usize
    }

    /// Inserts all members into the `d` of the guild's GUILD_CREATE from the same moment. Discord does the same for
    /// small guilds if the bot has the intent for presences.
    ///
    /// # Errors
    ///
    /// If the file is damaged.
    pub fn put_into(&self, guild: &str) -> io::Result<String> {
        let mut all = Members::new();
        for block in 0..self.blocks() {
            all.append(&mut self.read(block)?);
        }
        // These are the bot, whose user may have changed, and the members in voice channels. They replace those from
        // the list.
        let own = field(guild, "members").and_then(elements).unwrap_or_default();
        for member in own {
            if let Some(user) = block::user_of(member) {
                all.insert(user, member.to_owned());
            }
        }
        let mut guild = JsonNode::Raw(guild);
        // discord.py requests the members if the count differs.
        guild.set("member_count", JsonNode::Made(all.len().to_string()));
        guild.set("members", JsonNode::List(all.into_values().map(JsonNode::Made).collect()));
        Ok(text(&guild))
    }
}
