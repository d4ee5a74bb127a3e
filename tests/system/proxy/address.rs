//! Tests the address of the gateway, and what happens if it can't be used.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr, TcpListener},
};

use apolo::{
    NodeError,
    config::{self, Config, Sources},
};
use tempfile::TempDir;

use super::{configure, discord, start};

/// An address that another process uses.
fn taken() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let address = listener.local_addr().expect("an address");
    (listener, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_node_on_a_machine_starts_without_the_gateway() {
    let discord = discord(1, 0.0).await;
    let directory = TempDir::new().expect("a directory");
    let (_first, default) = taken();
    let mut config = configure(Config::default(), &discord, &directory);
    config.gateway_addr = Some(default);

    let node = start(config).await.expect("it starts");

    assert_eq!(node.gateway_addr(), None);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_was_asked_for_and_is_taken_is_an_error() {
    let discord = discord(1, 0.0).await;
    let directory = TempDir::new().expect("a directory");
    let (_first, asked) = taken();
    let flags = BTreeMap::from([("gateway-addr", asked.to_string())]);
    let loaded = config::load(&Sources { flags, ..Sources::default() }).expect("it is valid");
    let config = configure(loaded.config, &discord, &directory);

    let error = start(config).await.expect_err("the port is taken");

    let NodeError::Http(error) = error else { panic!("{error}") };
    assert!(error.advice().contains("--gateway-addr"), "{}", error.advice());
}

#[tokio::test(flavor = "multi_thread")]
async fn with_none_there_is_no_gateway() {
    let discord = discord(1, 0.0).await;
    let directory = TempDir::new().expect("a directory");
    let flags = BTreeMap::from([("gateway-addr", "none".to_owned())]);
    let loaded = config::load(&Sources { flags, ..Sources::default() }).expect("it is valid");
    let config = configure(loaded.config, &discord, &directory);

    let node = start(config).await.expect("it starts");

    assert_eq!(node.gateway_addr(), None);
    node.shutdown().await;
}
