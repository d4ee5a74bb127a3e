//! Keeps the bot from its real files, databases and webhooks.
//!
//! A run has one network, in which the bot reaches only the addresses that are forwarded (`forward.rs`): its nodes, the
//! simulator, and those of `--allow-host` (`hosts.rs`). Each process gets its own view of the files (`launch/sandbox`).

mod forward;
mod hosts;

use std::{
    collections::BTreeSet,
    env,
    fs::{self, Permissions},
    io,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
    sync::Arc,
};

use tempfile::TempDir;
use tokio::{
    net::{TcpListener, lookup_host},
    task::JoinSet,
};

use crate::app::cli::{
    CommandFailure,
    launch::sandbox::{HOSTS_FILE, WITHOUT_SANDBOX},
    output::{reached, say},
};
use apolo_base::system::sandbox::SandboxKeeper;
use forward::{Destination, forward};
use hosts::{AllowedHost, HostsInside};

/// Follows the bot's first crash.
pub(super) const ADVICE: &str = "The bot runs in a sandbox. If it needs a test database or an API, add --allow-host HOST:PORT. To reach its website or debugger, add --publish PORT. It can write only to its folder, the home folder and /tmp.";

const HOW_TO_ALLOW: &str = "\
The sandbox keeps the bot from its real data. It needs Linux, with user namespaces. To allow them:
- on Ubuntu: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
- in Docker: --security-opt seccomp=unconfined --security-opt apparmor=unconfined --tmpfs /tmp
- elsewhere: sudo sysctl user.max_user_namespaces=10000 kernel.unprivileged_userns_clone=1";

#[derive(clap::Args, Debug)]
pub(super) struct SandboxArguments {
    /// Let the bot reach this address, such as a test database or an API; can be repeated
    #[arg(long, value_name = "HOST:PORT", requires = "command")]
    allow_host: Vec<AllowedHost>,
    /// Open this port of the bot on 127.0.0.1, such as its website or a debugger; can be repeated
    #[arg(long, value_name = "PORT", requires = "command", value_parser = clap::value_parser!(u16).range(1..))]
    publish: Vec<u16>,
    /// Run the bot without a sandbox, so that it can change its real files and databases
    #[arg(long, conflicts_with_all = ["allow_host", "publish"])]
    pub(super) no_sandbox: bool,
}

/// The sandbox of a run. Dropping this removes the bot's changes.
#[derive(Debug)]
pub(super) struct Sandbox {
    keeper: Arc<SandboxKeeper>,
    folder: TempDir,
    /// The addresses inside that lead out.
    exits: BTreeSet<SocketAddr>,
    forwarding: JoinSet<()>,
}

impl Sandbox {
    /// Call this before any node listens, so that the nodes avoid the published ports.
    pub(super) async fn open(arguments: &SandboxArguments) -> Result<Self, CommandFailure> {
        let hosts = HostsInside::of(&arguments.allow_host);
        let folder = make_folder(&hosts).map_err(|error| {
            CommandFailure::failed(format!("can't make a temporary directory: {error}"))
        })?;
        let keeper = start_keeper(&folder).map_err(|error| {
            CommandFailure::failed(format!("can't make a sandbox for the bot: {error}"))
                .help(format!("{HOW_TO_ALLOW}\n{WITHOUT_SANDBOX}"))
        })?;
        let keeper = Arc::new(keeper);
        let mut sandbox =
            Self { keeper, folder, exits: BTreeSet::new(), forwarding: JoinSet::new() };
        for (inside, outside) in hosts.addresses {
            let outside = outside.to_string();
            if let Err(error) = lookup_host(&outside).await {
                return Err(CommandFailure::usage(format!("--allow-host {outside}: {error}")));
            }
            sandbox.lead_out(inside, outside)?;
        }
        for port in BTreeSet::from_iter(&arguments.publish) {
            sandbox.publish(*port).await?;
        }
        Ok(sandbox)
    }

    /// Lets the bot reach ports of this run under their own addresses.
    pub(super) fn allow(&mut self, ports: Vec<SocketAddr>) -> Result<(), CommandFailure> {
        let mut addresses = ports.into_iter().map(reached);
        addresses.try_for_each(|address| self.lead_out(address, address.to_string()))
    }

    /// The id of the process that holds the namespaces.
    pub(super) fn keeper(&self) -> u32 {
        self.keeper.id()
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn lead_out(&mut self, inside: SocketAddr, outside: String) -> Result<(), CommandFailure> {
        if !self.exits.insert(inside) {
            return Ok(());
        }
        let listen = || {
            let listener = self.keeper.listen(inside)?;
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let listener = listen().map_err(|error| {
            CommandFailure::failed(format!("can't let the bot reach {outside}: {error}"))
        })?;
        self.forwarding.spawn(forward(listener, Destination::Outside(outside)));
        Ok(())
    }

    async fn publish(&mut self, port: u16) -> Result<(), CommandFailure> {
        // A connection would go out and in for ever.
        if self.exits.iter().any(|exit| exit.ip().is_loopback() && exit.port() == port) {
            return Err(CommandFailure::usage(format!(
                "--publish and --allow-host both have port {port}"
            ))
            .help(
                "Use --publish if the bot listens there, and --allow-host if it connects there.",
            ));
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
            CommandFailure::failed(format!("can't publish port {port}: {error}"))
        })?;
        let destination = Destination::Inside(Arc::clone(&self.keeper), port);
        self.forwarding.spawn(forward(listener, destination));
        Ok(())
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        self.keeper.end();
    }
}

impl SandboxArguments {
    /// Says what the bot can change and reach.
    pub(super) fn introduce(&self) -> Result<(), CommandFailure> {
        if self.no_sandbox {
            return say("sandbox    none: the bot can change its real files and databases");
        }
        say("sandbox    the bot's changes to files are gone after a deploy, and after this run")?;
        let mut reachable = vec!["apolo".to_owned()];
        reachable.extend(self.allow_host.iter().map(ToString::to_string));
        say(format_args!("           it reaches only {} (--allow-host)", reachable.join(", ")))?;
        for port in &self.publish {
            say(format_args!("           its port {port} is open at 127.0.0.1:{port}"))?;
        }
        Ok(())
    }
}

/// Only this user may look into it, because it gets copies of the files that the bot changes.
fn make_folder(hosts: &HostsInside) -> io::Result<TempDir> {
    let folder = tempfile::Builder::new()
        .prefix("apolo-sandbox-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()?;
    let real = fs::read("/etc/hosts").unwrap_or_default();
    fs::write(folder.path().join(HOSTS_FILE), hosts.file(&String::from_utf8_lossy(&real)))?;
    Ok(folder)
}

fn start_keeper(folder: &TempDir) -> io::Result<SandboxKeeper> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["exec", "--keep-sandbox"]).arg(folder.path()).env_clear();
    SandboxKeeper::start(command)
}
