//! Requests to a node's HTTP port. Each has a connection of its own, and `None` means that no answer came.

use std::{net::SocketAddr, sync::LazyLock, time::Duration};

use apolo::http::StatusView;
use reqwest::{Client, Method};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::nodes::API_TOKEN;

/// A frozen node accepts a connection, and never answers.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// A change waits for its commit.
const CHANGE_WITHIN: Duration = Duration::from_secs(30);

/// It keeps no connection, because the tests that share it have runtimes of their own.
static CLIENT: LazyLock<Client> = LazyLock::new(|| {
    Client::builder().no_proxy().pool_max_idle_per_host(0).build().expect("it needs no TLS")
});

/// Whether the status is a success, and the body.
pub async fn get(node: SocketAddr, path: &str) -> Option<(bool, String)> {
    send(Method::GET, node, path, READ_WITHIN).await
}

/// Asks for a change without a body, and returns whether it was accepted.
pub async fn post(node: SocketAddr, path: &str) -> Option<bool> {
    Some(send(Method::POST, node, path, CHANGE_WITHIN).await?.0)
}

/// The JSON that a node answers with, also if the status is an error.
pub async fn read_json<T: DeserializeOwned>(node: SocketAddr, path: &str) -> Option<T> {
    serde_json::from_str(&get(node, path).await?.1).ok()
}

/// The status of the cluster, as this node sees it.
pub async fn view(node: SocketAddr) -> Option<StatusView> {
    read_json(node, "/api/v1/status").await
}

/// Sends this text as it is, and reads until the connection ends.
pub async fn request(node: SocketAddr, text: &str) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(node).await.ok()?;
    stream.write_all(text.as_bytes()).await.ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.ok()?;
    Some(answer)
}

async fn send(
    method: Method,
    node: SocketAddr,
    path: &str,
    within: Duration,
) -> Option<(bool, String)> {
    let request = CLIENT.request(method, format!("http://{node}{path}")).bearer_auth(API_TOKEN);
    let answer = request.timeout(within).send().await.ok()?;
    Some((answer.status().is_success(), answer.text().await.ok()?))
}
