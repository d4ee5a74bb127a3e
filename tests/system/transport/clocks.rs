//! Tests certificates that were made while a clock was wrong, and what nodes learn of each other's clocks.

use std::{sync::Arc, time::Duration};

use harness::{
    anywhere,
    transport::{Ca, HOUR, ask, ca, calm, connected, introduce, server, start},
    until,
};

use apolo::{
    model::{BootEpoch, NodeId, UnixMillis},
    transport::{Credentials, PeerRefusal, Transport, TransportOptions},
};

/// Starts a node with a certificate that was made while the clock showed `at`.
fn made_at(ca: &Ca, node: u64, at: UnixMillis) -> Transport {
    let credentials: Arc<_> =
        Credentials::from_authority(&ca.authority, &server(node), at).expect("credentials");
    let mut options = TransportOptions::quic(anywhere(), credentials, BootEpoch(1));
    options.timings = calm();
    start(options)
}

#[tokio::test]
async fn a_certificate_of_a_clock_that_was_hours_ahead_is_good() {
    let ca = ca();
    let now = UnixMillis::now();
    let one = ca.node(1, 1);
    let two = made_at(&ca, 2, now.plus(3 * HOUR));
    introduce((&one, 1), (&two, 2));

    connected(&one, 2, |_| true).await;

    ask(&one, 2).await.expect("an answer");
    ask(&two, 1).await.expect("an answer");
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_certificate_of_a_clock_that_was_days_ahead_or_behind_is_refused_by_both_sides() {
    let ca = ca();
    let now = UnixMillis::now();
    let days = Duration::from_hours(72);
    let cases = [
        (now.plus(days), PeerRefusal::NotYetValid),
        (UnixMillis(now.0 - days.as_millis() as u64), PeerRefusal::Expired),
    ];

    for (at, refusal) in cases {
        let one = ca.node(1, 1);
        let two = made_at(&ca, 2, at);
        introduce((&one, 1), (&two, 2));

        until("it is refused", async || one.counters().refusals(refusal) > 0).await;
        let known = || two.why_unreached(NodeId(1)).expect("it is not connected");
        until("the other knows why", async || known().contains(&refusal.to_string())).await;

        assert!(one.connected().is_empty() && two.connected().is_empty());
        one.stop().await;
        two.stop().await;
    }
}

#[tokio::test]
async fn nodes_know_how_far_each_others_clocks_are_ahead() {
    let ca = ca();
    let mut options = ca.options(1, 1);
    options.timings = calm();
    let clocks = options.clocks.clone();
    let one = start(options);
    let two = ca.node(2, 1);
    introduce((&one, 1), (&two, 2));

    connected(&one, 2, |_| true).await;

    let [clock] = clocks.heard()[..] else { panic!("{:?}", clocks.heard()) };
    assert_eq!((clock.node, clock.is_member), (NodeId(2), true));
    // Both nodes use the same clock, and the hello may take some time.
    assert!((-10_000..=0).contains(&clock.ahead_ms), "{clock:?}");
    one.stop().await;
    two.stop().await;
}
