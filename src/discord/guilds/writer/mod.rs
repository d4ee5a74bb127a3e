//! The thread that owns all files of a node's copies.
//!
//! It suspends the copies while the disk is nearly full or can't be written, and reads all open files again and
//! again, slowly. So damage is found and repaired before a bot or a new owner needs them.

#[cfg(feature = "simulation")]
mod simulated;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use metrics::{counter, gauge};
use rustix::fs::statvfs;
use tokio::time::Instant;

use super::{
    OpenSets,
    change::json::field,
    cleanup::CleanupSchedule,
    damage::FileKind,
    lend::{GuildCopyPosition, StandbyRequest},
    members::{self, MemberLists},
    open_copy::OpenCopy,
    queue::{GATHERED_FOR, GATHERED_ITEMS_MAX, GuildCopyId, GuildCopyWork, WorkQueue},
    shard::ShardCopy,
    stall::StepTimer,
    volatile,
};
use crate::guilds::folder;
use apolo_base::log::{info, warn};
use apolo_base::model::ShardId;

/// With fewer free bytes than this, the copies are suspended, because the node's own data is on the same disk.
pub(super) const FREE_MIN: u64 = 256 * 1024 * 1024;

/// With this many free bytes, they resume. The gap prevents them from stopping and starting with every file.
const FREE_AGAIN: u64 = FREE_MIN + 128 * 1024 * 1024;

/// How many obsolete bytes a node's files may have together before they are rewritten early. Up to about 20,000 guilds,
/// this saves half of all writes.
const OBSOLETE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// How often to check the disk while the copies are suspended.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// When a shard runs elsewhere, its file is kept for this long. The shard may come back soon after a restart.
const UNUSED_KEPT: Duration = Duration::from_secs(60 * 60);

/// How many names of unknown events are counted separately. They come from Discord, so nothing else limits their
/// number.
const UNKNOWN_NAMES_MAX: usize = 64;

/// Returns how many bytes are free on the disk of a folder.
pub(super) type FreeBytes = Box<dyn Fn(&Path) -> io::Result<u64> + Send>;

pub(super) struct GuildCopyWriter {
    folder: PathBuf,
    free_bytes: FreeBytes,
    copies: BTreeMap<GuildCopyId, OpenCopy>,
    /// Files without an open copy, and when to delete them.
    unused: BTreeMap<ShardId, Instant>,
    /// Files without an open copy that another node is reading.
    lent: BTreeMap<ShardId, ShardCopy>,
    /// How far each copy reached when another node asked. A new owner then sends only the guilds that have changed since.
    promised: BTreeMap<ShardId, GuildCopyPosition>,
    sets: OpenSets,
    /// Whether the disk could take all obsolete bytes again, when it was last checked.
    has_spare_room: bool,
    next_check: Instant,
    /// While the copies are suspended: when to check the disk again.
    given_up: Option<Instant>,
    /// The size of all member lists, and of those whose shards run here.
    member_bytes: u64,
    own_member_bytes: u64,
    unknown: BTreeSet<Box<str>>,
    cleanup: CleanupSchedule,
    /// When everything that was collected was last written, and whether work has come since.
    tidied: Instant,
    is_tidy: bool,
    steps: StepTimer,
}

pub(super) fn free_bytes(folder: &Path) -> io::Result<u64> {
    let found = statvfs(folder)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

/// How often a part of the files is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How many bytes are read each time. That takes about a millisecond, and covers a million guilds in an hour.
const CHECKED_AT_ONCE: u64 = 1024 * 1024;

impl GuildCopyWriter {
    pub(super) fn new(folder: PathBuf, free_bytes: FreeBytes) -> Self {
        Self {
            folder,
            free_bytes,
            copies: BTreeMap::new(),
            unused: BTreeMap::new(),
            lent: BTreeMap::new(),
            promised: BTreeMap::new(),
            sets: OpenSets::default(),
            has_spare_room: false,
            next_check: Instant::now() + CHECK_EVERY,
            given_up: None,
            member_bytes: 0,
            own_member_bytes: 0,
            unknown: BTreeSet::new(),
            cleanup: CleanupSchedule::new(Instant::now()),
            tidied: Instant::now(),
            is_tidy: true,
            steps: StepTimer::default(),
        }
    }

    /// Works until the queue is closed.
    pub(super) fn run(mut self, queue: &WorkQueue) {
        self.steps = queue.steps.clone();
        self.begin();
        loop {
            let patience = self.patience();
            if !self.turn(queue.next(patience), patience) {
                return;
            }
        }
    }

    fn begin(&mut self) {
        self.find_files();
        FileKind::start_counters();
        gauge!("apolo_guild_copies_given_up").set(0.0);
    }

    /// How long to wait for work. Zero if the cleanup is due.
    fn patience(&self) -> Duration {
        let is_idle = self.is_tidy && !self.copies.values().any(OpenCopy::awaits_standby);
        let patience = if is_idle { CHECK_EVERY } else { GATHERED_FOR };
        self.cleanup.due_in(Instant::now()).map_or(patience, |due| due.min(patience))
    }

    /// Does the work that has come within `patience`. Returns `false` once the queue is closed.
    fn turn(
        &mut self,
        work: Option<Vec<(GuildCopyId, GuildCopyWork)>>,
        patience: Duration,
    ) -> bool {
        let is_over = work.is_none();
        let is_much = work.as_ref().is_some_and(|work| work.len() >= GATHERED_ITEMS_MAX);
        for (id, work) in work.into_iter().flatten() {
            self.steps.begin_step();
            self.work(id, work);
        }
        // Not after every item, because then each request would cost a write of every file.
        self.is_tidy =
            patience.is_zero() || is_over || is_much || self.tidied.elapsed() >= GATHERED_FOR;
        if self.is_tidy {
            self.steps.begin_step();
            self.check_files(Instant::now());
            self.look_at_disk();
            self.tidy();
            self.tidied = Instant::now();
        }
        self.steps.rest();
        !is_over
    }

    fn work(&mut self, id: GuildCopyId, work: GuildCopyWork) {
        if let GuildCopyWork::Open { shard, session, checkpoint, written, standing, is_standby } =
            work
        {
            let kept = OpenCopy::new(shard, session, checkpoint, written, standing, is_standby);
            self.open(id, kept);
            return;
        }
        if let GuildCopyWork::Lend(shard, lend) = work {
            self.lend(shard, lend);
            return;
        }
        if let GuildCopyWork::LendLists(shard, request) = work {
            let kept = self.copies.values_mut().find(|kept| kept.shard == shard);
            let open = kept.and_then(|kept| kept.members.as_mut());
            request.answer(&members::path(&self.folder, shard), open);
            return;
        }
        if let GuildCopyWork::NoteSets(sets) = work {
            self.sets = sets;
            return;
        }
        if matches!(work, GuildCopyWork::Close) {
            self.close(id);
            return;
        }
        if let GuildCopyWork::Members(work) = work {
            let is_standby = self.copies.get(&id).is_some_and(|kept| kept.is_standby);
            let has_room = self.has_room_for_members(is_standby);
            if let Some(lists) = self.copies.get_mut(&id).and_then(|kept| kept.members.as_mut()) {
                lists.work(work, has_room);
            }
            return;
        }
        if let GuildCopyWork::Unknown { name, payload } = work {
            self.count_unknown(name, &payload);
            return;
        }
        let is_given_up = self.given_up.is_some();
        let Some(kept) = self.copies.get_mut(&id) else { return };
        if let Err(error) = kept.work(work, is_given_up) {
            self.fail(id, &error);
        }
    }

    fn open(&mut self, id: GuildCopyId, mut kept: OpenCopy) {
        let shard = kept.shard;
        // A file must only have one writer.
        let before = self.copies.iter().find(|(_, kept)| kept.shard == shard).map(|(id, _)| *id);
        if let Some(before) = before {
            if kept.is_standby && !self.copies[&before].is_standby {
                return;
            }
            self.close(before);
        }
        self.lent.remove(&shard);
        let file = ShardCopy::open(&path(&self.folder, shard), shard);
        let promised = self.promised.remove(&shard);
        if kept.is_standby
            && let (Ok(file), Some(reach)) = (&file, promised)
            && !file.fits(Some(&reach.session), reach.position)
        {
            // The file has lost guilds that the owner will not send. It asks again when this copy is refused.
            self.unused.insert(shard, Instant::now() + UNUSED_KEPT);
            return;
        }
        self.unused.remove(&shard);
        let opened = kept.open(&self.folder, file, self.given_up.is_some());
        self.copies.insert(id, kept);
        if let Err(error) = opened {
            self.fail(id, &error);
        }
    }

    /// Answers another node, from the open copy or from a file that is still there.
    fn lend(&mut self, shard: ShardId, lend: StandbyRequest) {
        let is_promise = matches!(lend, StandbyRequest::Position(_));
        if let Some((id, kept)) = self.copies.iter_mut().find(|(_, kept)| kept.shard == shard) {
            let id = *id;
            if is_promise && let Some(reach) = kept.copy.as_ref().and_then(ShardCopy::reach) {
                self.promised.insert(shard, reach);
            }
            if self.given_up.is_none()
                && let Err(error) = kept.lend(lend)
            {
                self.fail(id, &error);
            }
            return;
        }
        if !self.unused.contains_key(&shard) {
            return;
        }
        let copy = match self.lent.entry(shard) {
            Entry::Occupied(lent) => lent.into_mut(),
            Entry::Vacant(place) => match ShardCopy::open(&path(&self.folder, shard), shard) {
                Ok(copy) => place.insert(copy),
                Err(_) => return,
            },
        };
        if is_promise && let Some(reach) = copy.reach() {
            self.promised.insert(shard, reach);
        }
        if copy.lend(lend).is_err() {
            self.lent.remove(&shard);
        }
    }

    fn close(&mut self, id: GuildCopyId) {
        let Some(mut kept) = self.copies.remove(&id) else { return };
        self.unused.insert(kept.shard, Instant::now() + UNUSED_KEPT);
        kept.members.iter_mut().for_each(MemberLists::flush);
        if self.given_up.is_none()
            && let Some(Err(error)) = kept.copy.as_mut().map(ShardCopy::flush)
        {
            warn!(shard = kept.shard.number().0, %error, "could not write the end of a shard's copy of its guilds");
        }
    }

    /// Writes everything that has been collected, and does a part of the cleanup.
    fn tidy(&mut self) {
        self.delete_unused();
        let ids: Vec<_> = self.copies.keys().copied().collect();
        for id in &ids {
            self.write(*id, OpenCopy::publish);
        }
        let copies = self.copies.values().filter_map(|kept| kept.copy.as_ref());
        let obsolete_bytes: u64 = copies.map(ShardCopy::obsolete_bytes).sum();
        let has_room = self.has_spare_room && obsolete_bytes < OBSOLETE_BYTES_MAX;
        let mut next = self.cleanup.first(Instant::now(), &ids);
        let mut is_rewritten = false;
        while let Some(id) = next {
            let has_more = self.write(id, |kept| kept.tidy(&mut is_rewritten, has_room));
            next = self.cleanup.next(Instant::now(), has_more == Some(true));
        }
        let copies = self.copies.values().filter_map(|kept| kept.copy.as_ref());
        gauge!("apolo_guild_copies_bytes").set(copies.map(ShardCopy::bytes).sum::<u64>() as f64);
        self.bound_members();
        volatile::bound(self.copies.values_mut().map(|kept| &mut kept.volatile).collect());
    }

    /// Changes a copy's files, unless the copies are suspended.
    fn write<T>(
        &mut self,
        id: GuildCopyId,
        change: impl FnOnce(&mut OpenCopy) -> io::Result<T>,
    ) -> Option<T> {
        if self.given_up.is_some() {
            return None;
        }
        let kept = self.copies.get_mut(&id)?;
        change(kept).inspect_err(|error| self.fail(id, error)).ok()
    }

    /// Drops member lists if they are too large together, or if there is little room on the disk. The guilds need it
    /// more. The lists of other nodes' shards go before this node's own.
    fn bound_members(&mut self) {
        let bytes_of = |kept: &OpenCopy| kept.members.as_ref().map_or(0, MemberLists::bytes);
        self.member_bytes = self.copies.values().map(bytes_of).sum();
        let own = self.copies.values().filter(|kept| !kept.is_standby);
        self.own_member_bytes = own.map(bytes_of).sum();
        gauge!("apolo_member_lists_bytes").set(self.member_bytes as f64);
        if self.member_bytes > members::BYTES_MAX.max(self.own_member_bytes) {
            let others = self.copies.values_mut().filter(|kept| kept.is_standby);
            let lists =
                others.max_by_key(|kept| bytes_of(kept)).and_then(|copy| copy.members.as_mut());
            lists.into_iter().for_each(MemberLists::clear);
        } else if self.member_bytes > members::BYTES_MAX {
            let largest = self.copies.values_mut().max_by_key(|kept| bytes_of(kept));
            let lists = largest.and_then(|kept| kept.members.as_mut());
            lists.into_iter().for_each(MemberLists::forget_largest);
        } else if self.member_bytes > 0 && self.is_disk_low() {
            let lists = self.copies.values_mut().filter_map(|kept| kept.members.as_mut());
            lists.for_each(MemberLists::clear);
        }
    }

    fn is_disk_low(&self) -> bool {
        (self.free_bytes)(&self.folder).is_ok_and(|free| free < FREE_AGAIN)
    }

    fn has_room_for_members(&self, is_standby: bool) -> bool {
        let is_small = if is_standby {
            self.member_bytes < members::STANDBY_BYTES_MAX
        } else {
            self.own_member_bytes < members::BYTES_MAX
        };
        self.given_up.is_none() && is_small && !self.is_disk_low()
    }

    /// Handles an error with a file. The copy forgets everything that was not written.
    fn fail(&mut self, id: GuildCopyId, error: &io::Error) {
        if let Some(kept) = self.copies.get_mut(&id) {
            let shard = kept.shard;
            kept.has_gap = true;
            kept.copy = ShardCopy::open(&path(&self.folder, shard), shard).ok();
            if self.given_up.is_none() {
                warn!(shard = shard.number().0, %error, "could not write the copy of a shard's guilds, so the copies are not kept up to date until writing works again");
            }
        }
        self.give_up();
    }

    fn give_up(&mut self) {
        self.given_up = Some(Instant::now() + LOOK_EVERY);
        gauge!("apolo_guild_copies_given_up").set(1.0);
        for kept in self.copies.values_mut() {
            kept.give_up();
        }
    }

    /// Suspends the copies when the disk is nearly full, and resumes them when there is room again.
    fn look_at_disk(&mut self) {
        if self.given_up.is_some_and(|next| next > Instant::now()) {
            return;
        }
        // If the file system does not know, a write will fail later.
        let free = (self.free_bytes)(&self.folder).unwrap_or(u64::MAX);
        if free < FREE_AGAIN {
            for shard in self.unused.keys() {
                let _ = fs::remove_file(members::path(&self.folder, *shard));
            }
        }
        self.has_spare_room = free >= FREE_AGAIN + OBSOLETE_BYTES_MAX;
        if self.given_up.is_none() {
            if free < FREE_MIN {
                warn!(
                    free_bytes = free,
                    needed_bytes = FREE_MIN,
                    "the disk is nearly full, so the copies of the guilds are not kept up to date until there is room"
                );
                self.give_up();
            }
            return;
        }
        if free < FREE_AGAIN {
            self.given_up = Some(Instant::now() + LOOK_EVERY);
            return;
        }
        let ids: Vec<_> = self.copies.keys().copied().collect();
        for id in ids {
            let Some(kept) = self.copies.get_mut(&id) else { continue };
            if let Err(error) = kept.start_again(&self.folder) {
                self.fail(id, &error);
                return;
            }
        }
        self.given_up = None;
        info!("the copies of the guilds are kept up to date again");
        gauge!("apolo_guild_copies_given_up").set(0.0);
    }

    fn count_unknown(&mut self, name: Box<str>, payload: &str) {
        if field(payload, "d").and_then(|data| field(data, "guild_id")).is_none() {
            return;
        }
        let is_counted = self.unknown.contains(&name) || self.unknown.len() < UNKNOWN_NAMES_MAX;
        let label = if is_counted { name.to_string() } else { "other".to_owned() };
        counter!("apolo_guild_dispatches_unknown_total", "name" => label).increment(1);
        if is_counted {
            self.unknown.insert(name);
        }
    }

    /// Finds the files that earlier processes have left.
    fn find_files(&mut self) {
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let shard_of =
                |name: &str| name.parse().ok().map(ShardId).or_else(|| members::shard_of(name));
            match name.to_str().and_then(shard_of) {
                Some(shard) => {
                    self.unused.insert(shard, Instant::now() + UNUSED_KEPT);
                }
                // A file that was being rewritten when the process ended.
                None => drop(fs::remove_file(entry.path())),
            }
        }
    }

    fn delete_unused(&mut self) {
        let now = Instant::now();
        let folder = &self.folder;
        self.unused.retain(|shard, until| {
            let is_kept = *until > now && !self.sets.has_closed(*shard);
            if !is_kept {
                self.lent.remove(shard);
                self.promised.remove(shard);
                let _ = fs::remove_file(path(folder, *shard));
                let _ = fs::remove_file(members::path(folder, *shard));
            }
            is_kept
        });
    }

    /// Checks the next part of the files, if that is due.
    fn check_files(&mut self, now: Instant) {
        if now < self.next_check {
            return;
        }
        self.next_check = now + CHECK_EVERY;
        if !self.folder.is_dir() {
            // It was deleted. If it can't be created again, the next write says why.
            let _ = self.folder.parent().map(folder);
        }
        if self.given_up.is_some() {
            return;
        }
        let mut budget_bytes = CHECKED_AT_ONCE;
        for kept in self.copies.values_mut() {
            kept.copy.iter_mut().for_each(|copy| copy.check(&mut budget_bytes));
            kept.members.iter_mut().for_each(|lists| lists.check(&mut budget_bytes));
        }
        if budget_bytes == 0 {
            return;
        }
        for kept in self.copies.values_mut() {
            kept.copy.iter_mut().for_each(|copy| copy.file.begin_check());
            kept.members.iter_mut().for_each(|lists| lists.begin_check());
        }
    }
}

/// The path of a shard's file.
pub(super) fn path(folder: &Path, shard: ShardId) -> PathBuf {
    folder.join(shard.0.to_string())
}
