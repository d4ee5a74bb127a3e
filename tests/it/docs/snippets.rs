//! The Rust code of `docs/rust-bots.md` and `docs/jobs.md`, to prove that it compiles.

use std::{
    fs,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use apolo::{
    Apolo, Context, GuildId, HandlerResult, UnixMillis,
    ipc::{Answers, Call, Receiver, Target},
    jobs::{JobEnd, JobsError, RunningJob, Worker},
    kv::Condition,
    twilight_model::gateway::{event::DispatchEvent, payload::incoming::GuildCreate},
};
use harness::manual::root;
use serde::{Deserialize, Serialize};

type Score = (String, u64);

fn top_of(_: Receiver) -> Vec<Score> {
    Vec::new()
}

#[rustfmt::skip]
fn handler(apolo: Apolo) -> Apolo {
    apolo.register_handler("top", |call: Call, (): ()| async move { Ok(top_of(call.receiver)) })
}

/// Takes the place of twilight-cache-inmemory.
#[derive(Default)]
struct Cache(AtomicUsize);

impl Cache {
    fn update(&self, _: &GuildCreate) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn guilds(apolo: Apolo, cache: Cache) -> Apolo {
    apolo.on_guild(move |_, guild| {
        if let Some(DispatchEvent::GuildCreate(guild)) = guild.typed() {
            cache.update(guild.as_ref());
        }
        async {}
    })
}

async fn messages(context: Context, guild: GuildId, user: u64) -> HandlerResult {
    let one: Vec<Score> = context.ipc().request(Target::Guild(guild), "top", &()).await?;
    let all: Answers<Vec<Score>> = context.ipc().broadcast_request("top", &()).await?;
    context.ipc().broadcast("forget-user", &user)?;
    drop((one, all));
    Ok(())
}

async fn key_values(context: Context) -> HandlerResult {
    let kv = context.kv().namespace("economy");
    kv.put("motd", "hello").await?;
    kv.compare_and_set("owner", Condition::Absent, "me").await?;
    let used = kv.increment_within("commands/42", 1, Duration::from_secs(60)).await?;
    kv.leaderboard("xp").add("ada", 10).await?;
    let job = kv.lock("nightly", Duration::from_secs(15)).await?;
    drop((used, job));
    Ok(())
}

#[derive(Deserialize, Serialize)]
struct Reminder {
    user: u64,
}

async fn send(reminder: &Reminder, nonce: String) -> Result<(), std::io::Error> {
    std::future::ready((reminder.user, nonce)).await;
    Ok(())
}

#[rustfmt::skip]
fn worker(apolo: Apolo) -> Apolo {
    apolo.work("reminders", Worker::at_once(16), |job: RunningJob, reminder: Reminder| async move {
        send(&reminder, job.nonce()).await
    })
}

async fn remind(context: Context, reminder: Reminder) -> HandlerResult {
    let jobs = context.jobs("reminders");
    jobs.add("remind", &reminder).delay(Duration::from_mins(5)).once_per_event().await?;
    jobs.add("remind", &reminder).at(UnixMillis(1_798_131_600_000)).await?;
    jobs.schedule("digest", "0 9 * * 1-5", "Europe/Berlin", &()).await?;
    Ok(())
}

fn end(job: &RunningJob, next: Reminder) -> Result<JobEnd, JobsError> {
    let rest = job.jobs("reminders").add("remind", &next);
    job.done().increment("stats", "reminders", 1).add_job(rest)
}

#[test]
fn the_rust_of_the_page_is_what_compiles() {
    let read = |file: &str| fs::read_to_string(root().join(file)).expect("a file");
    let compiled = [
        "tests/it/docs/snippets.rs",
        "examples/smallest.rs",
        "examples/slash_command.rs",
        "examples/postgres/src/ledger.rs",
    ]
    .map(read)
    .concat();
    let page = read("docs/rust-bots.md") + &read("docs/jobs.md");
    let blocks = page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next());
    let code = blocks.flat_map(str::lines).filter_map(|line| line.split("//").next());

    let lost: Vec<_> = code.map(str::trim).filter(|line| !compiled.contains(line)).collect();

    assert!(lost.is_empty(), "{lost:#?}");
    let _ = (handler, guilds, messages, key_values, worker, remind, end);
}
