//! The copy of one shard's guilds: takes events, and returns guilds. It is only used on the writer's thread.

use std::{collections::BTreeSet, io, path::Path, time::Duration};

use metrics::counter;
use tokio::time::Instant;

use super::{
    change::{
        fold::{fold, show, trim, without_guilds},
        json::{JsonNode, checked_data, elements, field, fields},
        table::{Change, DispatchEffect},
    },
    damage::FileKind,
    file::{
        RecordFile,
        change::{decode_change, encode_change},
        index::{Index, IndexEntry},
        pack::{pack, unpack},
        record::{READY, RecordHead, RecordKind, SessionRecord},
    },
    window::Window,
};
use apolo_base::model::{GuildId, Sequence, SessionId, ShardId};

/// How many guilds are folded before other work gets its turn. They take about 5 ms.
const FOLDED_AT_ONCE: usize = 32;

/// Smaller files are not rewritten, because it is not worth the effort. In bytes.
const REWRITTEN_MIN: u64 = 128 * 1024;

/// How long the records of a guild that the bot has left may stay in the file.
const GONE_KEPT: Duration = Duration::from_secs(24 * 60 * 60);

/// A shard's copy. An error means that its file can't be written, and has to be opened again.
#[derive(Debug)]
pub(super) struct ShardCopy {
    pub(super) shard: ShardId,
    pub(super) file: RecordFile,
    /// Whether the file has to be replaced.
    pub(super) is_damaged: bool,
    pub(super) index: Index,
    pub(super) session: SessionRecord,
    /// All events up to this one were taken.
    position: Sequence,
    /// The position that is recorded in the file.
    noted: Sequence,
    committed: Sequence,
    /// Set while guilds may be missing. The changes of all guilds are then kept for a while.
    pub(super) window: Option<Window>,
    /// Set while guilds are added from elsewhere. These contain all changes up to this event.
    pub(super) filled_up_to: Option<Sequence>,
    /// Guilds that have to be folded.
    ripe: BTreeSet<GuildId>,
    /// When to rewrite the file, to remove guilds that the bot has left.
    purge_at: Option<Instant>,
}

impl ShardCopy {
    /// Opens the file, or creates one.
    pub(super) fn open(path: &Path, shard: ShardId) -> io::Result<Self> {
        let mut index = Index::default();
        let mut session = SessionRecord::default();
        let mut position = Sequence::default();
        let shown = |kind| if kind == RecordKind::Session { usize::MAX } else { 0 };
        let file = RecordFile::open(path, shown, |head, place, body| {
            match head.kind {
                RecordKind::Session => {
                    let Some(found) = SessionRecord::decode(body) else { return false };
                    session = found;
                    position = Sequence::default();
                    index.begin_session();
                }
                RecordKind::Position => {}
                _ => index.add(head.guild, IndexEntry { sequence: head.sequence, place }),
            }
            if head.is_last {
                position = position.max(head.sequence);
            }
            true
        })?;
        if let Some(error) = &file.found_damage {
            FileKind::Guilds.report_damage(shard, error);
        }
        let purge_at = index.has_gone().then(Instant::now);
        let committed = Sequence::default();
        let ripe = BTreeSet::new();
        Ok(Self {
            shard,
            file,
            is_damaged: false,
            index,
            session,
            position,
            noted: position,
            committed,
            window: None,
            filled_up_to: None,
            ripe,
            purge_at,
        })
    }

    /// Whether the copy has all events of the session up to the checkpoint.
    pub(super) fn fits(&self, session: Option<&SessionId>, checkpoint: Sequence) -> bool {
        let is_same = session.is_some_and(|session| session.0 == self.session.id);
        is_same && self.session.complete && self.position >= checkpoint
    }

    /// Treats all guilds as older than the next event, until [`ShardCopy::begin`] records this.
    pub(super) fn set_back(&mut self) {
        self.index.begin_session();
    }

    /// Starts a new session, or continues one whose events up to `position` are unknown. All guilds count as older.
    pub(super) fn begin(
        &mut self,
        session: Option<&SessionId>,
        position: Sequence,
    ) -> io::Result<()> {
        let id = session.map(|session| session.0.clone()).unwrap_or_default();
        self.note_session(
            SessionRecord { id, complete: false, own: self.session.own },
            position,
            true,
        )?;
        self.position = position;
        self.noted = position;
        self.committed = position;
        self.window = Some(Window::new(Instant::now(), position));
        self.filled_up_to = None;
        Ok(())
    }

    fn note_session(
        &mut self,
        session: SessionRecord,
        sequence: Sequence,
        is_last: bool,
    ) -> io::Result<()> {
        let head = RecordHead { kind: RecordKind::Session, is_last, sequence, guild: READY };
        self.file.add(head, &[&session.encode()])?;
        self.session = session;
        self.index.begin_session();
        Ok(())
    }

    /// All events up to this one were taken.
    pub(super) const fn position(&self) -> Sequence {
        self.position
    }

    /// The committed checkpoint. Discord does not repeat events up to here.
    pub(super) const fn checkpoint(&self) -> Sequence {
        self.committed
    }

    /// The size of the file, in bytes.
    pub(super) const fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    /// Takes an event that changes no guild.
    pub(super) fn pass(&mut self, sequence: Sequence) {
        self.position = self.position.max(sequence);
    }

    /// Takes an event. Nothing changes if it was taken before, or if it can't be read.
    pub(super) fn take(
        &mut self,
        effect: DispatchEffect,
        sequence: Sequence,
        payload: &str,
    ) -> io::Result<()> {
        if sequence <= self.position {
            return Ok(());
        }
        if let Some(data) = checked_data(payload) {
            match effect {
                DispatchEffect::Ready => self.ready(sequence, data)?,
                DispatchEffect::Create => self.create(sequence, data)?,
                DispatchEffect::Delete => self.delete(sequence, data)?,
                DispatchEffect::Part(change) => self.change(sequence, change, data)?,
                DispatchEffect::Nothing | DispatchEffect::Unknown | DispatchEffect::Members => {}
            }
        }
        self.position = sequence;
        Ok(())
    }

    /// Removes all guilds that READY does not list. The others stay as they are until their GUILD_CREATE.
    fn ready(&mut self, sequence: Sequence, data: &str) -> io::Result<()> {
        let own = field(data, "user").and_then(|user| id(user, "id")).map(|own| own.0);
        let session = SessionRecord { id: self.session.id.clone(), complete: true, own };
        self.note_session(session, sequence, false)?;
        self.window = None;
        self.filled_up_to = None;
        let named = field(data, "guilds").and_then(elements).unwrap_or_default();
        let named: BTreeSet<_> = named.into_iter().filter_map(|guild| id(guild, "id")).collect();
        let gone: Vec<_> = self.index.ids().filter(|guild| !named.contains(guild)).collect();
        for guild in gone {
            self.leave(guild, sequence, false)?;
        }
        let ready = pack(&without_guilds(data))?;
        self.add(RecordKind::Guild, READY, sequence, true, &[&ready])
    }

    fn create(&mut self, sequence: Sequence, data: &str) -> io::Result<()> {
        let [guild, unavailable] = fields(data, ["id", "unavailable"]);
        let Some(guild) = guild.and_then(snowflake) else { return Ok(()) };
        if unavailable == Some("true") && self.takes_changes(guild) {
            return self.add_change(Change::Outage, guild, sequence, true, "{}");
        }
        let guild_create = pack(&trim(data, self.session.own))?;
        self.add(RecordKind::Guild, guild, sequence, true, &[&guild_create])
    }

    fn delete(&mut self, sequence: Sequence, data: &str) -> io::Result<()> {
        if field(data, "unavailable") == Some("true") {
            return self.create(sequence, data);
        }
        match id(data, "id").filter(|guild| self.takes_changes(*guild)) {
            Some(guild) => self.leave(guild, sequence, true),
            None => Ok(()),
        }
    }

    fn leave(&mut self, guild: GuildId, sequence: Sequence, is_last: bool) -> io::Result<()> {
        self.purge_at.get_or_insert_with(|| Instant::now() + GONE_KEPT);
        self.add(RecordKind::Gone, guild, sequence, is_last, &[])
    }

    fn change(&mut self, sequence: Sequence, change: Change, data: &str) -> io::Result<()> {
        if change == Change::UserUpdate {
            let guilds: Vec<_> = self.index.ids().collect();
            for guild in guilds {
                self.add_change(change, guild, sequence, false, data)?;
            }
            return self.add_change(change, READY, sequence, true, data);
        }
        let key = if change == Change::GuildUpdate { "id" } else { "guild_id" };
        match id(data, key).filter(|guild| self.takes_changes(*guild)) {
            Some(guild) => self.add_change(change, guild, sequence, true, data),
            // The guild's GUILD_CREATE will contain this change.
            None => Ok(()),
        }
    }

    /// Whether the copy has the guild, or may still get it from elsewhere without its latest changes.
    fn takes_changes(&self, guild: GuildId) -> bool {
        self.window.is_some() || self.index.holds(guild)
    }

    fn add_change(
        &mut self,
        change: Change,
        guild: GuildId,
        sequence: Sequence,
        is_last: bool,
        data: &str,
    ) -> io::Result<()> {
        if !self.takes_changes(guild) {
            return Ok(());
        }
        let body = encode_change(change, data)?;
        self.add(RecordKind::Change, guild, sequence, is_last, &[&body])
    }

    fn add(
        &mut self,
        kind: RecordKind,
        guild: GuildId,
        sequence: Sequence,
        is_last: bool,
        body: &[&[u8]],
    ) -> io::Result<()> {
        if self.index.newest(guild).is_some_and(|newest| newest >= sequence) {
            // The guild has come from elsewhere, and already contains this change.
            return Ok(());
        }
        let place = self.file.add(RecordHead { kind, is_last, sequence, guild }, body)?;
        self.index.add(guild, IndexEntry { sequence, place });
        if is_last {
            self.noted = sequence;
            counter!("apolo_guild_changes_total").increment(1);
        }
        Ok(())
    }

    /// Resets the checkpoint. The shard runs on another node, which will report what is committed.
    pub(super) const fn await_commit(&mut self) {
        self.committed = Sequence(0);
    }

    /// Notes the committed checkpoint.
    pub(super) fn commit(&mut self, checkpoint: Sequence) {
        self.committed = self.committed.max(checkpoint);
        self.ripe.extend(self.index.commit(self.settled()));
    }

    /// Changes up to this event may be folded.
    fn settled(&self) -> Sequence {
        self.window.as_ref().map_or(self.committed, |window| self.committed.min(window.since()))
    }

    /// Passes everything to the kernel. Returns the sequence up to which it is complete.
    pub(super) fn flush(&mut self) -> io::Result<Sequence> {
        if self.position > self.noted {
            self.file.note_position(self.position)?;
            self.noted = self.position;
        }
        self.file.flush()?;
        if let Some(window) = self.window.as_mut()
            && self.filled_up_to.is_none()
        {
            let before = window.since();
            window.mark(Instant::now(), self.position);
            if window.since() > before {
                self.index.forget_waiting(window.since());
            }
        }
        Ok(self.position)
    }

    /// The guilds that the bot was in before an event, in ascending order.
    pub(super) fn ids(&self, before: Sequence) -> Vec<GuildId> {
        self.index.ids_before(before).collect()
    }

    /// Whether the bot is in the guild now.
    pub(super) fn holds(&self, guild: GuildId) -> bool {
        self.index.holds(guild)
    }

    /// A guild as it was before an event.
    pub(super) fn guild(&mut self, guild: GuildId, before: Sequence) -> io::Result<Option<String>> {
        self.guild_with(guild, before, |_| {})
    }

    /// The same, with what `add` sets in it.
    pub(super) fn guild_with(
        &mut self,
        guild: GuildId,
        before: Sequence,
        add: impl FnOnce(&mut JsonNode<'_>),
    ) -> io::Result<Option<String>> {
        let entries = self.index.before(guild, before).to_vec();
        self.read(guild, &entries, |node| {
            if guild != READY {
                add(node);
                show(node);
            }
        })
    }

    /// Folds some of the guilds with many changes. Returns whether there are more.
    pub(super) fn fold_some(&mut self) -> io::Result<bool> {
        for _ in 0..FOLDED_AT_ONCE {
            let Some(guild) = self.ripe.pop_first() else { return Ok(false) };
            let entries = self.index.committed(guild, self.settled()).to_vec();
            let [_, .., last] = entries.as_slice() else { continue };
            let Some(text) = self.read(guild, &entries, |_| {})? else { continue };
            let head = RecordHead {
                kind: RecordKind::Folded,
                is_last: false,
                sequence: last.sequence,
                guild,
            };
            let place = self.file.add(head, &[&pack(&text)?])?;
            self.index.add(guild, IndexEntry { sequence: last.sequence, place });
        }
        Ok(!self.ripe.is_empty())
    }

    /// Reads a whole guild, and applies changes to it.
    pub(super) fn read(
        &mut self,
        guild: GuildId,
        entries: &[IndexEntry],
        finish: impl FnOnce(&mut JsonNode<'_>),
    ) -> io::Result<Option<String>> {
        let Some((whole, changes)) = entries.split_first() else { return Ok(None) };
        self.file.flush()?;
        let read = || -> io::Result<String> {
            let text = unpack(&self.file.read(whole.place)?)?;
            let changes = changes.iter().map(|change| {
                let body = self.file.read(change.place)?;
                decode_change(body).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))
            });
            Ok(fold(text, &changes.collect::<io::Result<Vec<_>>>()?, self.session.own, finish))
        };
        Ok(read().inspect_err(|error| self.lose(guild, error)).ok())
    }

    /// How much of the file is no longer needed, in bytes.
    pub(super) const fn obsolete_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.index.bytes())
    }

    /// Whether a third of the file is obsolete, or it still has a guild that the bot left long ago. A rewrite then writes
    /// twice as much as it frees, so a node with room to spare waits for three quarters.
    pub(super) fn is_obsolete(&self, has_room: bool) -> bool {
        let bytes = self.bytes();
        let obsolete_max = if has_room { bytes / 4 * 3 } else { bytes / 3 };
        bytes >= REWRITTEN_MIN && self.obsolete_bytes() > obsolete_max
            || self.purge_at.is_some_and(|at| at <= Instant::now())
    }

    /// Writes all records that are still needed into a new file, which then replaces the old one.
    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        self.flush()?;
        let mut file = self.file.beside()?;
        let mut index = Index::default();
        let sequence = Sequence::default();
        let head = RecordHead { kind: RecordKind::Session, is_last: false, sequence, guild: READY };
        file.add(head, &[&self.session.encode()])?;
        let mut unreadable = Vec::new();
        for (guild, entries) in self.index.histories() {
            let bodies = entries.iter().map(|entry| self.file.read(entry.place));
            let bodies = bodies.collect::<io::Result<Vec<_>>>();
            let Ok(bodies) = bodies.map_err(|error| unreadable.push((guild, error))) else {
                continue;
            };
            for (entry, body) in entries.iter().zip(bodies) {
                let kind = entry.place.kind;
                let sequence = entry.sequence;
                let place =
                    file.add(RecordHead { kind, is_last: false, sequence, guild }, &[&body])?;
                index.add(guild, IndexEntry { sequence, place });
            }
        }
        for (guild, error) in &unreadable {
            self.lose(*guild, error);
        }
        if !unreadable.is_empty() {
            // The first record may say that the file is complete.
            file.add(head, &[&self.session.encode()])?;
        }
        file.note_position(self.position)?;
        file.replace(&mut self.file)?;
        self.index = index;
        self.is_damaged = false;
        self.purge_at = self.index.has_gone().then(|| Instant::now() + GONE_KEPT);
        self.commit(self.committed);
        Ok(())
    }
}

/// Returns a field that contains a snowflake.
pub(super) fn id(object: &str, name: &str) -> Option<GuildId> {
    snowflake(field(object, name)?)
}

fn snowflake(value: &str) -> Option<GuildId> {
    value.strip_prefix('"')?.strip_suffix('"')?.parse().ok().map(GuildId)
}
