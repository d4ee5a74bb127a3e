//! Tests that packets are as large as the network allows.

use std::sync::atomic::Ordering::SeqCst;

use harness::transport::{PATIENCE, ca, connected, within};

use apolo::{
    model::NodeId,
    transport::{Protocol, Transport},
};

use super::support::relay::Relay;

/// The largest UDP payload of Ethernet without jumbo frames.
const ETHERNET: usize = 1_472;

/// Two nodes on a network that drops larger packets without a word.
async fn nodes_with_packets_of(bytes: usize) -> (Transport, Transport, Relay) {
    let ca = ca();
    let one = ca.node(1, 1);
    let two = ca.node(2, 1);
    let relay = Relay::to(two.address()).await;
    relay.sizes.limit.store(bytes, SeqCst);
    one.peer(NodeId(2), relay.address);
    connected(&one, 2, |_| true).await;
    (one, two, relay)
}

async fn exchange(node: &Transport) {
    let request = vec![7; 100_000];
    let answer = node.request(NodeId(2), Protocol::Raft, &request, PATIENCE).await;
    assert!(answer.expect("it is answered") == request);
}

async fn until_packets_exceed(bytes: usize, node: &Transport, relay: &Relay) {
    within("the packets grow", async {
        while relay.sizes.largest.load(SeqCst) <= bytes {
            exchange(node).await;
        }
    })
    .await;
    exchange(node).await;
}

#[tokio::test]
async fn packets_fill_an_ordinary_network() {
    let (one, two, relay) = nodes_with_packets_of(ETHERNET).await;

    until_packets_exceed(1_400, &one, &relay).await;

    tokio::join!(one.stop(), two.stop());
}

#[tokio::test]
async fn requests_are_answered_after_a_network_stops_carrying_jumbo_frames() {
    let (one, two, relay) = nodes_with_packets_of(9_000).await;
    until_packets_exceed(6_400, &one, &relay).await;

    relay.sizes.limit.store(ETHERNET, SeqCst);

    exchange(&one).await;
    tokio::join!(one.stop(), two.stop());
}
