//! Starts each process of the bot of `apolo dev` in its sandbox, by way of `apolo exec --sandbox`.
//!
//! The run's folder has the file `hosts`, and a folder for each deploy with the bot's changes to its files. So these
//! outlast a crash and a move, but do not hide the owner's edits from the next deploy. `layout.rs` says what the bot sees, and
//! `dev/sandbox` makes the sandbox and its network.

mod layout;

use std::{
    env,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use crate::app::cli::{CommandFailure, configure::warn};
use crate::app::supervisor::NOT_RUNNABLE;
use apolo_base::config::Environment;
use apolo_base::system::sandbox;

/// The file in the run's folder that stands for `/etc/hosts`.
pub(in crate::app::cli) const HOSTS_FILE: &str = "hosts";

/// The last sentence of each refusal.
pub(in crate::app::cli) const WITHOUT_SANDBOX: &str = "With --no-sandbox, the bot starts anyway. Give it test data then: it may change or delete its real files and databases, and post to real webhooks.";

/// The way into a run's sandbox.
#[derive(Debug)]
pub(super) struct SandboxEntry {
    keeper: u32,
    folder: PathBuf,
}

/// The hidden flags of `apolo exec`.
#[derive(clap::Args, Debug)]
pub(super) struct SandboxFlags {
    /// Only hold the namespaces of a sandbox, and remove this folder at the end
    #[arg(long, hide = true, value_name = "DIR", conflicts_with = "command")]
    pub(super) keep_sandbox: Option<PathBuf>,
    /// Enter the sandbox that this process holds before becoming the command
    #[arg(long, hide = true, value_name = "PID", requires_all = ["sandbox_layers", "end_with"])]
    sandbox: Option<u32>,
    /// The folder for the command's changes to files, within that of the sandbox
    #[arg(long, hide = true, value_name = "DIR")]
    sandbox_layers: Option<PathBuf>,
}

impl SandboxEntry {
    pub(super) const fn new(keeper: u32, folder: PathBuf) -> Self {
        Self { keeper, folder }
    }

    /// Later processes see the real files again, on whichever node they start.
    pub(super) fn forget_changes(&self) -> io::Result<()> {
        fs::create_dir(self.layers(self.deploys() + 1))
    }

    pub(super) fn flags(&self) -> [OsString; 3] {
        let layers = self.layers(self.deploys());
        [format!("--sandbox={}", self.keeper).into(), "--sandbox-layers".into(), layers.into()]
    }

    /// The folders count the deploys, because several nodes may share the sandbox.
    fn deploys(&self) -> usize {
        (1..).take_while(|deploy| self.layers(*deploy).exists()).count()
    }

    fn layers(&self, deploy: usize) -> PathBuf {
        self.folder.join(deploy.to_string())
    }
}

impl SandboxFlags {
    /// Enters the sandbox, if the flags name one. The process must have one thread.
    pub(super) fn enter(&self, command: &[OsString]) -> Result<(), CommandFailure> {
        let (Some(keeper), Some(layers)) = (self.sandbox, &self.sandbox_layers) else {
            return Ok(());
        };
        enter(keeper, layers, Path::new(&command[0])).map_err(|error| {
            CommandFailure::failed(format!("can't put the bot into its sandbox: {error}"))
                .help(format!(
                    "The bot's folder needs an overlay. That takes Linux 5.11, no mount below the folder, and a TMPDIR on a local disk or a tmpfs.\n{WITHOUT_SANDBOX}"
                ))
                .with_status(NOT_RUNNABLE)
        })
    }
}

fn enter(keeper: u32, layers: &Path, program: &Path) -> io::Result<()> {
    let folder = env::current_dir()?;
    let layout = layout::of_bot(&folder, program, layers, &Environment::of_process());
    for (path, cause) in sandbox::enter(keeper, &layout)? {
        warn(&format!(
            "{} is read-only for the bot: it takes no overlay, as with a mount below it ({cause})",
            path.display()
        ));
    }
    env::set_current_dir(folder)
}
