//! Tests of rules that meet: several queues or nodes, changed limits, and keys with events or schedules.

use super::*;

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
