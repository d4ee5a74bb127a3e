//! What heartbeats name, and what a replay may leave out. Discord's buffer has 100 events, unless a test says otherwise.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde_json::json;
use tokio::time::Instant;

use super::{
    super::script::{HEARTBEAT_MS, ScriptedPeer},
    *,
};
use apolo_base::model::Checkpoint;

/// A heartbeat interval that no test reaches, not even with the jitter of the first one.
const RARE_MS: u64 = 600_000;

fn commit(shard: &RunningConnector, session: u64, sequence: u64) {
    let checkpoint = Checkpoint { session: SessionNumber(session), sequence: Sequence(sequence) };
    let buffer = ReplayBuffer::SMALLEST;
    shard.handles.received.set_committed(CommittedShard { checkpoint, buffer, is_stopping: false });
}

async fn send(peer: &mut ScriptedPeer, sequences: impl IntoIterator<Item = u64>) {
    for sequence in sequences {
        peer.dispatch(sequence, "MESSAGE_CREATE").await;
    }
}

/// An earlier heartbeat would be taken for the next one, so a command marks the place.
async fn skip_earlier_heartbeats(shard: &RunningConnector, peer: &mut ScriptedPeer) {
    shard.handles.commands.try_send(r#"{"op":4,"d":{}}"#.into()).unwrap();
    peer.expect(4).await;
}

/// The number in the answer to op 1.
async fn asked(shard: &RunningConnector, peer: &mut ScriptedPeer) -> Option<u64> {
    skip_earlier_heartbeats(shard, peer).await;
    peer.payload(json!({ "op": 1, "d": null })).await;
    peer.heartbeat().await
}

/// The number in the next regular heartbeat.
async fn unasked(shard: &RunningConnector, peer: &mut ScriptedPeer) -> Option<u64> {
    skip_earlier_heartbeats(shard, peer).await;
    tokio::time::advance(Duration::from_millis(HEARTBEAT_MS)).await;
    peer.heartbeat().await
}

/// A shard that has resumed session 3 after event 40, and has got these events and RESUMED.
async fn resumed(gateway: &ScriptedGateway, replay: &[u64]) -> (RunningConnector, ScriptedPeer) {
    let mut shard = RunningConnector::start(gateway.resuming(40));
    commit(&shard, 3, 40);
    let (mut peer, _) = gateway.resume().await;
    send(&mut peer, replay.iter().copied()).await;
    peer.dispatch(replay.last().unwrap() + 1, "RESUMED").await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;
    (shard, peer)
}

#[tokio::test(start_paused = true)]
async fn heartbeats_name_nothing_before_the_session_is_committed_and_then_its_checkpoint() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    commit(&shard, 0, 7);
    let mut peer = gateway.ready("first").await;
    send(&mut peer, 2..=20).await;
    shard.sequences(20).await;
    assert_eq!(asked(&shard, &mut peer).await, None);

    commit(&shard, 1, 12);

    assert_eq!(asked(&shard, &mut peer).await, Some(12));
}

#[tokio::test(start_paused = true)]
async fn on_request_heartbeats_name_the_last_event() {
    let gateway = ScriptedGateway::start().await;
    let mut shard =
        RunningConnector::start(GatewayOptions { names_last_event: true, ..gateway.options() });
    commit(&shard, 1, 12);
    let mut peer = gateway.ready("first").await;

    send(&mut peer, 2..=20).await;

    shard.sequences(20).await;
    assert_eq!(asked(&shard, &mut peer).await, Some(20));
}

#[tokio::test(start_paused = true)]
async fn a_session_that_counts_from_zero_names_its_checkpoint_by_discords_number() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.accept().await;
    peer.hello().await;
    peer.expect(2).await;
    peer.text(r#"{"t":"READY","s":0,"op":0,"d":{"session_id":"zero","resume_gateway_url":""}}"#)
        .await;
    send(&mut peer, 1..=9).await;
    shard.sequences(10).await;

    for (checkpoint, named) in [(1, 0), (6, 5)] {
        commit(&shard, 1, checkpoint);

        assert_eq!(asked(&shard, &mut peer).await, Some(named));
    }
}

#[tokio::test(start_paused = true)]
async fn a_nearly_full_buffer_causes_two_heartbeats_and_then_one_in_five_seconds_even_without_a_lease()
 {
    let gateway = ScriptedGateway::start().await;
    let is_paused = Arc::new(AtomicBool::new(false));
    let shown = Arc::clone(&is_paused);
    let stop = Stop::pausing(move || shown.load(SeqCst));
    let mut shard = RunningConnector::start_under(gateway.options(), Granted::default(), stop);
    commit(&shard, 1, 10);
    let mut peer = gateway.ready_every("first", RARE_MS).await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;
    is_paused.store(true, SeqCst);

    let began = Instant::now();
    send(&mut peer, 2..=75).await;
    assert_eq!(peer.heartbeat().await, Some(10));
    send(&mut peer, 76..=85).await;
    // A regular heartbeat may come at any time.
    while peer.heartbeat().await != Some(85) {}
    assert!(began.elapsed() < Duration::from_secs(4));
    send(&mut peer, 86..=200).await;
    while peer.heartbeat().await != Some(200) {}

    assert!(began.elapsed() < Duration::from_secs(10));
    assert_eq!(shard.handles.status.borrow().connects, 1);
    assert_eq!(shard.handles.received.named().sequence, Sequence(200));
}

#[tokio::test(start_paused = true)]
async fn the_guilds_of_ready_give_the_size_of_the_buffer() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    commit(&shard, 1, 1);
    let mut peer = gateway.accept().await;
    peer.hello().await;
    peer.expect(2).await;
    let data =
        json!({ "session_id": "large", "resume_gateway_url": "", "guilds": vec![json!({}); 200] });

    peer.payload(json!({ "op": 0, "s": 1, "t": "READY", "d": data })).await;
    send(&mut peer, 2..=201).await;

    shard.sequences(201).await;
    assert_eq!(unasked(&shard, &mut peer).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_replay_without_ready_gives_the_size_of_the_buffer_by_its_guilds() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.resuming(0));
    commit(&shard, 3, 0);
    let (mut peer, _) = gateway.resume().await;

    for sequence in 2..=201 {
        peer.dispatch(sequence, "GUILD_CREATE").await;
    }
    peer.dispatch(202, "RESUMED").await;

    shard.phase(|phase| phase == ConnectionPhase::Connected).await;
    assert_eq!(unasked(&shard, &mut peer).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_never_names_an_event_that_found_no_room_in_the_queue() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.feed.items = 8;
    let mut shard = RunningConnector::start(options);
    let mut peer = gateway.ready_every("first", 8_000).await;

    send(&mut peer, 2..=50).await;
    shard.phase(|phase| phase == ConnectionPhase::Behind).await;

    assert!(asked(&shard, &mut peer).await.is_some_and(|named| named <= 8));
}

#[tokio::test(start_paused = true)]
async fn after_a_reconnect_no_heartbeat_names_less_than_the_resume() {
    let gateway = ScriptedGateway::start().await;
    let (mut shard, mut peer) = resumed(&gateway, &[41, 42]).await;

    peer.payload(json!({ "op": 7 })).await;
    let (mut peer, after) = gateway.resume().await;
    peer.dispatch(44, "RESUMED").await;
    shard.sequences(44).await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;

    assert_eq!((after, asked(&shard, &mut peer).await), (43, Some(43)));
}

#[tokio::test(start_paused = true)]
async fn only_a_long_hole_at_the_start_of_a_replay_is_a_loss_and_any_such_hole_is_named() {
    let gateway = ScriptedGateway::start().await;
    for (replay, is_loss) in [([44, 45], false), ([41, 60], false), ([45, 46], true)] {
        let (shard, mut peer) = resumed(&gateway, &replay).await;

        let losses = shard.handles.received.losses();

        assert_eq!(losses.contains_key(&EventLoss::Omitted), is_loss, "{replay:?}");
        assert_eq!(asked(&shard, &mut peer).await, Some(replay[0] - 1));
        shard.stop.fence();
        shard.exit().await;
    }
}
