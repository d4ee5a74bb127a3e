//! Tests jobs that consumers run.

use apolo::{JobId, jobs::AddedJob};
use harness::until;
use serde_json::{Value, json};

use super::{Beside, Consumer, discord};

fn is_job(told: &Value) -> bool {
    told["type"] == "job"
}

/// The end of a job that a consumer was sent.
fn end(job: &Value, more: Value) -> Value {
    let mut frame = json!({ "type": "done", "job": job["job"], "run": job["run"] });
    let more = more.as_object().expect("fields").clone();
    frame.as_object_mut().expect("fields").extend(more);
    frame
}

async fn worker(node: &Beside, slots: u32) -> Consumer {
    let mut consumer = Consumer::connect(node.address).await;
    let work = json!({ "type": "work", "queue": "mail", "slots": slots });
    assert_eq!(consumer.ask(work).await["type"], "response");
    consumer
}

async fn add(node: &Beside, number: u32) -> AddedJob {
    node.node.jobs().queue("mail").add("welcome", &number).await.expect("it is added")
}

/// A job's attempts, losses and last error. `None` once it is done.
fn stands(node: &Beside, id: JobId) -> Option<(u16, u8, Option<String>)> {
    let job = node.node.jobs().queue("mail").get(id)?;
    Some((job.attempts, job.losses, job.error.map(|error| error.to_string())))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_done_with_the_keys_and_jobs_of_its_end_or_not_at_all() {
    let discord = discord(1, 0.0).await;
    let node = Beside::start(&discord, &[]).await;
    let mut consumer = Consumer::connect(node.address).await;
    let job = json!({ "queue": "mail", "name": "first", "data": { "to": "ada" } });
    let added = consumer.ask(json!({ "type": "jobs", "ask": { "add": { "jobs": [job] } } })).await;
    consumer.say(&json!({ "type": "work", "queue": "mail", "slots": 1 })).await;

    let first = consumer.until("the job", is_job).await;
    assert_eq!(first["job"], added["data"][0]["id"]);
    assert_eq!((&first["queue"], &first["name"]), (&"mail".into(), &"first".into()));
    assert_eq!((&first["data"], &first["attempt"]), (&json!({ "to": "ada" }), &1.into()));
    assert!(first["nonce"].as_str().is_some_and(|nonce| (9..=25).contains(&nonce.len())));
    let next = json!([{ "queue": "mail", "name": "second" }]);
    let write = |ask| json!([{ "namespace": "mail", "ask": ask }]);
    let count = write(json!({ "increment": { "key": "sent", "by": 2 } }));
    consumer.say(&end(&first, json!({ "writes": count, "jobs": next }))).await;

    let second = consumer.until("the next job", is_job).await;
    assert_eq!((&second["name"], &second["data"]), (&"second".into(), &Value::Null));
    let taken =
        write(json!({ "put": { "key": "sent", "value": { "text": "1" }, "expected": "absent" } }));
    let refused = consumer.ask(end(&second, json!({ "writes": taken, "jobs": next }))).await;

    assert_eq!(refused["error"]["code"], "conflict", "{refused}");
    let id = JobId(second["job"].as_u64().expect("an id"));
    let (attempts, losses, error) = stands(&node, id).expect("it is tried again");
    assert_eq!((attempts, losses), (1, 0));
    assert!(error.is_some_and(|error| error.starts_with("write 0 was refused")));
    let state = node.node.jobs().state();
    assert_eq!(state.jobs().after(JobId(0)).count(), 1, "no third job was added");
    let sent = node.node.kv().namespace("mail").counter("sent").await.expect("a counter");
    assert_eq!(sent, 2);
    node.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_job_is_tried_again_later_at_a_chosen_time_or_not_at_all() {
    let discord = discord(1, 0.0).await;
    let node = Beside::start(&discord, &[]).await;
    let mut consumer = worker(&node, 1).await;
    let id = add(&node, 1).await.id;

    let job = consumer.until("the job", is_job).await;
    consumer.say(&end(&job, json!({ "type": "failed", "afterMs": 0 }))).await;
    let job = consumer.until("the job at once", is_job).await;
    assert_eq!(job["attempt"], 1, "that was no attempt");
    consumer.say(&end(&job, json!({ "type": "failed", "error": "not yet" }))).await;
    let job = consumer.until("the job after a pause", is_job).await;
    assert_eq!(job["attempt"], 2);
    assert_eq!(stands(&node, id), Some((1, 0, Some("not yet".to_owned()))));
    consumer.say(&end(&job, json!({ "type": "failed", "error": "never", "final": true }))).await;

    let state = || node.node.jobs().queue("mail").get(id).map(|job| job.status.to_string());
    until("it has failed", async || state().as_deref() == Some("failed")).await;
    assert_eq!(stands(&node, id), Some((2, 0, Some("never".to_owned()))));
    node.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_is_removed_or_takes_too_long_is_cancelled() {
    let discord = discord(1, 0.0).await;
    let node = Beside::start(&discord, &[]).await;
    let mut consumer = worker(&node, 1).await;
    add(&node, 1).await;
    let is_cancelled = |told: &Value| told["type"] == "cancelled";

    let removed = consumer.until("the job", is_job).await;
    let remove = json!({ "remove": { "jobs": [removed["job"]] } });
    consumer.say(&json!({ "type": "jobs", "ask": remove })).await;
    let told = consumer.until("its end", is_cancelled).await;
    assert_eq!((&told["job"], &told["run"]), (&removed["job"], &removed["run"]));
    let late = consumer.ask(end(&removed, json!({}))).await;
    assert_eq!(late["error"]["code"], "late", "{late}");

    let work = json!({ "type": "work", "queue": "mail", "slots": 1, "withinMs": 20 });
    consumer.ask(work).await;
    let id = add(&node, 2).await.id;
    let slow = consumer.until("the slow job", is_job).await;
    let told = consumer.until("its end", is_cancelled).await;
    assert_eq!(told["run"], slow["run"]);
    until("the attempt has failed", async || {
        stands(&node, id).is_some_and(|(attempts, ..)| attempts == 1)
    })
    .await;
    let error = stands(&node, id).and_then(|(.., error)| error);
    assert_eq!(error.as_deref(), Some("it took longer than 20ms"));
    node.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_reconnects_keeps_its_jobs_and_the_others_start_again() {
    let discord = discord(1, 0.0).await;
    let node = Beside::start(&discord, &[]).await;
    let mut first = worker(&node, 3).await;
    let mut jobs = Vec::new();
    for number in 0..3 {
        add(&node, number).await;
        jobs.push(first.until("a job", is_job).await);
    }
    let id = |job: &Value| JobId(job["job"].as_u64().expect("an id"));
    let [ended, goes_on, lost] = &jobs[..] else { panic!("three jobs") };

    drop(first);
    let mut again = Consumer::connect(node.address).await;
    let done = again.ask(end(ended, json!({}))).await;
    assert_eq!(done["type"], "response", "{done}");
    assert_eq!(stands(&node, id(ended)), None);
    let runs = json!([{ "job": goes_on["job"], "run": goes_on["run"] }]);
    again.ask(json!({ "type": "work", "queue": "mail", "slots": 0, "runs": runs })).await;
    let mut other = worker(&node, 1).await;
    let started = other.until("the lost job", is_job).await;

    assert_eq!(started["job"], lost["job"]);
    assert_eq!(stands(&node, id(lost)), Some((0, 1, None)), "one loss, and no failed attempt");
    let late = again.ask(end(lost, json!({}))).await;
    assert_eq!(late["error"]["code"], "late", "{late}");
    assert_eq!(stands(&node, id(goes_on)), Some((0, 0, None)), "its process is back");
    assert_eq!(again.ask(end(goes_on, json!({}))).await["type"], "response");
    other.say(&end(&started, json!({}))).await;
    until("it is done", async || stands(&node, id(lost)).is_none()).await;
    node.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_takes_over_while_the_old_one_finishes() {
    let discord = discord(1, 0.0).await;
    let node = Beside::start(&discord, &[]).await;
    let mut old = worker(&node, 1).await;
    let id = add(&node, 1).await.id;
    let last = old.until("its last job", is_job).await;

    old.ask(json!({ "type": "work", "queue": "mail", "slots": 0 })).await;
    let mut new = worker(&node, 1).await;
    add(&node, 2).await;
    let next = new.until("a job, although the old process has one", is_job).await;
    assert_eq!(next["data"], 2);
    assert_eq!(stands(&node, id), Some((0, 0, None)));
    assert_eq!(old.ask(end(&last, json!({}))).await["type"], "response");
    assert!(old.close().await);

    new.say(&end(&next, json!({}))).await;
    until("no job is left", async || {
        node.node.jobs().state().jobs().after(JobId(0)).next().is_none()
    })
    .await;
    node.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_frame_about_jobs_is_answered_with_what_is_wrong() {
    let discord = discord(1, 0.0).await;
    let node = Beside::start(&discord, &[]).await;
    let mut consumer = Consumer::connect(node.address).await;
    let name = "x".repeat(65);
    let read = json!([{ "namespace": "a", "ask": { "get": { "key": "a" } } }]);
    let wrong = [
        (json!({ "type": "work", "slots": 1 }), "work needs `queue`"),
        (json!({ "type": "work", "queue": "mail" }), "work needs `slots`"),
        (
            json!({ "type": "work", "queue": name, "slots": 1 }),
            "the queue's name has 65 bytes; 1 to 64 are allowed",
        ),
        (
            json!({ "type": "work", "queue": "mail", "slots": 4_097 }),
            "there are 4097 slots; the maximum is 4096",
        ),
        (
            json!({ "type": "work", "queue": "mail", "slots": 1, "withinMs": 0 }),
            "`withinMs` is 0; 1 to 31536000000 (a year) are allowed",
        ),
        (json!({ "type": "done", "run": 1 }), "done needs `job`"),
        (json!({ "type": "failed", "job": 1 }), "failed needs `run`"),
        (json!({ "type": "failed", "job": 1, "run": 1 }), "failed needs `error`"),
        (
            json!({ "type": "failed", "job": 1, "run": 1, "afterMs": 1, "final": true }),
            "failed has `afterMs` and `final`; only one is allowed",
        ),
        (
            json!({ "type": "failed", "job": 1, "run": 1, "error": "", "writes": read }),
            "only done can have `jobs` and `writes`",
        ),
        (
            json!({ "type": "done", "job": 1, "run": 1, "writes": read }),
            "`writes`: `get`, `list`, `top` and `watch` change nothing, so they can't be writes",
        ),
        (
            json!({ "type": "done", "job": 1, "run": 1, "jobs": [{ "queue": "mail" }] }),
            "`jobs`: missing field `name` at line 1 column 17",
        ),
        (json!({ "type": "jobs" }), "jobs needs `ask`"),
    ];

    for (frame, message) in wrong {
        let told = consumer.ask(frame).await;
        assert_eq!(told["error"], json!({ "code": "malformed", "message": message }));
    }
    let unknown = consumer.ask(json!({ "type": "done", "job": 1, "run": 1 })).await;
    let message = "run 1 of job 1 was over already, so nothing was changed: the job was removed, or given to another worker";
    assert_eq!(unknown["error"], json!({ "code": "late", "message": message }));
    node.node.shutdown().await;
}
