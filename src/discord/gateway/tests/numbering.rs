//! Sessions whose READY has the sequence number 0.

use serde_json::{Value, json};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_session_that_counts_from_zero_is_raised_by_one_also_for_its_next_owner() {
    let gateway = ScriptedGateway::start().await;
    let mut first = RunningSupervisor::start(gateway.options());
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
    let mut next = RunningSupervisor::start(GatewayOptions { resume, ..gateway.options() });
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
