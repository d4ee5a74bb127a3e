//! What the hooks ask of a simulation.

use std::{fmt, sync::OnceLock, time::Duration};

use tokio::sync::mpsc;

use super::{PausePoint, PlantedFault};

/// A process runs one seed, so it has one simulation.
static SIMULATION: OnceLock<&'static dyn Simulation> = OnceLock::new();

/// Answers the hooks. Each call is about the node that is running.
pub trait Simulation: Sync {
    /// How long to wait at this point, if at all.
    fn pause(&self, point: PausePoint) -> Option<Duration>;

    /// The bug that is turned on.
    fn planted(&self) -> Option<PlantedFault>;

    /// How long the next blocking work takes.
    fn blocking_delay(&self) -> Duration;

    /// The time since the machine was started.
    fn uptime(&self) -> Duration;

    /// What to use instead of a limit on the size of Raft's log.
    fn log_bytes(&self, limit: u64) -> u64;

    /// The JSON with which Discord's API answers a GET of this path.
    fn discord_answer(&self, path: &str) -> String;

    /// Opens a connection to Discord's gateway.
    fn dial_discord(&self) -> DiscordSocket;
}

/// A WebSocket message between a shard and the simulation's Discord.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DiscordFrame {
    /// A payload.
    Text(String),
    /// A close frame with its code.
    Close(u16),
}

/// A shard's end of a connection to the simulation's Discord.
pub struct DiscordSocket {
    /// Sends a frame.
    pub send: Box<dyn Fn(DiscordFrame) + Send + Sync>,
    /// Discord's frames. The channel closes when the connection is cut.
    pub received: mpsc::UnboundedReceiver<DiscordFrame>,
}

impl fmt::Debug for DiscordSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscordSocket").finish_non_exhaustive()
    }
}

/// Lets `simulation` answer all hooks of this process.
///
/// # Panics
///
/// If it is called twice.
pub fn install(simulation: &'static dyn Simulation) {
    assert!(SIMULATION.set(simulation).is_ok(), "a process has one simulation");
}

pub fn installed() -> Option<&'static dyn Simulation> {
    SIMULATION.get().copied()
}
