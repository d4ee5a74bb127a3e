//! Jobs on real nodes: they are done, tried again, and survive the process that does them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
};

use apolo::{
    Apolo, JobId,
    jobs::{JobsError, RunningJob, Worker},
};
use harness::until;
use tokio::sync::mpsc;

use super::*;

/// How often each job has begun, by its data.
type Begun = Arc<Mutex<BTreeMap<u32, u32>>>;

fn begins(begun: &Begun, number: u32) -> u32 {
    let mut begun = begun.lock().expect("no panic");
    *begun.entry(number).and_modify(|count| *count += 1).or_insert(1)
}

async fn is_empty(node: &Node) {
    until("no job is left", async || node.jobs().state().jobs().after(JobId(0)).next().is_none())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_done_with_what_they_write_and_add() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let handle = |job: RunningJob, number: u32| async move {
        let done = job.done().increment("default", "sum", number.into());
        match number {
            0 => Ok::<_, JobsError>(done),
            more => done.add_job(job.jobs("count").add("down", &(more - 1))),
        }
    };
    let apolo = Apolo::new(config(&discord, directory.path()));
    let node = apolo.work("count", Worker::at_once(4), handle).start().await.expect("it starts");

    let queue = node.jobs().queue("count");
    let added = queue.add("down", &10_u32).await.expect("it is added");
    assert!(added.is_new);
    is_empty(&node).await;

    let sum = node.kv().namespace("default").counter("sum").await.expect("a counter");
    assert_eq!(sum, 55);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_job_is_tried_again_and_one_without_attempts_stays_as_failed() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let begun = Begun::default();
    let seen = begun.clone();
    let handle = move |_, number: u32| {
        let begun = begins(&seen, number);
        async move {
            assert!(number != 2, "a panic is a failed attempt too");
            if begun == 1 { Err("not yet") } else { Ok(()) }
        }
    };
    let apolo = Apolo::new(config(&discord, directory.path()));
    let node = apolo.work("mail", Worker::at_once(4), handle).start().await.expect("it starts");

    let queue = node.jobs().queue("mail");
    queue.add("a", &1_u32).await.expect("it is added");
    let failed = queue.add("a", &2_u32).attempts(1).await.expect("it is added");
    until("the first is done", async || begun.lock().unwrap().get(&1) == Some(&2)).await;
    until("the second has failed", async || {
        queue.get(failed.id).is_some_and(|job| job.status.to_string() == "failed")
    })
    .await;

    let error = queue.get(failed.id).and_then(|job| job.error).expect("it says why");
    assert!(error.contains("a panic is a failed attempt too"), "{error}");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orderly_stop_returns_a_job_that_takes_too_long_without_counting_it() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let hangs = Arc::new(AtomicBool::new(true));
    let begun = Begun::default();
    let start = async || {
        let hangs = hangs.clone();
        let begun = begun.clone();
        let handle = move |job: RunningJob, number: u32| {
            begins(&begun, number);
            let hangs = hangs.load(Ordering::Relaxed);
            async move {
                if hangs {
                    job.cancelled().cancelled().await;
                }
            }
        };
        let apolo = Apolo::new(config(&discord, directory.path()));
        apolo.work("mail", Worker::at_once(4), handle).start().await.expect("it starts")
    };

    let node = start().await;
    let id = node.jobs().queue("mail").add("a", &1_u32).await.expect("it is added").id;
    until("it has begun", async || begun.lock().unwrap().contains_key(&1)).await;
    node.shutdown().await;
    hangs.store(false, Ordering::Relaxed);
    let node = start().await;
    let left = node.jobs().state().jobs().get(id).map(|job| (job.attempts, job.losses));
    is_empty(&node).await;

    assert!(left.is_none_or(|left| left == (0, 0)), "{left:?}");
    assert_eq!(begun.lock().unwrap()[&1], 2);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_delivered_again_adds_no_second_job_although_the_first_is_done() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let chosen = Arc::new(OnceLock::<u64>::new());
    let (outcomes, mut added) = mpsc::unbounded_channel();
    let begun = Begun::default();
    let bot = |hangs: bool| {
        let chosen = chosen.clone();
        let outcomes = outcomes.clone();
        let begun = begun.clone();
        let apolo = Apolo::new(config(&discord, directory.path())).on_event(move |context, _| {
            // One event after READY and the guilds.
            let sequence = context.sequence().0;
            let is_chosen = sequence >= 20 && *chosen.get_or_init(|| sequence) == sequence;
            let queue = context.jobs("mail");
            let outcomes = outcomes.clone();
            async move {
                if is_chosen {
                    let job = queue.add("a", &1_u32).once_per_event().await.expect("it is added");
                    outcomes.send(job).expect("the test listens");
                    if hangs {
                        // The checkpoint stays before this event, as after a crash.
                        std::future::pending::<()>().await;
                    }
                }
            }
        });
        apolo.work("mail", Worker::at_once(1), move |_: RunningJob, number: u32| {
            begins(&begun, number);
            async {}
        })
    };
    let node = bot(true).start().await.expect("it starts");
    let first = timeout(DEADLINE, added.recv()).await.expect("the event comes").expect("a job");
    discord.set_event_rate(0.0);
    is_empty(&node).await;

    node.shutdown().await;
    let node = bot(false).start().await.expect("it starts");
    let second = timeout(DEADLINE, added.recv()).await.expect("it comes again").expect("a job");
    is_empty(&node).await;

    assert_eq!((first.is_new, second.is_new, second.id), (true, false, first.id));
    assert_eq!(begun.lock().unwrap()[&1], 1);
    node.shutdown().await;
}
