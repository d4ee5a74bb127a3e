//! Tests a node whose requests to Discord's REST API are refused or fail, while the gateway works.

use std::{net::SocketAddr, sync::Arc};

use apolo::{
    Node, NodeError, ShardTotal, Token,
    bot::ClosureBot,
    config::Config,
    gateway::RestError,
    node::Options,
    simulator::{self, Simulator},
};
use harness::{DEADLINE, embedded::config, until};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    discord, ready,
    waits::{Beginning, unready},
};

/// A way in which a REST API fails.
#[derive(Clone, Copy, Debug)]
enum Failure {
    Refused,
    UnknownHost,
    Silent,
    Reset,
    Says(&'static str),
}

const WAYS: [Failure; 13] = [
    Failure::Refused,
    Failure::UnknownHost,
    Failure::Silent,
    Failure::Reset,
    Failure::Says("401 Unauthorized\r\n\r\n{\"message\":\"401: Unauthorized\",\"code\":0}"),
    Failure::Says("403 Forbidden\r\n\r\n<html>You have been banned</html>"),
    Failure::Says("404 Not Found\r\n\r\n"),
    Failure::Says("429 Too Many Requests\r\nretry-after: 7200\r\n\r\n{}"),
    Failure::Says("500 Internal Server Error\r\n\r\n"),
    Failure::Says("502 Bad Gateway\r\n\r\n<html>Bad gateway</html>"),
    Failure::Says("200 OK\r\n\r\n<html>One moment, please</html>"),
    Failure::Says("200 OK\r\ncontent-length: 400\r\n\r\n{\"id\":\"1\",\"url\":"),
    // Complete, but without a gateway's URL.
    Failure::Says(
        "200 OK\r\n\r\n{\"id\":\"1\",\"url\":\"ftp://127.0.0.1\",\"shards\":1,\"session_start_limit\":\
         {\"total\":1,\"remaining\":0,\"reset_after\":0,\"max_concurrency\":1}}",
    ),
];

impl Failure {
    /// Starts an API that fails in this way until the test ends. Returns its URL.
    async fn api(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address: SocketAddr = listener.local_addr().expect("an address");
        match self {
            Self::Refused => drop(listener),
            // Longer than a DNS label may be, so that no name server is asked.
            Self::UnknownHost => return format!("http://{}.test/api/v10", "a".repeat(64)),
            Self::Silent | Self::Reset | Self::Says(_) => {
                tokio::spawn(async move {
                    while let Ok((stream, _)) = listener.accept().await {
                        tokio::spawn(self.answer(stream));
                    }
                });
            }
        }
        format!("http://{address}/api/v10")
    }

    async fn answer(self, mut stream: TcpStream) {
        let _request = stream.read(&mut [0; 4_096]).await;
        match self {
            Self::Reset => stream.set_zero_linger().expect("an open socket"),
            Self::Says(answer) => {
                let head = "HTTP/1.1 ";
                // The node may have closed the connection.
                let _sent = stream.write_all(format!("{head}{answer}").as_bytes()).await;
            }
            Self::Refused | Self::UnknownHost | Self::Silent => sleep(DEADLINE).await,
        }
    }
}

async fn start(config: Config) -> Result<Node, NodeError> {
    let starting = Node::start(Options::new(config, Arc::new(ClosureBot::default())));
    timeout(DEADLINE, starting).await.expect("it starts, or says why not")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_resumes_every_shard_despite_any_failure_of_the_rest_api() {
    let discord = discord(2).await;
    let directory = TempDir::new().expect("a directory");
    let node = start(config(&discord, directory.path())).await.expect("it starts");
    until("two shards ready", async || ready(&node) == 2).await;
    // So few events that the sessions' buffers reach back over any restart.
    discord.set_event_rate(1.0);
    node.shutdown().await;

    for (nth, way) in (1..).zip(WAYS) {
        let mut config = config(&discord, directory.path());
        config.discord_api = way.api().await.parse().expect("a URL");

        let node = start(config).await.unwrap_or_else(|error| panic!("{way:?}: {error}"));
        until(&format!("two shards ready: {way:?}"), async || ready(&node) == 2).await;
        node.shutdown().await;

        let truth = discord.truth();
        assert_eq!(truth.resumes_accepted, 2 * nth, "{way:?}");
        assert_eq!(truth.identifies.len(), 2, "{way:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_bots_node_waits_while_the_rest_api_refuses_it_and_says_so() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let Beginning { mut options, url } = Beginning::new(&discord, &directory).await;
    let edge = Failure::Says("403 Forbidden\r\n\r\n<html>You have been banned</html>");
    options.config.discord_api = edge.api().await.parse().expect("a URL");

    tokio::select! {
        () = unready(&url, "answered 403") => {}
        started = Node::start(options) => panic!("{started:?}"),
    }
}

/// A simulated Discord that accepts no token but `right`.
async fn strict() -> Simulator {
    let options = simulator::Options {
        recommended_shards: ShardTotal::new(2).expect("a valid total"),
        guilds: 20,
        token: Token::parse("right"),
        // So few events that the sessions' buffers reach back over any restart.
        event_rate: 1.0,
        ..simulator::Options::default()
    };
    Simulator::start(options).await.expect("the simulator starts")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_api_and_gateway_refuse_ends_its_node_and_does_not_halt_the_cluster() {
    let discord = strict().await;
    let directory = TempDir::new().expect("a directory");
    let with_token = |token| {
        let mut config = config(&discord, directory.path());
        config.token = Token::parse(token);
        config
    };
    let refused = start(with_token("wrong")).await;
    assert!(matches!(refused, Err(NodeError::Discord(RestError::Unauthorized))), "{refused:?}");
    let node = start(with_token("right")).await.expect("it starts");
    until("two shards ready", async || ready(&node) == 2).await;
    node.shutdown().await;

    let node = start(with_token("wrong")).await.expect("the API alone is not believed");
    let ended = timeout(DEADLINE, node.run(CancellationToken::new())).await.expect("it ends");
    assert!(matches!(ended, Err(NodeError::Discord(RestError::Unauthorized))), "{ended:?}");

    let node = start(with_token("right")).await.expect("it starts");
    until("two shards ready", async || ready(&node) == 2).await;
    assert_eq!(node.state().ledger().halted(), None);
    assert_eq!(discord.truth().identifies_accepted, 2, "the sessions were resumed");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_in_rust_sends_requests_through_its_node_within_the_limits() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let mut apolo = apolo::Apolo::new(config(&discord, directory.path()));
    let proxy = apolo.rest_proxy().expect("a port");
    let node = apolo.start().await.expect("it starts");
    let mut limits = simulator::RestLimits::default();
    (limits.bucket_size, limits.bucket_ms) = (1, 3_600_000);
    discord.set_rest_limits(Some(limits));
    let typing = async || {
        let request =
            reqwest::Client::new().post(format!("http://{proxy}/api/v10/channels/1/typing"));
        request.header("authorization", "Bot any").send().await.expect("the node answers")
    };

    let first = typing().await;
    let second = typing().await;

    assert_eq!(first.status(), 204);
    assert_eq!(second.headers()["x-apolo-refused"], "bucket");
    let gateway =
        reqwest::get(format!("http://{proxy}/api/v10/gateway")).await.expect("it answers");
    assert!(gateway.text().await.expect("a body").contains(&discord.gateway_url()));
    node.shutdown().await;
}
