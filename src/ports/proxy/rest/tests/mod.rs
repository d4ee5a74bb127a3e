//! Tests of the REST endpoint, with an HTTP client as the bot and a small server as Discord.

mod detours;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use url::Url;

use super::{PortKind, Rest, RestPort};
use crate::proxy::Server;
use crate::rest_limit::RestLimiter;
use apolo_base::model::Token;

/// A time limit that is never reached on loopback if the test works.
const SOON: Duration = Duration::from_secs(20);

/// The endpoint without its WebSocket, in front of `discord`.
struct Endpoint {
    url: String,
    rest: Arc<Rest>,
    join: watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

async fn endpoint(discord: &str) -> Endpoint {
    apolo_base::crypto::install_provider();
    let (join, is_member) = watch::channel(true);
    let token = Token::parse("s3cret").unwrap();
    let port = RestPort {
        kind: PortKind::Gateway,
        interactions: Default::default(),
        counters: Default::default(),
        held: None,
        supervised: Default::default(),
        limiter: RestLimiter::new(None),
        needs_permits: true,
        paths: Arc::default(),
    };
    let stop = CancellationToken::new();
    let rest = Rest::new(&Url::parse(discord).unwrap(), token, is_member, port, stop).unwrap();
    let rest = Arc::new(rest);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut tasks = JoinSet::new();
    let answering = Arc::clone(&rest);
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let rest = Arc::clone(&answering);
            connections.spawn(async move {
                let service = service_fn(|request| {
                    let rest = Arc::clone(&rest);
                    async move { Ok::<_, !>(rest.answer(request).await) }
                });
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    Endpoint { url, rest, join, _tasks: tasks }
}

/// A server that records each request with its body, and answers it with `answer`.
async fn discord(
    answer: fn(&Request<Bytes>) -> Response<Full<Bytes>>,
) -> (String, mpsc::UnboundedReceiver<Request<Bytes>>, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/api/v10", listener.local_addr().unwrap());
    let (note, asked) = mpsc::unbounded_channel();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let note = note.clone();
            connections.spawn(async move {
                let service = service_fn(|request: Request<Incoming>| {
                    let note = note.clone();
                    async move {
                        let (parts, body) = request.into_parts();
                        let request = Request::from_parts(parts, body.collect().await?.to_bytes());
                        let answer = answer(&request);
                        let _ = note.send(request);
                        Ok::<_, hyper::Error>(answer)
                    }
                });
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    (url, asked, tasks)
}

fn ok(_: &Request<Bytes>) -> Response<Full<Bytes>> {
    Response::new(Full::from("{}"))
}

/// A listener for tests that answer as Discord step by step, on one connection.
async fn scripted() -> (String, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (format!("http://{}/api/v10", listener.local_addr().unwrap()), listener)
}

fn client() -> reqwest::Client {
    reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap()
}

async fn get(endpoint: &Endpoint, path: &str) -> (StatusCode, Value) {
    let request = client().get(format!("{}{path}", endpoint.url));
    let answer = request.header("authorization", "Bot s3cret").send().await.unwrap();
    let status = answer.status();
    (status, serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap())
}

/// Reads until `wanted` has arrived.
async fn read_until(stream: &mut TcpStream, wanted: &str) -> String {
    let mut read = Vec::new();
    let reading = async {
        while !String::from_utf8_lossy(&read).contains(wanted) {
            assert_ne!(stream.read_buf(&mut read).await.unwrap(), 0, "the connection ended");
        }
    };
    timeout(SOON, reading).await.unwrap_or_else(|_| panic!("no {wanted:?}"));
    String::from_utf8(read).unwrap()
}

#[test]
fn a_large_bot_gets_a_bucket_for_each_shard_and_no_reason_to_round_its_total_up() {
    for shards in [100, 448, 2_000] {
        let answer = super::gateway_bot(String::new(), shards);

        assert_eq!(answer["session_start_limit"]["max_concurrency"], shards);
    }
}

#[tokio::test]
async fn the_gateway_is_where_the_bot_found_the_node() {
    let endpoint = endpoint("http://127.0.0.1:1").await;
    let address = endpoint.url.trim_start_matches("http://");

    let (status, answer) = get(&endpoint, "/api/v10/gateway/bot").await;

    assert_eq!(status, 200);
    assert_eq!(answer["url"], format!("ws://{address}"));
    assert_eq!(answer["shards"], 1);
    assert_eq!(answer["session_start_limit"]["max_concurrency"], 1_000);

    let request = client()
        .get(format!("{}/gateway", endpoint.url))
        .header("host", "bots.example")
        .header("x-forwarded-proto", "https");
    let answer = request.send().await.unwrap().bytes().await.unwrap();
    assert_eq!(answer, r#"{"url":"wss://bots.example"}"#);
}

#[tokio::test]
async fn a_bot_that_starts_with_its_node_waits_for_it() {
    let endpoint = endpoint("http://127.0.0.1:1").await;
    endpoint.join.send_replace(false);

    let asked = get(&endpoint, "/api/gateway/bot");
    let joined = async {
        // The request holds a second receiver while it waits.
        while endpoint.join.receiver_count() < 2 {
            tokio::task::yield_now().await;
        }
        endpoint.join.send_replace(true);
    };
    let ((status, _), ()) = tokio::join!(asked, joined);

    assert_eq!(status, 200);
}

#[tokio::test]
async fn a_node_that_never_joins_says_so_with_a_status_that_libraries_repeat() {
    let endpoint = endpoint("http://127.0.0.1:1").await;
    endpoint.join.send_replace(false);
    tokio::time::pause();

    let (status, answer) = get(&endpoint, "/gateway").await;

    assert_eq!(status, 502);
    assert!(answer["message"].as_str().unwrap().contains("not in a cluster"), "{answer}");
}

#[tokio::test]
async fn requests_and_answers_pass_unchanged() {
    let (url, mut asked, _tasks) = discord(|request| {
        let mut answer = Response::builder()
            .status(429)
            .header("retry-after", "1.5")
            .header("x-ratelimit-bucket", "abc")
            .header("content-encoding", "gzip")
            .header("connection", "x-hop")
            .header("x-hop", "1");
        if request.uri().path().ends_with("/redirected") {
            answer = answer.status(302).header("location", "http://127.0.0.1:1/");
        }
        answer.body(Full::from("not really gzip")).unwrap()
    })
    .await;
    let endpoint = endpoint(&url).await;
    let path = "/api/v9/channels/1/messages/2/reactions/%F0%9F%91%8B/@me?limit=5&x=%2F";

    let request = client()
        .put(format!("{}{path}", endpoint.url))
        .header("authorization", "Bot s3cret")
        .header("x-audit-log-reason", "spam")
        .header("user-agent", "DiscordBot (x, 1)")
        .header("accept-encoding", "gzip, br")
        .header("te", "trailers")
        .body("{\"a\":1}");
    let answer = request.send().await.unwrap();

    let asked_for = asked.recv().await.unwrap();
    assert_eq!(asked_for.uri(), path);
    assert_eq!(asked_for.body(), "{\"a\":1}");
    let header = |name: &str| asked_for.headers().get(name).map(|value| value.to_str().unwrap());
    assert_eq!(header("authorization"), Some("Bot s3cret"));
    assert_eq!(header("x-audit-log-reason"), Some("spam"));
    assert_eq!(header("user-agent"), Some("DiscordBot (x, 1)"));
    assert_eq!(header("accept-encoding"), Some("gzip, br"));
    assert_eq!(header("content-length"), Some("7"));
    assert_eq!(header("te"), None);
    assert_eq!(header("host"), url.strip_prefix("http://").unwrap().strip_suffix("/api/v10"));

    assert_eq!(answer.status(), 429);
    assert_eq!(answer.headers()["retry-after"], "1.5");
    assert_eq!(answer.headers()["x-ratelimit-bucket"], "abc");
    assert_eq!(answer.headers()["content-encoding"], "gzip");
    assert!(!answer.headers().contains_key("x-hop"));
    assert_eq!(answer.bytes().await.unwrap(), "not really gzip");

    let redirected = client()
        .head(format!("{}/api/v10/redirected", endpoint.url))
        .header("authorization", "Bot s3cret")
        .send()
        .await
        .unwrap();
    assert_eq!(redirected.status(), 302);
    assert_eq!(redirected.headers()["location"], "http://127.0.0.1:1/");
}

#[tokio::test]
async fn only_another_bots_token_is_refused() {
    let (url, _asked, _tasks) = discord(ok).await;
    let endpoint = endpoint(&url).await;
    let status = async |path: &str, token: Option<&str>| {
        let mut request = client().post(format!("{}{path}", endpoint.url));
        if let Some(token) = token {
            request = request.header("authorization", token);
        }
        request.send().await.unwrap().status().as_u16()
    };

    assert_eq!(status("/api/v10/channels/1/messages", Some("Bot s3cret")).await, 200);
    assert_eq!(status("/api/v10/channels/1/messages", Some("Bot other")).await, 401);
    assert_eq!(status("/api/v10/channels/1/messages", Some("other")).await, 401);
    assert_eq!(status("/api/v10/webhooks/1/token", None).await, 200);
    assert_eq!(status("/api/v10/webhooks/1/token", Some("Bot other")).await, 401);
    assert_eq!(status("/api/v10/interactions/1/token/callback", None).await, 200);
}

#[tokio::test]
async fn oauth_credentials_and_requests_without_any_reach_discord_as_they_are() {
    let (url, mut asked, _tasks) = discord(ok).await;
    let endpoint = endpoint(&url).await;

    for credentials in [Some("Bearer of-a-user"), Some("basic aWQ6c2VjcmV0"), None] {
        let mut request = client().post(format!("{}/api/v10/oauth2/token", endpoint.url));
        if let Some(credentials) = credentials {
            request = request.header("authorization", credentials);
        }
        assert_eq!(request.send().await.unwrap().status(), 200, "{credentials:?}");

        let arrived = asked.recv().await.unwrap();
        let shown = arrived.headers().get("authorization");
        assert_eq!(shown.map(|value| value.to_str().unwrap()), credentials);
    }
}

#[tokio::test]
async fn an_answered_interaction_is_reported() {
    let (url, _asked, _tasks) = discord(ok).await;
    let endpoint = endpoint(&url).await;

    let path = "/api/v10/interactions/17/token/callback?with_response=true";
    client().post(format!("{}{path}", endpoint.url)).send().await.unwrap();

    assert!(endpoint.rest.port.interactions.table().is_answered(17));
}

#[tokio::test]
async fn a_wrong_base_url_is_told_the_right_one() {
    let endpoint = endpoint("http://127.0.0.1:1").await;

    let (status, answer) = get(&endpoint, "/users/@me").await;

    assert_eq!(status, 404);
    let base = format!("{}/api/v10", endpoint.url);
    assert!(answer["message"].as_str().unwrap().contains(&base), "{answer}");
}

#[tokio::test]
async fn a_path_with_a_host_or_dots_goes_nowhere() {
    let (url, mut asked, _tasks) = discord(ok).await;
    let endpoint = endpoint(&url).await;
    let address = endpoint.url.trim_start_matches("http://");

    for path in ["http://127.0.0.1:1/api/v10/users/@me", "/api/../login", "/api/v10/%2e%2e/login"] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nauthorization: Bot s3cret\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let answer = read_until(&mut stream, "\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 400 "), "{path}: {answer}");
    }

    assert!(asked.try_recv().is_err());
}

#[tokio::test]
async fn a_discord_that_fails_is_a_502_with_its_cause() {
    let endpoint_without = endpoint("http://127.0.0.1:1/api/v10").await;

    let (status, answer) = get(&endpoint_without, "/api/v10/users/@me").await;

    assert_eq!(status, 502);
    assert!(answer["message"].as_str().unwrap().contains("no connection"), "{answer}");

    let (url, listener) = scripted().await;
    let endpoint = endpoint(&url).await;
    let broken = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_until(&mut stream, "\r\n\r\n").await;
    };
    let ((status, answer), ()) = tokio::join!(get(&endpoint, "/api/v10/users/@me"), broken);
    assert_eq!(status, 502);
    assert!(answer["message"].as_str().unwrap().contains("broke"), "{answer}");
}

#[tokio::test]
async fn bodies_are_streamed_both_ways() {
    let (url, listener) = scripted().await;
    let endpoint = endpoint(&url).await;
    let address = endpoint.url.trim_start_matches("http://");
    let mut bot = TcpStream::connect(address).await.unwrap();
    let head = format!(
        "POST /api/v10/channels/1/messages HTTP/1.1\r\nhost: {address}\r\n\
         authorization: Bot s3cret\r\ncontent-length: 10\r\n\r\nfirst"
    );

    bot.write_all(head.as_bytes()).await.unwrap();
    let (mut discord, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    read_until(&mut discord, "first").await;
    bot.write_all(b"other").await.unwrap();
    read_until(&mut discord, "other").await;

    discord.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\nhalf").await.unwrap();
    read_until(&mut bot, "half").await;
    discord.write_all(b"rest").await.unwrap();
    read_until(&mut bot, "rest").await;
}

#[tokio::test]
async fn a_bot_that_goes_away_ends_its_request() {
    let (url, listener) = scripted().await;
    let endpoint = endpoint(&url).await;
    let address = endpoint.url.trim_start_matches("http://");
    let mut bot = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "GET /api/v10/users/@me HTTP/1.1\r\nhost: {address}\r\nauthorization: Bot s3cret\r\n\r\n"
    );
    bot.write_all(request.as_bytes()).await.unwrap();
    let (mut discord, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    read_until(&mut discord, "\r\n\r\n").await;

    drop(bot);

    let end = timeout(SOON, discord.read(&mut [0; 16])).await.expect("the request ends");
    assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
}

/// A port whose first request to a channel has reached Discord, and whose second one waits for that answer.
struct Queue {
    server: Server,
    limiter: RestLimiter,
    discord: TcpStream,
    /// Where further connections of the node arrive.
    scripted: TcpListener,
    bots: [TcpStream; 2],
}

impl Queue {
    async fn start() -> Self {
        apolo_base::crypto::install_provider();
        let (_, listener) = scripted().await;
        let (url, scripted) = scripted().await;
        let address = listener.local_addr().unwrap();
        let limiter = RestLimiter::new(None);
        let port = RestPort {
            kind: PortKind::Gateway,
            interactions: Default::default(),
            counters: Default::default(),
            held: None,
            supervised: Default::default(),
            limiter: limiter.clone(),
            needs_permits: true,
            paths: Arc::default(),
        };
        let token = Token::parse("s3cret").unwrap();
        let server = Server::start(listener, &Url::parse(&url).unwrap(), token, port).unwrap();
        let send = async || {
            // A body in several parts, of which the server reads only one by itself.
            let request = format!(
                "POST /api/v10/channels/1/messages HTTP/1.1\r\nhost: {address}\r\nauthorization: Bot s3cret\r\n\
                 transfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n1\r\nc\r\n0\r\n\r\n"
            );
            let mut bot = TcpStream::connect(address).await.unwrap();
            bot.write_all(request.as_bytes()).await.unwrap();
            bot
        };
        let sent = send().await;
        let (mut discord, _) = timeout(SOON, scripted.accept()).await.unwrap().unwrap();
        read_until(&mut discord, "\r\n0\r\n\r\n").await;
        let queue = Self { server, limiter, discord, scripted, bots: [sent, send().await] };
        until_waiting(&queue.limiter, 1).await;
        queue
    }
}

async fn until_waiting(limiter: &RestLimiter, count: u64) {
    let waiting = async {
        while limiter.view("").waiting != count {
            tokio::task::yield_now().await;
        }
    };
    timeout(SOON, waiting).await.unwrap();
}

#[tokio::test]
async fn a_waiting_request_whose_client_has_gone_is_withdrawn() {
    let Queue { server: _server, limiter, discord: _discord, bots: [_sent, waiting], .. } =
        Queue::start().await;

    drop(waiting);

    until_waiting(&limiter, 0).await;
    let row = &limiter.view("").routes[0];
    assert_eq!((row.permits, row.refused), (1, 0), "it has neither been sent nor timed out");
}

#[tokio::test]
async fn a_request_that_has_waited_arrives_with_its_whole_body() {
    let Queue { server: _server, mut discord, scripted, bots: _bots, .. } = Queue::start().await;
    discord.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();

    let (mut discord, _) = timeout(SOON, scripted.accept()).await.unwrap().unwrap();
    let request = read_until(&mut discord, "\r\n0\r\n\r\n").await;

    assert!(request.ends_with("\r\n\r\n1\r\na\r\n1\r\nb\r\n1\r\nc\r\n0\r\n\r\n"), "{request}");
}

#[tokio::test]
async fn a_port_that_stops_refuses_waiting_requests_and_lets_sent_ones_finish() {
    let Queue { server, mut discord, bots: [mut sent, mut waiting], .. } = Queue::start().await;
    let finished = server.requests_finished();

    server.stop().await;

    let refusal = read_until(&mut waiting, "retry_after").await;
    assert!(refusal.starts_with("HTTP/1.1 429") && refusal.contains("stopping"), "{refusal}");
    discord.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone").await.unwrap();
    read_until(&mut sent, "done").await;
    timeout(SOON, finished).await.unwrap();
}

#[test]
fn the_gateways_url_never_leads_to_discord_without_tls() {
    let url = |host: &str| {
        super::gateway_url(&[(http::header::HOST, host.parse().unwrap())].into_iter().collect())
    };

    for host in ["discord.com", "Discord.com.:443", "gateway.discord.gg"] {
        assert_eq!(url(host), None, "{host}");
    }
    assert_eq!(url("my-discord.com:7420").unwrap(), "ws://my-discord.com:7420");
}
