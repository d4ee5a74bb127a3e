//! Tests of a node whose own path to Discord is broken, and of the node that sends its requests.

use std::future::ready;

use tokio::time::sleep;

use super::*;
use crate::paths::{Paths, tests::three_nodes};
use crate::proxy::serve_rest_detours;
use apolo_base::model::NodeId;
use apolo_consensus::transport::SimulatedNetwork;

/// An endpoint in front of `broken` whose probes fail, with a peer in front of `working`.
async fn with_a_peer(broken: &str, working: &str) -> (Endpoint, Paths, JoinSet<()>) {
    let endpoint = endpoint(broken).await;
    let network = SimulatedNetwork::new(1);
    let [own, _, peer] = three_nodes(&network).await;
    let token = Token::parse("of-the-peer").unwrap();
    serve_rest_detours(&peer, &Url::parse(working).unwrap(), token).unwrap();
    endpoint.rest.port.paths.set(own.clone()).unwrap();
    while own.exchange(NodeId(3)).await.is_none() {
        sleep(Duration::from_millis(10)).await;
    }
    let mut tasks = JoinSet::new();
    let path = own.api.clone();
    let reporting = own.clone();
    tasks.spawn(async move { path.run(|| ready(false)).await });
    tasks.spawn(async move {
        let _network = network;
        loop {
            reporting.exchange(NodeId(3)).await;
            sleep(Duration::from_millis(100)).await;
        }
    });
    (endpoint, own, tasks)
}

fn callback(endpoint: &Endpoint, body: impl Into<reqwest::Body>) -> reqwest::RequestBuilder {
    let url = format!("{}/api/v10/interactions/1/t/callback?a=%3A", endpoint.url);
    client().post(url).header("authorization", "Bot s3cret").body(body).timeout(SOON)
}

fn echo(request: &Request<Bytes>) -> Response<Full<Bytes>> {
    let answer = Response::builder().status(201).header("x-ratelimit-remaining", "4");
    answer.body(Full::new(request.body().clone())).unwrap()
}

#[tokio::test]
async fn a_request_without_a_connection_goes_through_a_peer_unchanged_but_for_the_token() {
    let (working, mut asked, _server) = discord(echo).await;
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let broken = format!("http://{}/api/v10", refusing.local_addr().unwrap());
    let (endpoint, _, _tasks) = with_a_peer(&broken, &working).await;

    for body in [String::new(), "0123456789".repeat(120_000)] {
        let answer = callback(&endpoint, body.clone()).send().await.unwrap();

        assert_eq!(answer.status(), 201);
        assert_eq!(answer.headers()["x-ratelimit-remaining"], "4");
        assert!(answer.text().await.unwrap() == body);
        let request = asked.recv().await.unwrap();
        assert_eq!(request.uri(), "/api/v10/interactions/1/t/callback?a=%3A");
        assert_eq!(request.headers()["authorization"], "Bot of-the-peer");
        assert!(asked.is_empty());
    }
}

#[tokio::test]
async fn a_request_whose_handshake_hangs_goes_through_a_peer() {
    let (working, asked, _server) = discord(echo).await;
    let (silent, _listener) = scripted().await;
    let (endpoint, _, _tasks) = with_a_peer(&silent.replace("http:", "https:"), &working).await;

    let answer = callback(&endpoint, "{}").send().await.unwrap();

    assert_eq!((answer.text().await.unwrap().as_str(), asked.len()), ("{}", 1));
}

#[tokio::test]
async fn requests_that_have_left_are_given_up_and_never_sent_again() {
    let (working, asked, _server) = discord(echo).await;
    let (silent, _listener) = scripted().await;
    let (endpoint, paths, _tasks) = with_a_peer(&silent, &working).await;
    let status = async |body: &'static str| {
        callback(&endpoint, body).send().await.unwrap().status().as_u16()
    };

    let statuses = tokio::join!(status(""), status("{}"));

    assert_eq!((statuses, asked.len()), ((502, 502), 0));
    assert!(paths.api.reach().is_failing());
    assert_eq!(status("{}").await, 201);
}
