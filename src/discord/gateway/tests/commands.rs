//! Gateway commands, within Discord's rate limit.

use std::time::Duration;

use tokio::{
    task::yield_now,
    time::{Instant, advance},
};

use super::*;
use crate::gateway::control::COMMANDS_WAITING_MAX;

/// How many messages Discord accepts on one connection in 60 s, heartbeats included (Gateway docs, "Rate Limiting").
const SENDS_MAX: usize = 120;

/// Enough turns for every task of a test to do all that it can without time passing.
const TURNS: usize = 200;

/// The longest interval that is accepted, so that no second heartbeat interferes with a test.
const SELDOM_MS: u64 = 600_000;

#[tokio::test(start_paused = true)]
async fn commands_are_sent_while_connected_and_refused_otherwise() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let presence = r#"{"op":3,"d":{}}"#;

    assert_eq!(shard.handles.commands.try_send(presence.into()), Err(CommandError::Disconnected));
    let mut peer = gateway.ready("first").await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;
    shard.handles.commands.try_send(presence.into()).unwrap();

    peer.expect(3).await;
}

#[tokio::test(start_paused = true)]
async fn commands_beyond_120_in_a_minute_wait_in_order_for_the_next() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    let mut peer = gateway.ready_every("first", SELDOM_MS).await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;

    let most = SENDS_MAX + COMMANDS_WAITING_MAX;
    let mut taken = 0;
    let mut turns = 0;
    while turns < TURNS && taken <= most {
        match shard.handles.commands.try_send(numbered(taken)) {
            Ok(()) => {
                taken += 1;
                turns = 0;
            }
            Err(error) => {
                assert_eq!(error, CommandError::Full);
                turns += 1;
                yield_now().await;
            }
        }
    }
    assert!(taken <= most, "{taken} were taken: more than Discord allows left the queue");

    advance(Duration::from_secs(61)).await;

    for number in 0..taken {
        assert_eq!(peer.expect(3).await["d"]["since"], number);
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_close_for_the_rate_limit_commands_go_one_a_second() {
    let gateway = ScriptedGateway::start().await;
    let mut shard = RunningConnector::start(gateway.options());
    gateway.ready("first").await.close(4008).await;
    let (mut peer, _) = gateway.resume().await;
    peer.dispatch(2, "RESUMED").await;
    shard.phase(|phase| phase == ConnectionPhase::Connected).await;

    let began = Instant::now();
    for number in 0..3 {
        shard.handles.commands.try_send(numbered(number)).unwrap();
    }
    for number in 0..3 {
        assert_eq!(peer.expect(3).await["d"]["since"], number);
    }

    assert!(began.elapsed() >= Duration::from_secs(2), "{:?}", began.elapsed());
}

fn numbered(number: usize) -> String {
    format!(r#"{{"op":3,"d":{{"since":{number}}}}}"#)
}
