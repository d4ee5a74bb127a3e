//! The copies as the deliverer and the consumers use them, with their thread and their files.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::timeout;

use super::{super::*, payload};
use apolo_base::model::GuildId;

const SHARD: ShardId = ShardId(3);
const NEWEST: Sequence = Sequence(u64::MAX);

pub(super) fn data_dir() -> TempDir {
    let data_dir = TempDir::new().unwrap();
    fs::write(data_dir.path().join(IDENTITY), "").unwrap();
    data_dir
}

pub(super) fn take(copy: &mut GuildCopy, name: &str, sequence: u64, data: &Value) {
    copy.take(name, Sequence(sequence), &Arc::new(payload(name, sequence, data)));
}

pub(super) fn session(name: &str) -> SessionId {
    SessionId(name.to_owned())
}

/// Starts a session with two guilds. Its last event is number 4.
fn begin(copy: &mut GuildCopy, name: &str) {
    copy.begin_session(&session(name));
    let guilds = json!([{"id": "5", "unavailable": true}, {"id": "6", "unavailable": true}]);
    take(copy, "READY", 1, &json!({"user": {"id": "1"}, "guilds": guilds}));
    take(copy, "GUILD_CREATE", 2, &json!({"id": "6", "name": name}));
    take(copy, "GUILD_CREATE", 3, &json!({"id": "5", "name": name}));
    take(copy, "MESSAGE_CREATE", 4, &json!({"guild_id": "5"}));
}

async fn name(copy: &GuildCopy, guild: u64, before: Sequence) -> Option<String> {
    let guild = copy.reader().guild(GuildId(guild), before).await?;
    let guild: Value = serde_json::from_str(&guild).unwrap();
    Some(guild["name"].as_str().unwrap().to_owned())
}

async fn written(copy: &mut GuildCopy, wanted: Option<Sequence>) {
    let grows = async {
        while copy.written() != wanted {
            copy.changed().await;
        }
    };
    timeout(Duration::from_secs(20), grows).await.expect("it is written by itself");
}

#[tokio::test]
async fn a_guild_is_there_as_soon_as_it_was_taken_and_is_written_by_itself() {
    let data_dir = data_dir();
    let mut copy = Guilds::open(data_dir.path()).shard(SHARD, None, Sequence(0));
    begin(&mut copy, "a");

    assert_eq!(copy.reader().ids().await, [GuildId(5), GuildId(6)]);
    assert!(copy.reader().holds(GuildId(6)).await);
    assert_eq!(name(&copy, 6, Sequence(2)).await, None);
    assert_eq!(name(&copy, 6, Sequence(3)).await.as_deref(), Some("a"));
    let ready: Value = serde_json::from_str(&copy.reader().ready().await.unwrap()).unwrap();
    assert_eq!(ready, json!({"user": {"id": "1"}, "guilds": []}));
    written(&mut copy, Some(Sequence(4))).await;
}

#[tokio::test]
async fn a_shard_without_any_copy_has_an_empty_ready_until_its_copy_is_closed() {
    let data_dir = data_dir();
    let resumed = session("a");
    let copy = Guilds::open(data_dir.path()).shard(SHARD, Some(&resumed), Sequence(10));
    let reader = copy.reader();
    // The copy shows that it lacks guilds after its first piece of work.
    assert!(reader.ids().await.is_empty());

    assert_eq!(reader.ready_or_empty().await.as_deref(), Some(""));
    drop(copy);
    assert_eq!(reader.ready_or_empty().await, None);
}

#[tokio::test]
async fn the_guilds_outlive_the_node_and_only_its_user_may_read_them() {
    let data_dir = data_dir();
    let mut copy = Guilds::open(data_dir.path()).shard(SHARD, None, Sequence(0));
    begin(&mut copy, "a");
    copy.flush().await;
    assert_eq!(copy.written(), Some(Sequence(4)));
    drop(copy);

    let guilds = Guilds::open(data_dir.path());
    let mut copy = guilds.shard(SHARD, Some(&session("a")), Sequence(3));
    take(&mut copy, "GUILD_UPDATE", 5, &json!({"id": "5", "name": "b"}));

    assert_eq!(name(&copy, 5, Sequence(5)).await.as_deref(), Some("a"));
    assert_eq!(name(&copy, 5, Sequence(6)).await.as_deref(), Some("b"));
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let folder = data_dir.path().join(FOLDER);
    assert_eq!((mode(&folder), mode(&folder.join("3"))), (0o700, 0o600));
}

#[tokio::test]
async fn guilds_of_another_session_are_shown_until_they_come_again() {
    let data_dir = data_dir();
    let guilds = Guilds::open(data_dir.path());
    let mut copy = guilds.shard(SHARD, None, Sequence(0));
    begin(&mut copy, "a");

    let mut copy = guilds.shard(SHARD, Some(&session("b")), Sequence(70));
    assert_eq!(name(&copy, 5, Sequence(71)).await.as_deref(), Some("a"));
    copy.begin_session(&session("c"));
    assert_eq!(copy.written(), Some(Sequence(0)), "the last session's numbers say nothing");
    take(&mut copy, "READY", 1, &json!({"user": {"id": "1"}, "guilds": [{"id": "5"}]}));
    take(&mut copy, "GUILD_CREATE", 2, &json!({"id": "5", "name": "c"}));

    assert_eq!(name(&copy, 5, Sequence(2)).await.as_deref(), Some("a"));
    assert_eq!(name(&copy, 5, Sequence(3)).await.as_deref(), Some("c"));
    assert_eq!(name(&copy, 6, Sequence(1)).await.as_deref(), Some("a"));
    assert_eq!(name(&copy, 6, Sequence(2)).await, None, "READY did not name it");
}

#[tokio::test]
async fn guilds_of_which_some_may_be_old_do_not_count_as_whole() {
    let data_dir = data_dir();
    let guilds = Guilds::open(data_dir.path());
    let mut copy = guilds.shard(SHARD, None, Sequence(0));
    begin(&mut copy, "a");
    copy.flush().await;
    assert!(copy.reader().is_whole());

    // The shard has been on another node in the meantime.
    let copy = guilds.shard(SHARD, Some(&session("a")), Sequence(70));
    assert!(!copy.reader().is_whole(), "the file has not been read");
    copy.flush().await;

    assert_eq!(copy.reader().ids().await, [GuildId(5), GuildId(6)]);
    assert!(!copy.reader().is_whole());
}

#[tokio::test]
async fn lists_of_members_outlive_the_node_and_make_room_before_the_guilds_do() {
    let data_dir = data_dir();
    let free = Arc::new(AtomicU64::new(u64::MAX));
    let open = || {
        let free = Arc::clone(&free);
        Guilds::open_with(data_dir.path(), Box::new(move |_| Ok(free.load(SeqCst))))
    };
    let mut copy = open().shard(SHARD, None, Sequence(0));
    begin(&mut copy, "a");
    let members = json!([{"user": {"id": "7"}}]);
    let chunk = json!({
        "guild_id": "5", "members": members, "chunk_index": 0, "chunk_count": 1, "nonce": "n",
    });

    let guild = GuildId(5);
    assert!(copy.reader().members_or_expect(guild, "\"n\"").await.is_none());
    take(&mut copy, "GUILD_MEMBERS_CHUNK", 5, &chunk);
    assert!(copy.reader().members(guild, Sequence(5)).await.is_none(), "it was not there then");
    copy.flush().await;
    drop(copy);
    let mut copy = open().shard(SHARD, Some(&session("a")), Sequence(5));
    let list = copy.reader().members(guild, NEWEST).await.expect("it is still there");
    assert_eq!(list.read(list.block_of(7)).unwrap()[&7], r#"{"user":{"id":"7"}}"#);

    free.store(writer::FREE_MIN, SeqCst);
    written(&mut copy, Some(Sequence(5))).await;
    take(&mut copy, "MESSAGE_CREATE", 6, &json!({"guild_id": "5"}));
    written(&mut copy, Some(Sequence(6))).await;
    assert!(copy.reader().members(guild, NEWEST).await.is_none());
    assert_eq!(name(&copy, 5, NEWEST).await.as_deref(), Some("a"));
}

#[tokio::test]
async fn a_node_without_a_folder_has_no_copies_and_waits_for_none() {
    let data_dir = TempDir::new().unwrap();
    let mut copy = Guilds::open(data_dir.path()).shard(SHARD, None, Sequence(0));

    begin(&mut copy, "a");
    copy.flush().await;

    assert_eq!(copy.written(), None);
    assert_eq!(copy.reader().ids().await, []);
    assert_eq!(name(&copy, 5, NEWEST).await, None);
    assert_eq!(
        fs::read_dir(data_dir.path()).unwrap().count(),
        0,
        "older versions refuse the folder"
    );
}

#[tokio::test]
async fn damage_anywhere_in_a_file_costs_guilds_and_nothing_else() {
    let data_dir = data_dir();
    let mut copy = Guilds::open(data_dir.path()).shard(SHARD, None, Sequence(0));
    begin(&mut copy, "a");
    drop(copy);
    let path = data_dir.path().join(FOLDER).join("3");
    let whole = fs::read(&path).unwrap();

    for at in (0..whole.len()).step_by(5) {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x55;
        fs::write(&path, damaged).unwrap();
        let guilds = Guilds::open(data_dir.path());
        let mut copy = guilds.shard(SHARD, Some(&session("a")), Sequence(4));
        begin(&mut copy, "b");

        assert_eq!(name(&copy, 5, NEWEST).await.as_deref(), Some("b"), "byte {at}");
    }
}

#[tokio::test]
async fn a_reader_outlives_its_copy_without_guilds() {
    let data_dir = data_dir();
    let mut copy = Guilds::open(data_dir.path()).shard(SHARD, None, Sequence(0));
    begin(&mut copy, "a");
    let reader = copy.reader();

    drop(copy);

    assert_eq!(reader.guild(GuildId(5), NEWEST).await, None);
}

#[tokio::test]
async fn a_stalled_disk_holds_up_neither_the_checkpoint_nor_a_request_for_members() {
    let data_dir = data_dir();
    let (stall, disk) = std::sync::mpsc::channel::<()>();
    let (reached, mut hangs) = tokio::sync::mpsc::unbounded_channel();
    let hang = move |_: &Path| {
        let _ = (reached.send(()), disk.recv());
        Ok(u64::MAX)
    };
    let mut copy =
        Guilds::open_with(data_dir.path(), Box::new(hang)).shard(SHARD, None, Sequence(0));
    hangs.recv().await;

    begin(&mut copy, "a");
    take(&mut copy, "GUILD_UPDATE", 2_000, &json!({"id": "5", "name": "b"}));
    let waited = timeout(Duration::from_secs(20), async {
        copy.changed().await;
        (copy.written(), copy.reader().members(GuildId(5), NEWEST).await.is_some())
    })
    .await;
    drop(stall);

    assert_eq!(waited, Ok((Some(Sequence(2_000)), false)));
    assert_eq!(name(&copy, 5, NEWEST).await.as_deref(), Some("b"));
    assert!(copy.reader().is_whole());
}
