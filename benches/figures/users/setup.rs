//! Runs the bot on three nodes or alone, and causes its troubles.

use std::{path::Path, slice, sync::Arc, time::Duration};

use apolo::{
    ShardTotal,
    simulator::{Fault, Options, Simulator},
};
use harness::nodes::{Nodes, last_lines};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::{process::Child, time::sleep};

use super::notes::Notes;
use crate::{
    Failure,
    cluster::{Cluster, NODES, age, operate},
    comeback::find_node,
    cost::{GUILDS, SHARDS},
    mortal,
};

/// Events of all kinds, besides the users' messages and commands.
const EVENTS_PER_SECOND: f64 = 100.0;

/// What the owner of a bot that keeps nothing on its machine allows.
const CHOICES: [&str; 3] = ["--deploy=start-first", "--bot-moves=always", "--repeats=on"];

/// How long two of the three nodes are down.
const NO_QUORUM_FOR: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum SetupKind {
    Cluster,
    HoldingCluster,
    /// Under a supervisor that starts the bot again as soon as it has ended.
    Alone,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Trouble {
    Deploy,
    Crash,
    Hang,
    /// The bot's node gets SIGTERM, and starts again when it has ended.
    NodeRestart,
    /// The bot and its node are killed, and stay away.
    MachineLoss,
    /// The two other nodes are killed, and start again.
    NoQuorum,
    /// The same, but the bot's machine is one of the two.
    NoQuorumOrBot,
}

pub(super) struct Setup {
    pub(super) kind: SetupKind,
    runner: Runner,
    notes: NamedTempFile,
}

enum Runner {
    Nodes(Nodes),
    Supervisor(Supervisor),
}

struct Supervisor {
    discord: Arc<Simulator>,
    command: Vec<String>,
    log: NamedTempFile,
    bot: Option<Child>,
}

impl SetupKind {
    pub(super) const ALL: [Self; 3] = [Self::Cluster, Self::HoldingCluster, Self::Alone];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "three nodes",
            Self::HoldingCluster => "with --hold-commands",
            Self::Alone => "alone",
        }
    }
}

impl Trouble {
    pub(super) const ALL: [Self; 7] = [
        Self::Deploy,
        Self::Crash,
        Self::Hang,
        Self::NodeRestart,
        Self::MachineLoss,
        Self::NoQuorum,
        Self::NoQuorumOrBot,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Deploy => "a deploy",
            Self::Crash => "a crash",
            Self::Hang => "a hang",
            Self::NodeRestart => "the bot's node restarts",
            Self::MachineLoss => "the bot's machine is lost",
            Self::NoQuorum => "no quorum for 30 s",
            Self::NoQuorumOrBot => "the bot's machine and another are down for 30 s",
        }
    }
}

impl Setup {
    pub(super) async fn start(kind: SetupKind) -> Result<Self, Failure> {
        let options = Options {
            guilds: GUILDS,
            recommended_shards: ShardTotal::new(SHARDS)?,
            event_rate: EVENTS_PER_SECOND,
            // Discord allows more only to bots with over 150,000 guilds.
            max_concurrency: 1,
            ..Options::default()
        };
        let discord = Simulator::start(options).await?;
        let notes = NamedTempFile::new()?;
        discord.use_real_sizes();
        discord.inject(Fault::Withhold { events: ["INTERACTION_CREATE".to_owned()].into() })?;
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries/users.mjs");
        let command = [find_node()?, script, notes.path().to_owned()];
        let command = command.map(|path| path.display().to_string()).to_vec();
        let runner = if kind == SetupKind::Alone {
            let discord = Arc::new(discord);
            let log = NamedTempFile::new()?;
            let mut supervisor = Supervisor { discord, command, log, bot: None };
            supervisor.restart().await?;
            Runner::Supervisor(supervisor)
        } else {
            let holds = (kind == SetupKind::HoldingCluster).then_some("--hold-commands=2min");
            let flags = CHOICES.into_iter().chain(holds).chain(["--"]);
            let flags: Vec<_> = flags.chain(command.iter().map(String::as_str)).collect();
            Runner::Nodes(Cluster::start(discord, NODES, SHARDS as usize, &flags).await?.nodes)
        };
        Ok(Self { kind, runner, notes })
    }

    pub(super) async fn age(&self) -> Result<(), Failure> {
        let Runner::Nodes(nodes) = &self.runner else { return Ok(()) };
        age(nodes, GUILDS, EVENTS_PER_SECOND).await
    }

    pub(super) fn discord(&self) -> Arc<Simulator> {
        Arc::clone(match &self.runner {
            Runner::Nodes(nodes) => &nodes.discord,
            Runner::Supervisor(supervisor) => &supervisor.discord,
        })
    }

    pub(super) fn notes(&self) -> &Path {
        self.notes.path()
    }

    /// Returns when the owner and the supervisor have done their part.
    pub(super) async fn cause(&mut self, trouble: Trouble) -> Result<(), Failure> {
        let (process, node) = Notes::read(self.notes())?.last.ok_or("the bot has never run")?;
        let bot = Pid::from_raw(process).ok_or("no process")?;
        match (&mut self.runner, trouble) {
            (Runner::Nodes(nodes), _) => {
                let host = nodes.index_of(&node).ok_or("no node has started the bot")?;
                strike(nodes, trouble, host, bot).await?;
            }
            (Runner::Supervisor(it), Trouble::Deploy | Trouble::Crash) => it.restart().await?,
            (Runner::Supervisor(_), Trouble::Hang) => kill_process(bot, Signal::USR2)?,
            (Runner::Supervisor(it), Trouble::MachineLoss) => it.kill().await?,
            (Runner::Supervisor(it), Trouble::NoQuorumOrBot) => {
                it.kill().await?;
                sleep(NO_QUORUM_FOR).await;
                it.restart().await?;
            }
            (Runner::Supervisor(_), Trouble::NodeRestart | Trouble::NoQuorum) => {}
        }
        Ok(())
    }

    /// Does what an operator would do after the trouble.
    pub(super) async fn mend(&mut self, trouble: Trouble) -> Result<(), Failure> {
        match &mut self.runner {
            Runner::Nodes(nodes) => start_all(nodes),
            Runner::Supervisor(it) if matches!(trouble, Trouble::Hang | Trouble::MachineLoss) => {
                it.restart().await?;
            }
            Runner::Supervisor(_) => {}
        }
        Ok(())
    }

    /// Whether all nodes run shards, and could take over from each other.
    pub(super) async fn is_whole(&self) -> bool {
        let Runner::Nodes(nodes) = &self.runner else { return true };
        for nth in 0..NODES {
            if !nodes.has_shards(nth).await {
                return false;
            }
        }
        nodes.is_whole().await
    }

    pub(super) fn last_lines(&self) -> String {
        match &self.runner {
            Runner::Nodes(nodes) => nodes.last_lines(),
            Runner::Supervisor(it) => last_lines(slice::from_ref(&it.log.path().to_owned())),
        }
    }
}

impl Supervisor {
    async fn kill(&mut self) -> Result<(), Failure> {
        if let Some(mut bot) = self.bot.take() {
            bot.kill().await?;
        }
        Ok(())
    }

    async fn restart(&mut self) -> Result<(), Failure> {
        self.kill().await?;
        let mut bot = mortal::command(&self.command[0], self.log.path())?;
        bot.args(&self.command[1..]).arg(self.discord.api_url());
        self.bot = Some(bot.env("DISCORD_TOKEN", "a.benchmark.token").spawn()?);
        Ok(())
    }
}

async fn strike(nodes: &mut Nodes, trouble: Trouble, host: usize, bot: Pid) -> Result<(), Failure> {
    match trouble {
        Trouble::Deploy => operate(nodes, host, "deploy").await?,
        Trouble::Crash => kill_process(bot, Signal::KILL)?,
        Trouble::Hang => kill_process(bot, Signal::USR2)?,
        Trouble::NodeRestart => {
            nodes.stop(host).await;
            nodes.run(host);
        }
        Trouble::MachineLoss => switch_off(nodes, host, bot),
        Trouble::NoQuorum => {
            (0..NODES).filter(|nth| *nth != host).for_each(|nth| nodes.kill(nth));
            sleep(NO_QUORUM_FOR).await;
            start_all(nodes);
        }
        Trouble::NoQuorumOrBot => {
            switch_off(nodes, host, bot);
            nodes.kill((host + 1) % NODES);
            sleep(NO_QUORUM_FOR).await;
            start_all(nodes);
        }
    }
    Ok(())
}

fn switch_off(nodes: &mut Nodes, host: usize, bot: Pid) {
    nodes.kill(host);
    // It may have ended with its node.
    let _ = kill_process(bot, Signal::KILL);
}

fn start_all(nodes: &mut Nodes) {
    let running: Vec<_> = nodes.running().collect();
    (0..NODES).filter(|nth| !running.contains(nth)).for_each(|nth| nodes.run(nth));
}
