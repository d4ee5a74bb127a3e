//! Tests of what the stored formats fix about jobs. Format 8 adds suspects that run apart, delays with a date,
//! and restores.

use super::*;
use crate::state::{Command, Outcome, State, decode_state, encode_state};
use apolo_base::model::ClusterId;

#[test]
fn a_state_that_was_recovered_in_a_format_without_jobs_can_be_read_back() {
    for format in [Format(5), Format(6)] {
        let mut state = State::default();
        state.apply(LogIndex(1), Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(1)) });
        state.apply(LogIndex(2), Command::RaiseFormat(format));

        let recovered = state.apply(LogIndex(3), Command::Recover { node: ONE, gone: vec![TWO] });

        assert_eq!(recovered, Outcome::Applied);
        assert_eq!(decode_state(&encode_state(&state)), Ok(state));
    }
}

#[test]
fn a_recovery_skips_the_ids_that_other_nodes_may_have_given() {
    let mut rig = Rig::served(1);

    rig.jobs.leap();

    assert_eq!(rig.add(0, job("a")).id, JobId(LEAP + 1));
}

/// The recorded commands and states contain the other variants.
#[test]
fn ends_priorities_and_the_waiting_status_keep_their_bytes() {
    let ends = (RunEnd::Done, RunEnd::Returned, RunEnd::Lost);
    let priorities = (JobPriority::High, JobPriority::Normal, JobPriority::Low);
    let waiting = JobStatus::Waiting { since_ms: 300 };

    let bytes = postcard::to_stdvec(&(ends, priorities, waiting)).unwrap();

    assert_eq!(bytes, [0, 3, 4, 0, 1, 2, 0, 0xac, 0x02]);
}

/// Replicas with different bounds would apply the same log differently.
#[test]
fn the_bounds_that_decide_outcomes_are_those_of_format_7() {
    let lengths = [JOB_BYTES_MAX, JOB_NAME_BYTES_MAX, ONCE_BYTES_MAX, ERROR_BYTES_MAX];
    assert_eq!(lengths, [65_536, 64, 256, 256]);
    assert_eq!([PATTERN_BYTES_MAX, JOB_BATCH_BYTES_MAX], [128, 98_304]);
    assert_eq!([JOBS_BYTES_MAX, FAILED_BYTES_MAX, JOB_OVERHEAD_BYTES], [48 << 20, 16 << 20, 512]);
    assert_eq!([QUEUES_MAX, SCHEDULES_MAX, JOB_STEPS_MAX, MOVED_MAX], [256, 4_096, 256, 256]);
    assert_eq!([FAILED_MS_MAX, DELAY_MS_MAX], [1_209_600_000, 31_536_000_000]);
    assert_eq!((SLOTS_MAX, BURST_US, SECOND_LOSS_MS, LOSSES_MAX), (4_096, 100_000, 60_000, 3));
}

fn running(rig: &Rig) -> Vec<JobId> {
    ids(rig).into_iter().filter(|id| rig.run(*id).is_some()).collect()
}

fn ids(rig: &Rig) -> Vec<JobId> {
    rig.jobs.after(JobId(0)).map(|(id, _)| id).collect()
}

/// Runs 16 jobs, of which one kills its process with all that runs beside it. Returns the names of those that are left.
fn left_beside_a_killer(format: Format, killer: usize) -> Vec<String> {
    let mut rig = Rig { format, ..Rig::served(16) };
    let jobs = (0..16).map(|nth| job(if nth == killer { "kills" } else { "sound" }));
    rig.at(0, vec![add(jobs.collect())]);
    for round in 0..40 {
        let now_ms = round * SECOND_LOSS_MS;
        rig.at(now_ms, vec![]);
        let runs = running(&rig);
        let dies = runs.iter().any(|id| &*rig.jobs.get(*id).unwrap().spec.name == "kills");
        let how = if dies { RunEnd::Lost } else { RunEnd::Done };
        let ends = runs.iter().map(|id| end(*id, rig.run(*id).unwrap().0, how.clone())).collect();
        rig.at(now_ms, ends);
    }
    let left = rig.jobs.after(JobId(0));
    left.map(|(_, job)| format!("{} {}", job.spec.name, job.status)).collect()
}

#[test]
fn a_job_that_kills_its_process_fails_alone() {
    for killer in [0, 7, 15] {
        assert_eq!(left_beside_a_killer(Format::MAX, killer), ["kills failed"]);
    }
}

#[test]
fn a_log_of_format_7_keeps_its_meaning_for_suspects() {
    assert_eq!(left_beside_a_killer(Format(7), 7).len(), 16);
}

#[test]
fn each_node_runs_one_suspect_and_the_others_hold_up_no_job() {
    let mut rig = Rig::served(8);
    let suspects = ["a", "b", "c"].map(|name| rig.add(0, job(name)).id);
    for id in suspects.repeat(2) {
        rig.end(0, id, RunEnd::Lost);
    }

    let sound = rig.add(SECOND_LOSS_MS, job("d")).id;
    assert_eq!(running(&rig), [suspects[0], sound]);
    rig.from(TWO, SECOND_LOSS_MS, vec![serve(1)]);

    assert_eq!(running(&rig), [suspects[0], suspects[1], sound]);
    assert_eq!(rig.run(suspects[1]).unwrap().1, TWO);
}

#[test]
fn a_delay_ends_by_its_date_if_logical_time_has_stood_still() {
    let mut rig = Rig::served(1);
    let spec = Arc::new(spec("a")).with_due(Some(UnixMillis(30_000)));
    let id = rig.add(0, NewJob { spec, ..delayed("a", 30_000) }).id;
    let dates = |rig: &Rig| rig.jobs.dated().map(|(at, _)| at.0).collect::<Vec<_>>();
    assert_eq!(dates(&rig), [30_000 + DUE_MARGIN_MS]);

    rig.at(5_000, vec![JobStep::Start(vec![id])]);
    rig.end(5_000, id, RunEnd::Again { after_ms: 10, error: None });
    assert_eq!(dates(&rig), [0; 0], "the first date does not end the next delay");
    rig.at(5_010, vec![]);
    rig.end(5_010, id, RunEnd::AgainBy { after_ms: 10, error: None, due: UnixMillis(40_000) });

    assert_eq!(dates(&rig), [40_000 + DUE_MARGIN_MS]);
}

/// A cluster with a job in each status, a schedule and a paused queue.
fn lost_cluster() -> Rig {
    let mut rig = Rig::served(1);
    let failed = rig.add(100, job("failed")).id;
    rig.end(100, failed, RunEnd::Failed { error: "no".into() });
    let keyed = JobSpec { once: Some("daily".into()), ..spec("waiting") };
    let jobs =
        vec![job("running"), NewJob { spec: keyed.into(), ..job("a") }, delayed("later", 900)];
    let pattern = "0 9 * * *".into();
    let zone = "UTC".into();
    let from = UnixMillis(50);
    let schedule = JobStep::Schedule { spec: spec("digest").into(), pattern, zone, from };
    rig.at(100, vec![add(jobs), schedule, JobStep::Pause { queue: "other".into(), paused: true }]);
    rig
}

fn saved(rig: &Rig) -> Vec<SavedItem> {
    rig.jobs.saved(rig.kv.now_ms(), UnixMillis(7_000)).collect()
}

/// Returns how many jobs and schedules were added.
fn restore(from: &Rig, into: &mut Rig) -> u32 {
    let reserved = into.at(0, vec![JobStep::Reserve(from.jobs.last_id())]);
    let [JobOutcome::Reserved(after)] = reserved[..] else { panic!("{reserved:?}") };
    let restored = into.at(0, vec![JobStep::Restore { after, items: saved(from) }]);
    let [JobOutcome::Changed(added)] = restored[..] else { panic!("{restored:?}") };
    added
}

#[test]
fn a_new_cluster_gets_all_jobs_with_their_ids() {
    let lost = lost_cluster();
    let mut new = Rig::new();

    assert_eq!(restore(&lost, &mut new), 5);

    assert_eq!(saved(&new), saved(&lost));
    let status = |nth: usize| new.status(ids(&lost)[nth]).cloned();
    assert_eq!(status(1), Some(JobStatus::Waiting { since_ms: 0 }), "it was running");
    assert_eq!(status(3), Some(JobStatus::Dated { at: UnixMillis(7_900) }));
    assert!(new.add(0, job("a")).id > lost.jobs.last_id());
}

#[test]
fn a_restore_keeps_the_clusters_own_jobs_and_adds_none_twice() {
    let lost = lost_cluster();
    let mut new = Rig::new();
    let own = ["a", "b", "c"].map(|name| new.add(0, job(name)).id);
    new.at(0, vec![JobStep::Remove(vec![own[0]])]);

    assert_eq!([restore(&lost, &mut new), restore(&lost, &mut new)], [5, 0]);

    assert_eq!((ids(&new).len(), &ids(&new)[..2]), (6, &own[1..]), "no id is used twice");
    assert_eq!(restore(&lost, &mut lost_cluster()), 0, "into the cluster that it is from");
    assert_eq!(restore(&new, &mut lost_cluster()), 2, "jobs are known after a change of their id");
}

#[test]
fn the_steps_of_format_8_keep_their_bytes() {
    let due = UnixMillis(300);
    let id = JobId(5);
    let steps = [JobStep::Reserve(id), JobStep::Restore { after: id, items: vec![] }];
    let again = RunEnd::AgainBy { after_ms: 7, error: None, due };
    let extensions = [JobExtension::Due(due), JobExtension::FirstId(id)];

    let bytes = postcard::to_stdvec(&(steps, again, extensions, JobOutcome::Reserved(id))).unwrap();

    assert_eq!(bytes, [12, 5, 13, 5, 0, 5, 7, 0, 0xac, 2, 0, 0xac, 2, 1, 5, 5, 5]);
    assert_eq!((SUSPECT_LOSSES, RESTORED_ID_MAX), (2, 1 << 52));
}
