//! Measures what a bot gets while disks, links and machines are slow or broken, beside a bot without apolo.
//!
//! ```text
//!   load ──▶ simulator ◀──▶ three `apolo` processes ◀──gateway, REST──▶ bot ──▶ tally ─┬─▶ outcome
//!   load ──▶ simulator ◀──────────────────────────────────────▶ direct bot ──▶ tally ─┘
//! ```
//!
//! A trial is a process in its own network and mount namespaces. It sets up a `stage`, lets `cause` make the trouble,
//! and reads the nodes' `warnings` meanwhile. `outcome` compares the result with the row's `limits`.

mod bot;
mod busy;
mod cause;
mod delay;
mod limits;
mod load;
mod outcome;
mod stage;
mod tally;
mod trouble;
mod warnings;

use std::{
    fs, io,
    os::unix::process::parent_id,
    path::{Path, PathBuf},
    time::Duration,
};

pub use load::SECONDS_MAX;
pub use outcome::{Outcome, heading};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
pub use trouble::Trouble;

use super::ClusterError;
use stage::Stage;

/// One run of one row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trial {
    /// The row.
    pub trouble: Trouble,
    /// Events a second.
    pub rate: u64,
    /// How long the trouble lasts.
    pub lasts: Duration,
    /// The `apolo` binary.
    pub apolo: PathBuf,
    /// The binary that the nodes run until they are restarted, if it is another one.
    pub older: Option<PathBuf>,
    /// The directory that gets the nodes' logs.
    pub logs: Option<PathBuf>,
}

impl Trial {
    /// Runs the trial in new namespaces. `program` is the `apolo-chaos` binary.
    ///
    /// # Errors
    ///
    /// If the trial could not be completed. A missed goal is no error: see [`Outcome::misses`].
    pub async fn run_isolated(&self, program: &Path) -> io::Result<Outcome> {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount"]).arg(program).arg("trouble");
        let output = command.arg(serde_json::to_string(self)?).output().await?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            let first = said.split("; the nodes' logs").next().unwrap_or_default().trim();
            return Err(io::Error::other(format!("{first} ({})", output.status)));
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Runs the trial in this process, which [`Self::run_isolated`] has started.
    ///
    /// # Errors
    ///
    /// [`ClusterError`], also if the process shares its parent's network.
    pub async fn run_here(&self) -> Result<Outcome, ClusterError> {
        let network = |process: u32| fs::read_link(format!("/proc/{process}/ns/net"));
        if network(std::process::id())? == network(parent_id())? {
            return Err(io::Error::other("a trial needs its own network: run `troubles`").into());
        }
        if !Command::new("ip").args(["link", "set", "lo", "up"]).status().await?.success() {
            return Err(io::Error::other("failed to turn loopback on").into());
        }
        let mut stage = Stage::prepare(self.clone()).await?;
        let outcome = stage.measure().await;
        if let Some(directory) = &self.logs {
            stage.copy_logs(directory)?;
            let text = match &outcome {
                Ok(it) => format!("{}\n{it}\n{}\n", heading(), it.warnings.join("\n")),
                Err(error) => error.to_string(),
            };
            fs::write(directory.join("outcome.txt"), text)?;
        }
        outcome
    }
}

/// Checks whether trials can run on this machine.
///
/// # Errors
///
/// What is missing, as a sentence.
pub fn available() -> Result<(), String> {
    crate::powerloss::available()?;
    let script = "ip link set lo up && nft list tables";
    match std::process::Command::new("unshare").args(["--net", "sh", "-c", script]).output() {
        Ok(output) if output.status.success() => Ok(()),
        _ => Err("the troubles need network namespaces, unshare, ip and nft".to_owned()),
    }
}
