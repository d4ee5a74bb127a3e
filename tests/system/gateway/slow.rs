//! Tests readers that are slower than the stream of events.

use std::time::Duration;

use apolo::{
    gateway::{Backoff, ConnectionPhase, FeedLimits, GatewayOptions, Timers},
    simulator::{Fault, Options as SimulatorOptions},
};

use super::fleet::{Fleet, SMALL_FEED, simulator, within};

#[tokio::test]
async fn a_burst_is_caught_up_with_and_nothing_is_lost() {
    // Each RESUME brings one queue of events, and may take two seconds on a busy machine. The usual rate must be far below that.
    let options = SimulatorOptions { buffer: Some(100_000), event_rate: 20.0, ..simulator() };
    let pause = Duration::from_millis(1);
    // Large enough that the reader still has work while the shard waits to resume.
    let feed = FeedLimits { items: 256, ..SMALL_FEED };
    let adjust = |options: &mut GatewayOptions| {
        options.feed = feed;
        // The simulator prepares a long replay on the shard's own thread.
        options.timers.resumed = Timers::default().resumed;
    };
    let fleet = Fleet::launch(options, 1, None, adjust, pause).await;
    fleet.all_connected().await;

    // The burst lasts until the shard has fallen behind: how long that takes depends on the machine.
    let mut status = fleet.shards[0].status.clone();
    fleet.simulator.inject(Fault::Burst { events_per_second: 5_000.0 }).unwrap();
    let behind = within(status.wait_for(|status| status.phase == ConnectionPhase::Behind)).await;
    behind.expect("the shard is behind in time").expect("the connector lives");
    fleet.simulator.clear_faults();
    fleet.recovers("the burst").await;

    let truth = fleet.settle().await;
    assert_eq!(truth.identifies.len(), 1);
    assert_eq!((fleet.reported(), fleet.sum(|account| account.lost.len())), (0, 0));
    assert!(fleet.sum(|account| account.resumed) > 0);
}

#[tokio::test]
async fn a_reader_that_stays_behind_loses_its_sessions_and_identifies_ever_more_seldom() {
    let options = SimulatorOptions { buffer: Some(100), event_rate: 2_000.0, ..simulator() };
    let pause = Duration::from_millis(20);
    let adjust = |options: &mut GatewayOptions| {
        options.feed = SMALL_FEED;
        options.backoff.cap = Duration::from_millis(250);
        // With the tests' shorter time, a session on a busy machine would count as one that has lasted.
        options.backoff.healthy_after = Backoff::default().healthy_after;
    };
    let fleet = Fleet::launch(options, 1, None, adjust, pause).await;

    fleet
        .until("the shard to be parked", |fleet| {
            matches!(fleet.shards[0].status.borrow().phase, ConnectionPhase::Parked { .. })
        })
        .await;

    let truth = fleet.truth();
    let failed = fleet.shards[0].status.borrow().failed_identifies as usize;
    assert!(failed > 1 && truth.identifies.len() == failed, "{failed}: {:?}", truth.identifies);
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
}
