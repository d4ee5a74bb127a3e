//! Tests the job queue as operators and scripts see it: the commands, and the HTTP API behind them.

use apolo::{
    Token,
    http::{JobAdded, JobRow, JobState, QueuesView, RaftRole},
    jobs::{AssignedJob, JobEnd, JobServer, Jobs},
    state::jobs::RunEnd,
};
use harness::{
    DEADLINE,
    embedded::{Cluster, with_role},
    said,
};
use serde_json::{Value, json};
use tokio::time::timeout;

const SHARDS: u32 = 2;

async fn done(cluster: &Cluster, nth: usize, words: &[&str]) -> String {
    let words = [&["jobs"], words].concat();
    let output = cluster.apolo(nth, &words).await;
    assert_eq!(output.status.code(), Some(0), "{words:?}: {}", said(&output));
    String::from_utf8(output.stdout).expect("it is text").trim_end().to_owned()
}

async fn refused(cluster: &Cluster, nth: usize, status: i32, words: &[&str]) -> String {
    let words = [&["jobs"], words].concat();
    let output = cluster.apolo(nth, &words).await;
    assert_eq!(output.status.code(), Some(status), "{words:?}: {}", said(&output));
    said(&output)
}

/// Runs a job of the queue on a node, and gives it up.
async fn fail(jobs: &Jobs, queue: &str, error: &str) {
    let mut server = jobs.serve(queue, 1);
    let assigned = timeout(DEADLINE, server.next()).await.expect("it comes").expect("a job");
    let end = JobEnd::new(RunEnd::Failed { error: error.into() });
    assert!(jobs.end(assigned.id, assigned.run, end).await.expect("it ends"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shell_adds_finds_retries_and_removes_jobs_on_any_node() {
    let cluster = Cluster::of(2, SHARDS).await;
    let ask = async |nth, words: &[&str]| done(&cluster, nth, words).await;
    let rows = async |words: &[&str]| -> Vec<JobRow> {
        let words = [&["list", "--json"], words].concat();
        serde_json::from_str(&done(&cluster, 1, &words).await).expect("JSON")
    };

    let first = ask(0, &["add", "mail", "welcome", r#"{"user":1}"#, "--once", "ada"]).await;
    assert_eq!(ask(1, &["add", "mail", "welcome", "--once", "ada"]).await, first, "it is there");
    let later = ask(0, &["add", "mail", "digest", "--delay", "1h", "--priority", "high"]).await;
    let wrong = refused(&cluster, 0, 64, &["add", "mail", "welcome", "ada"]).await;
    assert!(wrong.contains("quotes of its own"), "{wrong}");

    let states: Vec<_> =
        rows(&[]).await.iter().map(|row| (row.id.to_string(), row.state)).collect();
    let expected = [(first.clone(), JobState::Waiting), (later.clone(), JobState::Delayed)];
    assert_eq!(states, expected);
    assert!(ask(1, &["show", &first]).await.contains(r#"{"user":1}"#));
    let counts: QueuesView = serde_json::from_str(&ask(1, &["--json"]).await).expect("JSON");
    assert_eq!((counts.queues[0].waiting, counts.queues[0].delayed), (1, 1));
    assert!(counts.bytes > 0 && counts.queues[0].oldest_ms.is_some());
    assert!(ask(0, &[]).await.contains("no workers"), "it says why nothing runs");

    let why = refused(&cluster, 0, 1, &["retry", &first]).await;
    assert!(why.contains("Only failed jobs can be retried"), "{why}");
    let jobs = cluster.places[1].jobs.clone().expect("it has started").within(DEADLINE);
    fail(&jobs, "mail", "no such user").await;
    let failed = rows(&["--state", "failed"]).await;
    assert_eq!(failed[0].error.as_deref(), Some("no such user"));
    assert_eq!(ask(0, &["retry", "--all-failed", "mail"]).await, "retried 1 job");
    assert_eq!(ask(0, &["retry", "--all-failed", "mail"]).await, "nothing to do");

    assert_eq!(ask(1, &["remove", &first, &later]).await, "removed 2 jobs");
    let gone = refused(&cluster, 0, 1, &["show", &first]).await;
    assert!(gone.contains("It is done, or was removed"), "{gone}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_queue_starts_nothing_until_it_is_resumed() {
    let cluster = Cluster::of(1, SHARDS).await;
    let jobs = cluster.places[0].jobs.clone().expect("it has started").within(DEADLINE);
    let mut server = jobs.serve("mail", 1);

    let paused = done(&cluster, 0, &["pause", "mail"]).await;
    done(&cluster, 0, &["add", "mail", "welcome"]).await;
    let limited = done(&cluster, 0, &["limit", "mail", "--at-once=2", "--rate=40/s"]).await;
    let view: QueuesView =
        serde_json::from_str(&done(&cluster, 0, &["--json"]).await).expect("JSON");
    assert_eq!((view.queues[0].waiting, view.queues[0].running), (1, 0));
    done(&cluster, 0, &["resume", "mail"]).await;

    assert!(timeout(DEADLINE, server.next()).await.expect("it comes").is_some());
    assert_eq!(paused, "mail: paused; any number at once, at any rate");
    assert_eq!(limited, "mail: paused; at most 2 at once, at most 40/s");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_adds_all_jobs_or_none_over_http() {
    let mut cluster = Cluster::of(1, SHARDS).await;
    cluster.stop(0).await;
    cluster.places[0].config.api_token = Token::parse("secret");
    cluster.start(vec![0]).await;
    let url = format!("http://{}/api/v1/jobs", cluster.places[0].config.http_addr);
    let client = reqwest::Client::new();
    let ask = async |body: Value| {
        let response = client.post(&url).bearer_auth("secret").json(&body).send().await;
        let response = response.expect("an answer");
        (response.status().as_u16(), response.json::<Value>().await.expect("JSON"))
    };
    let job = |name: &str| json!({"queue": "mail", "name": name, "data": {"user": 1}});

    let (status, added) = ask(json!({"add": {"jobs": [job("a"), job("b")]}})).await;
    assert_eq!(status, 200, "{added}");
    let added: Vec<JobAdded> = serde_json::from_value(added).expect("two ids");
    let (status, why) = ask(json!({"add": {"jobs": [job("c"), job("")]}})).await;
    assert_eq!(status, 400, "{why}");
    let (status, why) = ask(json!({"add": {"jobs": [{"queue": "mail", "nam": "c"}]}})).await;
    assert_eq!(status, 400);
    assert!(why["error"].as_str().is_some_and(|why| why.contains("unknown field `nam`")), "{why}");
    for (option, value, cause) in [
        ("jobId", json!("a"), "`once`"),
        ("attempts", json!(-1), "attempts"),
        ("at", json!(1_798_131_600_000_000_u64), "milliseconds"),
    ] {
        let job = json!({"queue": "mail", "name": "c", option: value});
        let (status, why) = ask(json!({"add": {"jobs": [job]}})).await;
        assert!(status == 400 && why.to_string().contains(cause), "{why}");
    }

    let (_, rows) = ask(json!({"list": {"queue": "mail"}})).await;
    let ids: Vec<_> = rows.as_array().expect("a list").iter().map(|row| &row["id"]).collect();
    assert_eq!(ids, [&json!(added[0].id), &json!(added[1].id)]);
    assert_eq!(rows[0]["data"], json!({"user": 1}));
}

/// A job that one node never finishes, and a worker on another node that waits for it.
pub(super) struct LongJob {
    held: AssignedJob,
    _first: JobServer,
    second: JobServer,
}

impl LongJob {
    pub(super) async fn start(cluster: &Cluster, stopping: usize, staying: usize) -> Self {
        let [staying, stopping] = [staying, stopping]
            .map(|nth| cluster.places[nth].jobs.clone().expect("it has started").within(DEADLINE));
        let mut first = stopping.serve("mail", 1);
        staying.queue("mail").add("a", &()).await.expect("it is added");
        let held = timeout(DEADLINE, first.next()).await.expect("it comes").expect("a job");
        Self { held, _first: first, second: staying.serve("mail", 1) }
    }

    pub(super) async fn assert_returned_without_a_loss(mut self) {
        let again = timeout(DEADLINE, self.second.next()).await.expect("it comes").expect("a job");
        assert_eq!((again.id, again.job.attempts, again.job.losses), (self.held.id, 0, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_stops_returns_a_long_job_without_a_loss() {
    let mut cluster = Cluster::of(3, SHARDS).await;
    let leader = cluster.index_of(&with_role(&cluster.whole(3).await, RaftRole::Leader)[0]);
    let follower = (leader + 1) % 3;
    let job = LongJob::start(&cluster, follower, leader).await;

    // The node waits for the job for longer than a lease lasts.
    cluster.stop(follower).await;

    job.assert_returned_without_a_loss().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_leaves_returns_a_long_job_without_a_loss() {
    let mut cluster = Cluster::of(3, SHARDS).await;
    let job = LongJob::start(&cluster, 2, 0).await;

    let left = cluster.apolo(2, &["leave"]).await;

    assert_eq!(left.status.code(), Some(0), "{}", said(&left));
    cluster.ended(2).await.expect("it ends with status 0");
    job.assert_returned_without_a_loss().await;
}
