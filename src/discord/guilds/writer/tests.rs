//! Tests the writer without its thread: a full disk, failing writes, and damaged files.

use std::{
    os::unix::fs::{FileExt as _, symlink},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use tempfile::TempDir;
use tokio::sync::{oneshot, watch};

use super::*;
use crate::guilds::{
    change::table::effect,
    queue::{GuildCopyCondition, WriteProgress},
};
use apolo_base::model::{GuildId, Sequence, SessionId};

const SHARD: ShardId = ShardId(3);
const GUILD: GuildId = GuildId(5);

/// A writer with one copy, without its thread.
struct Scene {
    folder: TempDir,
    free: Arc<AtomicU64>,
    writer: GuildCopyWriter,
    queue: WorkQueue,
    id: GuildCopyId,
    written: watch::Receiver<WriteProgress>,
    standing: watch::Receiver<GuildCopyCondition>,
}

impl Scene {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let queue = WorkQueue::default();
        let free = Arc::new(AtomicU64::new(u64::MAX));
        let shown = Arc::clone(&free);
        let writer = GuildCopyWriter::new(
            folder.path().to_owned(),
            Box::new(move |_| Ok(shown.load(SeqCst))),
        );
        let written = watch::Sender::new(WriteProgress::GivenUp).subscribe();
        let id = queue.new_copy();
        let standing = watch::Sender::new(GuildCopyCondition::Opening).subscribe();
        Self { folder, free, writer, queue, id, written, standing }
    }

    fn path(&self) -> PathBuf {
        path(self.folder.path(), SHARD)
    }

    fn open(&mut self) {
        self.open_as(false);
    }

    fn open_as(&mut self, is_standby: bool) {
        let standing = watch::Sender::new(GuildCopyCondition::Opening);
        self.standing = standing.subscribe();
        let sender = watch::Sender::new(WriteProgress::GivenUp);
        self.written = sender.subscribe();
        self.id = self.queue.new_copy();
        let session = Some(SessionId("a".to_owned()));
        let open = GuildCopyWork::Open {
            shard: SHARD,
            session,
            checkpoint: Sequence::default(),
            written: sender,
            standing,
            is_standby,
        };
        self.writer.work(self.id, open);
    }

    fn take(&mut self, name: &str, sequence: u64, data: &str) {
        let payload = Arc::new(format!(r#"{{"d":{data}}}"#));
        let sequence = Sequence(sequence);
        self.writer.work(self.id, GuildCopyWork::Take { effect: effect(name), sequence, payload });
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

    /// Lets the writer check all files.
    fn check(&mut self) {
        for _ in 0..2 {
            self.writer.check_files(self.writer.next_check);
        }
        self.writer.tidy();
    }

    /// Changes a byte of the guild, whose record is the last one.
    fn damage(&self) {
        let file = fs::File::options().write(true).open(self.path()).unwrap();
        file.write_all_at(b"!", file.metadata().unwrap().len() - 2).unwrap();
    }

    fn cut(&self) {
        let file = fs::File::options().write(true).open(self.path()).unwrap();
        file.set_len(file.metadata().unwrap().len() - 2).unwrap();
    }

    fn is_lacking(&self) -> bool {
        *self.standing.borrow() == GuildCopyCondition::Lacking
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

/// A scene whose copy is complete and written.
fn whole() -> Scene {
    let mut scene = Scene::new();
    scene.open();
    scene.begin();
    scene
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
    scene.writer.work(scene.id, GuildCopyWork::Pass(Sequence(7)));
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

    scene.writer.work(scene.id, GuildCopyWork::Miss(Sequence(3)));

    assert!(!scene.fits(3));
}

#[test]
fn dispatches_of_guilds_that_the_table_does_not_know_are_counted_by_a_bounded_number_of_names() {
    let mut scene = Scene::new();
    for nth in 0..2 * UNKNOWN_NAMES_MAX {
        scene.writer.count_unknown(format!("NEW_{nth}").into(), r#"{"d":{"guild_id":"5"}}"#);
        scene.writer.count_unknown(format!("OTHER_{nth}").into(), r#"{"d":{"user_id":"5"}}"#);
    }

    assert_eq!(scene.writer.unknown.len(), UNKNOWN_NAMES_MAX);
    assert!(scene.writer.unknown.iter().all(|name| name.starts_with("NEW_")));
}

#[test]
fn a_copy_is_whole_as_soon_as_it_can_show_ready() {
    let mut scene = Scene::new();
    scene.open();

    scene.take("READY", 1, r#"{"user":{"id":"1"},"guilds":[]}"#);

    assert_eq!(*scene.standing.borrow(), GuildCopyCondition::Whole { fills: 0 });
}

#[test]
fn a_guild_that_is_lost_makes_the_copy_incomplete_also_after_a_restart() {
    let damages: [fn(&Scene); 2] = [Scene::damage, Scene::cut];
    let finders: [fn(&mut Scene); 3] = [
        Scene::check,
        |scene| assert_eq!(scene.name(), None),
        |scene| scene.writer.lend(SHARD, StandbyRequest::Records(GUILD, oneshot::channel().0)),
    ];
    for (damage, find) in damages.into_iter().flat_map(|damage| finders.map(|find| (damage, find)))
    {
        let mut scene = whole();

        damage(&scene);
        find(&mut scene);
        scene.writer.tidy();

        assert!(scene.is_lacking());
        assert_eq!(*scene.written.borrow(), up_to(2), "no copy is suspended");
        assert!(!scene.fits(0));
    }
}

#[test]
fn a_deleted_file_is_written_again() {
    let mut scene = whole();

    fs::remove_file(scene.path()).unwrap();
    scene.check();

    assert_eq!(scene.name().as_deref(), Some(r#""a""#));
    assert!(scene.fits(2));
}

#[test]
fn damage_in_an_obsolete_record_costs_no_guild() {
    let mut scene = whole();
    scene.damage();
    scene.take("GUILD_CREATE", 3, r#"{"id":"5","name":"b"}"#);
    scene.writer.work(scene.id, GuildCopyWork::Commit(Sequence(3)));

    scene.check();

    assert!(!scene.is_lacking());
    assert!(scene.fits(3));
}

#[test]
fn a_standby_whose_file_has_less_than_it_has_promised_refuses_the_copy() {
    for is_cut in [false, true] {
        let mut scene = whole();
        scene.writer.close(scene.id);
        scene.writer.lend(SHARD, StandbyRequest::Position(oneshot::channel().0));
        if is_cut {
            scene.cut();
        }

        scene.open_as(true);

        assert_eq!(scene.writer.copies.is_empty(), is_cut);
    }
}

#[test]
fn the_lists_of_a_shard_that_has_left_make_room_before_the_guilds_do() {
    let mut scene = Scene::new();
    scene.open();
    scene.begin();
    scene.writer.work(scene.id, GuildCopyWork::Close);
    let lists = members::path(scene.folder.path(), SHARD);
    fs::write(&lists, "").unwrap();

    scene.look(FREE_AGAIN);
    assert!(lists.exists());
    scene.look(FREE_AGAIN - 1);

    assert!(!lists.exists() && scene.path().exists());
}
