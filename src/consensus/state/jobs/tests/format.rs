//! Tests of what the stored formats fix about jobs.

use super::*;
use crate::base::model::ClusterId;
use crate::consensus::state::{Command, Outcome, State, decode_state, encode_state};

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
