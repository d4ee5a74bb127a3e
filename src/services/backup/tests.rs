//! What is written can be read, and everything else is rejected.

use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

use super::{
    write::{encode, frame, header, preamble},
    *,
};
use apolo_base::model::{Format, LogIndex};
use apolo_consensus::state::{
    Command, State,
    jobs::{JobBatch, JobSpec, JobStart, JobStep, JobsState, NewJob},
    kv::{
        BackupItem, Condition, KeyPath as Key, KvBatch, KvOperation, KvState, Restore, RestoreId,
        RestorePlan, RestoreStep, decode_chunk,
    },
};

const MADE_AT: UnixMillis = UnixMillis(1_790_000_000_000);

fn cluster() -> ClusterId {
    ClusterId(Uuid::from_u128(0x42))
}

fn keeping(ops: Vec<KvOperation>) -> KvState {
    let mut user = KvState::default();
    for ops in ops.chunks(256) {
        user.apply(KvBatch { sent: None, now_ms: 1_000, ops: ops.to_vec() });
    }
    user
}

fn path(key: &str) -> Key {
    Key::new("default", key)
}

fn put(key: &str, value: &[u8], ttl_ms: Option<u64>) -> KvOperation {
    let value = Bytes::copy_from_slice(value);
    let condition = Condition::Always;
    KvOperation::Put { path: path(key), value, ttl_ms, condition }
}

/// Some data of every kind.
fn small() -> KvState {
    keeping(vec![
        put("a", b"value", None),
        put("b", b"", Some(60_000)),
        KvOperation::Increment { path: path("n"), by: -300, ttl_ms: Some(1_000) },
        KvOperation::SetScore { path: path("xp"), member: "ada".into(), score: 1_500 },
        KvOperation::SetScore { path: path("xp"), member: "bob".into(), score: -7 },
        KvOperation::Acquire { path: path("lock"), holder: "me".into(), ttl_ms: 1_000 },
    ])
}

fn file(user: &KvState) -> Vec<u8> {
    frames(user, &JobsState::default(), cluster(), MADE_AT).collect::<Vec<_>>().concat()
}

fn items(backup: &Backup<'_>) -> Vec<BackupItem> {
    backup.chunks.iter().flat_map(|chunk| decode_chunk(chunk).unwrap()).collect()
}

#[test]
fn a_backup_reads_back_with_the_same_header_and_items() {
    let user = small();
    let bytes = file(&user);

    let backup = read(&bytes).unwrap();

    let counts = BackupCounts { values: 2, counters: 1, leaderboards: 1, members: 2 };
    assert_eq!(backup.header.counts, counts);
    assert_eq!((backup.header.revision, backup.header.locks), (6, 1));
    assert_eq!((backup.header.cluster, backup.header.made_at), (cluster(), MADE_AT));
    assert_eq!(items(&backup), user.items().collect::<Vec<_>>());
}

#[test]
fn a_bot_that_keeps_nothing_has_a_backup_too() {
    let bytes = file(&KvState::default());

    let backup = read(&bytes).unwrap();

    assert_eq!((backup.header.counts, backup.chunks.len()), (BackupCounts::default(), 0));
}

#[test]
fn a_file_of_version_1_is_still_read() {
    let golden = include_bytes!("../../../tests/data/backup/backup-v1.apolo");

    let backup = read(golden).unwrap();

    assert_eq!(backup.header.apolo, "0.1.0");
    assert_eq!(items(&backup), small().items().collect::<Vec<_>>());
    assert_eq!(file_of_first_release(&JobsState::default()), golden);
}

/// What is written today, with the version of apolo that has made the golden files.
fn file_of_first_release(jobs: &JobsState) -> Vec<u8> {
    let header = BackupHeader { apolo: "0.1.0".to_owned(), ..header(&small(), cluster(), MADE_AT) };
    encode(header, &small(), jobs).collect::<Vec<_>>().concat()
}

/// A state with a paused queue, a schedule, and a job for each delay.
fn with_jobs(data: &[u8], delays_ms: &[u64]) -> State {
    let spec = JobSpec::new("mail".into(), "a".into(), Bytes::copy_from_slice(data));
    let add = |ms: &u64| {
        let job = NewJob { spec: spec.clone().into(), start: JobStart::After(*ms), event: None };
        JobStep::Add { jobs: vec![job], writes: Vec::new() }
    };
    let pattern = "0 9 * * *".into();
    let zone = "Europe/Berlin".into();
    let schedule = JobStep::Schedule { spec: spec.clone().into(), pattern, zone, from: MADE_AT };
    let pause = JobStep::Pause { queue: "mail".into(), paused: true };
    let mut state = State::default();
    state.apply(LogIndex(1), Command::RaiseFormat(Format::MAX));
    for (index, step) in (2..).zip(delays_ms.iter().map(add).chain([schedule, pause])) {
        let batch = JobBatch { sent: None, now_ms: 1_000, at: MADE_AT, steps: vec![step] };
        state.apply(LogIndex(index), Command::Jobs(batch));
    }
    state
}

fn file_with_jobs(state: &State) -> Vec<u8> {
    frames(&small(), state.jobs(), cluster(), MADE_AT).collect::<Vec<_>>().concat()
}

fn assert_has_jobs_of(state: &State, bytes: &[u8]) {
    let backup = read(bytes).unwrap();
    let parts = backup.jobs.as_ref().unwrap().parts.iter();
    let jobs = parts.flat_map(|part| decode_jobs(part).unwrap());
    assert!(jobs.eq(state.jobs().saved(1_000, MADE_AT)));
    assert_eq!(items(&backup), small().items().collect::<Vec<_>>());
}

#[test]
fn a_file_of_version_2_is_still_read() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/backup/backup-v2.apolo");
    let golden = std::fs::read(path).unwrap();
    let state = with_jobs(b"[1]", &[0, 500]);

    assert_eq!(file_of_first_release(state.jobs()), golden);
    assert_has_jobs_of(&state, &golden);
    let counts = JobCounts { jobs: 2, schedules: 1, limited_queues: 1 };
    assert_eq!(read(&golden).unwrap().jobs.unwrap().header.counts, counts);
}

#[test]
fn many_jobs_and_long_ones_are_split_into_parts_that_can_be_restored() {
    for state in [with_jobs(b"1", &[0; 600]), with_jobs(&vec![b'1'; 65_536], &[0; 3])] {
        assert_has_jobs_of(&state, &file_with_jobs(&state));
    }
}

#[test]
fn a_file_in_which_an_earlier_release_has_left_out_the_jobs_says_so() {
    for (apolo, lacks_jobs) in [("0.7.0+without-jobs", true), ("0.7.0", false)] {
        let header =
            BackupHeader { apolo: apolo.to_owned(), ..header(&small(), cluster(), MADE_AT) };
        let bytes = encode(header, &small(), &JobsState::default()).collect::<Vec<_>>().concat();

        assert_eq!(read(&bytes).unwrap().header.lacks_jobs(), lacks_jobs);
    }
}

#[test]
fn a_file_that_ends_early_says_so_wherever_that_is() {
    for bytes in [file(&small()), file_with_jobs(&with_jobs(b"1", &[0]))] {
        for at in 0..bytes.len() {
            assert_eq!(read(&bytes[..at]), Err(BackupError::Truncated { at }));
        }
    }
}

#[test]
fn each_bit_that_has_changed_is_noticed() {
    assert_each_bit_counts(&file(&small()));
    assert_each_bit_counts(&file_with_jobs(&with_jobs(b"1", &[0])));
}

fn assert_each_bit_counts(bytes: &[u8]) {
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1 << bit;
            match read(&changed) {
                Err(BackupError::Foreign) => assert!(at < MAGIC.len(), "{at}"),
                Err(BackupError::Damaged { at: said }) => assert!(said <= at, "{said} {at}"),
                other => panic!("byte {at}, bit {bit}: {other:?}"),
            }
        }
    }
}

#[test]
fn parts_that_are_left_out_twice_there_or_of_another_file_are_noticed() {
    let many: Vec<_> = (0..3_000).map(|nth| put(&format!("{nth:04}"), &[7; 64], None)).collect();
    let pieces: Vec<_> =
        frames(&keeping(many), &JobsState::default(), cluster(), MADE_AT).collect();
    assert!(pieces.len() >= 5, "{}", pieces.len());
    let other: Vec<_> = frames(&small(), &JobsState::default(), cluster(), UnixMillis(1)).collect();
    let of =
        |order: &[usize]| order.iter().flat_map(|nth| pieces[*nth].to_vec()).collect::<Vec<_>>();

    for order in [&[0, 1, 3, 4][..], &[0, 1, 2, 2, 4], &[0, 2, 1, 3, 4], &[0, 1, 2, 3, 3, 4]] {
        let read = read(&of(order)).map(|_| ());
        assert!(matches!(read, Err(BackupError::Damaged { .. })), "{order:?}: {read:?}");
    }
    let spliced = [&other[0][..], &of(&[1, 2, 3, 4])].concat();
    assert!(matches!(read(&spliced), Err(BackupError::Damaged { .. })));
    let twice = [file(&small()), vec![0; 3]].concat();
    assert_eq!(read(&twice), Err(BackupError::Trailing(3)));
}

#[test]
fn another_programs_file_and_a_newer_apolos_are_told_apart() {
    assert_eq!(read(b"{\"keys\": []}"), Err(BackupError::Foreign));
    assert_eq!(read(b"\x7fELF"), Err(BackupError::Foreign));
    assert_eq!(read(b"\x89APOLO\n"), Err(BackupError::Foreign), "it was taken for text");
    let newer = [&preamble(VERSION + 1)[..], b"whatever that has"].concat();
    assert_eq!(read(&newer), Err(BackupError::Newer(VERSION + 1)));
}

#[test]
fn no_length_in_a_file_is_believed() {
    let long = frame(FrameKind::Header, &[0; SHORT_BYTES_MAX + 1]);
    let bytes = [&preamble(VERSION)[..], &long].concat();
    assert!(matches!(read(&bytes), Err(BackupError::Malformed { .. })));
    let first = frames(&small(), &JobsState::default(), cluster(), MADE_AT).next().unwrap();
    // A value that claims to have 4 GiB.
    let chunk = frame(FrameKind::Chunk, b"\x00\x01n\x01k\xff\xff\xff\xff\x0f");
    let read = read(&[&first[..], &chunk].concat()).map(|_| ());
    assert!(matches!(read, Err(BackupError::Malformed { .. })), "{read:?}");
    assert!(matches!(super::read(&vec![0; FILE_BYTES_MAX + 1]), Err(BackupError::Long(_))));
}

fn op() -> impl Strategy<Value = KvOperation> {
    let key = || "[a-c]{1,2}".prop_map(|key| path(&key));
    let ttl = || prop::option::of(1..1_000_u64);
    // A strategy for each byte would take most of the test's time.
    let value = (prop::collection::vec(any::<u8>(), 101), 0..40_000_usize)
        .prop_map(|(pattern, length)| pattern.repeat(400)[..length].to_vec());
    let put = (key(), value, ttl()).prop_map(|(path, value, ttl_ms)| KvOperation::Put {
        path,
        value: value.into(),
        ttl_ms,
        condition: Condition::Always,
    });
    let increment = (key(), any::<i64>(), ttl())
        .prop_map(|(path, by, ttl_ms)| KvOperation::Increment { path, by, ttl_ms });
    let score = (key(), "[a-z]{1,3}", any::<i64>()).prop_map(|(path, member, score)| {
        KvOperation::SetScore { path, member: member.into(), score }
    });
    let acquire =
        key().prop_map(|path| KvOperation::Acquire { path, holder: "me".into(), ttl_ms: 9 });
    prop_oneof![put, increment, score, acquire]
}

proptest! {
    #[test]
    fn a_backup_restores_any_data(ops in prop::collection::vec(op(), 0..60)) {
        let user = keeping(ops);
        let bytes = file(&user);
        let Backup { header, seed, digest, chunks, .. } = read(&bytes).unwrap();

        let mut other = KvState::default();
        let id = RestoreId(1);
        let plan = RestorePlan {
            id,
            revision: header.revision,
            seed,
            digest,
            chunks: u32::try_from(chunks.len()).unwrap(),
            keys: header.counts.keys(),
            replace: false,
            within_ms: 1,
        };
        let chunks = (0..).zip(chunks).map(|(number, chunk)| {
            RestoreStep::Chunk { id, number, chunk: Bytes::copy_from_slice(chunk) }
        });
        let steps = [RestoreStep::Begin(plan)].into_iter().chain(chunks);
        for step in steps.chain([RestoreStep::Finish(id)]) {
            let done = other.restore(Restore { now_ms: 0, step });
            prop_assert!(done.is_ok(), "{done:?}");
        }

        // The restore takes one millisecond.
        let longer = |item| match item {
            BackupItem::Value { path, value, ttl_ms: Some(ttl) } => {
                BackupItem::Value { path, value, ttl_ms: Some(ttl + 1) }
            }
            BackupItem::Counter { path, value, ttl_ms: Some(ttl) } => {
                BackupItem::Counter { path, value, ttl_ms: Some(ttl + 1) }
            }
            same => same,
        };
        prop_assert!(other.items().eq(user.items().map(longer)));
        prop_assert_eq!(other.bytes(), header.bytes);
    }
}
