//! One machine or three, each with a git clone of a case's bot, and the bot's users.

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use apolo::{ShardTotal, simulator::world::EventKind};
use harness::{
    DEADLINE,
    discord::happen,
    machines::{Library, Machines},
    manual::root,
    nodes::{PATIENT, name},
    said, until,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    case::{Case, Chore, Language, Storage},
    file, postgres,
};
use crate::libraries::bot::place;

const WRITE_EVERY: Duration = Duration::from_millis(250);

/// Builds the bot in Go, with the packages of Debian.
const GO_BUILD: &str = "GO111MODULE=off GOPATH=/usr/share/gocode go build -o ../bot-in-go bot.go";
const GO_WEBSOCKET: &str = "/usr/share/gocode/src/github.com/gorilla/websocket";

/// Runs the command of `apolo ship` as a login would. The machines share one file system.
const SSH: &str = r#"#!/bin/sh
while [ "$1" != -- ]; do shift; done
exec ip netns exec "$2" env HOME="${0%/*}" SHELL=/bin/sh sh -c "$3"
"#;

pub(super) struct Rig {
    pub(super) case: Case,
    pub(super) machines: Machines,
    /// The machine on which the owner starts the bot. Only this one has its coins.
    pub(super) home: usize,
    /// The owner's repository. It also has the programs for `apolo ship`.
    origin: PathBuf,
    version: u32,
    users: Option<AbortOnDropHandle<()>>,
    /// The ids of their messages.
    pub(super) written: watch::Sender<Vec<String>>,
}

impl Rig {
    /// The bot is ready, and has had no message yet. With `None`, the test has nothing more to do.
    pub(super) async fn new(case: Case) -> Option<Self> {
        if !has_tools(case) {
            return None;
        }
        let is_python = case.language == Language::Python;
        let library = if is_python { Library::DiscordPy } else { Library::DiscordJs };
        let machines = Machines::with_discord(library, |options| {
            options.guilds = 10;
            options.recommended_shards = ShardTotal::ONE;
        })
        .await?;
        let origin = machines.folder(0).with_file_name("origin");
        // Not the first by name, which a cluster might choose by itself.
        let home = usize::from(case.nodes > 1);
        let written = watch::Sender::default();
        let mut rig = Self { case, machines, home, origin, version: 0, users: None, written };
        rig.install();
        rig.store_earlier_coins();
        rig.configure();
        (0..case.nodes).for_each(|nth| rig.start_node(nth));
        if case.nodes > 1 {
            let waits = async || {
                let copies = rig.machines.copies(0).await.unwrap_or_default();
                copies.hosts.len() == case.nodes && copies.start_obstacle.is_some()
            };
            until("the bot waits for its home", waits).await;
            rig.apolo(0, &format!("apolo start --on {}", name(home)), 0).await;
        }
        rig.is_whole().await;
        Some(rig)
    }

    fn install(&mut self) {
        fs::create_dir(&self.origin).expect("a folder");
        // Node.js also looks for packages above the bot's folder.
        symlink(place("data/node_modules"), self.origin.with_file_name("node_modules"))
            .expect("a link");
        symlink(&self.machines.nodes.program, self.origin.join("apolo")).expect("a link");
        fs::write(self.origin.join("ssh"), SSH).expect("a file");
        sh(&self.origin, "chmod +x ssh; echo 'PATH=$HOME:$PATH' >.profile; git init -q -b main");
        self.commit("");
        for nth in 0..self.case.nodes {
            let clone =
                "git init -q; git remote add origin ../origin; git fetch -q; git checkout -q main";
            sh(&self.machines.folder(nth), clone);
        }
        if self.case.language == Language::Go {
            sh(&self.origin, GO_BUILD);
        }
    }

    fn store_earlier_coins(&self) {
        if self.case.storage == Storage::Postgres {
            postgres::start(self.home);
            postgres::query(self.home, &file::earlier_table());
        } else {
            file::create(&self.file(self.home), self.case.storage);
        }
    }

    fn configure(&mut self) {
        let poison = self.poison();
        let nodes = &mut self.machines.nodes;
        nodes.set("STORAGE", format!("{:?}", self.case.storage));
        nodes.set("COINS", self.case.file);
        nodes.set("POISON", poison.display());
        nodes.set("WEB_PORT", 8080);
        // The tests share few processors. No setting says anything about the bot's data.
        nodes.settings = vec![PATIENT.to_owned()];
        if self.case.chore == Chore::Renewal {
            nodes.settings.push("--bot-memory=300MiB".to_owned());
        }
        let bun = root().join("tests/frameworks/runtimes/node_modules/.bin/bun");
        let command = match self.case.language {
            Language::Node => "-- node bot.mjs",
            Language::Python => "-- .venv/bin/python bot.py",
            Language::Bun => &format!("-- {} bot.mjs", bun.display()),
            Language::Go => "-- ../bot-in-go",
        };
        nodes.settings.extend(command.split(' ').map(str::to_owned));
        if self.case.nodes > 1 {
            self.machines.succeed(0, "apolo ca create --ca-dir ca");
            self.machines.share_ca();
        }
    }

    pub(super) fn file(&self, nth: usize) -> PathBuf {
        self.machines.folder(nth).join(self.case.file)
    }

    /// The bot's `POISON`.
    pub(super) fn poison(&self) -> PathBuf {
        self.origin.with_file_name("poison")
    }

    /// Commits the next version of the bot, with this line at its end.
    pub(super) fn commit(&mut self, line: &str) {
        self.version += 1;
        let script = self.case.language.script();
        let code = fs::read_to_string(place("data").join(script)).expect("a file");
        fs::write(self.origin.join(script), code + line).expect("a file");
        let commit =
            "git -c user.name=Ada -c user.email=ada@example.org commit -qm 'change the bot'";
        sh(
            &self.origin,
            &format!("echo {} >version; git add version {script}; {commit}", self.version),
        );
    }

    /// Runs a script in the bot's folder on each machine.
    pub(super) fn everywhere(&self, script: &str) {
        (0..self.case.nodes).for_each(|nth| sh(&self.machines.folder(nth), script));
    }

    pub(super) fn start_node(&mut self, nth: usize) {
        if self.case.storage == Storage::Postgres {
            postgres::start(nth);
        }
        if self.case.nodes == 1 {
            let line = format!("apolo run {}", self.machines.nodes.settings.join(" "));
            self.machines.start(nth, &line);
        } else {
            self.machines.nodes.run(nth);
        }
    }

    /// Types a command line on a machine, and returns what it has said. It must end with this status.
    pub(super) async fn apolo(&self, nth: usize, line: &str, status: i32) -> String {
        let mut command = tokio::process::Command::from(self.machines.typed(nth, line));
        let path = format!("{}:{}", self.origin.display(), env::var("PATH").expect("it is set"));
        let output = timeout(DEADLINE, command.env("PATH", path).kill_on_drop(true).output()).await;
        let output = output.unwrap_or_else(|_| panic!("`{line}` does not end")).expect("it starts");
        let words = said(&output);
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.origin.with_file_name("commands.log"));
        writeln!(log.expect("a file"), "$ {line}\n{words}").expect("a file");
        assert_eq!(output.status.code(), Some(status), "{line}: {words}");
        words
    }

    /// Users write from now on.
    pub(super) fn start_users(&mut self) {
        let discord = Arc::clone(&self.machines.nodes.discord);
        let guilds = self.machines.nodes.guilds();
        let written = self.written.clone();
        self.users = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            for guild in guilds.into_iter().cycle() {
                written
                    .send_modify(|ids| ids.push(happen(&discord, guild, EventKind::MessageCreate)));
                sleep(WRITE_EVERY).await;
            }
        })));
    }

    pub(super) fn stop_users(&mut self) {
        self.users = None;
    }

    /// The rest of each line that a process of the bot has begun with this word, on any machine.
    pub(super) fn reported(&self, word: &str) -> Vec<String> {
        (0..self.case.nodes)
            .flat_map(|nth| self.machines.reported(nth, &format!("{word} ")))
            .collect()
    }

    pub(super) fn count(&self, word: &str) -> usize {
        self.reported(word).len()
    }

    /// Whether a process of the bot has started on a machine other than its first.
    pub(super) fn has_left_home(&self) -> bool {
        self.count("loaded") > self.machines.reported(self.home, "loaded ").len()
    }

    /// The machine on which the bot is ready.
    pub(super) async fn place(&self) -> usize {
        self.machines.places(0).await[0]
    }

    /// Waits until all nodes and the bot are ready.
    pub(super) async fn is_whole(&self) {
        if self.case.nodes == 1 {
            self.place().await;
            self.machines.nodes.are_whole().await;
        } else {
            self.machines.are_whole().await;
        }
    }

    /// Waits until the bot has answered some more messages, and saved if it does so while it runs.
    pub(super) async fn earns_coins(&self) {
        let answered = self.count("answered");
        let saved = self.count("saved");
        until("the bot answers", async || self.count("answered") >= answered + 4).await;
        if self.case.storage != Storage::OnlyAtExit {
            until("the bot saves", async || self.count("saved") > saved).await;
        }
    }
}

/// Whether this machine has what a case needs besides the bot's library. If not, the test is skipped.
fn has_tools(case: Case) -> bool {
    let has_storage = match case.storage {
        Storage::Postgres => postgres::programs().is_some(),
        // Python reads the database for the test.
        storage if storage.is_sqlite() && case.language == Language::Node => {
            skips::installs("pip", "tests/libraries")
                && skips::installs("npm", "tests/libraries/data")
        }
        _ => true,
    };
    let has_language = match case.language {
        Language::Bun => skips::installs("npm", "tests/frameworks/runtimes"),
        Language::Go if !Path::new(GO_WEBSOCKET).exists() => {
            skips::skip("golang-go and golang-github-gorilla-websocket-dev are not installed");
            false
        }
        _ => true,
    };
    has_storage && has_language
}

fn sh(folder: &Path, script: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(folder).env("GIT_CONFIG_GLOBAL", "/dev/null");
    let output = shell.output().expect("there is a shell");
    assert!(output.status.success(), "{script}: {}", said(&output));
}
