//! Tests with a disk that does not respond for a while.

use std::{sync::mpsc::RecvTimeoutError, thread, time::Duration};

use super::{PATIENCE, hold::Hold, records, start, vote, waiting};
use crate::store::{Backend as _, Barrier, StoreOptions, StoreWrite, open};

/// How long the barrier is blocked.
const STALL: Duration = Duration::from_secs(5);

#[test]
fn a_barrier_that_takes_long_delays_acknowledgements_and_loses_nothing() {
    let top = tempfile::tempdir().unwrap();
    let hold = Hold::leak();
    let options = StoreOptions { barrier: Barrier::Held(hold), ..StoreOptions::default() };
    let store = open(top.path(), &options).unwrap().store;
    let pulse = store.pulse();
    let before = pulse.under_way();

    hold.hold();
    let submit = |write| {
        let (done, answered) = waiting();
        store.submit(write, done);
        answered
    };
    let first = submit(StoreWrite::Append(records(1, 0..3)));
    hold.until_reached();
    let behind = [submit(StoreWrite::Vote(vote(2))), submit(StoreWrite::Append(records(2, 3..6)))];
    let early = first.recv_timeout(STALL);
    let early_behind = behind.each_ref().map(|answered| answered.try_recv().is_ok());
    let during = pulse.under_way();
    hold.release();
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
