//! Keeps a bot under `apolo dev` from the real Discord, in case it does not load the scripts.
//!
//! Each variable with a token gets the simulator's instead; dotenv overwrites no variable. A token in the code or in
//! another file can't be hidden. So without a sandbox, the bot's processes are watched on Linux until the scripts have
//! redirected it.

use std::{
    collections::BTreeSet,
    fs,
    future::pending,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    net::lookup_host,
    sync::OnceCell,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{BotCommand, not_started, scripts::is_runtime, silence::CONNECTS_WITHIN};
use crate::app::cli::CommandFailure;
use apolo_base::config::{Environment, dot_env};
use apolo_base::model::Token;
use apolo_base::system::processes::{own_descendants, peers, program, sockets};

/// How often the processes are looked at. A login takes two TLS handshakes and a request before its IDENTIFY.
const LOOK_EVERY: Duration = Duration::from_millis(50);

const DISCORDS_HOSTS: [&str; 2] = ["discord.com", "gateway.discord.gg"];
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Watches a bot of `apolo dev` that has no sandbox.
#[derive(Debug)]
pub(in crate::app::cli) struct BypassGuard {
    reports: PathBuf,
}

impl BotCommand {
    /// Replaces the bot's tokens with the simulator's.
    pub(super) fn with_false_token(
        mut self,
        token: &Token,
        needs_file: bool,
    ) -> Result<Self, CommandFailure> {
        let own = Environment::of_process();
        for name in dot_env::names_of_tokens(Path::new("."), &own) {
            self = self.with_variable(&name, token.expose());
        }
        if needs_file {
            let file = self.reports.path().join("simulated-token");
            fs::write(&file, token.expose()).map_err(|error| not_started(&error))?;
            self = self.with_variable("DISCORD_TOKEN_FILE", &file.to_string_lossy());
        }
        Ok(self.with_variable("DISCORD_TOKEN", token.expose()))
    }
}

impl BypassGuard {
    pub(super) fn of(command: &BotCommand) -> Result<Self, CommandFailure> {
        let reports = command.reports.path().to_owned();
        // If this folder exists, each process reports there that it has loaded the scripts.
        fs::create_dir(reports.join("loaded")).map_err(|error| not_started(&error))?;
        Ok(Self { reports })
    }
}

/// Runs `node` to its end. If the bot goes past apolo, it is killed, and the run fails.
pub(in crate::app::cli) async fn guarded<T>(
    guard: Option<BypassGuard>,
    stop: &CancellationToken,
    node: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    let Some(BypassGuard { reports }) = guard else { return node.await };
    let sign = tokio::select! {
        ended = node => return ended,
        Some(sign) = stop.run_until_cancelled(sign_of_bypass(&reports)) => sign,
    };
    for pid in own_descendants().into_iter().filter_map(Pid::from_raw) {
        let _ = kill_process(pid, Signal::KILL);
    }
    Err(CommandFailure::failed(format!("the bot goes past apolo, and was stopped: {sign}")).help(
            "apolo redirects Node.js, Bun, Deno and Python. Add to NODE_OPTIONS and PYTHONPATH instead of replacing them, and use neither sudo nor `python -I`. Or set your library's API address to the gateway above.",
        ))
}

/// Waits for a sign that the bot goes past apolo. A bot that reaches the node by its own setting shows none.
async fn sign_of_bypass(reports: &Path) -> &'static str {
    let mut began = Instant::now();
    let discord = OnceCell::new();
    let mut runtimes = Vec::new();
    let mut has_local_peer = false;
    let mut has_proxy = false;
    let mut earlier_sockets = [BTreeSet::new(), BTreeSet::new()];
    let lacks_scripts = |pid: &i32| !reports.join(format!("loaded/{pid}")).exists();
    // A cleaned folder proves nothing.
    while reports.join("loaded").exists() && !reports.join("gateway").exists() {
        // 1. Look at the connections. The kernel's table is slow to read, so only while a socket is new.
        let processes = own_descendants();
        let sockets: BTreeSet<_> =
            processes.iter().copied().filter(lacks_scripts).flat_map(sockets).collect();
        let peers =
            if sockets.is_subset(&earlier_sockets[0]) { Vec::new() } else { peers(&sockets) };
        earlier_sockets[0] = std::mem::replace(&mut earlier_sockets[1], sockets);
        for peer in peers {
            if peer.port() == HTTPS_PORT
                && discord.get_or_init(discords_addresses).await.contains(&peer)
            {
                return "it has connected to Discord itself";
            }
            has_local_peer |= peer.ip().is_loopback();
            has_proxy |= ![0, HTTP_PORT, HTTPS_PORT].contains(&peer.port());
        }
        // 2. Without a network or behind a proxy, the bot shows no such connection. The steps of a build may lack the
        // scripts too, so only the last runtimes count, and time alone proves nothing.
        let mut running = processes.clone();
        running
            .retain(|process| program(*process).is_some_and(|path| is_runtime(path.as_os_str())));
        if running != runtimes {
            began = Instant::now();
        }
        if !running.is_empty() {
            runtimes = running;
        }
        let is_over = processes.is_empty() || has_proxy && began.elapsed() >= CONNECTS_WITHIN;
        if is_over
            && runtimes.iter().any(lacks_scripts)
            && !has_local_peer
            && !reports.join("rest").exists()
        {
            return "it has neither loaded apolo's script nor connected to the node";
        }
        sleep(LOOK_EVERY).await;
    }
    pending().await
}

async fn discords_addresses() -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for host in DISCORDS_HOSTS {
        addresses.extend(lookup_host((host, HTTPS_PORT)).await.into_iter().flatten());
    }
    addresses
}
