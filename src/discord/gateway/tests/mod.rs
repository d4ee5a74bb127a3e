//! The connector against a scripted gateway.

mod bridge;
mod commands;
mod heartbeats;
mod pacing;
mod pauses;
mod readings;
mod silence;
#[cfg(feature = "simulation")]
mod twin;

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Wake},
    time::Duration,
};

use super::{
    script::{ClientMessage, Granted, RunningConnector, ScriptedGateway, within},
    *,
};
use apolo_base::model::{Sequence, SessionNumber};

fn fixed_heartbeat() -> String {
    r#"{"op":1,"d":5}"#.to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_new_shard_identifies_and_yields_its_session_before_its_events() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());

    let mut peer = gateway.ready("first").await;
    peer.dispatch(2, "GUILD_CREATE").await;

    let GatewayItem::Marker(FeedMarker::SessionStarted(session)) = shard.item().await else {
        panic!("no session")
    };
    assert_eq!((session.number, session.id.0.as_str()), (SessionNumber(1), "first"));
    let GatewayItem::Dispatch(ready) = shard.item().await else { panic!("no READY") };
    assert_eq!((ready.sequence, ready.name.as_str()), (Sequence(1), "READY"));
    assert!(matches!(
        shard.item().await,
        GatewayItem::Marker(FeedMarker::Connected { resumed: false })
    ));
    assert_eq!(shard.sequences(2).await, [2]);
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;
}

#[tokio::test(start_paused = true)]
async fn an_expired_permit_is_not_used_and_another_is_asked_for() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start_with(gateway.options(), Granted::expired(2));

    let mut peer = gateway.ready("first").await;

    shard.phase(|phase| phase == ConnectionPhase::Connected).await;
    assert_eq!(shard.permits.0.load(std::sync::atomic::Ordering::SeqCst), 3);
    peer.payload(serde_json::json!({"op": 7, "d": null})).await;
    assert_eq!(peer.expect_close().await, Some(4000), "and no second IDENTIFY");
}

#[tokio::test(start_paused = true)]
async fn a_stored_session_is_resumed_at_its_url_without_a_permit() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.resuming(40));

    let (mut peer, sequence) = gateway.resume().await;
    peer.dispatch(41, "MESSAGE_CREATE").await;
    peer.dispatch(42, "RESUMED").await;
    peer.dispatch(43, "MESSAGE_CREATE").await;

    assert_eq!((peer.path.as_str(), sequence), ("/resume/", 40));
    let mut sequences = Vec::new();
    for item in
        shard.until(|item| matches!(item, GatewayItem::Dispatch(d) if d.sequence.0 == 43)).await
    {
        if let GatewayItem::Dispatch(dispatch) = item {
            sequences.push(dispatch.sequence.0);
        }
    }
    assert_eq!(sequences, [41, 42, 43]);
    assert_eq!(shard.permits.0.load(std::sync::atomic::Ordering::SeqCst), 0);
}

/// If no event was handled before the owner changed, the replay starts with READY.
#[tokio::test(start_paused = true)]
async fn a_session_that_is_resumed_from_its_beginning_is_the_same_session() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.resuming(0));

    let (mut peer, _) = gateway.resume().await;
    peer.send_ready("old", &format!("{}/resume", gateway.url())).await;
    peer.dispatch(2, "GUILD_CREATE").await;
    peer.dispatch(3, "RESUMED").await;

    let items = shard
        .until(|item| matches!(item, GatewayItem::Marker(FeedMarker::Connected { resumed: true })))
        .await;
    let sequences = items.iter().filter_map(|item| match item {
        GatewayItem::Dispatch(dispatch) => Some(dispatch.sequence.0),
        GatewayItem::Marker(_) => None,
    });
    assert_eq!(sequences.collect::<Vec<_>>(), [1, 2, 3]);
    let begins = |item: &GatewayItem| {
        matches!(
            item,
            GatewayItem::Marker(FeedMarker::SessionStarted(_) | FeedMarker::SessionLost { .. })
        )
    };
    assert!(!items.iter().any(begins), "{items:?}");
}

#[tokio::test(start_paused = true)]
async fn op_7_is_answered_with_close_4000_and_a_resume_within_a_second() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.backoff = Backoff::default();
    let mut shard = RunningConnector::start(options);
    let mut peer = gateway.ready("first").await;
    peer.dispatch(2, "GUILD_CREATE").await;

    let asked = tokio::time::Instant::now();
    peer.payload(serde_json::json!({"op": 7, "d": null})).await;

    assert_eq!(peer.expect_close().await, Some(4000));
    let (mut peer, sequence) = gateway.resume().await;
    assert!(asked.elapsed() < Duration::from_secs(1), "{:?}", asked.elapsed());
    assert_eq!((peer.path.as_str(), sequence), ("/resume/", 2));
    peer.dispatch(3, "RESUMED").await;
    assert_eq!(shard.sequences(3).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn op_9_false_loses_the_session_and_identifies() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.resuming(40));

    let (mut peer, _) = gateway.resume().await;
    peer.payload(serde_json::json!({"op": 9, "d": false})).await;
    gateway.ready("second").await;

    let lost = shard.item().await;
    assert!(
        matches!(
            lost,
            GatewayItem::Marker(FeedMarker::SessionLost {
                session: SessionNumber(3),
                after: Sequence(40),
                reason: LostReason::InvalidSession,
                ..
            })
        ),
        "{lost:?}"
    );
    let GatewayItem::Marker(FeedMarker::SessionStarted(session)) = shard.item().await else {
        panic!("no session")
    };
    assert_eq!(session.number, SessionNumber(4));
}

#[tokio::test(start_paused = true)]
async fn each_close_code_leads_to_a_resume_a_new_session_or_a_halt() {
    for code in [4000, 4001, 4002, 4005, 4006, 4008, 1000, 1011] {
        let gateway = ScriptedGateway::start().await;
        let _shard = RunningConnector::start(gateway.resuming(7));
        gateway.resume().await.0.close(code).await;
        assert_eq!(gateway.resume().await.1, 7, "{code}");
    }
    for code in [4003, 4007, 4009] {
        let gateway = ScriptedGateway::start().await;
        let mut shard = RunningConnector::start(gateway.resuming(7));
        gateway.resume().await.0.close(code).await;
        gateway.ready("next").await;
        let lost = shard.item().await;
        assert!(
            matches!(
                lost,
                GatewayItem::Marker(FeedMarker::SessionLost { reason: LostReason::Closed(c), .. })
                    if c == code
            ),
            "{lost:?}"
        );
    }
    for code in [4004, 4010, 4011, 4012, 4013, 4014] {
        let gateway = ScriptedGateway::start().await;
        let shard = RunningConnector::start(gateway.resuming(7));
        gateway.resume().await.0.close(code).await;
        assert_eq!(shard.exit().await, Exit::Halted(FatalClose(code)));
        gateway.stays_alone(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_normal_close_in_a_row_gives_the_session_up() {
    let gateway = ScriptedGateway::start().await;
    let _shard = RunningConnector::start(gateway.resuming(7));

    gateway.resume().await.0.close(1000).await;
    gateway.resume().await.0.close(1001).await;

    gateway.ready("next").await;
}

#[tokio::test(start_paused = true)]
async fn a_resume_url_that_fails_is_left_for_the_main_url_once() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.resuming(7));

    drop(gateway.socket().await);
    let (mut peer, sequence) = gateway.resume().await;
    assert_eq!((peer.path.as_str(), sequence), ("/", 7));
    peer.dispatch(8, "RESUMED").await;
    assert_eq!(shard.sequences(8).await, [8]);
    peer.payload(serde_json::json!({"op": 7, "d": null})).await;

    assert_eq!(gateway.resume().await.0.path, "/resume/");
}

#[tokio::test(start_paused = true)]
async fn connects_that_fail_never_lead_to_an_identify() {
    let gateway = ScriptedGateway::start().await;
    let _shard = RunningConnector::start(gateway.resuming(7));

    for _ in 0..6 {
        drop(gateway.socket().await);
    }

    assert_eq!(gateway.resume().await.1, 7);
}

#[tokio::test(start_paused = true)]
async fn a_connection_dropped_without_a_close_frame_is_reopened_only_after_the_backoff() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.backoff.fast = (Duration::from_millis(300), Duration::from_millis(300));
    let mut shard = RunningConnector::start(options);
    let peer = gateway.ready("first").await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;

    drop(peer);

    shard.phase(|phase| matches!(phase, ConnectionPhase::BackingOff { .. })).await;
    gateway.stays_alone(Duration::from_millis(200)).await;
    assert_eq!(gateway.resume().await.1, 1);
}

#[tokio::test(start_paused = true)]
async fn a_resume_url_elsewhere_is_never_connected_to() {
    let gateway = ScriptedGateway::start().await;
    let elsewhere = ScriptedGateway::at("127.0.0.2").await;
    let _shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.accept().await;
    peer.hello().await;
    peer.expect(2).await;

    peer.send_ready("first", &elsewhere.url()).await;
    peer.close(4000).await;

    let (peer, _) = gateway.resume().await;
    assert_eq!(peer.path, "/");
    elsewhere.stays_alone(Duration::from_millis(100)).await;
}

#[tokio::test(start_paused = true)]
async fn duplicates_are_dropped_and_holes_are_passed_over_on_the_same_connection() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready("first").await;

    for sequence in [2, 2, 1, 3, 5, 900, 901] {
        peer.dispatch(sequence, "TYPING_START").await;
    }

    assert_eq!(shard.sequences(901).await, [1, 2, 3, 5, 900, 901]);
    assert_eq!(shard.handles.status.borrow().connects, 1);
}

#[tokio::test(start_paused = true)]
async fn one_sequence_far_ahead_costs_neither_the_connection_nor_what_follows() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready("first").await;

    for sequence in [2, u64::MAX, 3, 4] {
        peer.dispatch(sequence, "TYPING_START").await;
    }

    assert_eq!(shard.sequences(4).await, [1, 2, 3, 4]);
    assert_eq!(shard.handles.status.borrow().connects, 1);
}

#[tokio::test(start_paused = true)]
async fn payloads_that_cannot_be_read_cost_no_connection() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.resuming(7);
    options.payload.bytes = 1_000;
    let mut shard = RunningConnector::start(options);
    let (mut peer, _) = gateway.resume().await;
    peer.dispatch(8, "RESUMED").await;
    let cut_off = r#"{"op":0,"s":9,"d":{"#;
    let large = format!(r#"{{"t":"X","s":10,"op":0,"d":"{}"}}"#, "x".repeat(1_000));
    let deep = format!(r#"{{"t":"X","s":11,"op":0,"d":{}"#, "[".repeat(200));

    for payload in [cut_off, "no JSON at all", "", r#"{"op":0,"t":"X","d":{}}"#, &large, &deep] {
        peer.text(payload).await;
    }
    peer.dispatch(12, "TYPING_START").await;

    let items =
        shard.until(|item| matches!(item, GatewayItem::Dispatch(d) if d.sequence.0 == 12)).await;
    let oddities: Vec<_> = items
        .iter()
        .filter_map(|item| match item {
            GatewayItem::Dispatch(dispatch) => Some((dispatch.sequence.0, dispatch.oddity)),
            GatewayItem::Marker(_) => None,
        })
        .collect();
    let hole = Some(Oddity::Gap { after: Sequence(9) });
    assert_eq!(oddities, [(8, None), (9, Some(Oddity::Undecodable)), (12, hole)]);
    assert_eq!(shard.handles.status.borrow().connects, 1);
}

#[tokio::test(start_paused = true)]
async fn a_broken_stream_is_resumed_and_then_passed_over() {
    let gateway = ScriptedGateway::start().await;
    let _shard = RunningConnector::start(gateway.resuming(7));

    for expected in [7, 7, 8] {
        let (mut peer, sequence) = gateway.resume().await;
        assert_eq!(sequence, expected);
        peer.binary(vec![0xff; 64]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_twilight_panics_on_ends_the_connection_alone() {
    let gateway = ScriptedGateway::start().await;
    let _shard = RunningConnector::start(gateway.resuming(7));

    gateway.accept().await.hello_every(0).await;
    gateway.accept().await.hello_every(u64::MAX).await;

    assert_eq!(gateway.resume().await.1, 7);
}

#[tokio::test(start_paused = true)]
async fn hello_resumed_and_silence_have_their_deadlines() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.resuming(7);
    options.timers.hello = Duration::from_millis(100);
    options.timers.resumed = Duration::from_millis(100);
    let _shard = RunningConnector::start(options);

    let _no_hello = gateway.accept().await;
    let (_no_resumed, _) = gateway.resume().await;
    let mut silent = gateway.accept().await;
    silent.hello_every(100).await;
    silent.expect(6).await;
    silent.dispatch(8, "RESUMED").await;

    assert_eq!(gateway.resume().await.1, 8);
}

#[tokio::test(start_paused = true)]
async fn a_ready_that_does_not_come_costs_one_identify() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.timers.ready = Duration::from_millis(100);
    let shard = RunningConnector::start(options);

    for _ in 0..2 {
        let mut peer = gateway.accept().await;
        peer.hello().await;
        peer.expect(2).await;
    }

    assert_eq!(shard.permits.0.load(std::sync::atomic::Ordering::SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_zombie_is_left_with_its_session() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.accept().await;
    peer.hello_every(150).await;
    peer.expect(2).await;
    peer.send_ready("first", &format!("{}/resume", gateway.url())).await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;

    let silent_since = tokio::time::Instant::now();
    let (_peer, sequence) = gateway.resume().await;

    assert_eq!(sequence, 1);
    assert!(silent_since.elapsed() < Duration::from_millis(500), "{:?}", silent_since.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_stops_neither_heartbeats_nor_the_session() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.feed.items = 6;
    let mut shard = RunningConnector::start(options);
    let mut peer = gateway.accept().await;
    peer.hello_every(100).await;
    peer.expect(2).await;
    peer.send_ready("first", &format!("{}/resume", gateway.url())).await;
    for sequence in 2..=20 {
        peer.dispatch(sequence, "TYPING_START").await;
    }

    shard.phase(|phase| phase == ConnectionPhase::Behind).await;
    for _ in 0..3 {
        peer.heartbeat().await;
        peer.payload(serde_json::json!({"op": 11})).await;
    }
    assert_eq!(shard.sequences(4).await, [1, 2, 3, 4]);

    let (mut peer, sequence) = gateway.resume().await;
    assert_eq!(sequence, 4);
    peer.dispatch(5, "TYPING_START").await;
    assert_eq!(shard.sequences(5).await, [5]);
}

#[tokio::test(start_paused = true)]
async fn a_burst_that_is_taken_in_time_is_held_back_and_costs_no_resume() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.feed.items = 6;
    let mut shard = RunningConnector::start(options);
    let mut peer = gateway.ready("first").await;
    for sequence in 2..=100 {
        peer.dispatch(sequence, "TYPING_START").await;
    }
    let taken = async {
        while shard.handles.feed.len() < 6 {
            tokio::task::yield_now().await;
        }
    };
    within("a full queue", taken).await;

    let sequences = shard.sequences(100).await;

    assert!(sequences.into_iter().eq(1..=100));
    assert_eq!(shard.handles.status.borrow().connects, 1);
    assert_eq!(shard.handles.status.borrow().phase, ConnectionPhase::Connected);
}

#[tokio::test(start_paused = true)]
async fn a_bot_that_loses_its_session_behind_identifies_at_each_return() {
    let gateway = ScriptedGateway::start().await;
    let mut options = gateway.options();
    options.feed.items = 8;
    let mut shard = RunningConnector::start(options);

    for nth in 1..=3 {
        // Reading pauses for 50 ms at most.
        let mut peer = gateway.ready_every("next", 400).await;
        for sequence in 2..=20 {
            peer.dispatch(sequence, "TYPING_START").await;
        }
        shard.phase(|phase| phase == ConnectionPhase::Behind).await;
        while shard.handles.feed.try_recv().is_some() {}
        let (mut peer, _) = gateway.resume().await;
        peer.payload(serde_json::json!({"op": 9, "d": false})).await;
        shard
            .until(|item| matches!(item, GatewayItem::Marker(FeedMarker::SessionLost { .. })))
            .await;
        assert_eq!(shard.permits.0.load(std::sync::atomic::Ordering::SeqCst), nth);
    }

    gateway.ready("at last").await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_whose_identifies_fail_waits_ever_longer_and_says_so() {
    let gateway = ScriptedGateway::start().await;
    let shard = RunningConnector::start(gateway.options());
    let mut status = shard.handles.status.clone();
    let refuse = async {
        loop {
            let mut peer = gateway.accept().await;
            peer.hello().await;
            peer.expect(2).await;
            peer.payload(serde_json::json!({"op": 9, "d": false})).await;
        }
    };

    let parked = status.wait_for(|status| matches!(status.phase, ConnectionPhase::Parked { .. }));
    let parked = tokio::select! {
        parked = within("a long wait", parked) => parked.unwrap().clone(),
        () = refuse => unreachable!("it never ends"),
    };

    assert!(parked.failed_identifies > 2, "{parked:?}");
    assert_eq!(parked.last_disconnect.unwrap(), "invalid session (op 9, resumable: false)");
    gateway.ready("at last").await;
}

#[tokio::test(start_paused = true)]
async fn the_bot_can_go_back_in_its_session() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready("first").await;
    for sequence in 2..=5 {
        peer.dispatch(sequence, "TYPING_START").await;
    }
    assert_eq!(shard.sequences(5).await, [1, 2, 3, 4, 5]);

    shard.handles.control.resume_from(SessionNumber(1), Sequence(3), Some(Sequence(4)));

    let (mut peer, sequence) = gateway.resume().await;
    assert_eq!(sequence, 3);
    peer.dispatch(4, "TYPING_START").await;
    shard
        .until(|item| {
            matches!(item, GatewayItem::Marker(FeedMarker::Rewound { after: Sequence(3), .. }))
        })
        .await;
    let GatewayItem::Dispatch(dispatch) = shard.item().await else { panic!("no dispatch") };
    assert_eq!((dispatch.sequence, dispatch.oddity), (Sequence(4), Some(Oddity::Undecodable)));
}

#[tokio::test(start_paused = true)]
async fn draining_closes_with_4000_and_a_fence_says_nothing() {
    let gateway = ScriptedGateway::start().await;
    let shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready("first").await;
    shard.stop.drain();
    assert_eq!(peer.expect_close().await, Some(4000));
    assert_eq!(shard.exit().await, Exit::Stopped);

    let shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready("second").await;
    shard.stop.fence();
    assert_eq!(peer.expect_close().await, None);
    assert_eq!(shard.exit().await, Exit::Stopped);
}

/// Fences the shard when the connector wakes it.
struct FenceWhenWoken(Stop);

impl Wake for FenceWhenWoken {
    fn wake(self: Arc<Self>) {
        self.0.fence();
    }
}

#[tokio::test(start_paused = true)]
async fn a_fence_that_falls_amid_a_burst_leaves_the_rest_of_it_unread() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready("first").await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;
    while shard.handles.feed.try_recv().is_some() {}
    // The connector wakes the queue's reader at once, within the poll that reads the event from the socket.
    let waker = Arc::new(FenceWhenWoken(shard.stop.clone())).into();
    let waiting = pin!(shard.handles.feed.recv()).poll(&mut Context::from_waker(&waker));
    assert!(waiting.is_pending());

    for sequence in 2..=4 {
        peer.dispatch(sequence, "TYPING_START").await;
    }
    let fenced = async {
        // Don't receive anything before the fence, or the connector would wake the new reader instead.
        while !shard.stop.is_fenced() {
            tokio::task::yield_now().await;
        }
    };
    within("the fence", fenced).await;
    let mut sequences = Vec::new();
    while let Some(item) = within("the end", shard.handles.feed.recv()).await {
        if let GatewayItem::Dispatch(dispatch) = item {
            sequences.push(dispatch.sequence.0);
        }
    }

    assert_eq!(sequences, [2]);
    assert_eq!(shard.exit().await, Exit::Stopped);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_is_gone_ends_the_connector() {
    let gateway = ScriptedGateway::start().await;
    let RunningConnector { handles, stop, .. } = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready("first").await;
    drop(handles.feed);
    peer.dispatch(2, "TYPING_START").await;

    let closed = within("the close", peer.receive()).await;

    assert!(matches!(closed, ClientMessage::Closed(Some(4000))), "{closed:?}");
    drop(stop);
}
