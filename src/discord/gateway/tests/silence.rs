//! A busy shard whose connection falls silent.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde_json::json;
use tokio::time::{Instant, interval, timeout};

use super::{super::script::ScriptedPeer, *};

/// The last of the events that [`busy`] sends.
const LAST: u64 = 1 + 24 * 50;

/// A shard that has got 1,000 events a second.
async fn busy(gateway: &ScriptedGateway, stop: Stop) -> (RunningConnector, ScriptedPeer) {
    let mut shard = RunningConnector::start_under(gateway.options(), Granted::default(), stop);
    // No regular heartbeat is likely to come during the test.
    let mut peer = gateway.ready_every("first", 600_000).await;
    let mut ticks = interval(Duration::from_millis(50));
    for first in (2..LAST).step_by(50) {
        ticks.tick().await;
        for sequence in first..first + 50 {
            peer.dispatch(sequence, "MESSAGE_CREATE").await;
        }
        shard.sequences(first + 49).await;
    }
    (shard, peer)
}

#[tokio::test(start_paused = true)]
async fn a_busy_shard_resumes_within_seconds_if_its_heartbeat_gets_no_answer() {
    let gateway = ScriptedGateway::start().await;
    let (shard, mut peer) = busy(&gateway, Stop::new()).await;
    let began = Instant::now();

    while peer.heartbeat().await != Some(LAST) {}
    assert_eq!(peer.expect_close().await, Some(4000));

    assert_eq!(shard.handles.received.alarm(), Some(ConnectionAlarm::Broken));
    let (_peer, sequence) = gateway.resume().await;
    assert_eq!((sequence, shard.handles.received.alarm()), (LAST, None));
    assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_busy_shard_keeps_its_connection_through_a_lull() {
    let gateway = ScriptedGateway::start().await;
    let (shard, mut peer) = busy(&gateway, Stop::new()).await;

    while timeout(Duration::from_secs(3), peer.heartbeat()).await.is_ok() {
        peer.payload(json!({ "op": 11 })).await;
    }

    assert_eq!((shard.handles.status.borrow().connects, shard.handles.received.alarm()), (1, None));
}

#[tokio::test(start_paused = true)]
async fn a_busy_shard_without_a_lease_keeps_its_silent_connection() {
    let gateway = ScriptedGateway::start().await;
    let is_paused = Arc::new(AtomicBool::new(false));
    let shown = Arc::clone(&is_paused);
    let (shard, _peer) = busy(&gateway, Stop::pausing(move || shown.load(SeqCst))).await;

    is_paused.store(true, SeqCst);

    gateway.stays_alone(Duration::from_secs(3)).await;
    assert_eq!(shard.handles.status.borrow().phase, ConnectionPhase::Connected);
}
