//! The file with a shard's member lists.
//!
//! A list is divided into blocks by user id, so that a change in a large guild does not rewrite the whole list. A block
//! is stored like a guild: as a whole, and the changes since, which are folded from time to time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    block::{self, MemberChange, Members},
    list::MemberList,
};
use crate::guilds::{
    file::{
        RecordFile, RecordReader,
        index::{FoldLimits, Index, IndexEntry},
        pack::{pack, unpack},
        record::{READY, RecordHead, RecordKind},
    },
    lend::first_record,
};
use apolo_base::model::{GuildId, Sequence, SessionId};

/// The version of the record bodies. Files of other versions are replaced. Nodes also send each other these bodies, so
/// a new version needs a new request between them.
const VERSION: u8 = 1;

/// The average number of members in a block. This is about 200 KB of JSON, which takes a millisecond to read and
/// compress.
const BLOCK_MEMBERS: usize = 500;

/// If a block grows beyond this, the list is dropped. It is requested again later, and then gets more blocks.
const BLOCK_MEMBERS_MAX: usize = 4 * BLOCK_MEMBERS;

/// The most blocks of a list: enough for the largest answer that is kept. A list with more, or with none, is damaged.
const BLOCKS_MAX: u32 = 32 * 1024;

/// When a block's changes are folded. The limits are higher than for guilds, because a block is much larger.
const FOLDED: FoldLimits = FoldLimits { changes: 64, bytes: 16 * 1024 };

/// How many blocks are folded before other work gets its turn.
const FOLDED_AT_ONCE: usize = 8;

/// Smaller files are not rewritten, because it is not worth the effort. In bytes.
const REWRITTEN_MIN: u64 = 128 * 1024;

/// How long a dropped list may stay in the file. A list is dropped, for example, when the bot leaves the guild.
const GONE_KEPT: Duration = Duration::from_secs(24 * 60 * 60);

/// A guild, and the number of a block in its list.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct BlockId {
    guild: GuildId,
    block: u32,
}

/// The member lists of one shard. An error means that the file can't be used any more.
#[derive(Debug)]
pub(super) struct MemberFile {
    pub(super) file: RecordFile,
    index: Index<BlockId>,
    lists: BTreeMap<GuildId, ListState>,
    session: SessionId,
    /// The position that is recorded in the file.
    noted: Sequence,
    /// Blocks that have to be folded.
    ripe: BTreeSet<BlockId>,
    /// When to rewrite the file, to remove dropped lists.
    purge_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct ListState {
    blocks: u32,
    /// The event that completed the list.
    complete: Option<Sequence>,
}

/// A complete list from another node.
#[derive(Debug)]
pub(super) struct ArrivedList<'a> {
    pub(super) guild: GuildId,
    state: ListState,
    /// Each with the number of its block.
    records: Vec<(u32, RecordHead, &'a [u8])>,
}

impl<'a> ArrivedList<'a> {
    /// Splits records into their lists. `None` if one is damaged, or lacks a block.
    pub(super) fn split(mut records: &'a [u8]) -> Option<Vec<Self>> {
        let mut lists: Vec<Self> = Vec::new();
        while !records.is_empty() {
            let (head, body, rest) = first_record(records)?;
            let number = u32::from_le_bytes(*body.first_chunk()?);
            records = rest;
            if head.kind == RecordKind::Guild && (1..=BLOCKS_MAX).contains(&number) {
                let state = ListState { blocks: number, complete: Some(head.sequence) };
                lists.push(Self { guild: head.guild, state, records: Vec::new() });
                continue;
            }
            let list = lists.last_mut().filter(|list| list.guild == head.guild)?;
            let is_in_place = match head.kind {
                RecordKind::Folded => number == list.blocks(),
                RecordKind::Change => Some(number) == list.blocks().checked_sub(1),
                _ => false,
            };
            if !is_in_place {
                return None;
            }
            list.records.push((number, head, body));
        }
        lists.iter().all(|list| list.blocks() == list.state.blocks).then_some(lists)
    }

    fn blocks(&self) -> u32 {
        self.records.last().map_or(0, |(block, ..)| block + 1)
    }
}

impl MemberFile {
    /// Creates an empty file. Replaces any existing one.
    pub(super) fn create(path: &Path, session: &SessionId) -> io::Result<Self> {
        let _ = fs::remove_file(path);
        let mut new = Self::read(path)?;
        new.session = session.clone();
        let file = &mut new.file;
        add_session(file, session)?;
        Ok(new)
    }

    /// Opens an existing file. Returns `None` if its lists belong to another session, or lack events up to the
    /// checkpoint.
    pub(super) fn open(
        path: &Path,
        session: &SessionId,
        checkpoint: Sequence,
    ) -> io::Result<Option<Self>> {
        if !path.exists() {
            return Ok(None);
        }
        let mut found = Self::read(path)?;
        if let Some(error) = found.file.found_damage.take() {
            return Err(error);
        }
        let lists = found.lists.iter();
        let broken: Vec<_> =
            lists.filter(|(_, list)| list.complete.is_none()).map(|(guild, _)| *guild).collect();
        for guild in broken {
            found.forget(guild)?;
        }
        let fits = found.session == *session && found.noted >= checkpoint;
        Ok((fits && !found.lists.is_empty()).then_some(found))
    }

    fn read(path: &Path) -> io::Result<Self> {
        let mut index = Index::new(FOLDED);
        let mut lists: BTreeMap<GuildId, ListState> = BTreeMap::new();
        let mut session = SessionId(String::new());
        let mut noted = Sequence::default();
        let mut has_gone = false;
        let shown = |kind| if kind == RecordKind::Session { usize::MAX } else { 5 };
        let file = RecordFile::open(path, shown, |head, place, body| {
            let number = body.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
            match head.kind {
                RecordKind::Session => match body.split_first() {
                    Some((&VERSION, id)) => {
                        session.0 = String::from_utf8_lossy(id).into_owned();
                    }
                    _ => return false,
                },
                RecordKind::Guild if (1..=BLOCKS_MAX).contains(&number) => {
                    let complete = (body.get(4) == Some(&1)).then_some(head.sequence);
                    lists.insert(head.guild, ListState { blocks: number, complete });
                }
                RecordKind::Guild | RecordKind::Gone => {
                    forget(&mut index, &mut lists, head.guild);
                    has_gone = true;
                }
                RecordKind::Folded | RecordKind::Change => {
                    let entry = IndexEntry { sequence: head.sequence, place };
                    index.add(BlockId { guild: head.guild, block: number }, entry);
                }
                RecordKind::Position => noted = head.sequence,
            }
            true
        })?;
        let purge_at = has_gone.then(Instant::now);
        Ok(Self { file, index, lists, session, noted, ripe: BTreeSet::new(), purge_at })
    }

    /// The size of all lists. The file can be half as large again.
    pub(super) const fn bytes(&self) -> u64 {
        self.index.bytes()
    }

    /// All events up to this one were taken.
    pub(super) const fn reaches(&self) -> Sequence {
        self.noted
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// The guild with the largest list.
    pub(super) fn largest(&self) -> Option<GuildId> {
        self.lists.iter().max_by_key(|(_, list)| list.blocks).map(|(guild, _)| *guild)
    }

    /// Starts a list with its first members. `total` is the expected number of all members.
    pub(super) fn begin(
        &mut self,
        guild: GuildId,
        sequence: Sequence,
        members: &Members,
        total: usize,
    ) -> io::Result<()> {
        self.forget(guild)?;
        let blocks = total.div_ceil(BLOCK_MEMBERS).max(1) as u32;
        self.note(guild, ListState { blocks, complete: None }, sequence)?;
        let parts = divided(members, blocks);
        for block in 0..blocks {
            let members = parts.get(&block).into_iter().flatten().copied();
            let body = [&block.to_le_bytes()[..], &pack(&block::write(members))?];
            self.add(RecordKind::Folded, BlockId { guild, block }, sequence, &body)?;
        }
        Ok(())
    }

    /// Adds more members to an incomplete list.
    pub(super) fn extend(
        &mut self,
        guild: GuildId,
        sequence: Sequence,
        members: &Members,
    ) -> io::Result<()> {
        let Some(ListState { blocks, .. }) = self.lists.get(&guild).copied() else {
            return Ok(());
        };
        for (block, members) in divided(members, blocks) {
            let list = block::write(members);
            self.add_change(BlockId { guild, block }, sequence, MemberChange::Chunk, &list)?;
        }
        Ok(())
    }

    /// Marks a list as complete.
    pub(super) fn complete(&mut self, guild: GuildId, sequence: Sequence) -> io::Result<()> {
        let Some(mut list) = self.lists.get(&guild).copied() else { return Ok(()) };
        list.complete = Some(sequence);
        self.note(guild, list, sequence)
    }

    /// Adds a list from another node, in place of an incomplete one.
    pub(super) fn insert(&mut self, list: &ArrivedList<'_>) -> io::Result<()> {
        let ArrivedList { guild, state, .. } = *list;
        self.forget(guild)?;
        self.note(guild, state, state.complete.unwrap_or_default())?;
        list.records.iter().try_for_each(|&(block, head, body)| {
            self.add(head.kind, BlockId { guild, block }, head.sequence, &[body])
        })
    }

    /// Whether a guild has a complete list.
    pub(super) fn has(&self, guild: GuildId) -> bool {
        self.lists.get(&guild).is_some_and(|list| list.complete.is_some())
    }

    /// Takes an event about one member, or about all members if there is no `user`.
    pub(super) fn change(
        &mut self,
        guild: GuildId,
        sequence: Sequence,
        change: MemberChange,
        user: Option<u64>,
        data: &str,
    ) -> io::Result<()> {
        let Some(ListState { blocks, complete }) = self.lists.get(&guild).copied() else {
            return Ok(());
        };
        let concerned = match user {
            Some(user) => vec![block::of(user, blocks)],
            None => (0..blocks).collect(),
        };
        for block in concerned {
            let id = BlockId { guild, block };
            // A list from another node may contain the event already. Changes that came before a list's first chunk
            // have that chunk's sequence.
            let newest = self.index.newest(id).unwrap_or_default();
            if sequence > newest || sequence == newest && complete.is_none() {
                self.add_change(id, sequence, change, data)?;
            }
        }
        Ok(())
    }

    /// The guilds with a list.
    pub(super) fn guilds(&self) -> Vec<GuildId> {
        self.lists.keys().copied().collect()
    }

    /// Drops a list.
    pub(super) fn forget(&mut self, guild: GuildId) -> io::Result<()> {
        if forget(&mut self.index, &mut self.lists, guild) {
            self.purge_at.get_or_insert_with(|| Instant::now() + GONE_KEPT);
            let sequence = Sequence::default();
            let head = RecordHead { kind: RecordKind::Gone, is_last: false, sequence, guild };
            self.file.add(head, &[])?;
        }
        Ok(())
    }

    /// Returns the list as it was before an event, if it was complete at that time.
    pub(super) fn list(
        &mut self,
        guild: GuildId,
        before: Sequence,
    ) -> io::Result<Option<MemberList>> {
        let Some(list) = self.lists.get(&guild) else { return Ok(None) };
        let Some(complete) = list.complete.filter(|at| *at < before) else { return Ok(None) };
        let blocks = (0..list.blocks)
            .map(|block| self.index.before(BlockId { guild, block }, before).into())
            .collect();
        self.file.flush()?;
        Ok(Some(MemberList::new(self.file.reader(), blocks, complete)))
    }

    fn note(&mut self, guild: GuildId, list: ListState, sequence: Sequence) -> io::Result<()> {
        self.lists.insert(guild, list);
        add_list(&mut self.file, guild, list, sequence)
    }

    fn add_change(
        &mut self,
        id: BlockId,
        sequence: Sequence,
        change: MemberChange,
        data: &str,
    ) -> io::Result<()> {
        let body = [&id.block.to_le_bytes()[..], &[change as u8], &pack(data)?];
        self.add(RecordKind::Change, id, sequence, &body)
    }

    fn add(
        &mut self,
        kind: RecordKind,
        id: BlockId,
        sequence: Sequence,
        body: &[&[u8]],
    ) -> io::Result<()> {
        let head = RecordHead { kind, is_last: false, sequence, guild: id.guild };
        let place = self.file.add(head, body)?;
        self.index.add(id, IndexEntry { sequence, place });
        Ok(())
    }

    /// Passes everything to the kernel, and notes that all events up to `position` were taken. After a restart, records
    /// after the last such note are ignored.
    pub(super) fn flush(&mut self, position: Sequence) -> io::Result<()> {
        if position > self.noted { self.seal(position) } else { self.file.flush() }
    }

    /// Like [`Self::flush`], but the records so far count after a restart even if no event has come since the last note.
    pub(super) fn seal(&mut self, position: Sequence) -> io::Result<()> {
        self.file.note_position(position)?;
        self.noted = position;
        self.file.flush()
    }

    /// Notes the committed checkpoint.
    pub(super) fn commit(&mut self, checkpoint: Sequence) {
        self.ripe.extend(self.index.commit(checkpoint));
    }

    /// Folds some of the blocks with many changes. Returns whether there are more.
    pub(super) fn fold_some(&mut self, checkpoint: Sequence) -> io::Result<bool> {
        for _ in 0..FOLDED_AT_ONCE {
            let Some(id) = self.ripe.pop_first() else { return Ok(false) };
            let entries = self.index.committed(id, checkpoint).to_vec();
            let [_, .., last] = entries.as_slice() else { continue };
            self.file.flush()?;
            let members = members(&self.file.reader(), &entries)?;
            if members.len() > BLOCK_MEMBERS_MAX {
                self.forget(id.guild)?;
                continue;
            }
            let list = pack(&block::write(members.values().map(|member| &**member)))?;
            let body = [&id.block.to_le_bytes()[..], &list];
            self.add(RecordKind::Folded, id, last.sequence, &body)?;
        }
        Ok(!self.ripe.is_empty())
    }

    /// Whether a third of the file is obsolete, or it still has a list that was dropped long ago.
    pub(super) fn is_obsolete(&self) -> bool {
        let bytes = self.file.bytes();
        let is_mostly_needed = self.index.bytes() >= bytes - bytes / 3;
        bytes >= REWRITTEN_MIN && !is_mostly_needed
            || self.purge_at.is_some_and(|at| at <= Instant::now())
    }

    /// Writes all records that are still needed into a new file, which then replaces the old one.
    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        self.file.flush()?;
        let mut file = self.file.beside()?;
        let mut index = Index::new(FOLDED);
        add_session(&mut file, &self.session)?;
        for (guild, list) in &self.lists {
            add_list(&mut file, *guild, *list, list.complete.unwrap_or_default())?;
        }
        for (id, entries) in self.index.histories() {
            for entry in entries {
                let kind = entry.place.kind;
                let sequence = entry.sequence;
                let head = RecordHead { kind, is_last: false, sequence, guild: id.guild };
                let place = file.add(head, &[&self.file.read(entry.place)?])?;
                index.add(id, IndexEntry { sequence, place });
            }
        }
        file.note_position(self.noted)?;
        file.replace(&mut self.file)?;
        self.index = index;
        self.purge_at = None;
        Ok(())
    }
}

/// Reads the members of a block from its records.
pub(super) fn members(file: &RecordReader, entries: &[IndexEntry]) -> io::Result<Members> {
    let unreadable = || io::Error::new(io::ErrorKind::InvalidData, "no members");
    let mut members = Members::new();
    for entry in entries {
        let body = file.read(entry.place)?;
        let (_, body) = body.split_at_checked(4).ok_or_else(unreadable)?;
        if entry.place.kind == RecordKind::Folded {
            members = block::read(&unpack(body)?);
            continue;
        }
        let (change, data) = body.split_first().ok_or_else(unreadable)?;
        let change = MemberChange::new(*change).ok_or_else(unreadable)?;
        // An event that lacks a field that is needed changes nothing.
        let _ = block::apply(&mut members, change, &unpack(data)?);
    }
    Ok(members)
}

/// Removes a list from the index. Returns whether there was one.
fn forget(
    index: &mut Index<BlockId>,
    lists: &mut BTreeMap<GuildId, ListState>,
    guild: GuildId,
) -> bool {
    let Some(list) = lists.remove(&guild) else { return false };
    (0..list.blocks).for_each(|block| index.forget(BlockId { guild, block }));
    true
}

/// Groups members by their block.
fn divided(members: &Members, blocks: u32) -> BTreeMap<u32, Vec<&str>> {
    let mut parts: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
    for (user, member) in members {
        parts.entry(block::of(*user, blocks)).or_default().push(member);
    }
    parts
}

fn add_session(file: &mut RecordFile, session: &SessionId) -> io::Result<()> {
    let kind = RecordKind::Session;
    let sequence = Sequence::default();
    let head = RecordHead { kind, is_last: false, sequence, guild: READY };
    file.add(head, &[&[VERSION], session.0.as_bytes()]).map(drop)
}

fn add_list(
    file: &mut RecordFile,
    guild: GuildId,
    list: ListState,
    sequence: Sequence,
) -> io::Result<()> {
    let head = RecordHead { kind: RecordKind::Guild, is_last: false, sequence, guild };
    file.add(head, &[&list_body(list.blocks, list.complete.is_some())]).map(drop)
}

/// The body of a list's own record.
pub(super) fn list_body(blocks: u32, is_complete: bool) -> [u8; 5] {
    let [a, b, c, d] = blocks.to_le_bytes();
    [a, b, c, d, u8::from(is_complete)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_with_an_impossible_number_of_blocks_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("0-members");
        let session = SessionId("s".to_owned());
        let mut file = MemberFile::create(&path, &session).unwrap();
        for (guild, blocks) in [(1, 0), (2, 1), (3, u32::MAX)] {
            let list = ListState { blocks, complete: Some(Sequence(1)) };
            file.note(GuildId(guild), list, Sequence(1)).unwrap();
        }
        file.flush(Sequence(1)).unwrap();

        let opened = MemberFile::open(&path, &session, Sequence(1)).unwrap().unwrap();

        assert_eq!(opened.guilds(), [GuildId(2)]);
    }
}
