//! Where Discord's documentation is ambiguous, a shard must work with every interpretation. It must also work where
//! READY has the sequence number 0.

use serde_json::{Value, json};

use super::*;

/// Every way in which Discord may answer a RESUME after sequence 7, and the sequences that reach the queue.
#[tokio::test(start_paused = true)]
async fn every_answer_to_a_resume_leads_to_a_ready_shard_on_the_same_connection() {
    let typing = |sequence| json!({"op": 0, "s": sequence, "t": "TYPING_START", "d": {}});
    let resumed = |sequence| json!({"op": 0, "s": sequence, "t": "RESUMED", "d": {}});
    let without_number = json!({"op": 0, "t": "RESUMED", "d": null});
    let answers = [
        ("a number of its own", vec![typing(8), resumed(Some(9))], vec![8, 9]),
        ("the number of the last event", vec![typing(8), resumed(Some(8))], vec![8]),
        ("nothing to replay, and no new number", vec![resumed(Some(7))], vec![]),
        ("null", vec![typing(8), resumed(None)], vec![8]),
        ("no number at all", vec![typing(8), without_number], vec![8]),
        ("before the replay", vec![resumed(Some(10)), typing(8), typing(9)], vec![10, 8, 9]),
        ("behind numbers that do not come", vec![typing(9), resumed(Some(11))], vec![9, 11]),
    ];
    for (reading, answer, expected) in answers {
        let gateway = ScriptedGateway::start().await;
        let mut shard = RunningConnector::start(gateway.resuming(7));
        let (mut peer, _) = gateway.resume().await;

        for payload in answer {
            peer.payload(payload).await;
        }
        peer.payload(typing(12)).await;

        let sequences = shard.sequences(12).await;
        assert_eq!(sequences, [expected, vec![12]].concat(), "{reading}");
        shard.phase(|phase| phase == ConnectionPhase::Connected).await;
        assert_eq!(shard.handles.status.borrow().connects, 1, "{reading}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resume_url_may_have_a_slash_or_a_query_or_be_missing() {
    let cases = [("/resume", "/resume/"), ("/resume/", "/resume/"), ("/?v=9&x", "/"), ("", "/")];
    for (url, path) in cases {
        let gateway = ScriptedGateway::start().await;
        let _shard = RunningConnector::start(gateway.options());
        let mut peer = gateway.accept().await;
        peer.hello().await;
        peer.expect(2).await;
        peer.send_ready("first", &format!("{}{url}", gateway.url())).await;
        peer.payload(json!({"op": 7})).await;

        assert_eq!(gateway.resume().await.0.path, path, "{url}");
    }
    let gateway = ScriptedGateway::start().await;
    let _shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.accept().await;
    peer.hello().await;
    peer.expect(2).await;

    peer.payload(json!({"op": 0, "s": 1, "t": "READY", "d": {"session_id": "first"}})).await;
    peer.payload(json!({"op": 7, "d": null})).await;

    let (peer, sequence) = gateway.resume().await;
    assert_eq!((peer.path.as_str(), sequence), ("/", 1));
}

#[tokio::test(start_paused = true)]
async fn unknown_keys_and_opcodes_and_an_early_heartbeat_request_change_nothing() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.accept().await;
    peer.payload(json!({"op": 1, "d": null})).await;
    peer.payload(json!({"op": 10, "new": {}, "d": {"heartbeat_interval": 60_000, "new": [1]}}))
        .await;
    peer.payload(json!({"op": 11})).await;
    peer.payload(json!({"op": 99, "d": "new"})).await;
    peer.expect(2).await;

    peer.send_ready("first", &gateway.url()).await;
    peer.send_ready("first", &gateway.url()).await;
    peer.dispatch(2, "SOMETHING_NEW").await;

    assert_eq!(shard.sequences(2).await, [1, 2]);
    let status = shard.handles.status.borrow().clone();
    assert_eq!((status.connects, status.session), (1, Some(SessionNumber(1))));
}

#[tokio::test(start_paused = true)]
async fn a_session_that_counts_from_zero_is_raised_by_one_also_for_its_next_owner() {
    let gateway = ScriptedGateway::start().await;
    let mut first = RunningConnector::start(gateway.options());
    let mut peer = gateway.accept().await;
    peer.hello().await;
    peer.expect(2).await;

    let url = format!("{}/resume", gateway.url());
    let nested = json!({"s": 9});
    peer.payload(
        json!({"op": 0, "t": "READY", "s": 0, "d": {"session_id": "a", "resume_gateway_url": url}}),
    )
    .await;
    peer.text(format!(r#"{{"t":"GUILD_CREATE","s":1,"op":0,"d":{nested}}}"#)).await;
    let items =
        first.until(|item| matches!(item, GatewayItem::Dispatch(it) if it.sequence.0 == 2)).await;
    let session = first.handles.begun.borrow().clone().unwrap();
    first.stop.drain();
    first.exit().await;
    let resume = Some(ResumePoint { session, after: Sequence(2) });
    let mut next = RunningConnector::start(GatewayOptions { resume, ..gateway.options() });
    let (mut peer, after) = gateway.resume().await;
    peer.dispatch(2, "TYPING_START").await;

    let mut seen = Vec::new();
    for item in items {
        if let GatewayItem::Dispatch(it) = item {
            let payload: Value = serde_json::from_str(&it.json).unwrap();
            seen.push(json!([it.sequence.0, payload["s"], payload["d"]["s"], it.oddity.is_some()]));
        }
    }
    assert_eq!(seen, [json!([1, 1, null, false]), json!([2, 2, 9, false])]);
    assert_eq!((peer.path.trim_end_matches('/'), after), ("/resume", 1));
    assert_eq!(next.sequences(3).await, [3]);
}
