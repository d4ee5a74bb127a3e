//! Runs a node as a child process.
//!
//! The process ends when its [`Child`] is dropped. If `apolo dev` is killed, the kernel ends the process, so no node
//! outlives `apolo dev`.

use std::{
    ffi::OsString,
    fs::OpenOptions,
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    path::PathBuf,
    process::{self, Command, ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::app::cli::{CommandFailure, launch::is_in_background};
use apolo_base::model::Token;

/// The file with the node's output. A node with the bot's command writes to the terminal instead, as the bot has to.
const LOG_FILE: &str = "node.log";

/// The log is outside the data directory, because a node refuses a data directory with other files.
const DATA_DIR: &str = "data";

/// How many lines of the log are shown after a node has ended.
const TAIL_LINES: usize = 8;

/// Ports from here to [`PORT_END`] are tried first. Operating systems don't assign them automatically, so they are
/// still free when a node is restarted.
const PORT_FIRST: u16 = 20_000;
const PORT_END: u16 = 32_000;

/// The distance between the first ports of two runs. A run needs fewer ports than this.
const PORTS_APART: u16 = 16;

/// A node. Its process may be running or not.
#[derive(Debug)]
pub(super) struct Child {
    pub(super) name: String,
    /// The address of the HTTP port (TCP) and of the port between nodes (UDP).
    pub(super) addr: SocketAddr,
    /// The address that bots connect to.
    pub(super) bots: SocketAddr,
    /// The address of its gateway, if it has one.
    pub(super) gateway: Option<SocketAddr>,
    dir: PathBuf,
    words: Vec<String>,
    /// The words that give it the bot's command. They come last, and may be none.
    bot: Vec<OsString>,
    /// The variables with its tokens.
    tokens: Vec<(&'static str, Token)>,
    process: Option<process::Child>,
}

impl Child {
    /// A node that is not running yet. It will run `apolo join` with `words` and with its own name, addresses and
    /// directory. The directory contains its log and its data.
    pub(super) fn new(
        name: String,
        (addr, bots): (SocketAddr, SocketAddr),
        dir: PathBuf,
        words: &[String],
    ) -> Self {
        let mut words = words.to_vec();
        words.extend([
            format!("--name={name}"),
            format!("--quic-addr={addr}"),
            format!("--http-addr={addr}"),
            format!("--bot-addr={bots}"),
            format!("--data-dir={}", dir.join(DATA_DIR).display()),
        ]);
        Self {
            name,
            addr,
            bots,
            gateway: None,
            dir,
            words,
            bot: Vec::new(),
            tokens: Vec::new(),
            process: None,
        }
    }

    /// Sets the address of the node's gateway, or closes it.
    pub(super) fn with_gateway(mut self, gateway: Option<SocketAddr>) -> Self {
        let address = gateway.map_or_else(|| "none".to_owned(), |address| address.to_string());
        self.words.push(format!("--gateway-addr={address}"));
        self.gateway = gateway;
        self
    }

    /// Sets the words that give it the bot's command.
    pub(super) fn with_bot(mut self, words: &[OsString]) -> Self {
        self.bot = words.to_vec();
        self
    }

    /// Sets the bot's token, and the one that consumers must use.
    pub(super) fn with_tokens(mut self, discord: Token, consumers: &str) -> Self {
        self.tokens.push(("DISCORD_TOKEN", discord));
        self.tokens.extend(Token::parse(consumers).map(|token| ("APOLO_BOT_TOKEN", token)));
        self
    }

    /// Starts the process and returns its id. The process does not get the terminal's signals, because `apolo dev`
    /// decides when it ends.
    pub(super) fn start(&mut self) -> Result<u32, CommandFailure> {
        let failed = |error: io::Error| {
            CommandFailure::failed(format!(
                "can't start {} in {}: {error}",
                self.name,
                self.dir.display()
            ))
        };
        std::fs::create_dir_all(&self.dir).map_err(failed)?;
        let apolo = std::env::current_exe().map_err(failed)?;
        let mut command = Command::new(&apolo);
        command
            .args(["exec", "--own-session", &format!("--end-with={}", process::id()), "--"])
            .arg(apolo)
            .arg("join")
            .args(&self.words)
            .args(&self.bot)
            .env_remove("DISCORD_TOKEN_FILE")
            .env_remove("APOLO_BOT_TOKEN_FILE")
            .envs(self.tokens.iter().map(|(name, token)| (name, token.expose())))
            // Variables that are set for a real node must not make this one look for other nodes.
            .env_remove("APOLO_DISCOVER")
            .env_remove("APOLO_JOIN_TOKEN_FILE");
        // A job in the background must not take what is typed for the shell.
        if self.bot.is_empty() || is_in_background(io::stdin()) {
            command.stdin(Stdio::null());
        }
        if self.bot.is_empty() {
            let log = OpenOptions::new().create(true).append(true).open(self.dir.join(LOG_FILE));
            let log = log.map_err(failed)?;
            command.stdout(log.try_clone().map_err(failed)?).stderr(log);
        }
        let process = command.spawn().map_err(failed)?;
        // Later starts must not undo an `apolo reshard`.
        self.words.retain(|word| word != "--new-sessions");
        let pid = process.id();
        self.process = Some(process);
        Ok(pid)
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join(DATA_DIR)
    }

    /// The process id, if the process is running.
    pub(super) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(process::Child::id)
    }

    /// How the process has ended. Returns this only once.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.try_wait().ok()??;
        self.process = None;
        Some(status)
    }

    /// Sends a signal to the process. [`Self::ended`] tells if that ends it.
    pub(super) fn signal(&self, signal: Signal) {
        let pid = self.pid().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        if let Some(pid) = pid {
            // The process has not been waited for, so its id can't belong to another process.
            let _ = kill_process(pid, signal);
        }
    }

    /// Kills the process.
    pub(super) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// The last lines of the log, and its path.
    pub(super) fn log_tail(&self) -> String {
        if !self.bot.is_empty() {
            return format!("The output of {} is above.", self.name);
        }
        let path = self.dir.join(LOG_FILE);
        let bytes = std::fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
        format!("{} ends with:\n{}", path.display(), tail.join("\n"))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Free addresses on this machine. Each has a free TCP port and a free UDP port.
pub(super) fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    // Two runs that are started together have neighbouring process ids. They start their search at distant ports.
    let places = u32::from((PORT_END - PORT_FIRST) / PORTS_APART);
    let spread = u16::try_from(process::id() % places).unwrap_or(0) * PORTS_APART;
    let ports = (PORT_FIRST + spread..PORT_END).chain(PORT_FIRST..PORT_FIRST + spread);
    let mut bound = Vec::with_capacity(count);
    for port in ports.chain(std::iter::repeat_n(0, count)) {
        if bound.len() == count {
            break;
        }
        bound.extend(bind_port(port));
    }
    if bound.len() < count {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    bound.iter().map(|(tcp, _)| tcp.local_addr()).collect()
}

fn bind_port(port: u16) -> Option<(TcpListener, UdpSocket)> {
    let tcp = TcpListener::bind(("127.0.0.1", port)).ok()?;
    let udp = UdpSocket::bind(tcp.local_addr().ok()?).ok()?;
    Some((tcp, udp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_gets_an_address_of_its_own() {
        let mut addresses = free_addresses(5).unwrap();

        addresses.sort_unstable();
        addresses.dedup();
        assert_eq!(addresses.len(), 5);
    }

    #[test]
    fn dropping_a_child_ends_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let mut child = Child::new("a".into(), (address, address), dir.path().into(), &[]);
        child.process = Some(Command::new("sleep").arg("600").spawn().unwrap());
        let pid = child.pid().and_then(|pid| Pid::from_raw(pid.try_into().unwrap())).unwrap();

        drop(child);

        assert!(rustix::process::test_kill_process(pid).is_err());
    }
}
