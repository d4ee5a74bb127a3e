//! Tests with a disk that does not respond for a while.

use std::{sync::mpsc::RecvTimeoutError, thread, time::Duration};

use super::{PATIENCE, blocker::BarrierBlocker, records, start, vote, waiting};
use crate::store::{Backend as _, Barrier, StoreOptions, StoreWrite, disk::QUEUED_BYTES_MAX, open};

/// How long the barrier is blocked.
const STALL: Duration = Duration::from_secs(5);

#[test]
fn a_barrier_that_takes_long_delays_acknowledgements_and_loses_nothing() {
    let top = tempfile::tempdir().unwrap();
    let blocker = BarrierBlocker::leak();
    let options = StoreOptions { barrier: Barrier::Blockable(blocker), ..StoreOptions::default() };
    let store = open(top.path(), &options).unwrap().store;
    let pulse = store.pulse();
    let before = pulse.under_way();

    blocker.block();
    let submit = |write| {
        let (done, answered) = waiting();
        store.submit(write, done);
        answered
    };
    let first = submit(StoreWrite::Append(records(1, 0..3)));
    blocker.until_reached();
    let behind = [submit(StoreWrite::Vote(vote(2))), submit(StoreWrite::Append(records(2, 3..6)))];
    let early = first.recv_timeout(STALL);
    let early_behind = behind.each_ref().map(|answered| answered.try_recv().is_ok());
    let during = pulse.under_way();
    blocker.release();
    for answered in [first].iter().chain(&behind) {
        answered.recv_timeout(PATIENCE).expect("it is answered in the end").unwrap();
    }
    // The writer resets this shortly after its last answer.
    while pulse.under_way().is_some() {
        thread::yield_now();
    }
    drop(store);
    let recovered = start(top.path()).recovered;

    assert_eq!(before, None);
    assert!(matches!(early, Err(RecvTimeoutError::Timeout)), "{early:?}");
    assert_eq!(early_behind, [false, false]);
    assert!(during.is_some_and(|during| during >= STALL), "{during:?}");
    assert_eq!(recovered.records, [records(1, 0..3), records(2, 3..6)].concat());
    assert_eq!(recovered.vote, Some(vote(2)));
}

#[test]
fn writes_to_a_stalled_disk_never_block_and_their_memory_is_bounded() {
    let top = tempfile::tempdir().unwrap();
    let blocker = BarrierBlocker::leak();
    let options = StoreOptions { barrier: Barrier::Blockable(blocker), ..StoreOptions::default() };
    let store = open(top.path(), &options).unwrap().store;
    let submit = |records| {
        let (done, answered) = waiting();
        store.submit(StoreWrite::Append(records), done);
        answered
    };
    blocker.block();
    let _first = submit(records(1, 0..1));
    blocker.until_reached();

    let many: Vec<_> = (1..5_000).map(|index| submit(records(1, index..index + 1))).collect();
    let has_failed_early = store.failure().borrow().is_some();
    let mut huge = records(1, 5_000..5_001);
    huge[0].bytes = vec![0; QUEUED_BYTES_MAX - 100_000];
    let refused = submit(huge).try_recv();
    blocker.release();

    assert!(!has_failed_early);
    assert!(refused.unwrap().unwrap_err().to_string().contains("full or stalled"));
    assert!(many.iter().all(|answered| answered.recv_timeout(PATIENCE).unwrap().is_err()));
}
