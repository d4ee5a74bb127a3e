//! Runs a bot's command so that it reaches apolo instead of Discord, without a change to the bot.
//!
//! ```text
//!  apolo exec ──▶ exec.rs ───────┐                 ┌─ preload.cjs, by NODE_OPTIONS
//!                                ├─▶ BotCommand ───┤
//!  apolo run, dev ─▶ supervise ──┘                 └─ sitecustomize.py, by PYTHONPATH
//! ```
//!
//! Both scripts send the process's REST requests and gateway connections to `APOLO_GATEWAY_URL`. `silence.rs` says why a
//! bot has not connected.
//!
//! The bot never outlives apolo. It is started by way of `apolo exec --end-with`, which ties itself to its parent and
//! then becomes the bot. `init.rs` reaps its orphans in a container.
//!
//! `copies.rs` supervises the copies that a cluster gives to this node.

mod copies;
pub(super) mod exec;
pub(super) mod init;
mod silence;
mod supervise;

pub(super) use copies::CopyRunner;
#[cfg(feature = "simulator")]
pub(super) use supervise::beside;
pub(super) use supervise::{BotSignals, Supervisor, bot_then_node, caught};

use std::{
    ffi::{OsStr, OsString},
    fs, io,
    net::SocketAddr,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::ExitStatus,
};

use tempfile::TempDir;
use tokio::process::Command;

use super::CommandFailure;
use crate::config::{Environment, GATEWAY_URL_VARIABLE};

/// The scripts that redirect a process, with their file names.
const SCRIPTS: [(&str, &str); 2] = [
    ("preload.cjs", include_str!("preload.cjs")),
    ("sitecustomize.py", include_str!("sitecustomize.py")),
];

/// A bot's command, and the scripts that send it to a node.
#[derive(Debug)]
pub(super) struct BotCommand {
    words: Vec<OsString>,
    /// The node's URL, without a path.
    gateway: String,
    /// Has the scripts, and the files by which they report what they have redirected.
    folder: TempDir,
    /// This program. Its path is read early, because an update may replace the file.
    apolo: PathBuf,
    variables: Vec<(&'static str, OsString)>,
}

impl BotCommand {
    /// Prepares a command for the node at the URL `gateway`.
    pub(super) fn new(words: Vec<OsString>, gateway: String) -> Result<Self, CommandFailure> {
        let prepare = || {
            let folder = TempDir::with_prefix("apolo-launch-")?;
            for (name, script) in SCRIPTS {
                fs::write(folder.path().join(name), script)?;
            }
            Ok::<_, io::Error>((folder, std::env::current_exe()?))
        };
        let (folder, apolo) = prepare().map_err(|error| {
            CommandFailure::failed(format!(
                "can't write the scripts that redirect the bot: {error}"
            ))
            .help("Set TMPDIR to a directory that this user may write to.")
        })?;
        let variables = variables(folder.path(), &gateway, &Environment::of_process());
        Ok(Self { words, gateway, folder, apolo, variables })
    }

    /// Prepares a command for a gateway on this machine.
    pub(super) fn local(
        words: Vec<OsString>,
        gateway: Option<SocketAddr>,
    ) -> Result<Self, CommandFailure> {
        let gateway = gateway.ok_or_else(|| {
            CommandFailure::usage("the bot needs the node's gateway, which is not open").help(
                "Set --gateway-addr to a free address, such as 127.0.0.1:7421, and leave --guild-state on.",
            )
        })?;
        Self::new(words, format!("http://{}", super::output::reached(gateway)))
    }

    /// Sets a variable for the bot.
    pub(super) fn with_variable(mut self, name: &'static str, value: &str) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// The process, not started yet. It ends with the thread that starts it, so don't use a blocking task.
    fn process_with(&self, flags: &[&str]) -> Command {
        let mut process = Command::new(&self.apolo);
        process.args(["exec", &format!("--end-with={}", std::process::id())]).args(flags).arg("--");
        process.env("APOLO_EXECUTABLE", &self.apolo);
        process.args(&self.words).envs(self.variables.iter().cloned()).kill_on_drop(true);
        process
    }
}

/// The variables that load the scripts in `folder`, ahead of the user's own.
fn variables(folder: &Path, gateway: &str, own: &Environment) -> Vec<(&'static str, OsString)> {
    let before_own = |name: &'static str, mut value: OsString, separator: &str| {
        if let Some(own) = own.raw(name) {
            value.extend([OsStr::new(separator), own]);
        }
        (name, value)
    };
    let preload = folder.join(SCRIPTS[0].0).to_string_lossy().replace('\\', r"\\");
    let require = format!("--require \"{}\"", preload.replace('"', "\\\""));
    vec![
        (GATEWAY_URL_VARIABLE, gateway.into()),
        before_own("NODE_OPTIONS", require.into(), " "),
        before_own("PYTHONPATH", folder.into(), ":"),
        ("APOLO_REPORTS", folder.into()),
    ]
}

/// The exit status that a shell would report.
fn shell_status(status: ExitStatus) -> u8 {
    let status = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    status.and_then(|status| u8::try_from(status).ok()).unwrap_or(1)
}

fn not_started(error: &io::Error) -> CommandFailure {
    CommandFailure::failed(format!("can't start the bot: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_own_options_and_path_follow_the_scripts() {
        let own = [("NODE_OPTIONS", "--require \"a b.js\""), ("PYTHONPATH", "/own")];

        let set = variables(Path::new("/my tmp"), "http://a:1", &own.into_iter().collect());

        assert_eq!(set[1].1, r#"--require "/my tmp/preload.cjs" --require "a b.js""#);
        assert_eq!(set[2].1, "/my tmp:/own");
    }
}
