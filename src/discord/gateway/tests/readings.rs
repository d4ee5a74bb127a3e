//! Where Discord's documentation is ambiguous, a shard must work with every interpretation.

use serde_json::json;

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
        let mut shard = RunningSupervisor::start(gateway.resuming(7));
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
        let _shard = RunningSupervisor::start(gateway.options());
        let mut peer = gateway.accept().await;
        peer.hello().await;
        peer.expect(2).await;
        peer.send_ready("first", &format!("{}{url}", gateway.url())).await;
        peer.payload(json!({"op": 7})).await;

        assert_eq!(gateway.resume().await.0.path, path, "{url}");
    }
    let gateway = ScriptedGateway::start().await;
    let _shard = RunningSupervisor::start(gateway.options());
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
    let mut shard = RunningSupervisor::start(gateway.options());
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
