//! A bot's process and its reports, one JSON object per line (see `tests/libraries/report.*`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use harness::{DEADLINE, nodes::TOKEN};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, Command},
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::guilds::Guilds;

/// How often a condition is checked that can't notify.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A file in `tests/libraries`.
pub(crate) fn place(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries").join(file)
}

/// A bot in `tests/libraries`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Script(pub(crate) &'static str);

impl Script {
    pub(super) fn is_python(self) -> bool {
        self.0.ends_with(".py")
    }

    /// Installs the libraries for this bot. If that fails, the test is skipped.
    pub(crate) fn can_run(self) -> bool {
        skips::installs(if self.is_python() { "pip" } else { "npm" }, "tests/libraries")
    }

    /// Starts the bot as its users would, with only Discord's address changed.
    pub(super) fn start(self, url: &str) -> Bot {
        self.run(url, &[])
    }

    /// Starts a bot that crashes when it gets this message.
    pub(super) fn start_mortal(self, url: &str, dies_of: &str) -> Bot {
        self.run(url, &[("DIES_OF", dies_of)])
    }

    /// Starts one of several processes that share the bot's guilds.
    pub(super) fn start_share(self, url: &str, index: u32, processes: u32) -> Bot {
        let shards = format!("[{index}]");
        let count = processes.to_string();
        self.run(url, &[("SHARDS", &shards), ("SHARD_COUNT", &count)])
    }

    /// Starts the bot with these environment variables.
    pub(super) fn run(self, url: &str, variables: &[(&str, &str)]) -> Bot {
        let program = if self.is_python() { place(".venv/bin/python") } else { "node".into() };
        let mut child = Command::new(program)
            .arg(place(self.0))
            .env("APOLO_DISCORD_URL", url)
            .env("DISCORD_TOKEN", TOKEN)
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("the bot starts");
        let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let (report, reports) = watch::channel(Reports::new());
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                // Libraries also write lines of their own.
                let said: Value = serde_json::from_str(&line).unwrap_or_default();
                let Some(event) = said["event"].as_str().map(str::to_owned) else { continue };
                report.send_modify(|reports| {
                    let earlier = reports.entry(event).or_default();
                    if said["guilds"].is_array() {
                        // Lists of guilds are large, and only the last one is ever read.
                        earlier.fill(Value::Null);
                    }
                    earlier.push(said);
                });
            }
        });
        Bot { child, reports, started: Instant::now() }
    }
}

/// What a bot has reported, by event.
type Reports = BTreeMap<String, Vec<Value>>;

/// A running bot.
#[derive(Debug)]
pub(super) struct Bot {
    child: Child,
    reports: watch::Receiver<Reports>,
    started: Instant,
}

impl Bot {
    /// Waits until the library says that it is ready, and returns how long that took.
    pub(super) async fn ready(&mut self) -> Duration {
        self.reported("ready", |reports| !reports.is_empty()).await;
        self.started.elapsed()
    }

    /// Waits until the bot's cache matches `guilds`.
    pub(super) async fn knows(&mut self, guilds: impl Fn() -> Guilds) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let cached = self.cache().await;
            let difference = guilds().difference(&cached);
            if difference.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "the bot's cache is wrong: {difference}");
            sleep(LOOK_EVERY).await;
        }
    }

    /// The available guilds in the bot's cache.
    pub(super) async fn cache(&mut self) -> Guilds {
        let before = of(&self.reports.borrow(), "cache").len();
        let stdin = self.child.stdin.as_mut().expect("it is piped");
        stdin.write_all(b"\n").await.expect("the bot runs");
        self.reported("cache", |caches| caches.len() > before).await;
        Guilds::reported(&of(&self.reports.borrow(), "cache")[before])
    }

    /// Waits until the bot has reported an event of this kind for each id.
    pub(super) async fn noticed(&mut self, event: &str, ids: &BTreeSet<String>) {
        self.reported(event, |reports| ids.is_subset(&ids_of(reports))).await;
    }

    /// Waits until the bot has reported this message. Returns false if the process ends before that.
    pub(super) async fn survives_until(&mut self, message: &str) -> bool {
        let is_it = |report: &Value| report["id"] == message;
        let found = self.reports.wait_for(|reports| of(reports, "message").iter().any(is_it));
        timeout(DEADLINE, found).await.expect("it goes on or ends").is_ok()
    }

    /// The ids of all events of a kind that the bot has reported.
    pub(super) fn ids(&self, event: &str) -> BTreeSet<String> {
        ids_of(of(&self.reports.borrow(), event))
    }

    /// The ids of the events of a kind that the bot has reported, without the first `known` ones.
    pub(super) fn ids_after(&self, event: &str, known: usize) -> Vec<String> {
        let reports = self.reports.borrow();
        let new = of(&reports, event).get(known..).unwrap_or_default();
        new.iter().filter_map(|report| report["id"].as_str()).map(str::to_owned).collect()
    }

    /// All reports of a kind.
    pub(super) fn reports(&self, event: &str) -> Vec<Value> {
        of(&self.reports.borrow(), event).to_vec()
    }

    /// Whether the library has said that it is ready.
    pub(super) fn is_ready(&self) -> bool {
        !of(&self.reports.borrow(), "ready").is_empty()
    }

    /// Leaves the bot only the processor time that nothing else wants, as if it ran on another machine.
    pub(super) async fn give_way(&self) {
        let id = self.child.id().expect("it runs").to_string();
        let lowered =
            Command::new("chrt").args(["--all-tasks", "--idle", "--pid", "0", &id]).status();
        assert!(lowered.await.expect("util-linux is installed").success());
    }

    /// Ends the process at once, as a crash does.
    pub(super) async fn kill(&mut self) {
        self.child.kill().await.expect("it runs");
    }

    /// Waits until all reports of a killed process have been read.
    pub(super) async fn has_ended(&mut self) {
        while self.reports.changed().await.is_ok() {}
    }

    async fn reported(&mut self, event: &str, enough: impl Fn(&[Value]) -> bool) {
        let found = self.reports.wait_for(|reports| enough(of(reports, event)));
        let ended = timeout(DEADLINE, found).await.map(|found| found.is_ok());
        assert_eq!(ended, Ok(true), "the bot has not reported every {event:?} that it should");
    }
}

fn of<'a>(reports: &'a Reports, event: &str) -> &'a [Value] {
    reports.get(event).map_or(&[], Vec::as_slice)
}

fn ids_of(reports: &[Value]) -> BTreeSet<String> {
    reports.iter().filter_map(|report| report["id"].as_str()).map(str::to_owned).collect()
}
