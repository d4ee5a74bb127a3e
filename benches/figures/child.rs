//! Runs `apolo run` as a child process, with a simulator in this process.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use apolo::simulator::{Simulator, Truth};
use tokio::time::{Instant, sleep};

use crate::Failure;

/// The time limit for everything. No measurement takes this long.
const PATIENCE: Duration = Duration::from_secs(900);

/// How often the simulator's state is checked. The measured times come from the simulator itself, so they are more
/// precise.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The unit of the times in `/proc/PID/stat` (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);

/// A running node. It is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Node(Child);

impl Node {
    /// Starts `apolo run` with `total` shards. Its log goes to `<data_dir>.log`.
    pub(crate) fn start(
        simulator: &Simulator,
        data_dir: &Path,
        total: u32,
    ) -> Result<Self, Failure> {
        Self::start_with(simulator, data_dir, total, &[])
    }

    /// Like [`Self::start`], with additional settings.
    pub(crate) fn start_with(
        simulator: &Simulator,
        data_dir: &Path,
        total: u32,
        settings: &[&str],
    ) -> Result<Self, Failure> {
        let log = File::options().create(true).append(true).open(data_dir.with_extension("log"))?;
        let child = Command::new(env!("CARGO_BIN_EXE_apolo"))
            .args(["run", "--http-addr", &SocketAddr::from(([127, 0, 0, 1], 0)).to_string()])
            .args(["--quic-addr", &SocketAddr::from(([127, 0, 0, 1], 0)).to_string()])
            .args(["--bot-addr", "none", "--total-shards", &total.to_string()])
            .arg("--data-dir")
            .arg(data_dir)
            .args(settings)
            .env("DISCORD_TOKEN", "a.benchmark.token")
            .env("DISCORD_API", simulator.api_url())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(Self(child))
    }

    /// The node's resident memory, in bytes.
    pub(crate) fn resident(&self) -> Result<f64, Failure> {
        resident(&self.0.id().to_string())
    }

    /// The most resident memory that the node has had, in bytes.
    pub(crate) fn peak(&self) -> Result<f64, Failure> {
        peak(&self.0.id().to_string())
    }

    /// Kills the node with `kill -9`.
    pub(crate) fn kill(mut self) -> Result<(), Failure> {
        self.0.kill()?;
        self.0.wait()?;
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have ended by itself, so errors are ignored.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// This process's resident memory, in bytes.
pub(crate) fn own_resident() -> Result<f64, Failure> {
    resident("self")
}

/// A process's resident memory, in bytes.
pub(crate) fn resident(process: &str) -> Result<f64, Failure> {
    memory(process, "VmRSS:")
}

/// A process's resident memory without the pages of files, such as its program, in bytes.
pub(crate) fn anonymous(process: &str) -> Result<f64, Failure> {
    memory(process, "RssAnon:")
}

/// How many bytes a process has sent to disks, in whole pages. The file system's journal is not included.
pub(crate) fn written(process: &str) -> Result<f64, Failure> {
    let io = fs::read_to_string(format!("/proc/{process}/io"))?;
    Ok(io
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "))
        .ok_or("no such field")?
        .parse()?)
}

/// The most resident memory that a process has had, in bytes.
pub(crate) fn peak(process: &str) -> Result<f64, Failure> {
    memory(process, "VmHWM:")
}

/// How long a process has used the processors.
pub(crate) fn processor_time(process: &str) -> Result<Duration, Failure> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The name in parentheses may contain spaces. After it, the user and system times are the 12th and 13th fields.
    let (_, fields) = stat.rsplit_once(')').ok_or("no name")?;
    let times = fields.split_whitespace().skip(11).take(2).map(str::parse::<u32>);
    Ok(TICK * times.sum::<Result<u32, _>>()?)
}

fn memory(process: &str, field: &str) -> Result<f64, Failure> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).ok_or("no such field")?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib * 1024.0)
}

/// Waits until the simulator has reached a state.
pub(crate) async fn until(
    simulator: &Simulator,
    what: &str,
    wanted: impl Fn(&Truth) -> bool,
) -> Result<Truth, Failure> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let truth = simulator.truth();
        if wanted(&truth) {
            return Ok(truth);
        }
        if Instant::now() >= deadline {
            return Err(format!("never came: {what}").into());
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The number of shards with an open connection that has got READY or RESUMED.
pub(crate) fn established(truth: &Truth) -> usize {
    let open = truth.connections.iter().filter(|it| it.end.is_none());
    open.filter(|it| it.established_ms.is_some()).count()
}

/// When the last of the open connections got its READY or RESUMED, in the simulator's milliseconds.
pub(crate) fn established_at(truth: &Truth) -> u64 {
    let open = truth.connections.iter().filter(|it| it.end.is_none());
    open.filter_map(|it| it.established_ms).max().unwrap_or_default()
}
