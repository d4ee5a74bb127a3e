//! Three machines with their own names, networks and copies of a real bot's folder, and users who keep writing.
//!
//! A test calls [`Machines::new`], [`Machines::form`] and [`Machines::keep_writing`]. It then gives a list of timed
//! troubles to [`Machines::suffer`], and checks what the users have got.

pub(crate) mod network;
pub mod plan;
mod troubles;

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Command, Output},
    sync::Arc,
    time::Duration,
};

use apolo::{
    ShardTotal,
    api::CopiesView,
    simulator::{Options, Simulator, world::EventKind},
};
pub use network::{is_inside, isolated};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;
pub use troubles::{PendingTroubles, Trouble};

use crate::{
    apolo,
    discord::{happen, quiet_discord},
    manual::root,
    nodes::{Nodes, TOKEN, name},
    said, until,
};

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The library of the bot, which answers every message (`tests/libraries/answers.*`).
#[derive(Clone, Copy, Debug)]
pub enum Library {
    DiscordJs,
    /// The same bot, as the child of a `ShardingManager`.
    ShardingManager,
    DiscordPy,
    /// The same bot, as the child of a script that starts it again.
    PythonManager,
}

impl Library {
    /// Starts the bot in its folder.
    pub const fn command(self) -> &'static str {
        match self {
            Self::DiscordJs => "node answers.mjs",
            Self::ShardingManager => "node manager.mjs",
            Self::DiscordPy => ".venv/bin/python answers.py",
            Self::PythonManager => ".venv/bin/python manager.py",
        }
    }

    /// The installer, the folder that it fills, and the bot's own file.
    const fn parts(self) -> [&'static str; 3] {
        match self {
            Self::DiscordJs | Self::ShardingManager => ["npm", "node_modules", "answers.mjs"],
            Self::DiscordPy | Self::PythonManager => ["pip", ".venv", "answers.py"],
        }
    }
}

pub struct Machines {
    pub nodes: Nodes,
    library: Library,
    /// The ids of all messages so far.
    sent: watch::Sender<Vec<String>>,
    users: Option<AbortOnDropHandle<()>>,
}

impl Machines {
    /// Gives each machine the bot's folder, with its token in `.env`. No node runs yet.
    ///
    /// With `None`, the test has nothing more to do: it was skipped, or has just passed in a network of its own.
    pub async fn new(library: Library) -> Option<Self> {
        Self::with_discord(library, |_| ()).await
    }

    /// The same, for a bot that may overlap, move and get an event twice.
    pub async fn allowing_all(library: Library) -> Option<Self> {
        let mut machines = Self::new(library).await?;
        machines.nodes.allow_overlap_moves_and_repeats();
        Some(machines)
    }

    /// Like [`Self::new`], with other options of the simulator.
    pub async fn with_discord(library: Library, adjust: fn(&mut Options)) -> Option<Self> {
        let [installer, packages, script] = library.parts();
        (skips::installs(installer, "tests/libraries") && network::is_isolated()).then_some(())?;
        let mut options = Options { addr: (network::OWN_HOST, 0).into(), ..quiet_discord() };
        adjust(&mut options);
        let shards = options.recommended_shards;
        let discord = Simulator::start(options).await.expect("it starts");
        let program = fs::canonicalize(apolo().get_program()).expect("it was built");
        let mut nodes = Nodes::prepare(&program, discord, shards, 3).expect("a directory");
        nodes.move_to_machines();
        nodes.set("BOTS_OWN_TOKEN", TOKEN);
        nodes.set("NPM_CONFIG_UPDATE_NOTIFIER", false);
        let source = root().join("tests/libraries");
        let package = serde_json::json!({ "scripts": { "start": library.command() } }).to_string();
        for folder in (0..3).map(|nth| nodes.file(nth, "")) {
            fs::create_dir(&folder).expect("a folder");
            for script in [script, "manager.mjs", "manager.py"] {
                fs::copy(source.join(script), folder.join(script)).expect("a file");
            }
            symlink(source.join(packages), folder.join(packages)).expect("a link");
            fs::write(folder.join("package.json"), &package).expect("a file");
            fs::write(folder.join(".env"), format!("DISCORD_TOKEN={TOKEN}\n")).expect("a file");
        }
        Some(Self { nodes, library, sent: watch::Sender::default(), users: None })
    }

    pub fn folder(&self, nth: usize) -> PathBuf {
        self.nodes.file(nth, "")
    }

    /// Any program, on a machine.
    pub fn command(nth: usize, program: &str) -> Command {
        let words = network::enter(nth);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).arg(program);
        command
    }

    /// A command line of apolo, typed in the bot's folder. No word has a space.
    pub fn typed(&self, nth: usize, line: &str) -> Command {
        let mut command = self.nodes.command(nth);
        command.args(line.strip_prefix("apolo ").expect("a command of apolo").split_whitespace());
        command
    }

    /// Starts a command line that keeps running.
    pub fn start(&mut self, nth: usize, line: &str) {
        self.nodes.spawn(nth, self.typed(nth, line)).expect("it starts");
    }

    /// Runs a command line to its end.
    pub fn run(&self, nth: usize, line: &str) -> Output {
        self.typed(nth, line).output().expect("it starts")
    }

    /// The same, and returns what it has said. It must succeed.
    pub fn succeed(&self, nth: usize, line: &str) -> String {
        let output = self.run(nth, line);
        assert!(output.status.success(), "{line}: {}", said(&output));
        said(&output)
    }

    /// Copies the first machine's CA to the others.
    pub fn share_ca(&self) {
        for nth in [1, 2] {
            let copied = Command::new("cp")
                .arg("-a")
                .args([self.folder(0).join("ca"), self.folder(nth)])
                .status();
            assert!(copied.expect("a command of every system").success());
        }
    }

    /// Starts a new cluster that runs the bot, with these flags, and waits until the bot is ready. A single copy that
    /// may not move has its home on the first machine.
    pub async fn form(&mut self, flags: &str) {
        self.start_nodes(flags);
        self.choose_first_home().await;
        self.are_whole().await;
    }

    /// Starts the nodes of a new cluster, with these flags and the bot's command.
    pub fn start_nodes(&mut self, flags: &str) {
        self.succeed(0, "apolo ca create --ca-dir ca");
        self.share_ca();
        let settings = format!("{flags} -- {}", self.library.command());
        self.nodes.settings = settings.split_whitespace().map(str::to_owned).collect();
        (0..3).for_each(|nth| self.nodes.run(nth));
    }

    /// Starts the bot of a new cluster on the first machine, if it waits for that choice.
    pub async fn choose_first_home(&self) {
        let mut seen = CopiesView::default();
        let is_decided = async || {
            seen = self.copies(0).await.unwrap_or_default();
            seen.hosts.len() == 3 && (seen.start_obstacle.is_some() || !seen.rows.is_empty())
        };
        until("the bot starts, or waits for its home", is_decided).await;
        if seen.start_obstacle.is_some() {
            self.succeed(0, &format!("apolo start --on {}", name(0)));
        }
    }

    /// Stops a node with this signal. It must end with status 0.
    pub async fn stop(&mut self, nth: usize, signal: &str) {
        self.nodes.signal(nth, signal);
        assert!(self.nodes.ended(nth).await.success());
    }

    /// From now on, users write a message at this interval.
    pub fn keep_writing(&mut self, every: Duration) {
        let discord = Arc::clone(&self.nodes.discord);
        let sent = self.sent.clone();
        self.users = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            // The simulator knows a guild once its shard has connected. A bot without apolo has one shard.
            let totals = [quiet_discord().recommended_shards, ShardTotal::ONE];
            let mut guilds = Vec::new();
            while guilds.is_empty() {
                sleep(Duration::from_millis(10)).await;
                for total in totals {
                    guilds.extend(total.shards().flat_map(|shard| discord.guild_ids(shard, total)));
                }
            }
            guilds.sort_unstable();
            for guild in guilds.into_iter().cycle() {
                sent.send_modify(|sent| {
                    sent.push(happen(&discord, guild, EventKind::MessageCreate))
                });
                sleep(every).await;
            }
        })));
    }

    pub fn stop_writing(&mut self) {
        self.users = None;
    }

    /// The ids of the messages that users have written, without so many first ones.
    pub fn written_after(&self, count: usize) -> Vec<String> {
        self.sent.borrow()[count..].to_vec()
    }

    /// Waits until the bot answers a message that is written from now on.
    pub async fn answers(&self) {
        let from = self.sent.borrow().len();
        let has_answered = async || {
            let answered = self.answered();
            self.sent.borrow()[from..].iter().any(|id| answered.contains(id))
        };
        until("the bot answers", has_answered).await;
    }

    /// Checks that every message so far gets an answer, and that each shard has identified once. Returns their number.
    pub async fn assert_nothing_lost(&self) -> usize {
        let mut sent: BTreeSet<_> = self.sent.borrow().iter().cloned().collect();
        // A hang has stopped the handlers of these.
        (0..3)
            .flat_map(|nth| self.reported(nth, "interrupted "))
            .for_each(|id| _ = sent.remove(&id));
        until("every message has an answer", async || self.answered().is_superset(&sent)).await;
        assert_eq!(self.nodes.identifies_spent(), 0);
        sent.len()
    }

    fn answered(&self) -> BTreeSet<String> {
        (0..3).flat_map(|nth| self.reported(nth, "answered ")).collect()
    }

    /// The rest of each line of a machine's output that begins like this.
    pub fn reported(&self, nth: usize, start: &str) -> Vec<String> {
        self.nodes
            .log(nth)
            .lines()
            .filter_map(|line| line.strip_prefix(start))
            .map(str::to_owned)
            .collect()
    }

    /// The ids of the bot's processes on a machine that have got ready, and still run.
    pub fn bots(&self, nth: usize) -> Vec<String> {
        let runs = |pid: &String| fs::read_link(format!("/proc/{pid}/exe")).is_ok();
        let mut bots: Vec<_> = self.reported(nth, "ready ").into_iter().filter(runs).collect();
        // discord.py says so again after each IDENTIFY.
        bots.dedup();
        bots
    }

    pub async fn copies(&self, nth: usize) -> Option<CopiesView> {
        // Each answer costs the nodes processor time.
        sleep(LOOK_EVERY).await;
        self.nodes.view(nth).await?.gateway?.copies
    }

    /// The machine of each copy, once all are ready and none is moving, as this machine knows it.
    pub async fn places(&self, nth: usize) -> Vec<usize> {
        let mut seen = CopiesView::default();
        let is_settled = async || {
            seen = self.copies(nth).await.unwrap_or_default();
            seen.ready > 0 && seen.ready == seen.wanted && seen.rows.len() == seen.ready as usize
        };
        until("all copies are ready", is_settled).await;
        seen.rows.iter().filter_map(|row| self.nodes.index_of(&row.node)).collect()
    }

    /// Waits until the cluster can lose any machine.
    pub async fn are_whole(&self) {
        let can_move =
            |copies: CopiesView| copies.hosts.len() == 3 && copies.ready == copies.wanted;
        let is_whole = async || {
            let mut is_whole = true;
            for nth in 0..3 {
                is_whole = is_whole && self.copies(nth).await.is_some_and(can_move);
            }
            is_whole && self.nodes.is_whole().await
        };
        until("the cluster is whole", is_whole).await;
    }
}
