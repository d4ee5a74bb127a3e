//! The one rig that starts nodes as processes, for the tests, `chaos` and the benchmarks.
//!
//! Its public fields are its options: the program, its settings, and each node's volume. They apply from a node's next
//! start on. The nodes share loopback, or each has a [machine](crate::machines) of its own.

mod ask;

use std::{
    env,
    fs::{self, File},
    io::{self, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    sync::Arc,
};

use apolo::{
    ShardTotal,
    model::UnixMillis,
    simulator::{self, Simulator},
    transport::CertificateAuthority,
};
use tempfile::TempDir;

use crate::{NodeProcess, apolo, discord::quiet_discord, free_address, machines::network};

/// hikari reads the application's id from the token, so the token has Discord's format.
pub const TOKEN: &str = "MTAwMDAwMDAwMDAwMDAwMDAx.GexAmp.of-a-token-that-is-none";

/// The token for changes through the nodes' HTTP ports.
pub const API_TOKEN: &str = "test";

/// The setting for tests in which no node fails. A busy machine then does not make one look lost.
pub const PATIENT: &str = "--profile=wan";

/// How much of each log an error shows.
const LOG_LINES: usize = 12;

pub struct Nodes {
    pub discord: Arc<Simulator>,
    pub shards: ShardTotal,
    pub program: PathBuf,
    /// A command that runs the program, such as `nice`.
    pub wrapper: Vec<String>,
    /// The end of the command line. It may end with `--` and a bot's command.
    pub settings: Vec<String>,
    /// A later variable replaces an earlier one.
    pub variables: Vec<(String, String)>,
    /// How many nodes form the cluster. They are the first ones, and all nodes get their addresses.
    pub expect: usize,
    pub addresses: Vec<Addresses>,
    pub data_dirs: Vec<PathBuf>,
    are_on_machines: bool,
    processes: Vec<Option<NodeProcess>>,
    /// The nodes' data and logs. The directory is kept if the test fails.
    directory: TempDir,
}

#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub gateway: SocketAddr,
    pub http: SocketAddr,
    pub quic: SocketAddr,
}

impl Nodes {
    /// Starts a cluster with [`quiet_discord`], and waits until all shards are connected.
    pub async fn start(count: usize, settings: &[&str]) -> Self {
        Self::start_with(quiet_discord(), count, settings).await
    }

    pub async fn start_with(discord: simulator::Options, count: usize, settings: &[&str]) -> Self {
        let nodes = Self::launch(discord, count, settings).await;
        nodes.are_whole().await;
        nodes
    }

    /// Starts the processes, and does not wait for them.
    pub async fn launch(discord: simulator::Options, count: usize, settings: &[&str]) -> Self {
        let shards = discord.recommended_shards;
        let discord = Simulator::start(discord).await.expect("the simulator starts");
        Self::launch_on(discord, shards, count, settings, &[])
    }

    /// The same with a simulator that runs already, and with more variables in the nodes' environment.
    pub fn launch_on(
        discord: Simulator,
        shards: ShardTotal,
        count: usize,
        settings: &[&str],
        variables: &[(&str, &str)],
    ) -> Self {
        let built = PathBuf::from(apolo().get_program());
        // `TRIAL_FROM` names an earlier version for the first start, so that each later start is an upgrade.
        let first = env::var_os("TRIAL_FROM").map_or_else(|| built.clone(), PathBuf::from);
        let mut nodes = Self::prepare(&first, discord, shards, count).expect("a directory");
        nodes.settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
        variables.iter().for_each(|(name, value)| nodes.set(name, value));
        (0..count).for_each(|nth| nodes.run(nth));
        nodes.program = built;
        nodes
    }

    /// Nodes on loopback, of which none runs yet.
    pub fn prepare(
        program: &Path,
        discord: Simulator,
        shards: ShardTotal,
        count: usize,
    ) -> io::Result<Self> {
        let directory = TempDir::new()?;
        CertificateAuthority::create(&directory.path().join("ca"), UnixMillis::now())
            .map_err(io::Error::other)?;
        let addresses = |_| {
            let [gateway, http, quic] = [(); 3].map(|()| free_address());
            Addresses { gateway, http, quic }
        };
        Ok(Self {
            discord: Arc::new(discord),
            shards,
            program: program.to_owned(),
            wrapper: Vec::new(),
            settings: Vec::new(),
            variables: Vec::new(),
            expect: count,
            addresses: (0..count).map(addresses).collect(),
            data_dirs: (0..count).map(|nth| directory.path().join(name(nth))).collect(),
            are_on_machines: false,
            processes: (0..count).map(|_| None).collect(),
            directory,
        })
    }

    /// Gives each node a machine and a folder. It then has the default ports, and takes all else from its folder.
    pub(crate) fn move_to_machines(&mut self) {
        self.are_on_machines = true;
        for nth in 0..self.count() {
            let [gateway, http, quic] =
                [7420, 3000, 7400].map(|port| SocketAddr::from((network::host(nth), port)));
            self.addresses[nth] = Addresses { gateway, http, quic };
            self.data_dirs[nth] = self.file(nth, "").join("apolo-data");
        }
    }

    /// Sets a variable in the nodes' environment.
    pub fn set(&mut self, name: &str, value: impl ToString) {
        self.variables.push((name.to_owned(), value.to_string()));
    }

    /// Starts a node that is not running.
    pub fn run(&mut self, nth: usize) {
        self.spawn(nth, self.node_command(nth)).expect("the node starts");
    }

    /// The command line of a node: `apolo run` or `apolo join`, with the settings.
    pub fn node_command(&self, nth: usize) -> Command {
        let mut node = self.command(nth);
        node.arg(if self.count() == 1 { "run" } else { "join" });
        if self.are_on_machines {
            node.args((0..self.expect).map(name));
            node.args(["--expect", &self.expect.to_string(), "--ca-dir", "ca"]);
        } else {
            node.env("APOLO_GATEWAY_ADDR", self.addresses[nth].gateway.to_string())
                .env("APOLO_BOT_ADDR", "none");
        }
        node.envs(self.variables.iter().cloned()).args(&self.settings);
        node
    }

    /// The program without arguments, in a node's place and environment.
    pub fn command(&self, nth: usize) -> Command {
        let mut words = if self.are_on_machines { network::enter(nth) } else { Vec::new() };
        words.extend(self.wrapper.iter().cloned());
        words.push(self.program.display().to_string());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).stdin(Stdio::null()).env_clear();
        command.env("DISCORD_API", self.discord.api_url()).env("APOLO_API_TOKEN", API_TOKEN);
        if self.are_on_machines {
            let folder = self.file(nth, "");
            command.envs(env::var_os("PATH").map(|path| ("PATH", path)));
            command.envs(["HOME", "TMPDIR"].map(|name| (name, &folder))).current_dir(&folder);
            command.env("APOLO_HTTP_ADDR", "0.0.0.0:3000");
        } else {
            command
                .env("DISCORD_TOKEN", TOKEN)
                .env("POD_NAME", name(nth))
                .env("APOLO_CA_DIR", self.directory.path().join("ca"))
                .env("APOLO_DATA_DIR", &self.data_dirs[nth])
                .env("APOLO_HTTP_ADDR", self.addresses[nth].http.to_string())
                .env("APOLO_QUIC_ADDR", self.addresses[nth].quic.to_string());
            if self.count() > 1 {
                let peers = self.addresses[..self.expect]
                    .iter()
                    .map(|addresses| addresses.quic.to_string());
                command.env("APOLO_PEERS", peers.collect::<Vec<_>>().join(","));
                command.env("APOLO_EXPECT", self.expect.to_string());
            }
        }
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Lets the bot overlap, move and get an event twice, unless a flag says otherwise.
    pub fn allow_overlap_moves_and_repeats(&mut self) {
        self.set("APOLO_DEPLOY", "start-first");
        self.set("APOLO_BOT_MOVES", "always");
        self.set("APOLO_REPEATS", "on");
    }

    /// Starts a command as a node's process. All of its output goes to the node's log.
    pub fn spawn(&mut self, nth: usize, mut command: Command) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(self.file(nth, "log"))?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn().map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", command.get_program().display()))
        })?;
        self.processes[nth] = Some(NodeProcess(child));
        Ok(())
    }

    /// Kills a node with SIGKILL, and waits until it has ended.
    pub fn kill(&mut self, nth: usize) {
        drop(self.processes[nth].take().expect("it runs"));
    }

    /// Sends a signal, such as `STOP`, to a node.
    pub fn signal(&self, nth: usize, signal: &str) {
        self.processes[nth].as_ref().expect("it runs").signal(signal);
    }

    /// Stops a node with SIGTERM, and waits until it has ended.
    pub async fn stop(&mut self, nth: usize) {
        self.signal(nth, "TERM");
        self.ended(nth).await;
    }

    /// Waits until a node has ended.
    pub async fn ended(&mut self, nth: usize) -> ExitStatus {
        self.processes[nth].take().expect("it runs").ended().await
    }

    /// The exit status of a node that has just ended. From then on, it no longer counts as running.
    pub fn take_exit(&mut self, nth: usize) -> Option<ExitStatus> {
        let status = self.processes[nth].as_mut()?.0.try_wait().expect("it is a child")?;
        self.processes[nth] = None;
        Some(status)
    }

    pub fn process_id(&self, nth: usize) -> u32 {
        self.processes[nth].as_ref().expect("it runs").0.id()
    }

    pub const fn count(&self) -> usize {
        self.processes.len()
    }

    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.count()).filter(|nth| self.processes[*nth].is_some())
    }

    pub fn index_of(&self, node: &str) -> Option<usize> {
        (0..self.count()).find(|nth| name(*nth) == node)
    }

    pub fn gateway(&self, nth: usize) -> SocketAddr {
        self.addresses[nth].gateway
    }

    pub fn http_addresses(&self) -> Vec<SocketAddr> {
        self.addresses.iter().map(|addresses| addresses.http).collect()
    }

    /// A path for one of a node's files, such as its `log`. Without an extension, it is the node's folder.
    pub fn file(&self, nth: usize, extension: &str) -> PathBuf {
        self.directory.path().join(name(nth)).with_extension(extension)
    }

    /// The output of all processes that a node has had.
    pub fn log(&self, nth: usize) -> String {
        fs::read_to_string(self.file(nth, "log")).unwrap_or_default()
    }

    /// The end of each node's log.
    pub fn last_lines(&self) -> String {
        last_lines(&(0..self.count()).map(|nth| self.file(nth, "log")).collect::<Vec<_>>())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            let place = self.directory.path().display();
            let _ = writeln!(io::stderr(), "the nodes' logs are in {place}");
        }
    }
}

pub fn name(nth: usize) -> String {
    format!("node-{}", nth + 1)
}

/// The last lines of each file.
pub fn last_lines(logs: &[PathBuf]) -> String {
    let end = |log: &PathBuf| {
        let text = fs::read_to_string(log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        format!("--- {}\n{end}\n", log.file_stem().unwrap_or_default().display())
    };
    logs.iter().map(end).collect()
}
