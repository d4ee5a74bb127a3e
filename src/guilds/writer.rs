//! The thread that owns all files of a node's copies.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use metrics::{counter, gauge};
use rustix::fs::statvfs;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{
    cleanup::CleanupSchedule,
    json::field,
    lend::Lend,
    members::{self, MemberLists},
    open_copy::OpenCopy,
    queue::{CopyId, CopyWork, GATHERED_FOR, GATHERED_ITEMS_MAX, WorkQueue},
    shard::ShardCopy,
    volatile,
};
use crate::model::ShardId;

/// With fewer free bytes than this, the copies are suspended, because the node's own data is on the same disk.
pub(super) const FREE_MIN: u64 = 256 * 1024 * 1024;

/// With this many free bytes, they resume. The gap prevents them from stopping and starting with every file.
const FREE_AGAIN: u64 = FREE_MIN + 128 * 1024 * 1024;

/// How often to check the disk while the copies are suspended.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// How often the thread looks for unused files when there is nothing else to do.
const IDLE: Duration = Duration::from_secs(60);

/// When a shard runs elsewhere, its file is kept for this long. The shard may come back soon after a restart.
const UNUSED_KEPT: Duration = Duration::from_secs(60 * 60);

/// How many names of unknown events are counted separately. They come from Discord, so nothing else limits their
/// number.
const UNKNOWN_NAMES_MAX: usize = 64;

/// Returns how many bytes are free on the disk of a folder.
pub(super) type FreeBytes = Box<dyn Fn(&Path) -> io::Result<u64> + Send>;

pub(super) struct CopyWriter {
    folder: PathBuf,
    free_bytes: FreeBytes,
    copies: BTreeMap<CopyId, OpenCopy>,
    /// Files without an open copy, and when to delete them.
    unused: BTreeMap<ShardId, Instant>,
    /// Files without an open copy that another node is reading.
    lent: BTreeMap<ShardId, ShardCopy>,
    /// While the copies are suspended: when to check the disk again.
    given_up: Option<Instant>,
    /// The size of all member lists.
    member_bytes: u64,
    unknown: BTreeSet<Box<str>>,
    cleanup: CleanupSchedule,
}

pub(super) fn free_bytes(folder: &Path) -> io::Result<u64> {
    let found = statvfs(folder)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

impl CopyWriter {
    pub(super) fn new(folder: PathBuf, free_bytes: FreeBytes) -> Self {
        Self {
            folder,
            free_bytes,
            copies: BTreeMap::new(),
            unused: BTreeMap::new(),
            lent: BTreeMap::new(),
            given_up: None,
            member_bytes: 0,
            unknown: BTreeSet::new(),
            cleanup: CleanupSchedule::new(Instant::now()),
        }
    }

    /// Works until the queue is closed.
    pub(super) fn run(mut self, queue: &WorkQueue) {
        self.find_files();
        gauge!("apolo_guild_copies_given_up").set(0.0);
        let (mut tidied, mut is_tidy) = (Instant::now(), true);
        loop {
            let patience = match self.given_up {
                _ if self.copies.values().any(OpenCopy::awaits_standby) => GATHERED_FOR,
                _ if !is_tidy => GATHERED_FOR,
                Some(_) => LOOK_EVERY,
                None => IDLE,
            };
            let cleanup = self.cleanup.due_in(Instant::now());
            let work = queue.next(cleanup.map_or(patience, |due| due.min(patience)));
            let is_over = work.is_none();
            let is_much = work.as_ref().is_some_and(|work| work.len() >= GATHERED_ITEMS_MAX);
            for (id, work) in work.into_iter().flatten() {
                self.work(id, work);
            }
            // Not after every item, because then each request would cost a write of every file.
            is_tidy = cleanup == Some(Duration::ZERO)
                || is_over
                || is_much
                || tidied.elapsed() >= GATHERED_FOR;
            if is_tidy {
                self.look_at_disk();
                self.tidy();
                tidied = Instant::now();
            }
            if is_over {
                return;
            }
        }
    }

    fn work(&mut self, id: CopyId, work: CopyWork) {
        if let CopyWork::Open { shard, session, checkpoint, written, standing, is_standby } = work {
            let kept = OpenCopy::new(shard, session, checkpoint, written, standing, is_standby);
            self.open(id, kept);
            return;
        }
        if let CopyWork::Lend(shard, lend) = work {
            self.lend(shard, lend);
            return;
        }
        if matches!(work, CopyWork::Close) {
            self.close(id);
            return;
        }
        if let CopyWork::Members(work) = work {
            let has_room = self.has_room_for_members();
            if let Some(lists) = self.copies.get_mut(&id).and_then(|kept| kept.members.as_mut()) {
                lists.work(work, has_room);
            }
            return;
        }
        if let CopyWork::Unknown { name, payload } = work {
            self.count_unknown(name, &payload);
            return;
        }
        let is_given_up = self.given_up.is_some();
        let Some(kept) = self.copies.get_mut(&id) else { return };
        if let Err(error) = kept.work(work, is_given_up) {
            self.fail(id, &error);
        }
    }

    fn open(&mut self, id: CopyId, mut kept: OpenCopy) {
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
        self.unused.remove(&shard);
        let opened = kept.open(&self.folder, self.given_up.is_some());
        self.copies.insert(id, kept);
        if let Err(error) = opened {
            self.fail(id, &error);
        }
    }

    /// Answers another node, from the open copy or from a file that is still there.
    fn lend(&mut self, shard: ShardId, lend: Lend) {
        if let Some((id, kept)) = self.copies.iter_mut().find(|(_, kept)| kept.shard == shard) {
            let id = *id;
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
        if copy.lend(lend).is_err() {
            self.lent.remove(&shard);
        }
    }

    fn close(&mut self, id: CopyId) {
        let Some(mut kept) = self.copies.remove(&id) else { return };
        self.unused.insert(kept.shard, Instant::now() + UNUSED_KEPT);
        kept.members.iter_mut().for_each(MemberLists::flush);
        if self.given_up.is_none()
            && let Some(Err(error)) = kept.copy.as_mut().map(ShardCopy::flush)
        {
            warn!(shard = kept.shard.0, %error, "could not write the end of a shard's copy of its guilds");
        }
    }

    /// Writes everything that has been collected, and does a part of the cleanup.
    fn tidy(&mut self) {
        self.delete_unused();
        let ids: Vec<_> = self.copies.keys().copied().collect();
        for id in &ids {
            self.write(*id, OpenCopy::publish);
        }
        let (mut next, mut is_rewritten) = (self.cleanup.first(Instant::now(), &ids), false);
        while let Some(id) = next {
            let has_more = self.write(id, |kept| kept.tidy(&mut is_rewritten));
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
        id: CopyId,
        change: impl FnOnce(&mut OpenCopy) -> io::Result<T>,
    ) -> Option<T> {
        let kept = self.copies.get_mut(&id).filter(|_| self.given_up.is_none())?;
        change(kept).inspect_err(|error| self.fail(id, error)).ok()
    }

    /// Drops member lists if they are too large together, or if there is little room on the disk. The guilds need it
    /// more.
    fn bound_members(&mut self) {
        let bytes_of = |kept: &OpenCopy| kept.members.as_ref().map_or(0, MemberLists::bytes);
        self.member_bytes = self.copies.values().map(bytes_of).sum();
        gauge!("apolo_member_lists_bytes").set(self.member_bytes as f64);
        if self.member_bytes > members::BYTES_MAX {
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

    fn has_room_for_members(&self) -> bool {
        self.given_up.is_none() && self.member_bytes < members::BYTES_MAX && !self.is_disk_low()
    }

    /// Handles an error with a file. The copy forgets everything that was not written.
    fn fail(&mut self, id: CopyId, error: &io::Error) {
        if let Some(kept) = self.copies.get_mut(&id) {
            let shard = kept.shard;
            kept.has_gap = true;
            kept.copy = ShardCopy::open(&path(&self.folder, shard), shard).ok();
            if self.given_up.is_none() {
                warn!(shard = shard.0, %error, "could not write the copy of a shard's guilds, so the copies are not kept up to date until writing works again");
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
            let is_kept = *until > now;
            if !is_kept {
                self.lent.remove(shard);
                let _ = fs::remove_file(path(folder, *shard));
                let _ = fs::remove_file(members::path(folder, *shard));
            }
            is_kept
        });
    }
}

/// The path of a shard's file.
pub(super) fn path(folder: &Path, shard: ShardId) -> PathBuf {
    folder.join(shard.0.to_string())
}

#[cfg(test)]
mod tests {
    use std::{
        os::unix::fs::symlink,
        sync::{
            Arc,
            atomic::{AtomicU64, Ordering::SeqCst},
        },
    };

    use tempfile::TempDir;
    use tokio::sync::watch;

    use super::{
        super::{
            queue::{CopyCondition, WriteProgress},
            table::effect,
        },
        *,
    };
    use crate::model::{GuildId, Sequence, SessionId};

    const SHARD: ShardId = ShardId(3);
    const GUILD: GuildId = GuildId(5);

    /// A writer with one copy, without its thread.
    struct Scene {
        folder: TempDir,
        free: Arc<AtomicU64>,
        writer: CopyWriter,
        queue: WorkQueue,
        id: CopyId,
        written: watch::Receiver<WriteProgress>,
    }

    impl Scene {
        fn new() -> Self {
            let (folder, queue) = (TempDir::new().unwrap(), WorkQueue::default());
            let free = Arc::new(AtomicU64::new(u64::MAX));
            let shown = Arc::clone(&free);
            let writer = CopyWriter::new(
                folder.path().to_owned(),
                Box::new(move |_| Ok(shown.load(SeqCst))),
            );
            let written = watch::Sender::new(WriteProgress::GivenUp).subscribe();
            let id = queue.new_copy();
            Self { folder, free, writer, queue, id, written }
        }

        fn path(&self) -> PathBuf {
            path(self.folder.path(), SHARD)
        }

        fn open(&mut self) {
            let sender = watch::Sender::new(WriteProgress::GivenUp);
            self.written = sender.subscribe();
            self.id = self.queue.new_copy();
            let session = Some(SessionId("a".to_owned()));
            let open = CopyWork::Open {
                shard: SHARD,
                session,
                checkpoint: Sequence::default(),
                written: sender,
                standing: watch::Sender::new(CopyCondition::Opening),
                is_standby: false,
            };
            self.writer.work(self.id, open);
        }

        fn take(&mut self, name: &str, sequence: u64, data: &str) {
            let payload = Arc::new(format!(r#"{{"d":{data}}}"#));
            let sequence = Sequence(sequence);
            self.writer.work(self.id, CopyWork::Take { effect: effect(name), sequence, payload });
        }

        fn begin(&mut self) {
            self.take("READY", 1, r#"{"user":{"id":"1"},"guilds":[{"id":"5"}]}"#);
            self.take("GUILD_CREATE", 2, r#"{"id":"5","name":"a"}"#);
            self.writer.tidy();
        }

        /// Sets the free space on the disk, and makes the writer check it.
        fn look(&mut self, free: u64) {
            self.free.store(free, SeqCst);
            if let Some(next) = &mut self.writer.given_up {
                *next = Instant::now();
            }
            self.writer.look_at_disk();
            self.writer.tidy();
        }

        fn fits(&mut self, checkpoint: u64) -> bool {
            self.writer.close(self.id);
            let copy = ShardCopy::open(&self.path(), SHARD).unwrap();
            copy.fits(Some(&SessionId("a".to_owned())), Sequence(checkpoint))
        }

        fn name(&mut self) -> Option<String> {
            let copy = self.writer.copies.get_mut(&self.id)?.copy.as_mut()?;
            let guild = copy.guild(GUILD, Sequence(u64::MAX)).unwrap()?;
            field(&guild, "name").map(str::to_owned)
        }
    }

    const fn up_to(sequence: u64) -> WriteProgress {
        WriteProgress::UpTo { sessions: 0, sequence: Sequence(sequence) }
    }

    #[test]
    fn copies_are_given_up_on_a_nearly_full_disk_and_go_on_once_there_is_room() {
        let mut scene = Scene::new();
        scene.open();
        scene.begin();
        assert_eq!(*scene.written.borrow(), up_to(2));

        scene.look(FREE_MIN - 1);
        assert_eq!(*scene.written.borrow(), WriteProgress::GivenUp);
        let bytes = scene.path().metadata().unwrap().len();
        scene.take("GUILD_UPDATE", 3, r#"{"id":"5","name":"b"}"#);
        scene.look(FREE_MIN);
        assert_eq!(*scene.written.borrow(), WriteProgress::GivenUp, "there is hardly more room");
        assert_eq!(scene.path().metadata().unwrap().len(), bytes);
        assert_eq!(scene.name().as_deref(), Some(r#""a""#), "what there is is shown");

        scene.look(FREE_AGAIN);
        scene.take("GUILD_UPDATE", 4, r#"{"id":"5","name":"c"}"#);
        scene.writer.tidy();
        assert_eq!(*scene.written.borrow(), up_to(4));
        assert_eq!(scene.name().as_deref(), Some(r#""c""#));
        assert!(!scene.fits(4), "a change was lost");
    }

    #[test]
    fn a_pause_in_which_no_guild_changed_costs_nothing() {
        let mut scene = Scene::new();
        scene.open();
        scene.begin();

        scene.look(0);
        scene.writer.work(scene.id, CopyWork::Pass(Sequence(7)));
        scene.look(u64::MAX);

        assert_eq!(*scene.written.borrow(), up_to(7));
        assert!(scene.fits(7));
    }

    #[test]
    fn a_write_that_fails_gives_the_copies_up_until_one_works() {
        let mut scene = Scene::new();
        symlink("/dev/full", scene.path()).unwrap();
        scene.open();
        scene.begin();
        assert_eq!(*scene.written.borrow(), WriteProgress::GivenUp);

        fs::remove_file(scene.path()).unwrap();
        scene.writer.copies.get_mut(&scene.id).unwrap().copy = None;
        scene.look(u64::MAX);
        scene.take("GUILD_CREATE", 3, r#"{"id":"5","name":"b"}"#);
        scene.writer.tidy();

        assert_eq!(*scene.written.borrow(), up_to(3));
        assert_eq!(scene.name().as_deref(), Some(r#""b""#));
    }

    #[test]
    fn the_file_of_a_shard_that_has_moved_is_deleted_after_a_while() {
        let mut scene = Scene::new();
        scene.open();
        scene.begin();
        scene.writer.close(scene.id);
        scene.writer.tidy();
        assert!(scene.path().exists(), "the shard may come back");

        scene.writer.unused.insert(SHARD, Instant::now());
        scene.writer.tidy();

        assert!(!scene.path().exists());
    }

    #[test]
    fn a_shard_that_is_opened_twice_has_one_writer() {
        let mut scene = Scene::new();
        scene.open();
        scene.begin();
        let first = scene.id;

        scene.open();
        scene.take("GUILD_UPDATE", 3, r#"{"id":"5","name":"b"}"#);

        assert_eq!(scene.name().as_deref(), Some(r#""b""#));
        assert!(!scene.writer.copies.contains_key(&first));
    }

    #[test]
    fn a_copy_that_lost_a_dispatch_says_so_after_a_restart() {
        let mut scene = Scene::new();
        scene.open();
        scene.begin();

        scene.writer.work(scene.id, CopyWork::Miss(Sequence(3)));

        assert!(!scene.fits(3));
    }

    #[test]
    fn dispatches_of_guilds_that_the_table_does_not_know_are_counted_by_a_bounded_number_of_names()
    {
        let mut scene = Scene::new();
        for nth in 0..2 * UNKNOWN_NAMES_MAX {
            scene.writer.count_unknown(format!("NEW_{nth}").into(), r#"{"d":{"guild_id":"5"}}"#);
            scene.writer.count_unknown(format!("OTHER_{nth}").into(), r#"{"d":{"user_id":"5"}}"#);
        }

        assert_eq!(scene.writer.unknown.len(), UNKNOWN_NAMES_MAX);
        assert!(scene.writer.unknown.iter().all(|name| name.starts_with("NEW_")));
    }
}
