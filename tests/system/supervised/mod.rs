//! Runs the same bot alone and under `apolo run`, and expects the same of its process.

mod as_alone;
mod deploys;
mod jobs;
mod life;
mod other_languages;
mod output;
mod ports;
mod precedents;
mod returns;
mod signals;
mod slow_commands;
mod trials;

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
};

use apolo::{
    ShardId, ShardTotal,
    simulator::{Options, Simulator, world::EventKind},
};
use harness::{
    discord::{happen, small_bot},
    free_address,
    nodes::TOKEN,
    until,
};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;

use crate::libraries::bot::{Script, place};

/// What stands before the bot's command.
const RUN: &str = "$APOLO run --";
const START_FIRST: &str = "$APOLO run --deploy start-first --";
const BOTH_WAYS: [&str; 2] = ["", RUN];

/// A bot in a shell, which reports its process id, its signals and its input.
const SHELL_BOT: &str = r#"
for name in INT TERM HUP; do trap "echo signal $name >>output; exit" $name; done
echo pid $$ >>output
while read -r line; do echo "typed $line" >>output; done
"#;

/// A bot's folder, and a simulated Discord with one shard.
struct BotFolder {
    folder: TempDir,
    discord: Simulator,
}

/// A line of a shell. Dropping it kills its process group.
struct ShellLine(Child);

impl BotFolder {
    async fn new() -> Self {
        let discord = Simulator::start(Options { tiny_guilds: true, ..small_bot(1, 0.0) }).await;
        let this =
            Self { folder: TempDir::new().expect("a folder"), discord: discord.expect("a port") };
        this.write("bot.sh", SHELL_BOT);
        this.write("output", "");
        this
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.folder.path().join(file), text).expect("a file");
    }

    /// A command that adds its output to the file `output`. `$BOT` is a bot in discord.js.
    fn command(&self, line: &str) -> Command {
        let folder = self.folder.path();
        let output = || File::options().append(true).open(folder.join("output")).expect("a file");
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {line}")]).current_dir(folder).env_clear();
        shell.envs(env::var_os("PATH").map(|path| ("PATH", path)));
        shell.envs([("TMPDIR", folder), ("HOME", folder), ("BOT", &place("supervised.mjs"))]);
        shell.env("APOLO", env!("CARGO_BIN_EXE_apolo"));
        shell.envs([("DISCORD_API", &*self.discord.api_url()), ("DISCORD_TOKEN", TOKEN)]);
        shell.process_group(0).stdin(Stdio::piped()).stdout(output()).stderr(output());
        shell
    }

    /// Starts a line, with free ports for its node.
    fn start(&self, line: &str) -> ShellLine {
        ShellLine::start(self.command(line).envs(free_ports()))
    }

    fn said(&self) -> String {
        fs::read_to_string(self.folder.path().join("output")).expect("a file")
    }

    async fn says(&self, text: &str) {
        until(text, async || self.said().contains(text)).await;
    }

    /// The rest of each line that begins with this word.
    fn reported(&self, word: &str) -> Vec<String> {
        let start = format!("{word} ");
        self.said()
            .lines()
            .filter_map(|line| line.strip_prefix(&start))
            .map(str::to_owned)
            .collect()
    }

    /// Waits for the nth report of a process id, counted from 0.
    async fn pid(&self, word: &str, nth: usize) -> Pid {
        until(word, async || self.reported(word).len() > nth).await;
        self.reported(word)[nth].parse().ok().and_then(Pid::from_raw).expect("a process id")
    }

    async fn has_passed_a_trial(&self) {
        let note = self.folder.path().join("apolo-data/bot-good-starts.json");
        until("the trial", async || note.exists()).await;
    }

    /// Causes a message, and waits until this process has it.
    async fn message_reaches(&self, bot: Pid) {
        let guild = self.discord.guild_ids(ShardId(0), ShardTotal::ONE)[0];
        let id = happen(&self.discord, guild, EventKind::MessageCreate);
        self.says(&format!("message {id} {}", bot.as_raw_pid())).await;
    }
}

impl Drop for BotFolder {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = std::io::stderr().write_all(self.said().as_bytes());
        }
    }
}

impl ShellLine {
    fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("there is a shell"))
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("it runs");
    }

    fn type_in(&self, text: &str) {
        self.0.stdin.as_ref().expect("it is piped").write_all(text.as_bytes()).expect("it runs");
    }

    async fn status(&mut self) -> Option<i32> {
        has_ended(Pid::from_child(&self.0)).await;
        self.0.wait().expect("it is a child").code()
    }
}

impl Drop for ShellLine {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

fn free_ports() -> [(String, String); 4] {
    ["HTTP", "QUIC", "GATEWAY", "BOT"]
        .map(|port| (format!("APOLO_{port}_ADDR"), free_address().to_string()))
}

fn process_status(pid: Pid) -> Option<String> {
    fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid())).ok()
}

fn is_running(pid: Pid) -> bool {
    process_status(pid).is_some_and(|status| !status.contains("State:\tZ"))
}

async fn has_ended(pid: Pid) {
    until("the end", async || !is_running(pid)).await;
}

fn has_discord_js() -> bool {
    Script("supervised.mjs").can_run()
}

/// Whether a line works on this machine. If not, the test is skipped.
fn works(line: &str) -> bool {
    let works =
        Command::new("sh").args(["-c", line]).output().is_ok_and(|output| output.status.success());
    if !works {
        skips::skip(format_args!("`{line}` fails"));
    }
    works
}
