//! The processes of the nodes.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use apolo::{
    Format, http::StatusView, model::UnixMillis, simulator::Simulator,
    transport::CertificateAuthority,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

use super::upgrade::Earlier;
use crate::kills::{Life, Record, Records};

/// Ports below the range that the kernel assigns automatically, so that no other process takes them while a node is
/// down.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The token for changes through the nodes' HTTP ports.
pub(super) const API_TOKEN: &str = "chaos";

/// The bot's token.
pub(super) const DISCORD_TOKEN: &str = "victim";

const LOG_LINES: usize = 12;

/// How long a node may take to answer a request.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The nodes of a cluster. Some may not be running.
pub(super) struct Nodes {
    program: PathBuf,
    directory: PathBuf,
    api: String,
    /// The number of nodes that form the cluster. They are the first ones, and all nodes get their addresses.
    pub(super) expect: usize,
    /// The program of nodes that are not upgraded yet.
    pub(super) earlier: Option<Earlier>,
    /// Bots add jobs while this file exists.
    jobs: Option<PathBuf>,
    /// Additional settings.
    settings: Vec<(&'static str, String)>,
    pub(super) nodes: Vec<Node>,
}

pub(super) struct Node {
    pub(super) name: String,
    http: SocketAddr,
    quic: SocketAddr,
    pub(super) child: Option<Child>,
    data: PathBuf,
    lives: Vec<PathBuf>,
}

impl Nodes {
    pub(super) fn new(
        program: &Path,
        directory: &Path,
        count: usize,
        simulator: &Simulator,
    ) -> io::Result<Self> {
        let now = UnixMillis::now();
        CertificateAuthority::create(&directory.join("ca"), now).map_err(io::Error::other)?;
        let mut random = StdRng::seed_from_u64(now.0);
        let nodes = (1..=count).map(|nth| {
            let (http, quic) = (free_port(&mut random)?, free_port(&mut random)?);
            let name = format!("node-{nth}");
            let data = directory.join(&name);
            Ok(Node { name, http, quic, child: None, data, lives: Vec::new() })
        });
        let nodes: Vec<Node> = nodes.collect::<io::Result<_>>()?;
        Ok(Self {
            program: program.to_owned(),
            directory: directory.to_owned(),
            api: simulator.api_url(),
            expect: count,
            earlier: None,
            jobs: None,
            settings: Vec::new(),
            nodes,
        })
    }

    /// Lets the bots run jobs, from each node's next start on. They also add jobs while the returned file exists.
    pub(super) fn add_jobs(&mut self) -> PathBuf {
        self.jobs.insert(self.directory.join("jobs")).clone()
    }

    /// The files with what each process of a node has recorded about jobs.
    pub(super) fn job_records(&self, nth: usize) -> Vec<PathBuf> {
        self.nodes[nth].lives.iter().map(|records| records.with_extension("jobs")).collect()
    }

    /// Changes a setting. It applies to each node from its next start on.
    pub(super) fn set(&mut self, name: &'static str, value: String) {
        self.settings.push((name, value));
    }

    /// The addresses of the first nodes, which all nodes get.
    fn peers(&self) -> String {
        let first = self.nodes.iter().take(self.expect);
        let peers: Vec<_> = first.map(|node| node.quic.to_string()).collect();
        peers.join(",")
    }

    /// The nodes' ports for QUIC, in order.
    pub(super) fn quic_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.quic.port()).collect()
    }

    /// The nodes' HTTP addresses, in order.
    pub(super) fn http_addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.http).collect()
    }

    /// Gives all nodes new addresses, from their next start on.
    pub(super) fn readdress(&mut self) -> io::Result<()> {
        let mut random = StdRng::seed_from_u64(UnixMillis::now().0);
        for node in &mut self.nodes {
            node.quic = free_port(&mut random)?;
        }
        Ok(())
    }

    /// Gives a node another data directory, from its next start on.
    pub(super) fn keep_data_in(&mut self, nth: usize, directory: PathBuf) {
        self.nodes[nth].data = directory;
    }

    /// Copies the data directory of a node that is not running.
    pub(super) fn copy(&self, nth: usize) -> io::Result<()> {
        copy_tree(&self.nodes[nth].data, &self.kept(nth))
    }

    /// When the node last stored a snapshot.
    pub(super) fn snapshot_at(&self, nth: usize) -> Option<std::time::SystemTime> {
        self.nodes[nth].data.join("snapshot").metadata().and_then(|it| it.modified()).ok()
    }

    /// The names of the node's quarantined directories.
    pub(super) fn quarantined(&self, nth: usize) -> io::Result<Vec<String>> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&self.nodes[nth].data)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            found.extend(name.starts_with("quarantine-").then_some(name));
        }
        Ok(found)
    }

    /// Restores the copy of the data directory.
    pub(super) fn restore(&self, nth: usize) -> io::Result<()> {
        self.wipe(nth)?;
        copy_tree(&self.kept(nth), &self.nodes[nth].data)
    }

    fn kept(&self, nth: usize) -> PathBuf {
        self.directory.join(format!("{}-copy", self.nodes[nth].name))
    }

    /// Deletes the data directory of a node that is not running.
    pub(super) fn wipe(&self, nth: usize) -> io::Result<()> {
        std::fs::remove_dir_all(&self.nodes[nth].data)
    }

    pub(super) fn start(&mut self, nth: usize) -> io::Result<()> {
        self.start_as(nth, None)
    }

    /// Starts a node with the program from before the upgrade.
    pub(super) fn start_earlier(&mut self, nth: usize) -> io::Result<()> {
        self.start_as(nth, self.earlier.clone())
    }

    fn start_as(&mut self, nth: usize, earlier: Option<Earlier>) -> io::Result<()> {
        let (program, format_max) = match earlier {
            None => (self.program.clone(), Format::MAX),
            Some(Earlier::Bounded) => (self.program.clone(), Format::MIN),
            Some(Earlier::Program(program)) => (program, Format::MIN),
        };
        let node = &self.nodes[nth];
        let records = self.directory.join(format!("{}-records-{}", node.name, node.lives.len()));
        let child = self
            .command(nth, &program)?
            .arg("victim")
            .arg("--records")
            .arg(&records)
            .arg("--storm")
            .arg(self.storm_of(nth))
            .args(self.jobs.iter().flat_map(|file| [Path::new("--jobs"), file]))
            // With this intent, the nodes also count members who join and leave.
            .env("DISCORD_INTENTS", "UNPRIVILEGED,GUILD_MEMBERS")
            .env("APOLO_VOTERS", self.nodes.len().min(5).to_string())
            .env("APOLO_FORMAT_MAX", format_max.to_string())
            .envs(self.settings.iter().map(|(name, value)| (*name, value)))
            .spawn()?;
        self.nodes[nth].lives.push(records);
        self.nodes[nth].child = Some(child);
        Ok(())
    }

    /// A command with a node's name, addresses, directories and tokens. All other settings have their defaults.
    pub(super) fn command(&self, nth: usize, program: &Path) -> io::Result<Command> {
        let node = &self.nodes[nth];
        let log = std::fs::File::options().create(true).append(true).open(self.log_of(nth))?;
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("DISCORD_TOKEN", DISCORD_TOKEN)
            .env("DISCORD_API", &self.api)
            .env("POD_NAME", &node.name)
            .env("APOLO_PEERS", self.peers())
            .env("APOLO_EXPECT", self.expect.to_string())
            .env("APOLO_API_TOKEN", API_TOKEN)
            .env("APOLO_CA_DIR", self.directory.join("ca"))
            .env("APOLO_DATA_DIR", &node.data)
            .env("APOLO_HTTP_ADDR", node.http.to_string())
            .env("APOLO_QUIC_ADDR", node.quic.to_string())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true);
        Ok(command)
    }

    /// The file with the log of all of a node's processes.
    pub(super) fn log_of(&self, nth: usize) -> PathBuf {
        self.directory.join(format!("{}.log", self.nodes[nth].name))
    }

    /// The status of the cluster, as this node sees it.
    pub(super) async fn view_of(&self, nth: usize) -> Option<StatusView> {
        view(self.nodes[nth].http).await
    }

    /// Asks a node to leave its cluster. The exit status of its process shows whether it did.
    pub(super) async fn ask_to_leave(&self, nth: usize) -> Option<()> {
        let asked = ask(self.nodes[nth].http, "POST", "/api/v1/leave");
        timeout(ANSWER_WITHIN, asked).await.ok()?.map(drop)
    }

    /// The nodes whose process was not ended.
    pub(super) fn living(&self) -> impl Iterator<Item = usize> {
        let living = self.nodes.iter().enumerate().filter(|(_, node)| node.child.is_some());
        living.map(|(nth, _)| nth)
    }

    pub(super) fn signal(&self, nth: usize, signal: Signal) -> io::Result<()> {
        let id = i32::try_from(self.process(nth)?).map_err(io::Error::other)?;
        Ok(kill(Pid::from_raw(id), signal)?)
    }

    /// The process id of a running node.
    pub(super) fn process(&self, nth: usize) -> io::Result<u32> {
        let id = self.nodes[nth].child.as_ref().and_then(Child::id);
        id.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The node sends as many requests as it can while this file exists.
    pub(super) fn storm_of(&self, nth: usize) -> PathBuf {
        self.directory.join(format!("{}.storm", self.nodes[nth].name))
    }

    pub(super) fn index_of(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == name)
    }

    /// The records of all processes.
    pub(super) fn lives(&self) -> Vec<Life> {
        let files = self.nodes.iter().flat_map(|node| &node.lives);
        files.map(|file| Life { records: Records::read(file), began_ms: 0 }).collect()
    }

    /// The records that the node's last process has written so far.
    pub(super) fn last_life(&self, nth: usize) -> Vec<Record> {
        self.nodes[nth].lives.last().map(|file| Records::read(file)).unwrap_or_default()
    }

    /// The last line of a node's log.
    pub(super) fn last_line(&self, nth: usize) -> String {
        let text = std::fs::read_to_string(self.log_of(nth)).unwrap_or_default();
        text.lines().last().unwrap_or_default().to_owned()
    }

    /// The last lines of all nodes' logs.
    pub(super) fn logs(&self) -> String {
        let logs = self.nodes.iter().map(|node| self.directory.join(format!("{}.log", node.name)));
        last_lines(&logs.collect::<Vec<_>>())
    }
}

/// The last lines of each file.
pub(super) fn last_lines(logs: &[PathBuf]) -> String {
    let mut all = String::new();
    for log in logs {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        let text: Vec<&str> = text.lines().collect();
        let end = text[text.len().saturating_sub(LOG_LINES)..].join("\n");
        let name = log.file_stem().unwrap_or_default().display();
        all.push_str(&format!("--- {name}\n{end}\n"));
    }
    all
}

/// Copies a directory with its contents. Anything that is neither a file nor a directory, such as a socket, is left
/// out.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir(to)?;
    std::fs::set_permissions(to, std::fs::metadata(from)?.permissions())?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else if kind.is_file() {
            std::fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}

/// The status of the cluster, as the node at `address` sees it.
pub(super) async fn view(address: SocketAddr) -> Option<StatusView> {
    read_json(address, "/api/v1/status").await
}

/// The JSON object that a node answers with, whatever the status code.
pub(super) async fn read_json<T: DeserializeOwned>(address: SocketAddr, path: &str) -> Option<T> {
    let asked = async {
        let answer = ask(address, "GET", path).await?;
        let body = answer.windows(4).position(|four| four == b"\r\n\r\n")? + 4;
        let start = body + answer[body..].iter().position(|byte| *byte == b'{')?;
        let end = answer.iter().rposition(|byte| *byte == b'}')?;
        serde_json::from_slice(&answer[start..=end]).ok()
    };
    timeout(ANSWER_WITHIN, asked).await.ok()?
}

/// Sends a request without a body, with the API's token.
pub(super) async fn ask(address: SocketAddr, method: &str, path: &str) -> Option<Vec<u8>> {
    let text = format!(
        "{method} {path} HTTP/1.1\r\nHost: apolo\r\nConnection: close\r\nContent-Length: 0\r\n\
         Authorization: Bearer {API_TOKEN}\r\n\r\n"
    );
    request(address, &text).await
}

/// Sends a request, and reads until the connection ends.
pub(super) async fn request(address: SocketAddr, text: &str) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    stream.write_all(text.as_bytes()).await.ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.ok()?;
    Some(answer)
}

/// A port that is free for TCP and UDP.
pub(super) fn free_port(random: &mut StdRng) -> io::Result<SocketAddr> {
    const TRIES: usize = 1_000;
    for _ in 0..TRIES {
        let address = SocketAddr::from(([127, 0, 0, 1], random.random_range(PORTS)));
        if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return Ok(address);
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}
