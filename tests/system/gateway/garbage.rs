//! Tests invalid input from Discord: the process survives, lost events are reported, and the connection goes on unless
//! the compressed stream itself is broken.

use apolo::simulator::{Fault, Garbage};

use super::fleet::Fleet;

const MIB: usize = 1_024 * 1_024;

async fn all_survive(garbage: Vec<Garbage>) -> Fleet {
    survive_on(Fleet::start(1).await, garbage).await
}

async fn survive_on(fleet: Fleet, garbage: Vec<Garbage>) -> Fleet {
    for what in garbage {
        fleet.survives(Fault::Garbage { what }).await;
    }
    let truth = fleet.settle().await;
    assert_eq!(truth.identifies.len(), 1, "{:?}", truth.identifies);
    fleet
}

/// The same as [`all_survive`], and checks that the connection does not end.
async fn none_ends(garbage: Vec<Garbage>) -> Fleet {
    // With the default limit, a debug build would need minutes for a payload above it.
    let fleet = Fleet::start_patient_with(1, |options| options.payload.bytes = 16 * MIB).await;
    let fleet = survive_on(fleet, garbage).await;
    assert_eq!(fleet.truth().connections_opened, 1, "{:?}", fleet.truth().connections);
    fleet
}

#[tokio::test]
async fn text_that_is_no_payload_is_passed_over() {
    let fleet = none_ends(vec![Garbage::MalformedJson, Garbage::UnknownOpcode]).await;

    assert_eq!(fleet.reported(), 0);
}

#[tokio::test]
async fn a_broken_stream_is_resumed() {
    let fleet = all_survive(vec![Garbage::InvalidUtf8, Garbage::BrokenCompression]).await;

    assert_eq!(fleet.reported(), 0);
}

#[tokio::test]
async fn odd_dispatches_are_handed_over() {
    let odd = vec![Garbage::LoneSurrogate, Garbage::Undecodable, Garbage::UnknownEvent];
    let fleet = none_ends(odd).await;

    assert_eq!(fleet.reported(), 0);
}

#[tokio::test]
async fn payloads_without_bounds_are_passed_over_and_reported() {
    let fleet = none_ends(vec![
        Garbage::Deep { depth: 100_000 },
        Garbage::Large { bytes: 20 * MIB },
        Garbage::Bomb { bytes: 64 * MIB },
    ])
    .await;

    assert!(fleet.reported() <= 1, "{}", fleet.reported());
}

#[tokio::test]
async fn a_payload_in_parts_is_put_together() {
    let fleet =
        all_survive(vec![Garbage::Split { messages: 3 }, Garbage::Split { messages: 1_000 }]).await;

    assert_eq!(fleet.reported(), 0);
}

#[tokio::test]
async fn a_hole_for_good_is_passed_over() {
    let fleet = Fleet::start_patient(1).await;
    let called_missing = |fleet: &Fleet| {
        fleet.sum(|account| account.sessions.values().map(|session| session.reported.len()).sum())
    };

    fleet.simulator.inject(Fault::Garbage { what: Garbage::SequenceJump { by: 1_000 } }).unwrap();
    fleet.until("the hole", |fleet| called_missing(fleet) == 1_000).await;

    assert_eq!(fleet.settle().await.connections_opened, 1);
}

#[tokio::test]
async fn a_dispatch_that_is_lost_on_the_way_is_reported() {
    let fleet = none_ends(vec![Garbage::Omit { count: 5 }]).await;

    assert_eq!(fleet.reported(), 5);
}
