//! Tests `apolo ca rotate` on a running cluster.

use std::{net::SocketAddr, path::Path, time::Duration};

use apolo::http::StatusView;
use harness::{DEADLINE, apolo, embedded::Cluster, said};
use rustls::pki_types::CertificateDer;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::transport::support::raw;

/// The certificate that a node presents to a client.
async fn certificate_of(address: SocketAddr) -> Option<Vec<u8>> {
    let endpoint = raw::client(None, b"apolo/1");
    let dialled = endpoint.connect(address, "meet.apolo").ok()?;
    let connection = timeout(Duration::from_secs(5), dialled).await.ok()?.ok()?;
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    chain.first().map(|certificate| certificate.to_vec())
}

async fn certificates(cluster: &Cluster) -> Vec<Vec<u8>> {
    let mut certificates = Vec::new();
    for place in &cluster.places {
        let shown = async {
            loop {
                if let Some(certificate) = certificate_of(place.config.quic_addr).await {
                    return certificate;
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        certificates.push(timeout(DEADLINE, shown).await.expect("every node shows a certificate"));
    }
    certificates
}

/// Waits until every node presents a new certificate. Each node has then also loaded the CAs that it has to trust,
/// because it does this first.
async fn renewed(cluster: &Cluster, before: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let renewed = async {
        loop {
            let now = certificates(cluster).await;
            if now.iter().zip(before).all(|(now, before)| now != before) {
                return now;
            }
            sleep(Duration::from_millis(250)).await;
        }
    };
    timeout(DEADLINE, renewed).await.expect("every node renews its certificate")
}

async fn step(ca_dir: &Path) {
    let mut command = apolo();
    command.args(["ca", "rotate", "--now", "--ca-dir"]).arg(ca_dir);
    let output = spawn_blocking(move || command.output()).await;
    let output = output.expect("it does not panic").expect("the binary was built for this test");
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
}

fn owners(view: &StatusView) -> Vec<(Option<String>, Option<String>)> {
    view.shards.iter().map(|row| (row.node.clone(), row.epoch.clone())).collect()
}

/// The connections to Discord: their ids, and whether they have ended.
fn connected(cluster: &Cluster) -> Vec<(u64, bool)> {
    let truth = cluster.discord.truth();
    let mut all: Vec<_> = truth
        .connections
        .iter()
        .map(|connection| (connection.id, connection.end.is_some()))
        .collect();
    all.sort_unstable();
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_replaced_under_load_and_no_shard_moves() {
    let cluster = Cluster::of(3, 3).await;
    // Wait until each node has one shard, so that no shard moves to balance the load.
    let even = cluster.sees("a shard for each node", |view| {
        view.nodes.len() == 3 && view.nodes.iter().all(|node| node.shards == 1)
    });
    let before = owners(&even.await);
    cluster.whole(3).await;
    let connected = connected(&cluster);
    let ca_dir = cluster.places[0].config.ca_dir.clone().expect("the cluster has one");

    let mut shown = certificates(&cluster).await;
    for _ in 0..3 {
        step(&ca_dir).await;
        shown = renewed(&cluster, &shown).await;
    }

    let view = cluster.whole(3).await;
    assert_eq!(owners(&view), before);
    assert_eq!(self::connected(&cluster), connected, "nobody connected anew");
    // The nodes can still reach each other, although they trust only the new CA.
    let to = if before[0].0.as_deref() == Some("node-1") { "node-2" } else { "node-1" };
    let moved = cluster.apolo(0, &["move", "0", to]).await;
    assert_eq!(moved.status.code(), Some(0), "{}", said(&moved));
}
