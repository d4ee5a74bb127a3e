//! The CLI and probes against the HTTP server, with a fake node behind it.

use std::{
    net::SocketAddr,
    process::Output,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use apolo::http::{
    ChangeRequest, ChangeResult, HaltView, HttpOptions, HttpServer, KvAnswer, KvAsk, KvPage,
    KvRequest, KvRow, KvScore, KvUsage, NodeStatus, Operations, Port, RequestError, ShardPhase,
    ShardRow, Source, StatusView, Unhalted, bind,
};
use apolo::state::kv::ValueKind;
use apolo::{Format, HealthStatus, SessionNumber, ShardId, ShardStatus, SystemHealth, Token};
use futures_util::future::BoxFuture;
use tokio::{
    io::AsyncWriteExt as _,
    net::TcpStream,
    time::{Instant, timeout},
};

#[derive(Debug, Default)]
struct Fake {
    unhalts: AtomicU32,
    /// How many connected shards follow the first two.
    more_shards: AtomicU32,
}

fn halt() -> HaltView {
    HaltView { code: 4004, shard: ShardId(1), advice: "Put the token right.".to_owned() }
}

/// How many keys, and how many members of a leaderboard, the fake node has.
const KEPT: u64 = 5;

/// How many rows one answer holds: fewer than there are, so that the CLI must ask for more pages.
const PAGE: usize = 2;

fn page<R>(rows: impl Iterator<Item = R>, most: usize) -> KvPage<R> {
    let mut rows = rows.peekable();
    let most = most.min(PAGE);
    KvPage { rows: rows.by_ref().take(most).collect(), more: rows.peek().is_some() }
}

fn kept(ask: KvAsk) -> KvAnswer {
    let row = |nth: u64| KvRow {
        key: format!("key-{nth}"),
        kind: ValueKind::Counter,
        value: None,
        number: Some(7),
        holder: None,
        created: nth,
        modified: nth,
        ttl_ms: None,
    };
    match ask {
        KvAsk::List { after, most, .. } => {
            let behind = |row: &KvRow| after.as_ref().is_none_or(|after| row.key > *after);
            KvAnswer::Rows(page((1..=KEPT).map(row).filter(behind), most))
        }
        KvAsk::Top { after, most, .. } => {
            let score = |nth| KvScore { member: format!("m{nth}"), score: 100 - nth as i64 };
            let behind =
                |score: &KvScore| after.as_ref().is_none_or(|after| score.score < after.score);
            KvAnswer::Top(page((1..=KEPT).map(score).filter(behind), most))
        }
        _ => KvAnswer::Row(None),
    }
}

impl Source for Fake {
    fn view(&self) -> StatusView {
        let connected = ShardRow {
            status: ShardStatus::Ready,
            phase: ShardPhase::Connected,
            here: true,
            node: Some("apolo-0".to_owned()),
            session: Some(SessionNumber(3)),
            ..ShardRow::new(ShardId(0))
        };
        let halted = ShardRow {
            status: ShardStatus::Dead,
            phase: ShardPhase::Halted,
            here: true,
            note: Some("Put the token right.".to_owned()),
            ..ShardRow::new(ShardId(1))
        };
        let health = SystemHealth {
            status: HealthStatus::Degraded,
            total_shards: 2,
            ready_shards: 1,
            total_guilds: 1_000,
            total_members: 50_000,
        };
        let more = (0..self.more_shards.load(Ordering::SeqCst))
            .map(|nth| ShardRow { shard: ShardId(nth + 2), ..connected.clone() });
        StatusView {
            unserved_ms: None,
            started: true,
            bot_name: None,
            application: None,
            commands: None,
            troubles: Vec::new(),
            node: NodeStatus { name: "apolo-0".to_owned(), ..NodeStatus::default() },
            health: Some(health),
            waiting: None,
            format: Format::MAX,
            never_started: Vec::new(),
            lease: true,
            lacks: None,
            nodes: Vec::new(),
            leader: Some("apolo-0".to_owned()),
            term: 1,
            store_failure: None,
            write_under_way_ms: None,
            disk: None,
            wrong_clocks: Vec::new(),
            paths: Vec::new(),
            silent_ms: 0,
            draining: false,
            halted: Some(halt()),
            identifies: None,
            target: None,
            kept: KvUsage::default(),
            consumers: None,
            gateway: None,
            rest: None,
            resharding: None,
            jobs: None,
            shards: [connected.clone(), halted].into_iter().chain(more).collect(),
        }
    }

    fn metrics(&self) -> String {
        String::new()
    }

    fn operations(&self) -> &dyn Operations {
        self
    }
}

impl Operations for Fake {
    fn kv(&self, request: KvRequest) -> BoxFuture<'_, Result<KvAnswer, RequestError>> {
        Box::pin(async move { Ok(kept(request.ask)) })
    }

    fn change(&self, change: ChangeRequest) -> BoxFuture<'_, Result<ChangeResult, String>> {
        Box::pin(async move { Ok(ChangeResult { done: format!("{change:?}") }) })
    }

    fn unhalt(&self) -> BoxFuture<'_, Result<Unhalted, String>> {
        let first = self.unhalts.fetch_add(1, Ordering::SeqCst) == 0;
        Box::pin(async move { Ok(Unhalted { lifted: first.then(halt) }) })
    }
}

struct Running {
    _server: HttpServer,
    source: Arc<Fake>,
    dir: tempfile::TempDir,
    endpoint: String,
}

async fn start(token: Option<&str>) -> Running {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let listener =
        bind(Port::Http, SocketAddr::from(([127, 0, 0, 1], 0))).await.expect("a free port");
    let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
    let source = Arc::new(Fake::default());
    let token = token.and_then(Token::parse);
    let options = HttpOptions { listener, data_dir: Some(dir.path()), token };
    let server = HttpServer::start(options, source.clone()).expect("a socket in the directory");
    Running { _server: server, source, dir, endpoint }
}

async fn apolo(words: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = harness::apolo();
    command.args(words).envs(variables.iter().copied());
    let output = tokio::task::spawn_blocking(move || command.output()).await;
    output.expect("it does not panic").expect("the binary was built for this test")
}

fn text(output: &Output) -> String {
    let both = [&output.stdout[..], &output.stderr[..]].concat();
    // The CLI wraps errors at the terminal's width.
    String::from_utf8(both).expect("it is text").split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn status_tells_over_the_socket_how_things_stand() {
    let running = start(None).await;
    let dir = running.dir.path().to_str().expect("its name is text");

    let output = apolo(&["status", "--data-dir", dir], &[]).await;
    let ready = apolo(&["status", "--ready", "--data-dir", dir], &[]).await;

    let said = text(&output);
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert!(said.contains("degraded: 1 of 2 shards ready, 1,000 guilds, 50,000 members"), "{said}");
    assert!(said.contains("NO shards halted: 1"), "{said}");
    assert_eq!(ready.status.code(), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_lists_every_shard_at_an_endpoint() {
    let running = start(None).await;

    let output = apolo(&["shards"], &[("APOLO_ENDPOINT", &running.endpoint)]).await;

    let said = text(&output);
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert!(said.contains("0 ready connected apolo-0"), "{said}");
    assert!(said.contains("1 dead halted"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unhalt_lifts_a_halt_over_the_socket_and_prints_its_cause() {
    let running = start(None).await;
    let dir = running.dir.path().to_str().expect("its name is text");

    let first = apolo(&["unhalt", "--data-dir", dir], &[]).await;
    let second = apolo(&["unhalt", "--data-dir", dir], &[]).await;

    assert!(
        text(&first).starts_with("lifted: shard 1 had been closed with 4004"),
        "{}",
        text(&first)
    );
    assert_eq!(text(&second), "nothing was halted");
}

#[tokio::test(flavor = "multi_thread")]
async fn unhalt_at_an_endpoint_needs_the_nodes_token() {
    let closed = start(None).await;
    let open = start(Some("right")).await;
    let unhalt = async |running: &Running, token| {
        let variables = [("APOLO_ENDPOINT", running.endpoint.as_str()), ("APOLO_API_TOKEN", token)];
        apolo(&["unhalt"], &variables).await
    };

    let never = unhalt(&closed, "right").await;
    let wrong = unhalt(&open, "wrong").await;
    let right = unhalt(&open, "right").await;

    assert_eq!(never.status.code(), Some(1));
    assert!(text(&never).contains("APOLO_API_TOKEN_FILE"), "{}", text(&never));
    assert_eq!(wrong.status.code(), Some(1));
    assert_eq!(right.status.code(), Some(0), "{}", text(&right));
    assert_eq!(closed.source.unhalts.load(Ordering::SeqCst), 0);
    assert_eq!(open.source.unhalts.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_whole_or_as_long_as_was_asked_for() {
    let running = start(None).await;
    let dir = running.dir.path().to_str().expect("its name is text");
    let said = async |words: &[&str]| {
        let output = apolo(&[&["kv"], words, &["--data-dir", dir]].concat(), &[]).await;
        String::from_utf8(output.stdout).expect("it is text")
    };

    for what in [&["list"][..], &["top", "xp"]] {
        for (limit, count) in [(None, 5), (Some("3"), 3), (Some("2"), 2), (Some("9"), 5)] {
            let limit = limit.map_or(vec![], |limit| vec!["--limit", limit]);
            let words = [what, &limit[..]].concat();
            let lines = said(&words).await.lines().count();
            let json = said(&[&words[..], &["--json"]].concat()).await;
            let json: Vec<serde_json::Value> = serde_json::from_str(&json).expect("it is a list");
            assert_eq!((lines, json.len()), (count + 1, count), "{words:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn special_characters_in_a_name_are_taken_literally() {
    let running = start(None).await;
    let dir = running.dir.path().to_str().expect("its name is text");

    for name in ["../respawn", "a?b", "a#b", "a/b", "a%2fb", "two words", "a\nb"] {
        for (command, asked) in [
            (vec!["drain", name], format!("Drain {{ node: {name:?}, wanted: true }}")),
            (vec!["remove", name], format!("Remove {{ node: {name:?} }}")),
            (vec!["move", "1", name], format!("Move {{ shard: ShardId(1), to: {name:?} }}")),
        ] {
            let output = apolo(&[&command[..], &["--data-dir", dir]].concat(), &[]).await;
            assert_eq!(text(&output), asked);
        }
    }
    let nothing = apolo(&["drain", "..", "--data-dir", dir], &[]).await;
    assert_eq!(nothing.status.code(), Some(64), "{}", text(&nothing));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_fails_if_the_endpoint_is_not_a_node() {
    let running = start(None).await;
    let elsewhere = format!("{}/elsewhere", running.endpoint);

    let output = apolo(&["status", "--endpoint", &elsewhere], &[]).await;

    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
}

/// The number of callers that keep their connections busy.
const STUCK: usize = 1_000;

/// The number of probes that are measured at the same time.
const PROBES: usize = 200;

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stderr, reason = "a measurement beside the proof")]
async fn a_thousand_callers_that_are_stuck_keep_no_probe_from_its_answer() {
    let running = start(None).await;
    running.source.more_shards.store(2_046, Ordering::SeqCst);
    let mut stuck = Vec::new();
    for nth in 0..STUCK {
        let mut stream =
            TcpStream::connect(running.endpoint.trim_start_matches("http://")).await.unwrap();
        // Some never finish their headers, and some don't read their answer.
        let sent: &[u8] = match nth % 3 {
            0 => b"",
            1 => b"GET /health HTTP/1.1\r\nHost: a\r\nX-Slow: ",
            _ => b"GET /api/v1/shards HTTP/1.1\r\nHost: a\r\n\r\n",
        };
        stream.write_all(sent).await.unwrap();
        stuck.push(stream);
    }

    let mut took = Vec::new();
    for _ in 0..PROBES {
        let began = Instant::now();
        let probe =
            timeout(Duration::from_secs(10), reqwest::get(format!("{}/health", running.endpoint)));
        assert_eq!(probe.await.expect("it is answered").unwrap().status(), 200);
        took.push(began.elapsed());
    }

    took.sort_unstable();
    let at = |share: usize| took[(PROBES * share / 100).min(PROBES - 1)];
    eprintln!(
        "probes beside {STUCK} stuck callers: n {PROBES}, p50 {:.1?}, p99 {:.1?}, max {:.1?}",
        at(50),
        at(99),
        took[PROBES - 1]
    );
}
