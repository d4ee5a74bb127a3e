//! Tests of rules that meet: several queues or nodes, changed limits, and keys with events or schedules.

use super::*;
use crate::state::kv::EXPIRED_MAX;

fn job_of(spec: JobSpec) -> NewJob {
    NewJob { spec: spec.into(), start: JobStart::default(), event: None }
}

#[test]
fn a_queue_with_a_backlog_does_not_keep_another_from_starting() {
    let mut rig = Rig::new();
    let queues = ["mail", "news"];
    for queue in queues.repeat(4) {
        let job = job_of(JobSpec { queue: queue.into(), ..spec("a") });
        rig.at(0, vec![add(vec![job; MOVED_MAX])]);
    }

    // Either queue could use all starts of these four batches.
    let served = queues.map(|queue| JobStep::Serve { queue: queue.into(), slots: SLOTS_MAX });
    rig.from(ONE, 0, served.into());
    for _ in 0..3 {
        rig.at(0, vec![]);
    }

    assert!(rig.jobs.queues().all(|(_, counts)| counts.running > 0));
}

#[test]
fn idle_nodes_share_jobs_that_come_one_at_a_time() {
    let mut rig = Rig::served(1);
    rig.from(TWO, 0, vec![serve(1)]);

    let mut nodes = Vec::new();
    for _ in 0..8 {
        let id = rig.add(0, job("a")).id;
        nodes.push(rig.run(id).unwrap().1);
        rig.end(0, id, RunEnd::Done);
    }

    assert_eq!(nodes, [TWO, TWO, TWO, ONE, TWO, ONE, TWO, TWO], "another order needs a new format");
}

#[test]
fn a_higher_rate_counts_at_once_and_the_same_rate_changes_nothing() {
    let mut rig = Rig::served(2);
    let one_in = |per_ms| JobStep::Limit {
        queue: "mail".into(),
        limits: QueueLimits { at_once: None, rate: Some(JobRate { jobs: 1, per_ms }) },
    };
    rig.at(0, vec![one_in(3_600_000), add(vec![job("a")])]);
    let second = rig.add(0, job("b")).id;

    rig.at(5_000, vec![one_in(3_600_000)]);
    assert_eq!(rig.run(second), None);
    rig.at(5_000, vec![one_in(1_000)]);
    rig.at(6_000, vec![]);

    assert!(rig.run(second).is_some());
}

fn keyed() -> JobSpec {
    JobSpec { once: Some("daily".into()), ..spec("a") }
}

#[test]
fn an_event_that_found_its_key_taken_adds_no_job_when_it_is_repeated() {
    let mut rig = Rig::served(1);
    let session = SessionNumber(1);
    let sequence = Sequence(7);
    let event = Some(EventOrigin { shard: SHARD, epoch: epoch(1), session, sequence });
    let id = rig.add(0, job_of(keyed())).id;
    rig.add(0, NewJob { event, ..job_of(keyed()) });
    rig.end(0, id, RunEnd::Done);

    let repeated = rig.add(0, NewJob { event, ..job_of(keyed()) });

    assert_eq!(repeated, AddedJob { id, is_new: false });
}

#[test]
fn a_schedule_skips_a_time_while_another_job_has_its_key() {
    let mut rig = Rig::new();
    rig.add(0, job_of(keyed()));
    let from = UnixMillis(100);
    let at = UnixMillis(200);
    let set = JobStep::Schedule {
        spec: keyed().into(),
        pattern: "0 9 * * *".into(),
        zone: "UTC".into(),
        from,
    };
    let fire = JobStep::Fire { queue: "mail".into(), name: "a".into(), last: from, at };

    let outcomes = rig.at(0, vec![set, fire]);

    assert_eq!(outcomes, [1, 0].map(JobOutcome::Changed));
}

#[test]
fn the_oldest_failed_jobs_make_room_also_when_no_other_batch_follows() {
    let mut rig = Rig::served(1);
    let large = job_of(JobSpec { data: vec![b'1'; JOB_BYTES_MAX].into(), ..spec("a") });
    // Not through the rig, which reads the whole state back after each batch.
    let apply = |rig: &mut Rig, steps| {
        let Rig { jobs, nodes, shards, kv, .. } = rig;
        jobs.apply(
            JobBatch { steps, ..JobBatch::default() },
            &mut Cluster { nodes, shards, kv, format: Format::MAX },
        );
    };
    for _ in 0..FAILED_BYTES_MAX.div_ceil(large.spec.bytes()) {
        let id = JobId(rig.jobs.last + 1);
        apply(&mut rig, vec![add(vec![large.clone()])]);
        let (run, _) = rig.run(id).unwrap();
        apply(&mut rig, vec![end(id, run, RunEnd::Failed { error: "".into() })]);
    }

    assert_eq!(rig.jobs.next_due(&rig.nodes), Some(0));
    apply(&mut rig, vec![]);

    assert!(rig.jobs.failed_bytes() <= FAILED_BYTES_MAX);
    assert_eq!((rig.status(JobId(1)), rig.jobs.next_due(&rig.nodes)), (None, None));
}

#[test]
fn an_entry_expires_keys_once_although_several_steps_write() {
    let mut rig = Rig::new();
    let count = |nth: usize, ttl_ms| {
        let path = KeyPath::new("default", format!("k{nth:05}").as_str());
        KvOperation::Increment { path, by: 1, ttl_ms }
    };
    for nth in 0..EXPIRED_MAX + 10 {
        rig.kv.act(count(nth, Some(1_000))).unwrap();
    }
    let before = rig.kv.revision();
    let step = JobStep::Add { jobs: vec![job("a")], writes: vec![count(0, None)] };

    rig.at(2_000, vec![step; 3]);

    assert_eq!(rig.kv.revision() - before, EXPIRED_MAX as u64 + 3);
    assert_eq!(rig.kv.next_due(), Some(1_000), "the rest is left to the next entry");
}

#[test]
fn a_failed_job_asks_for_the_batch_that_removes_it() {
    let mut rig = Rig::served(1);
    let id = rig.add(0, job("a")).id;
    rig.end(5, id, RunEnd::Failed { error: "no".into() });

    rig.at(4 + FAILED_MS_MAX, vec![]);
    assert_eq!(rig.jobs.next_expiry(), Some(5 + FAILED_MS_MAX));
    rig.at(5 + FAILED_MS_MAX, vec![]);

    assert_eq!((rig.status(id), rig.jobs.next_expiry()), (None, None));
}
