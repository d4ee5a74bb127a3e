//! Runs a bot's command so that it reaches apolo instead of Discord, without a change to the bot.
//!
//! ```text
//!  apolo exec ──▶ exec.rs ───────┐                 ┌─ preload.cjs, by NODE_OPTIONS
//!                                ├─▶ BotCommand ───┤
//!  apolo run, dev ─▶ supervise ──┘                 └─ sitecustomize.py, by PYTHONPATH
//! ```
//!
//! Both scripts send the process's REST requests and gateway connections to `APOLO_GATEWAY_URL`. `parts.rs` joins them
//! from the folders `preload` and `sitecustomize`, which have a file for each job, and `scripts.rs` installs them.
//! `silence.rs` says why a bot has not connected. `dev.rs` prepares a bot for `apolo dev`: `bypass.rs` keeps it from Discord,
//! and `sandbox` from its real files.
//! `failover.rs` stands between a bot and several nodes, and `alive.rs` tells a probe whether it hangs.
//!
//! The bot never outlives apolo. It is started by way of `apolo exec --end-with`, which ties itself to its parent and
//! then becomes the bot. `init.rs` reaps its orphans in a container.
//!
//! `supervise` gives real processes to the `supervisor`, and `inspect` looks for habits of the bot that don't suit a
//! cluster.

pub(super) mod alive;
pub(super) mod bypass;
mod commits;
mod dev;
pub(super) mod exec;
mod failover;
pub(super) mod init;
mod inspect;
mod parts;
pub(super) mod sandbox;
mod scripts;
mod silence;
mod supervise;
mod workplace;

pub(super) use dev::DevFlags;
pub(super) use inspect::Inspector;
#[cfg(feature = "simulator")]
pub(super) use supervise::{TerminalUse, is_in_background};
pub(super) use supervise::{catch_bot_signals, caught, flush_bot_output, is_under_nohup};
pub(super) use workplace::{bot_folder, settle_folders};

use std::{
    ffi::OsString,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use tempfile::TempDir;
use tokio::process::Command;

use super::CommandFailure;
use apolo_base::config::{Environment, GATEWAY_URL_VARIABLE};
use apolo_base::system::processes::own_program_link;
use commits::StartCommits;
use sandbox::SandboxEntry;
use scripts::{ScriptVariable, Scripts};
use supervise::RunningReports;

/// A bot's command, and the scripts that send it to a node.
#[derive(Debug)]
pub(super) struct BotCommand {
    words: Vec<OsString>,
    /// The node's URL, without a path.
    gateway: String,
    scripts: Arc<Scripts>,
    /// Has the files by which the scripts report what they have redirected.
    reports: TempDir,
    /// The same for each supervised process.
    pub(super) processes: RunningReports,
    commits: StartCommits,
    /// This program. Its path is read early, because an update may replace the file.
    apolo: PathBuf,
    /// These may be secret, so they get no copy in `NODE_OPTIONS`.
    variables: Vec<(String, OsString)>,
    sandbox: Option<SandboxEntry>,
}

impl BotCommand {
    /// Prepares a command for the node at the URL `gateway`.
    pub(super) fn new(words: Vec<OsString>, gateway: String) -> Result<Self, CommandFailure> {
        let own = Environment::of_process();
        let prepare = || {
            let reports = TempDir::with_prefix("apolo-launch-")?;
            Ok::<_, io::Error>((Scripts::install(&own)?, reports, std::env::current_exe()?))
        };
        let (scripts, reports, apolo) = prepare().map_err(|error| {
            CommandFailure::failed(format!(
                "can't write the scripts that redirect the bot: {error}"
            ))
            .help("Set TMPDIR to a directory that this user may write to.")
        })?;
        // A Kubernetes Secret that was made from a file often ends with a newline, which libraries refuse.
        let token = own.raw("DISCORD_TOKEN").and_then(std::ffi::OsStr::to_str);
        let variables =
            Vec::from_iter(token.map(|token| ("DISCORD_TOKEN".to_owned(), token.trim().into())));
        Ok(Self {
            words,
            gateway,
            scripts,
            reports,
            processes: RunningReports::default(),
            commits: StartCommits::default(),
            apolo,
            variables,
            sandbox: None,
        })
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
    pub(super) fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.into()));
        self
    }

    /// The process, not started yet. It ends with the thread that starts it, so don't use a blocking task.
    fn process_with(&self, flags: &[&str], mut told: Vec<ScriptVariable>) -> Command {
        self.scripts.restore();
        let folder = bot_folder();
        let own = Environment::of_process();
        if !self.words.first().is_some_and(|program| scripts::is_runtime(program)) {
            scripts::hook_virtual_environments(folder, &own);
        }
        // apolo may have been installed in a release that is deleted by now.
        let running = own_program_link();
        let apolo = if self.apolo.exists() { &self.apolo } else { &running };
        let mut process = Command::new(apolo);
        // A child would get the default action for a signal that apolo catches. Only a shell can ignore it again.
        if is_under_nohup() && Path::new("/bin/sh").exists() {
            process = Command::new("/bin/sh");
            process.args(["-c", r#"trap '' HUP; exec "$@""#, "sh"]).arg(apolo);
        }
        process.args(["exec", &format!("--end-with={}", std::process::id())]).args(flags);
        process.args(self.sandbox.iter().flat_map(SandboxEntry::flags)).arg("--");
        told.extend([
            (GATEWAY_URL_VARIABLE, self.gateway.as_str().into()),
            ("APOLO_REPORTS", self.reports.path().into()),
            ("APOLO_EXECUTABLE", apolo.into()),
        ]);
        told.extend(own.raw(alive::VARIABLE).map(|folder| (alive::VARIABLE, folder.into())));
        process.envs(self.scripts.variables(&own, &told)).envs(told);
        if folder.is_absolute() {
            process.current_dir(folder);
        }
        // At each start, because an `--env-file` may have changed.
        if scripts::needs_shims(&self.words, folder, &own) {
            process.envs(self.scripts.path_with_shims(&own));
        }
        process.args(&self.words).envs(self.variables.iter().cloned()).kill_on_drop(true);
        process
    }
}

fn not_started(error: &io::Error) -> CommandFailure {
    CommandFailure::failed(format!("can't start the bot: {error}"))
}
