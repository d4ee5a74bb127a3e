//! A user without root who runs `apolo dev`, with a home folder and a bot's folder in it.

use std::{
    fs::{self, File},
    os::unix::{fs::chown, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use harness::{DEADLINE, NodeProcess, holds_within};
use rustix::process::{getegid, geteuid};
use tempfile::TempDir;

/// The user `nobody` and its group.
const NOBODY: u32 = 65_534;

pub(super) struct Owner {
    /// Not in `/tmp`, which the sandbox hides as a whole.
    top: TempDir,
    user: u32,
    group: u32,
}

impl Owner {
    /// `None` if the test is skipped.
    pub(super) fn new() -> Option<Self> {
        let is_root = geteuid().is_root();
        let owner = Self {
            top: TempDir::new_in("/var/tmp").expect("a folder"),
            user: if is_root { NOBODY } else { geteuid().as_raw() },
            group: if is_root { NOBODY } else { getegid().as_raw() },
        };
        for folder in ["", "home", "home/bot", "temporary"] {
            fs::create_dir_all(owner.path(folder)).expect("a folder");
            owner.give(&owner.path(folder));
        }
        let tried = owner.command("unshare").args(["--map-root-user", "--net", "true"]).status();
        if !tried.is_ok_and(|status| status.success()) {
            skips::skip("a user without root can't have namespaces here");
            return None;
        }
        // The build may lie in a folder that is closed to this user.
        let built = env!("CARGO_BIN_EXE_apolo");
        if fs::hard_link(built, owner.path("apolo")).is_err() {
            let copied = Command::new("cp").arg(built).arg(owner.path("apolo")).status();
            assert!(copied.expect("it starts").success());
        }
        Some(owner)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.top.path().join(name)
    }

    pub(super) fn give(&self, path: &Path) {
        chown(path, Some(self.user), Some(self.group)).expect("it exists");
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a file");
        self.give(&self.path(name));
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// A command of this user in the bot's folder.
    pub(super) fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.uid(self.user).gid(self.group).current_dir(self.path("home/bot"));
        command.env_clear().env("PATH", "/usr/bin:/bin").stdin(Stdio::null());
        command.env("HOME", self.path("home")).env("TMPDIR", self.path("temporary"));
        command
    }

    /// Starts `apolo dev` with a shell script as its bot.
    pub(super) fn dev(&self, flags: &[&str], script: &str) -> NodeProcess {
        self.start(self.command(self.path("apolo")), flags, script)
    }

    /// The same, after a script has changed the machine for this run alone.
    pub(super) fn dev_after(&self, change: &str, flags: &[&str], script: &str) -> NodeProcess {
        let mut command = self.command("unshare");
        command.args([
            "--map-root-user",
            "--mount",
            "sh",
            "-ec",
            &format!("{change}; exec \"$@\""),
        ]);
        command.arg("sh").arg(self.path("apolo"));
        self.start(command, flags, script)
    }

    /// The output of the last run.
    pub(super) fn said(&self) -> String {
        self.read("output")
    }

    pub(super) async fn until_said(&self, text: &str) {
        let is_said = holds_within(DEADLINE, async || self.said().contains(text)).await;
        assert!(is_said, "no {text:?} in {}", self.said());
    }

    /// The names in the output's lines `did NAME`.
    pub(super) fn deeds(&self) -> Vec<String> {
        self.said().lines().filter_map(|line| line.strip_prefix("did ")).map(Into::into).collect()
    }

    fn start(&self, mut command: Command, flags: &[&str], script: &str) -> NodeProcess {
        let output = File::create(self.path("output")).expect("a file");
        command.args(["dev", "--shards=1", "--guilds=1", "--event-rate=0"]);
        command.args(["http", "gateway"].map(|key| format!("--{key}-addr=127.0.0.1:0")));
        command.args(flags).args(["--", "sh", "-c", script]);
        NodeProcess::start(command.stdout(output.try_clone().expect("a file")).stderr(output))
    }
}
