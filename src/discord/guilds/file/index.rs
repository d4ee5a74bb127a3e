//! The index of a file: where each guild's records are.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    RecordPlace,
    record::{READY, RecordKind},
};
use apolo_base::model::{GuildId, Sequence};

/// When the changes of a guild are folded into a new whole guild.
///
/// A fold writes the whole guild, so the limits of a large one grow with it. Then folds write no more than the changes do.
#[derive(Clone, Copy, Debug)]
pub(in crate::guilds) struct FoldLimits {
    /// At this many changes.
    pub(crate) changes: usize,
    /// At this many bytes of changes.
    pub(crate) bytes: u64,
}

/// A guild may have one change for this many bytes of its record. So reading its changes takes no longer than a bot
/// needs for the guild.
const BYTES_PER_CHANGE: u64 = 256;

impl Default for FoldLimits {
    /// The limits for guilds.
    fn default() -> Self {
        Self { changes: 16, bytes: 4096 }
    }
}

/// A record of a guild, and the event that it belongs to. The sequence is 0 for records from before the session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::guilds) struct IndexEntry {
    pub(crate) sequence: Sequence,
    pub(crate) place: RecordPlace,
}

/// The records of all guilds that may still be needed. Also used for the blocks of member lists, which change in the
/// same way.
#[derive(Debug)]
pub(in crate::guilds) struct Index<K = GuildId> {
    guilds: BTreeMap<K, GuildHistory>,
    /// Guilds to look at once the checkpoint reaches the sequence: some of their records are then obsolete, or can be
    /// folded.
    ripe: BTreeSet<(Sequence, K)>,
    bytes: u64,
    limits: FoldLimits,
}

/// The records of one guild, ordered by sequence.
#[derive(Debug, Default)]
struct GuildHistory {
    entries: Vec<IndexEntry>,
    /// Number and size of the changes since the guild was last added to `ripe`.
    changes: u32,
    change_bytes: u32,
}

impl Default for Index {
    fn default() -> Self {
        Self::new(FoldLimits::default())
    }
}

impl<K: Copy + Ord> Index<K> {
    pub(in crate::guilds) const fn new(limits: FoldLimits) -> Self {
        Self { guilds: BTreeMap::new(), ripe: BTreeSet::new(), bytes: 0, limits }
    }

    /// The size of all records in the index.
    pub(in crate::guilds) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Starts a session. All existing records are older than its first event.
    pub(in crate::guilds) fn begin_session(&mut self) {
        for entry in self.guilds.values_mut().flat_map(|history| &mut history.entries) {
            entry.sequence = Sequence::default();
        }
        let ripe = std::mem::take(&mut self.ripe);
        self.ripe = ripe.into_iter().map(|(_, guild)| (Sequence::default(), guild)).collect();
        self.forget_waiting(Sequence(u64::MAX));
    }

    /// Removes changes up to an event, if the guild itself has not arrived.
    pub(in crate::guilds) fn forget_waiting(&mut self, up_to: Sequence) {
        let bytes = &mut self.bytes;
        self.guilds.retain(|_, history| {
            if last_whole(&history.entries).is_none() {
                let old = history.entries.partition_point(|entry| entry.sequence <= up_to);
                *bytes -= history.entries.drain(..old).map(|old| old.place.bytes()).sum::<u64>();
            }
            !history.entries.is_empty()
        });
    }

    /// Replaces a guild's records up to an event by `records`, which contain all of its changes up to there. Later
    /// records stay.
    pub(in crate::guilds) fn put_below(
        &mut self,
        guild: K,
        up_to: Sequence,
        records: Vec<IndexEntry>,
    ) {
        let history = self.guilds.entry(guild).or_default();
        let old = history.entries.partition_point(|entry| entry.sequence <= up_to);
        self.bytes += records.iter().map(|new| new.place.bytes()).sum::<u64>();
        let obsolete = history.entries.splice(..old, records);
        self.bytes -= obsolete.map(|old| old.place.bytes()).sum::<u64>();
        // The guild may already have enough changes to be folded.
        let newest = history.entries.last().map(|entry| entry.sequence).unwrap_or_default();
        self.ripe.insert((newest, guild));
    }

    /// A guild's records after an event.
    pub(in crate::guilds) fn after(&self, guild: K, sequence: Sequence) -> &[IndexEntry] {
        let entries = self.guilds.get(&guild).map_or(&[][..], |history| &history.entries);
        &entries[entries.partition_point(|entry| entry.sequence <= sequence)..]
    }

    /// The last event that changed a guild.
    pub(in crate::guilds) fn newest(&self, guild: K) -> Option<Sequence> {
        self.guilds.get(&guild)?.entries.last().map(|entry| entry.sequence)
    }

    /// Adds a record of a guild. Its sequence must not be lower than that of earlier records, except for a folded one.
    pub(in crate::guilds) fn add(&mut self, guild: K, entry: IndexEntry) {
        let history = self.guilds.entry(guild).or_default();
        let mut is_ripe = false;
        match entry.place.kind {
            RecordKind::Folded => {
                let folded = history.entries.partition_point(|old| old.sequence <= entry.sequence);
                let obsolete = history.entries.splice(..folded, [entry]);
                self.bytes -= obsolete.map(|old| old.place.bytes()).sum::<u64>();
            }
            RecordKind::Change => {
                history.entries.push(entry);
                history.changes += 1;
                history.change_bytes =
                    history.change_bytes.saturating_add(entry.place.bytes() as u32);
                let changes = history.changes as usize;
                let bytes = history.change_bytes.into();
                is_ripe = self.limits.are_reached_by(history.entries[0], changes, bytes);
            }
            _ => {
                is_ripe = entry.place.kind == RecordKind::Gone || !history.entries.is_empty();
                // Many guilds never change, and a vector would start with room for four records.
                history.entries.reserve_exact(1);
                history.entries.push(entry);
            }
        }
        self.bytes += entry.place.bytes();
        if is_ripe || entry.place.kind == RecordKind::Guild {
            history.changes = 0;
            history.change_bytes = 0;
        }
        if is_ripe {
            self.ripe.insert((entry.sequence, guild));
        }
    }

    /// Removes records that are not needed any more, because a guild is only ever shown as it was at the checkpoint or
    /// later. Returns the guilds that have to be folded.
    pub(in crate::guilds) fn commit(&mut self, checkpoint: Sequence) -> Vec<K> {
        let mut ripe = Vec::new();
        while let Some((sequence, guild)) = self.ripe.pop_first() {
            if sequence > checkpoint {
                self.ripe.insert((sequence, guild));
                break;
            }
            ripe.push(guild);
        }
        ripe.sort_unstable();
        ripe.dedup();
        ripe.retain(|guild| self.prune(*guild, checkpoint));
        ripe
    }

    /// Removes obsolete records. Returns whether the guild has enough changes to be folded.
    fn prune(&mut self, guild: K, checkpoint: Sequence) -> bool {
        let Some(history) = self.guilds.get_mut(&guild) else { return false };
        let committed = history.entries.partition_point(|entry| entry.sequence <= checkpoint);
        let Some(whole) = last_whole(&history.entries[..committed]) else { return false };
        let is_gone = history.entries[whole].place.kind == RecordKind::Gone;
        let obsolete = history.entries.drain(..whole + usize::from(is_gone));
        self.bytes -= obsolete.map(|old| old.place.bytes()).sum::<u64>();
        history.entries.shrink_to_fit();
        if history.entries.is_empty() {
            self.guilds.remove(&guild);
        }
        self.limits.are_reached(self.committed(guild, checkpoint))
    }

    /// The last whole guild up to the checkpoint, and the changes since.
    pub(in crate::guilds) fn committed(&self, guild: K, checkpoint: Sequence) -> &[IndexEntry] {
        self.before(guild, checkpoint.next())
    }

    /// The last whole guild before an event, and the changes up to there. Empty if the bot was not in the guild.
    pub(in crate::guilds) fn before(&self, guild: K, before: Sequence) -> &[IndexEntry] {
        let Some(history) = self.guilds.get(&guild) else { return &[] };
        let entries = &history.entries;
        let earlier = &entries[..entries.partition_point(|entry| entry.sequence < before)];
        match last_whole(earlier) {
            Some(whole) if earlier[whole].place.kind == RecordKind::Gone => &[],
            Some(whole) => &earlier[whole..],
            // The state at that time has been folded into a later one, so the oldest remaining state is the closest.
            None => match entries.first() {
                Some(first) if first.place.kind == RecordKind::Folded => &entries[..1],
                _ => &[],
            },
        }
    }

    /// Whether the bot is in the guild now.
    pub(in crate::guilds) fn holds(&self, guild: K) -> bool {
        self.guilds.get(&guild).is_some_and(GuildHistory::is_there)
    }

    /// Whether there are still records of a guild that the bot has left.
    pub(in crate::guilds) fn has_gone(&self) -> bool {
        let mut entries = self.guilds.values().flat_map(|history| &history.entries);
        entries.any(|entry| entry.place.kind == RecordKind::Gone)
    }

    /// All guilds with their records.
    pub(in crate::guilds) fn histories(&self) -> impl Iterator<Item = (K, &[IndexEntry])> {
        self.guilds.iter().map(|(guild, history)| (*guild, &*history.entries))
    }

    /// Removes a guild, for example because its records can't be read.
    pub(in crate::guilds) fn forget(&mut self, guild: K) {
        if let Some(history) = self.guilds.remove(&guild) {
            self.bytes -= history.entries.iter().map(|entry| entry.place.bytes()).sum::<u64>();
        }
    }
}

impl Index {
    /// The guilds that the bot is in now, in ascending order.
    pub(in crate::guilds) fn ids(&self) -> impl Iterator<Item = GuildId> {
        let there = self.guilds.iter().filter(|(_, history)| history.is_there());
        there.map(|(guild, _)| *guild).filter(|guild| *guild != READY)
    }

    /// The guilds that the bot was in before an event, in ascending order.
    pub(in crate::guilds) fn ids_before(&self, before: Sequence) -> impl Iterator<Item = GuildId> {
        let guilds = self.guilds.keys().copied().filter(|guild| *guild != READY);
        guilds.filter(move |guild| !self.before(*guild, before).is_empty())
    }
}

impl GuildHistory {
    fn is_there(&self) -> bool {
        last_whole(&self.entries)
            .is_some_and(|whole| self.entries[whole].place.kind != RecordKind::Gone)
    }
}

/// The position of the last record that does not depend on earlier ones.
fn last_whole(entries: &[IndexEntry]) -> Option<usize> {
    entries.iter().rposition(|entry| entry.place.kind != RecordKind::Change)
}

impl FoldLimits {
    fn are_reached(self, entries: &[IndexEntry]) -> bool {
        let Some((whole, changes)) = entries.split_first() else { return false };
        let bytes = changes.iter().map(|change| change.place.bytes()).sum();
        self.are_reached_by(*whole, changes.len(), bytes)
    }

    fn are_reached_by(self, whole: IndexEntry, changes: usize, bytes: u64) -> bool {
        let whole_bytes = whole.place.bytes();
        changes >= self.changes.max((whole_bytes / BYTES_PER_CHANGE) as usize)
            || bytes >= self.bytes.max(whole_bytes)
    }
}
