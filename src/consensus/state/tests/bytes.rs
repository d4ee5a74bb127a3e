//! Tests of the encoded bytes, for every version of the state.

use std::sync::Arc;

use super::*;
use crate::state::{
    claims::{BacklogNote, BotProcess, ClaimChange, ClaimCommand, ClaimRequest, Ticket, Waiter},
    jobs::{
        EventOrigin, JobBatch, JobOutcome, JobPriority, JobRate, JobSpec, JobStart, JobStep,
        NewJob, QueueLimits, RunEnd,
    },
    kv::{
        BatchSender, Condition, KeyPath, KvBatch, KvOperation, KvOutcome, Restore, RestoreId,
        RestorePlan, RestoreStep, chained,
    },
};
use apolo_base::codec::{hex, unhex};
use apolo_base::model::{BotShard, GuildId, JobId, RunToken};

#[test]
fn bytes_of_a_newer_version_are_refused_by_name() {
    let mut bytes = encode_command(&Command::Unhalt);
    bytes[0] += 2;

    assert_eq!(decode_command(&bytes), Err(CodecError::Newer(3)));
}

#[test]
fn a_format_that_is_not_read_stops_a_node_at_its_entry_and_so_does_a_state_written_in_it() {
    let format = Format(Format::MAX.0 + 1);
    let raised = encode_command(&Command::RaiseFormat(format));
    assert_eq!(decode_command(&raised), Err(CodecError::Newer(format.0)));

    let mut state = encode_state(&State { format: Format::MAX, ..State::default() });
    state[0] += 1;
    assert_eq!(decode_state(&state), Err(CodecError::Newer(format.0)));
}

#[test]
fn a_state_with_a_format_that_does_not_exist_is_refused() {
    for format in [0, Format::FIRST.0 - 1, Format::MAX.0 + 1] {
        let state = State { format: Format(format), ..State::default() };
        let bytes = apolo_base::codec::encode(Format::MAX.0, &state);

        assert!(decode_state(&bytes).is_err(), "{format}");
        assert!(take_state(bytes).is_err(), "{format}");
    }
}

#[test]
fn a_state_is_written_for_the_release_before_until_the_format_is_the_newest() {
    let mut log = Log::formed(1);
    for (format, version) in [(5, 13), (6, 13), (13, 13), (14, 14)] {
        log.ok(Command::RaiseFormat(Format(format)));

        assert_eq!((log.state.format().0, encode_state(&log.state)[0]), (format, version));
        assert_eq!(decode_state(&encode_state(&log.state)), Ok(log.state.clone()));
    }

    log.ok(Command::RaiseFormat(Format(5)));
    assert_eq!(log.state.format(), Format(14), "a format is never left");
}

#[test]
fn commands_written_by_version_1_are_still_read() {
    let golden = include_str!("../../../../tests/data/state/commands-v1.txt");
    for (line, command) in golden.lines().zip(one_of_each()) {
        let bytes = unhex(line.split_once(' ').expect("a line is a kind and its bytes").1);
        assert_eq!(decode_command(&bytes), Ok(command.clone()), "{line}");
        assert_eq!(encode_command(&command), bytes, "{line}");
    }
    let hex = |command| hex(&encode_command(command));
    let all = one_of_each();
    let lacking: Vec<String> = all.iter().skip(golden.lines().count()).map(hex).collect();
    assert_eq!(golden.lines().count(), all.len(), "every kind has its golden bytes: {lacking:?}");
}

#[test]
fn a_state_written_by_version_1_is_still_read() {
    let golden = unhex(include_str!("../../../../tests/data/state/state-v1.txt").trim());

    let state = State { gone: CopyOnWrite::default(), ..before_tokens().state };

    assert_eq!(decode_state(&golden), Ok(state));
}

#[test]
fn a_state_written_by_version_2_is_still_read() {
    let golden = unhex(include_str!("../../../../tests/data/state/state-v2.txt").trim());

    assert_eq!(decode_state(&golden), Ok(before_guild_counts().state));
}

#[test]
fn a_state_written_by_version_3_is_still_read() {
    let golden = unhex(include_str!("../../../../tests/data/state/state-v3.txt").trim());

    assert_eq!(decode_state(&golden), Ok(before_user().state));
}

#[test]
fn a_state_written_by_version_4_is_still_read() {
    let golden = unhex(include_str!("../../../../tests/data/state/state-v4.txt").trim());

    assert_eq!(decode_state(&golden), Ok(before_restores().state));
}

#[test]
fn a_state_written_by_version_5_is_still_read() {
    let golden = unhex(include_str!("../../../../tests/data/state/state-v5.txt").trim());

    assert_eq!(decode_state(&golden), Ok(state()));
}

#[test]
fn a_state_written_by_version_6_is_still_read() {
    let golden = unhex(include_str!("../../../../tests/data/state/state-v6.txt").trim());

    let state = State { format: Format(6), ..state() };
    assert_eq!(decode_state(&golden), Ok(state));
}

#[test]
fn a_state_written_by_version_7_is_still_read() {
    let golden = unhex(include_str!("../../../../tests/data/state/state-v7.txt").trim());

    let mut log = before_jobs();
    log.ok(Command::RaiseFormat(Format(7)));
    for batch in job_batches(log.epoch(ShardId(0))) {
        let Outcome::Jobs(outcomes) = log.apply(Command::Jobs(batch)) else {
            panic!("it is a batch of jobs");
        };
        assert!(
            !outcomes.iter().any(|outcome| matches!(outcome, JobOutcome::Refused(_))),
            "{outcomes:?}"
        );
    }
    let state = log.state;
    assert_eq!(decode_state(&golden), Ok(state));
}

/// Steps of each kind, which leave a job in each status.
fn job_batches(epoch: Epoch) -> [JobBatch; 2] {
    let queue: Arc<str> = "mail".into();
    let spec = |name: &str| JobSpec::new(queue.clone(), name.into(), b"[1]"[..].into());
    let job = |name, delay_ms| NewJob {
        spec: spec(name).into(),
        start: JobStart::After(delay_ms),
        event: None,
    };
    let session = SessionNumber(1);
    let sequence = Sequence(300);
    let event = EventOrigin { shard: ShardId(0), epoch, session, sequence };
    let keyed = JobSpec {
        priority: JobPriority::High,
        attempts_max: Some(3),
        once: Some("daily".into()),
        ..spec("b")
    };
    let writes = user_ops()[..1].to_vec();
    let start = JobStart::At(UnixMillis(1_790_000_500_000));
    let rate = Some(JobRate { jobs: 50, per_ms: 1_000 });
    let limits = QueueLimits { at_once: Some(2), rate };
    let batch = |number, steps| JobBatch {
        sent: Some(BatchSender { node: OTHER, boot: BootEpoch(1), number }),
        now_ms: 70_700,
        at: UnixMillis(1_790_000_000_000),
        steps,
    };
    let end = |job, how| JobStep::End {
        job: JobId(job),
        run: RunToken(job + 4),
        how,
        jobs: Vec::new(),
        writes: Vec::new(),
    };
    let again = RunEnd::Again { after_ms: 300, error: Some("later".into()) };
    let first = vec![
        JobStep::Serve { queue: queue.clone(), slots: 2 },
        JobStep::Limit { queue: queue.clone(), limits },
        JobStep::Add { jobs: vec![job("a", 0), job("a", 0), job("a", 0), job("a", 500)], writes },
    ];
    let second = vec![
        end(1, again),
        end(2, RunEnd::Failed { error: "no".into() }),
        JobStep::Add {
            jobs: vec![NewJob { spec: keyed.into(), start, event: Some(event) }],
            writes: Vec::new(),
        },
        JobStep::Pause { queue: "other".into(), paused: true },
        JobStep::Retry(vec![JobId(300)]),
        JobStep::Remove(vec![JobId(300)]),
        JobStep::Start(vec![JobId(300)]),
        JobStep::Schedule {
            spec: spec("digest").into(),
            pattern: "0 9 * * *".into(),
            zone: "UTC".into(),
            from: UnixMillis(1_790_000_000_000),
        },
        JobStep::Fire {
            queue: queue.clone(),
            name: "digest".into(),
            last: UnixMillis(1_790_000_000_000),
            at: UnixMillis(1_790_000_000_300),
        },
        JobStep::Unschedule { queue, name: "a".into() },
        JobStep::RemoveFailed(vec![JobId(300)]),
    ];
    [batch(1, first), batch(2, second)]
}

/// A state in which every field is used that versions 5 and 6 have.
fn state() -> State {
    before_jobs().state
}

/// A log with only what version 6 of the state supports.
fn before_jobs() -> Log {
    let mut log = before_restores();
    let [begin, chunk, finish, _] = restore_steps(300);
    for step in [begin, chunk] {
        log.ok(Command::Restore(step));
    }
    assert!(matches!(log.apply(Command::Restore(finish)), Outcome::Restored(_)));
    let [begin, chunk, _, abandon] = restore_steps(301);
    for step in [begin.clone(), abandon, begin, chunk] {
        log.ok(Command::Restore(step));
    }
    log
}

/// One step of each kind, in the order of their numbers, for a restore of one value.
fn restore_steps(id: u64) -> [Restore; 4] {
    let chunk = b"\x00\x07default\x01c\x05value\x01\xac\x02";
    let id = RestoreId(id);
    let seed = [1; 32];
    let digest = chained(&seed, chunk);
    let plan = RestorePlan {
        id,
        revision: 70_000,
        seed,
        digest,
        chunks: 1,
        keys: 1,
        replace: true,
        within_ms: 60_000,
    };
    [
        RestoreStep::Begin(plan),
        RestoreStep::Chunk { id, number: 0, chunk: chunk[..].into() },
        RestoreStep::Finish(id),
        RestoreStep::Abandon(id),
    ]
    .map(|step| Restore { now_ms: 70_600, step })
}

/// A log with only what version 4 of the state supports.
fn before_restores() -> Log {
    let mut log = before_user();
    let ops = user_ops();
    let Outcome::User(outcomes) = log.apply(Command::Kv(KvBatch { ops, ..batch(1) })) else {
        panic!("it is a batch");
    };
    let refused = |outcome: &&KvOutcome| matches!(outcome, KvOutcome::Refused(_));
    assert_eq!(outcomes.iter().filter(refused).count(), 4, "{outcomes:?}");
    log.apply(Command::Kv(KvBatch { now_ms: 70_500, ..KvBatch::default() }));
    log
}

fn batch(number: u64) -> KvBatch {
    let sent = Some(BatchSender { node: NODE, boot: BootEpoch(3), number });
    KvBatch { sent, now_ms: 70_000, ops: Vec::new() }
}

/// One operation of each kind, in the order of their numbers.
fn user_ops() -> Vec<KvOperation> {
    let path = |key| KeyPath::new("default", key);
    let member = Arc::from("ada");
    let put = |key, ttl_ms, condition| {
        let value = b"value"[..].into();
        KvOperation::Put { path: path(key), value, ttl_ms, condition }
    };
    vec![
        put("a", Some(500), Condition::Always),
        put("b", None, Condition::Absent),
        put("b", None, Condition::Value(b"value"[..].into())),
        KvOperation::Delete { path: path("b"), condition: Condition::Revision(300) },
        KvOperation::Increment { path: path("counter"), by: -300, ttl_ms: Some(60_000) },
        KvOperation::AddScore { path: path("board"), member: Arc::clone(&member), by: 7 },
        KvOperation::SetScore { path: path("board"), member: Arc::clone(&member), score: -7 },
        KvOperation::RemoveMember { path: path("board"), member: "bob".into() },
        KvOperation::Acquire { path: path("lock"), holder: "node-1".into(), ttl_ms: 10_000 },
        KvOperation::Acquire { path: path("lock"), holder: "node-2".into(), ttl_ms: 10_000 },
        KvOperation::Renew { path: path("lock"), token: 300, ttl_ms: 10_000 },
        KvOperation::Release { path: path("lock"), token: 300 },
    ]
}

/// A log with only what version 3 of the state supports.
fn before_user() -> Log {
    let mut log = before_guild_counts();
    let epoch = log.epoch(ShardId(0));
    log.ok(Command::CountGuilds(vec![counted_guilds::report(ShardId(0), epoch, (1, 300))]));
    log
}

/// A log with only what version 2 of the state supports.
fn before_guild_counts() -> Log {
    let mut log = before_tokens();
    log.ok(Command::CreateToken(tokens::new_token(Some("apolo-3"))));
    let by = tokens::used_by(THIRD, 3, 1_790_000_000_500);
    log.ok(Command::UseToken { token: tokens::TOKEN, name: "apolo-3".into(), by });
    log
}

/// A log with only what version 1 of the state supports.
fn before_tokens() -> Log {
    let mut log = Log::formed(2);
    log.limits(2, 900);
    log.grant(0, IdentifyPurpose::Start);
    log.start_session(ShardId(0), 1);
    log.start(THIRD, 1);
    log.lose(THIRD);
    log.ok(Command::RemoveNode { node: THIRD });
    log.ok(Command::DrainNode { node: NODE, wanted: true });
    log.hand_off(ShardId(1), OTHER);
    log
}

/// One command of each kind, in the order of their numbers.
fn one_of_each() -> Vec<Command> {
    let mut commands = before_restore_commands();
    commands.extend(restore_steps(300).map(Command::Restore));
    commands.push(Command::RaiseFormat(Format(6)));
    let epoch = Epoch { generation: 1, index: LogIndex(300) };
    commands.extend(job_batches(epoch).map(Command::Jobs));
    commands.extend(claim_commands(epoch).into_iter().map(Command::Claims));
    commands.extend(resharding::commands(epoch));
    commands
}

fn claim_commands(epoch: Epoch) -> Vec<ClaimCommand> {
    let ticket = Ticket(300);
    let node = NodeId(2);
    let boot = BootEpoch(3);
    let bot_shard = BotShard::new(1, 5).unwrap();
    let session = SessionId("abc".to_owned());
    let process = BotProcess {
        bot_shard,
        session: session.clone(),
        address: "10.0.0.1".to_owned(),
        library: "test".to_owned(),
        intents: 513,
        presence: Some("{}".to_owned()),
    };
    let counted = Checkpoint { session: SessionNumber(1), sequence: Sequence(400) };
    let note = BacklogNote { counted, behind: vec![(bot_shard, 7)] };
    let mut commands = vec![
        ClaimCommand::Wait {
            waiter: Waiter { ticket, node, process, request: ClaimRequest::Spare },
            boot,
        },
        ClaimCommand::Resume { ticket, node, boot, session, sequence: 9 },
        ClaimCommand::End(ticket),
        ClaimCommand::Admit(ticket),
        ClaimCommand::Withdraw,
        ClaimCommand::NoteBacklogs(vec![(ShardId(4), epoch, Some(note))]),
    ];
    let changes = [
        ClaimChange::Resumable,
        ClaimChange::Broken,
        ClaimChange::SharesAddress,
        ClaimChange::Calls { joined: vec![GuildId(5)], left: vec![GuildId(6)] },
        ClaimChange::Release { is_resumable: true },
        ClaimChange::HandOver,
    ];
    commands.extend(changes.map(|change| ClaimCommand::Change(ticket, change)));
    commands
}

fn before_restore_commands() -> Vec<Command> {
    let shard = SHARD;
    let epoch = Epoch { generation: 1, index: LogIndex(300) };
    let health = Some(ShardHealth {
        status: ShardStatus::Ready,
        guild_count: 2_500,
        member_count: 1 << 33,
        ready_at: Some(UnixMillis(1_790_000_000_000)),
        last_check: None,
    });
    let report = ShardReport { health, ..ShardReport::new(shard, epoch) }
        .at(SessionNumber(2), Sequence(70_000));
    let resets_at = UnixMillis(1_790_000_000_000);
    let loss = NodeLoss { node: NODE, boot: BootEpoch(3), losses: 200 };
    vec![
        Command::Form { cluster: cluster() },
        Command::StartNode { node: NODE, name: "apolo-0".into(), boot: BootEpoch(3) },
        Command::FixClusterConfig(cluster_config(16)),
        Command::Reshard { from: cluster_config(16).total, cluster_config: cluster_config(32) },
        Command::Assign(vec![ShardMove { shard, from: Some(epoch), to: OTHER }]),
        Command::Release(vec![report]),
        Command::StartSession { shard, epoch, session: session(2) },
        Command::LoseSession { shard, epoch, session: SessionNumber(2) },
        Command::Report(vec![report]),
        Command::ObserveGateway(gateway(IdentifyLimits {
            max_concurrency: 16,
            total: 2_000,
            remaining: 1_999,
            resets_at,
        })),
        Command::Grant { shard, epoch, purpose: IdentifyPurpose::Recover },
        Command::ReopenBuckets(vec![0, 15]),
        Command::Halt { code: 4004, shard },
        Command::Unhalt,
        Command::Lead { node: NODE, term: 300 },
        Command::LoseNode {
            loss,
            reports: vec![report],
            moves: vec![ShardMove { shard, from: Some(epoch), to: OTHER }],
        },
        Command::ReturnNode(loss),
        Command::DrainNode { node: NODE, wanted: true },
        Command::StopNode { node: NODE, boot: BootEpoch(3) },
        Command::RemoveNode { node: NODE },
        Command::HandOff(vec![ShardMove { shard, from: Some(epoch), to: OTHER }]),
        Command::YieldLead { node: NODE, term: 300 },
        Command::Recover { node: NODE, gone: vec![OTHER, THIRD] },
        Command::CreateToken(tokens::new_token(Some("apolo-3"))),
        Command::UseToken {
            token: tokens::TOKEN,
            name: "apolo-3".into(),
            by: tokens::used_by(THIRD, 3, 1_790_000_000_000),
        },
        Command::RevokeToken { token: tokens::TOKEN },
        Command::CountGuilds(vec![counted_guilds::report(shard, epoch, (2, 70_000))]),
        Command::Kv(KvBatch { ops: user_ops(), ..batch(300) }),
    ]
}
