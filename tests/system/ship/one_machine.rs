//! The way back of a bot under `apolo run`, which has no setting unless a test names one.

use std::{
    env,
    fs::{self, File},
    io::{Write as _, stderr},
    os::unix::{fs::symlink, process::CommandExt as _},
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use apolo::simulator::{Options, Simulator};
use harness::{
    NodeProcess, apolo, discord::small_bot, free_address, nodes::TOKEN, shipping::expect_status,
    until,
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::time::Instant;

use super::*;
use crate::libraries::bot::{Script, place};

/// Each commit puts its own code in place of the comment.
const BOT: &str = r#"import { Client } from "discord.js";
const client = new Client({ intents: 1 });
client.on("error", console.error);
client.once("clientReady", () => console.log(`ready ${VERSION} ${process.pid}`));
console.log(`started ${VERSION} ${process.pid}`);
// CHANGE
await client.login();
"#;

const CRASHES: &str = "throw new Error('this version is broken');";

/// Far less than the 15 minutes of a trial without limits.
const SOON: Duration = Duration::from_secs(120);

/// The owner's repository, and the clone `bot` with its node.
struct OneMachine {
    node: Option<NodeProcess>,
    discord: Simulator,
    root: TempDir,
    flags: &'static [&'static str],
    versions: u32,
}

impl OneMachine {
    /// Version 1 has passed its trial.
    async fn new(flags: &'static [&'static str]) -> Option<Self> {
        Script("supervised.mjs").can_run().then_some(())?;
        let options = Options { tiny_guilds: true, ..small_bot(1, 0.0) };
        let discord = Simulator::start(options).await.expect("a port");
        let root = TempDir::new().expect("a folder");
        symlink(place("node_modules"), root.path().join("node_modules")).expect("a link");
        sh(root.path(), "git init -q -b main owner; touch output");
        let mut this = Self { node: None, discord, root, flags, versions: 0 };
        this.commit("");
        sh(this.root.path(), "git clone -q owner bot");
        this.start_node();
        until("the trial", async || this.path("bot/apolo-data/passed-commit").exists()).await;
        Some(this)
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn commit(&mut self, change: &str) {
        self.versions += 1;
        let bot =
            BOT.replace("${VERSION}", &self.versions.to_string()).replace("// CHANGE", change);
        fs::write(self.path("owner/bot.mjs"), bot).expect("a file");
        sh(&self.path("owner"), "git add -A; git commit -qm next");
    }

    fn apolo(&self, words: &[&str]) -> Command {
        let mut command = apolo();
        command.args(words).current_dir(self.path("bot")).stdin(Stdio::null()).process_group(0);
        command.envs(env::var_os("PATH").map(|path| ("PATH", path))).env("HOME", self.root.path());
        command
    }

    fn start_node(&mut self) {
        let output = || File::options().append(true).open(self.path("output")).expect("a file");
        let mut run = self.apolo(&[&["run"], self.flags, &["--", "node", "bot.mjs"]].concat());
        for port in ["HTTP", "QUIC", "GATEWAY", "BOT"] {
            run.env(format!("APOLO_{port}_ADDR"), free_address().to_string());
        }
        run.env("DISCORD_API", self.discord.api_url()).env("DISCORD_TOKEN", TOKEN);
        self.node = Some(NodeProcess::start(run.stdout(output()).stderr(output())));
    }

    /// The ids of the processes that have printed this.
    fn processes(&self, start: &str) -> Vec<String> {
        let output = fs::read_to_string(self.path("output")).expect("a file");
        let pids = output.lines().filter_map(|line| line.strip_prefix(start)?.strip_prefix(' '));
        pids.map(str::to_owned).collect()
    }

    fn running(&self, start: &str) -> Vec<String> {
        let mut pids = self.processes(start);
        pids.retain(|pid| fs::read_link(format!("/proc/{pid}/exe")).is_ok());
        pids
    }

    /// Ships a commit that must fail soon. Only version 1 may run afterwards, after so many new starts.
    async fn fails(&self, words: &[&str], starts: usize) -> String {
        let before = self.processes("started 1").len();
        let began = Instant::now();

        let said = expect_status(self.apolo(&[&["ship"], words].concat()), 1).await;

        assert!(began.elapsed() < SOON && said.contains("are back at"), "{said}");
        assert_eq!(self.processes("started 1").len() - before, starts, "{said}");
        assert_eq!(self.running("ready 1").len(), 1, "{said}");
        assert_eq!(self.running(&format!("started {}", self.versions)), [""; 0], "{said}");
        let status = expect_status(self.apolo(&["status"]), 0).await;
        assert!(!status.contains("has failed") && !status.contains("stopped"), "{status}");
        said
    }
}

impl Drop for OneMachine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = stderr().write_all(&fs::read(self.path("output")).unwrap_or_default());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn code_that_exits_is_taken_back_with_one_start_of_the_old_code() {
    let Some(mut machine) = OneMachine::new(&[]).await else { return };
    machine.commit("process.exit();");

    let said = machine.fails(&[], 1).await;

    assert!(said.contains("the new process has ended"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn code_that_blocks_its_event_loop_is_taken_back_soon() {
    let Some(mut machine) = OneMachine::new(&[]).await else { return };
    let blocks = "Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)";
    machine.commit(&format!("client.once('clientReady', () => {blocks});"));

    for words in [&[][..], &["--stop"]] {
        let said = machine.fails(words, 1).await;

        assert!(said.contains("has answered nothing"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn code_that_never_logs_in_is_taken_back_soon_or_after_the_timeout() {
    let Some(mut machine) = OneMachine::new(&[]).await else { return };
    machine.commit("await new Promise((resolve) => setTimeout(resolve, 3_600_000));");

    for (words, limit) in [
        (&[][..], "within"),
        (&["--timeout=8"], "within 8 s"),
        (&["--stop", "--timeout=9"], "within 9 s"),
    ] {
        let said = machine.fails(words, 1).await;

        assert!(said.contains(&format!("has not logged in {limit}")), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_second_broken_ship_fails_like_the_first() {
    let Some(mut machine) = OneMachine::new(&[]).await else { return };

    for _ in 0..2 {
        machine.commit("client.once('clientReady', async () => await import('no-such-module'));");

        let said = machine.fails(&[], 1).await;

        assert!(said.contains("a ready listener of the new process has failed"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_crash_during_the_check_fails_the_ship_without_waiting_for_the_check() {
    let Some(mut machine) = OneMachine::new(&[]).await else { return };
    machine.commit("process.on('SIGUSR2', () => client.noSuchFunction());");
    let check = "--check=kill -USR2 $(sed -n 's/^ready 2 //p' ../output); exec sleep 600";

    let said = machine.fails(&[check], 1).await;

    assert!(said.contains("during the check"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_process_that_has_survived_a_failed_ship_stays() {
    for (flags, build) in
        [(&[][..], "! grep -q broken bot.mjs"), (&["--deploy=start-first"], "true")]
    {
        let Some(mut machine) = OneMachine::new(flags).await else { return };
        machine.commit(CRASHES);

        machine.fails(&["--build", build], 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_stop_for_the_way_back_ends_after_a_reboot() {
    let Some(mut machine) = OneMachine::new(&[]).await else { return };
    machine.commit(CRASHES);
    let build = "grep -q broken bot.mjs || { echo builds $PPID >>../output; exec sleep 600; }";
    let ship = NodeProcess::start(&mut machine.apolo(&["ship", "--build", build]));
    until("the way back", async || !machine.processes("builds").is_empty()).await;
    let steps = machine.processes("builds")[0].parse().ok().and_then(Pid::from_raw).unwrap();

    machine.node = None;
    drop(ship);
    kill_process(steps, Signal::KILL).unwrap();
    machine.start_node();

    until("the old code runs", async || machine.running("ready 1").len() == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_way_back_from_1000_changed_files_takes_seconds() {
    let Some(mut machine) = OneMachine::new(&[]).await else { return };
    let write = |text| format!("for nth in $(seq 1000); do echo {text} $nth >file$nth; done");
    sh(&machine.path("owner"), &write("old"));
    machine.versions = 0;
    machine.commit("");
    expect_status(machine.apolo(&["ship"]), 0).await;
    sh(&machine.path("owner"), &write("new"));
    machine.commit(CRASHES);
    let starts = machine.processes("ready 1").len();
    let down = async {
        until("the old process ends", async || machine.running("ready 1").is_empty()).await;
        let began = Instant::now();
        until("the old code is ready", async || machine.processes("ready 1").len() > starts).await;
        began.elapsed()
    };

    let (_, down) = tokio::join!(machine.fails(&[], 1), down);

    let _ = writeln!(stderr(), "the bot was down for {down:.1?}");
    assert!(down < Duration::from_secs(30), "{down:?}");
}
