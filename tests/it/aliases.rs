//! Code that uses released names must still compile after they were replaced.

use std::net::{IpAddr, SocketAddr};

use apolo::{
    Node, kv, node,
    state::{Command, kv::KvBatch},
    transport::{JoinHandler, SimulatedNetwork, Transport, Weather},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;

struct Echo;

impl JoinHandler for Echo {
    fn answer(&self, _: IpAddr, request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move { request })
    }
}

#[test]
fn released_names_are_still_available() {
    let network = SimulatedNetwork::new(1);
    let address = SocketAddr::from(([127, 0, 0, 1], 7400));

    network.set_weather_everywhere(Weather::default());
    network.set_weather(address, address, Weather { loss: 0.5, ..Weather::default() });
    let _compiles = |transport: &Transport| transport.open_door(Echo);
    let _compiles = |node: &Node, _: kv::UserRefusal, _: kv::UserChange, _: kv::Kind| node.board();
    let _compiles = |error: node::FactsError| -> node::ClusterConfigError { error };

    assert!(Command::Kv(KvBatch::default()).is_user());
    assert!(!Command::Unhalt.is_user());
}
