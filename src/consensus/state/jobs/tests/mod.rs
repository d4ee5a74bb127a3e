//! What becomes of jobs, batch by batch.

mod format;
mod random;
mod rules;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{apply::Cluster, limits::*, *};
use crate::state::{
    Assignment, NodeRecord, Shard,
    kv::{BatchSender, Condition, KeyPath, KvOperation, KvState},
};
use apolo_base::model::{BootEpoch, Epoch, Format, LogIndex, UnixMillis};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const SHARD: ShardId = ShardId(0);

/// Jobs, with the parts of the state that they depend on.
struct Rig {
    jobs: JobsState,
    nodes: BTreeMap<NodeId, NodeRecord>,
    shards: BTreeMap<ShardId, Shard>,
    kv: KvState,
    format: Format,
    batches: u64,
}

impl Rig {
    fn new() -> Self {
        let node = |id| (id, NodeRecord::new(String::new(), BootEpoch(1), 0));
        let mut shard = Shard::default();
        shard.assign(Assignment { node: ONE, epoch: epoch(1) });
        Self {
            jobs: JobsState::default(),
            nodes: [ONE, TWO].map(node).into(),
            shards: [(SHARD, shard)].into(),
            kv: KvState::default(),
            format: Format::MAX,
            batches: 0,
        }
    }

    /// Two nodes, one of which serves the queue with so many slots.
    fn served(slots: u32) -> Self {
        let mut rig = Self::new();
        rig.from(ONE, 0, vec![serve(slots)]);
        rig
    }

    fn apply(&mut self, batch: JobBatch) -> Vec<JobOutcome> {
        let Self { jobs, nodes, shards, kv, format, .. } = self;
        let outcomes = jobs.apply(batch, &mut Cluster { nodes, shards, kv, format: *format });
        let read: JobsState =
            postcard::from_bytes(&postcard::to_stdvec(&self.jobs).unwrap()).unwrap();
        assert_eq!(read, self.jobs, "what is counted follows from the jobs");
        outcomes
    }

    fn from(&mut self, node: NodeId, now_ms: u64, steps: Vec<JobStep>) -> Vec<JobOutcome> {
        self.batches += 1;
        let boot = self.nodes[&node].boot;
        let sent = Some(BatchSender { node, boot, number: self.batches });
        self.apply(JobBatch { sent, now_ms, at: UnixMillis(now_ms), steps })
    }

    fn at(&mut self, now_ms: u64, steps: Vec<JobStep>) -> Vec<JobOutcome> {
        self.apply(JobBatch { sent: None, now_ms, at: UnixMillis(now_ms), steps })
    }

    fn add(&mut self, now_ms: u64, job: NewJob) -> AddedJob {
        match &self.at(now_ms, vec![add(vec![job])])[..] {
            [JobOutcome::Added(added)] => added[0],
            other => panic!("{other:?}"),
        }
    }

    fn status(&self, id: JobId) -> Option<&JobStatus> {
        self.jobs.get(id).map(|job| &job.status)
    }

    /// The run of a job, and its node.
    fn run(&self, id: JobId) -> Option<(RunToken, NodeId)> {
        match self.status(id)? {
            JobStatus::Running { token, on, .. } => Some((*token, on.node)),
            JobStatus::Waiting { .. }
            | JobStatus::Delayed { .. }
            | JobStatus::Dated { .. }
            | JobStatus::Failed { .. } => None,
        }
    }

    fn end(&mut self, now_ms: u64, job: JobId, how: RunEnd) -> JobOutcome {
        let (run, _) = self.run(job).expect("it runs");
        self.at(now_ms, vec![end(job, run, how)]).remove(0)
    }

    fn lose(&mut self, node: NodeId) {
        let node = self.nodes.get_mut(&node).unwrap();
        node.presence = NodePresence::Lost;
        node.losses += 1;
    }
}

const fn epoch(index: u64) -> Epoch {
    Epoch { generation: 1, index: LogIndex(index) }
}

fn spec(name: &str) -> JobSpec {
    JobSpec::new("mail".into(), name.into(), Bytes::from_static(b"{}"))
}

fn job(name: &str) -> NewJob {
    NewJob { spec: spec(name).into(), start: JobStart::default(), event: None }
}

fn delayed(name: &str, delay_ms: u64) -> NewJob {
    NewJob { start: JobStart::After(delay_ms), ..job(name) }
}

const fn add(jobs: Vec<NewJob>) -> JobStep {
    JobStep::Add { jobs, writes: Vec::new() }
}

const fn end(job: JobId, run: RunToken, how: RunEnd) -> JobStep {
    JobStep::End { job, run, how, jobs: Vec::new(), writes: Vec::new() }
}

fn serve(slots: u32) -> JobStep {
    JobStep::Serve { queue: "mail".into(), slots }
}

fn put(key: &str, condition: Condition) -> KvOperation {
    let path = KeyPath::new("default", key);
    KvOperation::Put { path, value: Bytes::from_static(b"1"), ttl_ms: None, condition }
}

#[test]
fn an_added_job_runs_at_once_where_a_slot_is_free_and_is_gone_when_it_is_done() {
    let mut rig = Rig::served(1);

    let first = rig.add(0, job("a")).id;
    let second = rig.add(0, job("b")).id;
    assert_eq!(rig.run(first).map(|(_, node)| node), Some(ONE));
    assert_eq!(rig.status(second), Some(&JobStatus::Waiting { since_ms: 0 }));

    assert_eq!(rig.end(7, first, RunEnd::Done), JobOutcome::Ended);
    assert_eq!(rig.status(first), None);
    let Some(JobStatus::Running { waited_ms: 7, .. }) = rig.status(second) else {
        panic!("the same entry gives the free slot away: {:?}", rig.status(second));
    };
    rig.end(7, second, RunEnd::Done);
    assert_eq!((rig.jobs.bytes(), rig.jobs.queues().count()), (0, 0));
}

#[test]
fn the_result_of_an_earlier_run_changes_nothing() {
    let mut rig = Rig::served(1);
    let id = rig.add(0, job("a")).id;
    let (old, _) = rig.run(id).unwrap();
    rig.end(0, id, RunEnd::Returned);
    let (new, _) = rig.run(id).unwrap();
    assert!(new > old);

    let outcomes = rig.at(0, vec![end(id, old, RunEnd::Done), end(id, new, RunEnd::Done)]);

    assert_eq!(outcomes, [JobOutcome::Late, JobOutcome::Ended]);
}

#[test]
fn a_batch_counts_once_however_often_it_is_proposed() {
    let mut rig = Rig::new();
    let sent = Some(BatchSender { node: ONE, boot: BootEpoch(1), number: 1 });
    let batch = JobBatch { sent, steps: vec![add(vec![job("a")])], ..JobBatch::default() };

    let first = rig.apply(batch.clone());
    let again = rig.apply(batch);

    assert_eq!(first, again);
    assert_eq!(rig.jobs.after(JobId(0)).count(), 1);
}

#[test]
fn jobs_of_a_lost_or_restarted_node_start_elsewhere() {
    for restarts in [false, true] {
        let mut rig = Rig::served(2);
        let id = rig.add(0, job("a")).id;
        rig.from(TWO, 0, vec![serve(2)]);
        assert_eq!(rig.jobs.next_due(&rig.nodes), None);

        if restarts {
            rig.nodes.get_mut(&ONE).unwrap().boot = BootEpoch(2);
        } else {
            rig.lose(ONE);
        }
        assert_eq!(rig.jobs.next_due(&rig.nodes), Some(0), "the leader is to propose a batch");
        rig.at(5, vec![]);

        assert_eq!(rig.run(id).map(|(_, node)| node), Some(TWO));
        assert_eq!(rig.jobs.get(id).unwrap().losses, 1);
        assert!(rig.jobs.slots().all(|(_, life, _)| life.node == TWO));
    }
}

#[test]
fn a_job_that_kills_its_workers_waits_a_minute_and_then_fails() {
    let mut rig = Rig::served(1);
    let id = rig.add(0, job("a")).id;

    rig.end(0, id, RunEnd::Lost);
    assert!(rig.run(id).is_some(), "the first time, it starts at once");
    rig.end(10, id, RunEnd::Lost);
    assert_eq!(rig.status(id), Some(&JobStatus::Delayed { until_ms: 10 + SECOND_LOSS_MS }));
    rig.at(10 + SECOND_LOSS_MS, vec![]);
    rig.end(70_010, id, RunEnd::Lost);

    assert!(matches!(rig.status(id), Some(JobStatus::Failed { since_ms: 70_010, .. })));
}

#[test]
fn a_delay_is_never_cut_short_and_the_state_says_when_it_ends() {
    let mut rig = Rig::served(1);
    let id = rig.add(100, delayed("a", 50)).id;

    rig.at(149, vec![]);
    assert_eq!((rig.run(id), rig.jobs.next_due(&rig.nodes)), (None, Some(150)));
    rig.at(150, vec![]);

    assert!(rig.run(id).is_some());
    assert_eq!(rig.jobs.next_due(&rig.nodes), None);
}

#[test]
fn a_failed_attempt_is_counted_and_a_postponed_one_is_not() {
    let mut rig = Rig::served(1);
    let id = rig.add(0, job("a")).id;

    rig.end(0, id, RunEnd::Again { after_ms: 0, error: None });
    rig.end(0, id, RunEnd::Again { after_ms: 0, error: Some("x".repeat(300).into()) });

    let job = rig.jobs.get(id).unwrap();
    assert_eq!((job.attempts, job.error.as_ref().unwrap().len()), (1, ERROR_BYTES_MAX));
}

#[test]
fn failed_jobs_are_kept_apart_and_can_be_retried_or_removed() {
    let mut rig = Rig::served(2);
    let ids = ["a", "b"].map(|name| rig.add(0, job(name)).id);
    for id in ids {
        rig.end(3, id, RunEnd::Failed { error: "no".into() });
    }
    assert_eq!(rig.jobs.bytes(), 0);
    assert!(rig.jobs.failed_bytes() > 0);

    let retry = JobStep::Retry(ids.into());
    let remove = JobStep::Remove(vec![ids[1]]);
    let outcomes = rig.at(5, vec![retry, JobStep::RemoveFailed(ids.into()), remove]);
    assert_eq!(outcomes, [2, 0, 1].map(JobOutcome::Changed));
    let job = rig.jobs.get(ids[0]).unwrap();
    assert_eq!((job.attempts, &job.error), (0, &None));
    assert!(rig.run(ids[0]).is_some());
    assert_eq!(rig.jobs.failed_bytes(), 0);

    rig.end(5, ids[0], RunEnd::Failed { error: "no".into() });
    rig.at(5 + FAILED_MS_MAX, vec![]);
    assert_eq!(rig.status(ids[0]), None, "after two weeks it is gone");
}

#[test]
fn higher_priorities_start_first_and_then_the_oldest() {
    let mut rig = Rig::new();
    let priorities =
        [JobPriority::Low, JobPriority::Normal, JobPriority::High, JobPriority::Normal];
    let ids = priorities.map(|priority| {
        let spec = JobSpec { priority, ..spec("a") };
        rig.add(0, NewJob { spec: spec.into(), ..job("a") }).id
    });

    rig.from(ONE, 0, vec![serve(4)]);

    let mut runs: Vec<_> = ids.iter().map(|id| (rig.run(*id).unwrap().0, *id)).collect();
    runs.sort();
    let order: Vec<_> = runs.into_iter().map(|(_, id)| id).collect();
    assert_eq!(order, [ids[2], ids[1], ids[3], ids[0]]);
}

#[test]
fn jobs_go_to_the_node_with_the_most_free_slots() {
    let mut rig = Rig::served(2);
    rig.from(TWO, 0, vec![serve(5)]);

    let ids: Vec<_> = (0..7).map(|_| rig.add(0, job("a")).id).collect();

    let on = |rig: &Rig, node| {
        ids.iter().filter(|id| rig.run(**id).is_some_and(|(_, on)| on == node)).count()
    };
    assert_eq!((on(&rig, ONE), on(&rig, TWO)), (2, 5));
    assert!(ids[..3].iter().all(|id| rig.run(*id).unwrap().1 == TWO));
}

#[test]
fn a_queue_keeps_to_its_limits_over_all_nodes() {
    let mut rig = Rig::served(100);
    let limit = |at_once, rate| JobStep::Limit {
        queue: "mail".into(),
        limits: QueueLimits { at_once, rate },
    };
    rig.at(0, vec![limit(Some(3), None), add((0..50).map(|_| job("a")).collect())]);
    let running = |rig: &Rig| rig.jobs.queues().next().unwrap().1.running;
    assert_eq!(running(&rig), 3);

    let pause = |paused| JobStep::Pause { queue: "mail".into(), paused };
    rig.at(0, vec![limit(None, None), pause(true)]);
    assert_eq!(running(&rig), 3, "a paused queue starts nothing");

    // One in 20 ms, and a tenth of a second ahead: 0, 20, 40, 60, 80 and 100 ms.
    rig.at(0, vec![pause(false), limit(None, Some(JobRate { jobs: 50, per_ms: 1_000 }))]);
    assert_eq!((running(&rig), rig.jobs.next_due(&rig.nodes)), (9, Some(20)));
    rig.at(100, vec![]);
    assert_eq!(running(&rig), 14);
}

#[test]
fn a_key_stands_for_one_job_until_that_has_ended_or_failed() {
    let mut rig = Rig::served(1);
    let with_key = || {
        let spec = JobSpec { once: Some("daily".into()), ..spec("a") };
        NewJob { spec: spec.into(), ..job("a") }
    };
    let first = rig.add(0, with_key());
    assert_eq!(rig.add(0, with_key()), AddedJob { id: first.id, is_new: false });

    rig.end(0, first.id, RunEnd::Failed { error: "no".into() });
    let second = rig.add(0, with_key());
    assert!(second.is_new);
    let retried = rig.at(0, vec![JobStep::Retry(vec![first.id])]);
    assert_eq!(retried, [JobOutcome::Changed(0)], "another job has the key now");

    // A job that adds its successor under its own key.
    let (run, _) = rig.run(second.id).unwrap();
    let step = JobStep::End {
        job: second.id,
        run,
        how: RunEnd::Done,
        jobs: vec![with_key()],
        writes: vec![],
    };
    assert_eq!(rig.at(0, vec![step]), [JobOutcome::Ended]);
    assert_eq!(rig.jobs.queues().next().unwrap().1.running, 1);
}

#[test]
fn a_repeated_event_adds_no_second_job_also_when_the_first_has_ended() {
    let mut rig = Rig::served(1);
    let shard = rig.shards.get_mut(&SHARD).unwrap();
    shard.start_session(epoch(1), crate::state::fixtures::session(1)).unwrap();
    let event = |index, sequence| {
        let session = SessionNumber(1);
        let sequence = Sequence(sequence);
        Some(EventOrigin { shard: SHARD, epoch: epoch(index), session, sequence })
    };
    let of = |event| NewJob { event, ..job("a") };

    let first = rig.add(0, of(event(1, 7)));
    rig.end(0, first.id, RunEnd::Done);
    assert_eq!(rig.add(0, of(event(1, 7))), AddedJob { id: first.id, is_new: false });
    assert!(rig.add(0, of(event(1, 8))).is_new);

    let moved = rig.at(0, vec![add(vec![of(event(2, 9))])]);
    assert_eq!(moved, [JobOutcome::Refused(JobRefusal::EventMoved)]);

    let report = crate::state::ShardReport::new(SHARD, epoch(1)).at(SessionNumber(1), Sequence(8));
    rig.shards.get_mut(&SHARD).unwrap().report(&report).unwrap();
    rig.add(0, of(event(1, 9)));
    assert_eq!(rig.jobs.events.size(), 1, "what Discord does not send again is forgotten");
}

#[test]
fn keys_and_jobs_come_with_an_end_or_not_at_all() {
    let mut rig = Rig::served(1);
    let id = rig.add(0, job("a")).id;
    let (run, _) = rig.run(id).unwrap();
    let done =
        |writes| JobStep::End { job: id, run, how: RunEnd::Done, jobs: vec![job("b")], writes };
    let before = rig.jobs.after(JobId(0)).count();

    let good = put("a", Condition::Always);
    let bad = put("b", Condition::Revision(9));
    let refused = rig.at(0, vec![done(vec![good.clone(), bad])]);
    assert!(matches!(refused[..], [JobOutcome::Refused(JobRefusal::Write { nth: 1, .. })]));
    assert_eq!((rig.kv.revision(), rig.jobs.after(JobId(0)).count()), (0, before));
    assert_eq!(rig.run(id).unwrap().0, run, "the job still runs");

    assert_eq!(rig.at(0, vec![done(vec![good])]), [JobOutcome::Ended]);
    assert_eq!((rig.kv.revision(), rig.status(id)), (1, None));
    assert_eq!(rig.jobs.queues().next().unwrap().1.running, 1);
}

#[test]
fn where_there_is_no_room_a_job_can_still_end_and_add_the_next() {
    let mut rig = Rig::served(1);
    let large = || {
        let spec = JobSpec { data: vec![b'1'; JOB_BYTES_MAX].into(), ..spec("a") };
        NewJob { spec: spec.into(), ..job("a") }
    };
    let first = rig.add(0, large()).id;
    let refusal = loop {
        // Not through the rig, which checks what is counted after each batch.
        let batch = JobBatch { steps: vec![add(vec![large()])], ..JobBatch::default() };
        let Rig { jobs, nodes, shards, kv, .. } = &mut rig;
        if let JobOutcome::Refused(refusal) =
            jobs.apply(batch, &mut Cluster { nodes, shards, kv, format: Format::MAX }).remove(0)
        {
            break refusal;
        }
    };
    let more = large().spec.bytes();
    assert_eq!(refusal, JobRefusal::Full { used: rig.jobs.bytes(), limit: JOBS_BYTES_MAX, more });

    let (run, _) = rig.run(first).unwrap();
    let how = RunEnd::Done;
    let jobs = vec![large()];
    let writes = vec![];
    let next = rig.at(0, vec![JobStep::End { job: first, run, how, jobs, writes }]);

    assert_eq!(next, [JobOutcome::Ended]);
}

#[test]
fn work_that_does_not_fit_one_batch_continues_in_the_next() {
    let mut rig = Rig::new();
    for _ in 0..3 {
        rig.at(0, vec![add((0..JOB_STEPS_MAX).map(|_| job("a")).collect())]);
    }
    rig.from(ONE, 0, vec![serve(SLOTS_MAX)]);
    let running = |rig: &Rig| rig.jobs.queues().next().unwrap().1.running as usize;
    assert_eq!((running(&rig), rig.jobs.next_due(&rig.nodes)), (MOVED_MAX, Some(0)));
    rig.at(0, vec![]);
    rig.at(0, vec![]);
    assert_eq!((running(&rig), rig.jobs.next_due(&rig.nodes)), (3 * MOVED_MAX, None));

    rig.lose(ONE);
    rig.at(0, vec![]);
    assert_eq!((running(&rig), rig.jobs.next_due(&rig.nodes)), (2 * MOVED_MAX, Some(0)));
}

#[test]
fn a_step_that_exceeds_a_limit_is_refused() {
    let mut rig = Rig::new();
    let with = |spec: JobSpec| add(vec![NewJob { spec: spec.into(), ..job("a") }]);

    for step in [
        with(JobSpec { queue: "".into(), ..spec("a") }),
        with(JobSpec { name: "n".repeat(65).into(), ..spec("a") }),
        with(JobSpec { data: vec![0; JOB_BYTES_MAX + 1].into(), ..spec("a") }),
        with(JobSpec { once: Some("".into()), ..spec("a") }),
        add(vec![delayed("a", DELAY_MS_MAX + 1)]),
        add(vec![job("a"); JOB_STEPS_MAX + 1]),
    ] {
        let outcome = rig.at(0, vec![step]);
        assert!(matches!(outcome[..], [JobOutcome::Refused(_)]), "{outcome:?}");
    }
    assert_eq!(rig.jobs.bytes(), 0);
}

#[test]
fn a_job_with_a_date_waits_until_the_leader_says_that_it_has_come() {
    let mut rig = Rig::served(1);
    let at = UnixMillis(5_000);
    let id = rig.add(0, NewJob { start: JobStart::At(at), ..job("a") }).id;

    // The state's own time decides nothing.
    rig.at(90_000, vec![]);
    assert_eq!((rig.run(id), rig.jobs.dated().collect::<Vec<_>>()), (None, vec![(at, id)]));
    let outcomes = rig.at(90_000, vec![JobStep::Start(vec![id]), JobStep::Start(vec![id])]);

    assert_eq!(outcomes, [JobOutcome::Changed(1), JobOutcome::Changed(0)]);
    assert!(rig.run(id).is_some() && rig.jobs.dated().next().is_none());
}

#[test]
fn a_schedule_fires_once_for_a_time_and_skips_one_while_its_job_runs() {
    let mut rig = Rig::served(1);
    let set = |pattern: &str, from| JobStep::Schedule {
        spec: spec("digest").into(),
        pattern: pattern.into(),
        zone: "UTC".into(),
        from: UnixMillis(from),
    };
    let fire = |last, at| JobStep::Fire {
        queue: "mail".into(),
        name: "digest".into(),
        last: UnixMillis(last),
        at: UnixMillis(at),
    };
    let running = |rig: &Rig| rig.jobs.after(JobId(0)).map(|(id, _)| id).collect::<Vec<_>>();
    rig.at(0, vec![set("0 9 * * *", 100)]);
    let room = rig.jobs.bytes();

    // Two leaders, or one that proposes it twice.
    let fired = rig.at(0, vec![fire(100, 200), fire(100, 200)]);
    assert_eq!(fired, [JobOutcome::Changed(1), JobOutcome::Changed(0)]);
    let first = running(&rig);
    assert_eq!(first.len(), 1);
    assert_eq!(rig.at(0, vec![fire(200, 300)]), [JobOutcome::Changed(0)], "the first still runs");
    rig.end(0, first[0], RunEnd::Done);

    // The same again keeps the last time, another pattern begins anew.
    rig.at(0, vec![set("0 9 * * *", 900)]);
    assert_eq!(rig.at(0, vec![fire(300, 400)]), [JobOutcome::Changed(1)]);
    rig.at(0, vec![set("0 8 * * *", 900)]);
    assert_eq!(rig.at(0, vec![fire(400, 500)]), [JobOutcome::Changed(0)]);

    let end = JobStep::Unschedule { queue: "mail".into(), name: "digest".into() };
    assert_eq!(rig.at(0, vec![end]), [JobOutcome::Changed(1)]);
    assert_eq!((running(&rig).len(), rig.jobs.bytes()), (1, room / 2), "its last job stays");
}
