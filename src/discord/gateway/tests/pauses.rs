//! A connector whose node has no lease.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde_json::json;

use super::*;

fn pausable(options: GatewayOptions) -> (RunningConnector, Arc<AtomicBool>) {
    let is_paused = Arc::new(AtomicBool::new(false));
    let shown = Arc::clone(&is_paused);
    let stop = Stop::pausing(move || shown.load(SeqCst));
    (RunningConnector::start_under(options, Granted::default(), stop), is_paused)
}

#[tokio::test(start_paused = true)]
async fn a_paused_connection_reads_beyond_its_usual_queue_and_sends_only_heartbeats() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.feed.items = 8;
    let (mut shard, is_paused) = pausable(options);
    let mut peer = gateway.ready("first").await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;

    is_paused.store(true, SeqCst);
    shard.handles.commands.try_send(r#"{"op":3,"d":{}}"#.into()).unwrap();
    for sequence in 2..=50 {
        peer.dispatch(sequence, "MESSAGE_CREATE").await;
    }
    peer.payload(json!({ "op": 1, "d": null })).await;
    while peer.heartbeat().await != Some(50) {}
    is_paused.store(false, SeqCst);

    peer.expect(3).await;
    assert_eq!(shard.sequences(50).await, Vec::from_iter(1..=50));
}

#[tokio::test(start_paused = true)]
async fn a_paused_shard_neither_resumes_nor_connects() {
    let gateway = ScriptedGateway::start().await;
    let (_shard, is_paused) = pausable(gateway.resuming(40));
    let mut peer = gateway.accept().await;

    is_paused.store(true, SeqCst);
    peer.hello().await;
    assert_eq!(peer.expect_close().await, None);
    gateway.stays_alone(Duration::from_secs(2)).await;
    is_paused.store(false, SeqCst);

    assert_eq!(gateway.resume().await.1, 40);
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_identifies_if_discord_keeps_the_session_for_the_old_one() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.resuming(40));

    for _ in 0..3 {
        let (mut peer, _) = gateway.resume().await;
        peer.payload(json!({ "op": 9, "d": true })).await;
        peer.expect_close().await;
    }

    let _peer = gateway.ready("new").await;
    assert!(matches!(shard.item().await, GatewayItem::Marker(FeedMarker::SessionLost { .. })));
}
