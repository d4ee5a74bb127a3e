//! Three machines with a real sshd and a clone each, their origin, and the owner's clone.

use std::{
    env,
    fs::{self, File},
    net::TcpStream,
    os::unix::{fs::symlink, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use apolo::simulator::Options;

use crate::{
    NodeProcess, apolo,
    machines::{Library, Machines, Trouble},
    manual::root,
    nodes::name,
    said, until,
};

const SSHD: &str = "/usr/sbin/sshd";

/// It needs nvm, the node's `PATH`, and none of the node's other variables. Like `npm install`, it changes the lock file. Like
/// `npm ci`, it first removes its result.
const BUILD_SCRIPT: &str = "rm -f built; from-nvm; from-node; test -z $NODE_ENV
echo more >>package-lock.json; echo half built
! test -e pause || sleep $(cat pause)
! test -e unbuildable && cp version built";

/// More habits of the bot. With `lacks`, a ready listener fails. `typed` has the author and the text of a message. With
/// `mute`, the bot answers no command.
const HABITS: &str = r#"client.on("error", console.error);
if (existsSync("lacks")) client.once(ready, async () => await import("no-such-module"));
if (!existsSync("mute")) client.on("interactionCreate", (command) => command.reply("pong").catch(console.error));
const version = read("version").trim();
client.once(ready, () => console.log(`runs version ${version} as ${process.pid}`));
setInterval(() => {
  const [id, content] = read("typed")?.split(" ") ?? [];
  if (!content) return;
  rmSync("typed");
  const reply = async (text) => console.log(`replied ${id} ${text}`);
  client.emit("messageCreate", { id: "typed", author: { id }, content, reply, channel: { send: async () => {} } });
}, 100);
"#;

const DATA: &str = "the users' levels";

pub struct Rig {
    pub machines: Machines,
    /// The home of all users.
    pub home: PathBuf,
    servers: [Option<NodeProcess>; 3],
    versions: u32,
}

/// Runs a script that must succeed, and returns its output.
pub fn sh(folder: &Path, script: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(folder).env("GIT_CONFIG_GLOBAL", "/dev/null");
    for role in ["AUTHOR", "COMMITTER"] {
        shell
            .env(format!("GIT_{role}_NAME"), "Ada")
            .env(format!("GIT_{role}_EMAIL"), "ada@example.org");
    }
    let output = shell.output().expect("there is a shell");
    assert!(output.status.success(), "{script}: {}", said(&output));
    said(&output)
}

/// Runs a command that must end with this status, and returns what it has said.
pub async fn expect_status(command: Command, status: i32) -> String {
    let output = tokio::process::Command::from(command).output().await.expect("it starts");
    assert_eq!(output.status.code(), Some(status), "{}", said(&output));
    said(&output)
}

/// The block of code in this language in the chores.
pub fn recipe(language: &str) -> String {
    let page = fs::read_to_string(root().join("docs/chores.md")).expect("it is there");
    let (_, rest) = page.split_once(&format!("```{language}\n")).expect("it has the recipe");
    rest.split("```").next().expect("a part").to_owned()
}

impl Rig {
    /// The bot has version 1, and runs with these flags.
    pub async fn new(flags: &str) -> Option<Self> {
        Self::with_discord(flags, |_| ()).await
    }

    /// The same, with other options of the simulator.
    pub async fn with_discord(flags: &str, adjust: fn(&mut Options)) -> Option<Self> {
        if !Path::new(SSHD).exists() {
            skips::skip("`apolo ship` is tested with sshd");
            return None;
        }
        let machines = Machines::with_discord(Library::DiscordJs, adjust).await?;
        let home = machines.folder(0).with_file_name("home");
        let mut rig = Self { machines, home, servers: [None, None, None], versions: 0 };
        rig.prepare_logins();
        sh(&rig.home, "git init -q --bare -b main origin; git clone -q origin owner");
        fs::write(rig.home.join("owner/build.sh"), BUILD_SCRIPT).expect("a file");
        rig.push("printf '%s\\n' levels.json .env built >.gitignore; git checkout -qB main");
        for nth in 0..3 {
            let clone = "git init -q; git remote add origin ${PWD%/*}/home/origin; git fetch -q; git checkout -q main";
            sh(
                &rig.machines.folder(nth),
                &format!("{clone}; cp version built; echo edited >>notes"),
            );
            fs::write(rig.machines.folder(nth).join("levels.json"), DATA).expect("a file");
            let script = rig.machines.folder(nth).join("answers.mjs");
            let login = "await client[start]";
            let habits = format!("{HABITS}{}{login}", recipe("js"));
            let bot = fs::read_to_string(&script).expect("it is there").replace(login, &habits);
            fs::write(script, bot).expect("a file");
            rig.start_sshd(nth).await;
        }
        let home = rig.home.display().to_string();
        let path = format!("{home}/tools:{home}/bin:{}", env::var("PATH").expect("it is set"));
        for (name, value) in [("PATH", &*path), ("HOME", &home), ("NODE_ENV", "production")] {
            rig.machines.nodes.set(name, value);
        }
        rig.machines.form(flags).await;
        rig.machines.keep_writing(Duration::from_millis(500));
        Some(rig)
    }

    fn prepare_logins(&self) {
        let home = self.home.display();
        let bin = self.home.join("bin");
        fs::create_dir_all(&bin).expect("a folder");
        symlink(self.machines.nodes.program.clone(), bin.join("apolo")).expect("a link");
        // `/run` is the test's own.
        let script = format!(
            r#"mkdir -p /run/sshd .nvm client tools
            ssh-keygen -q -t ed25519 -N '' -f key
            echo 'printf Welcome; PATH=$HOME/bin:$HOME/client:$PATH' >.profile
            echo 'PATH=$NVM_DIR:$PATH' >.nvm/nvm.sh
            ln -s /bin/true .nvm/from-nvm
            ln -s /bin/true tools/from-node
            printf '%s\n' 'HostKey {home}/key' 'AuthorizedKeysFile {home}/key.pub' 'StrictModes no' 'PidFile none' \
                'SetEnv HOME={home}' >sshd_config
            echo "* $(cat key.pub)" >known_hosts
            printf '%s\n' 'IdentityFile {home}/key' 'UserKnownHostsFile {home}/known_hosts' 'BatchMode yes' >ssh_config
            printf '#!/bin/sh\nexec %s -F {home}/ssh_config "$@"\n' "$(command -v ssh)" >client/ssh
            chmod +x client/ssh"#
        );
        sh(&self.home, &script);
    }

    pub async fn start_sshd(&mut self, nth: usize) {
        let mut sshd = Machines::command(nth, SSHD);
        sshd.args(["-D", "-f"]).arg(self.home.join("sshd_config"));
        self.servers[nth] = Some(NodeProcess::start(&mut sshd));
        until("sshd listens", async || TcpStream::connect((name(nth), 22)).is_ok()).await;
    }

    pub fn stop_sshd(&mut self, nth: usize) {
        self.servers[nth] = None;
    }

    /// Pushes the next version, with the changes of this script, and returns its number.
    pub fn push(&mut self, script: &str) -> u32 {
        self.versions += 1;
        let version = self.versions;
        let change =
            format!("echo {version} | tee version >package-lock.json; touch notes; {script}");
        let push =
            format!("git add -A; git commit -qm 'version {version}'; git push -qf origin HEAD");
        sh(&self.home.join("owner"), &format!("{change}\n{push}"));
        version
    }

    /// `apolo ship` on the owner's computer, in a process group of its own.
    pub fn command(&self) -> Command {
        let path =
            format!("{}/client:{}", self.home.display(), env::var("PATH").expect("it is set"));
        let mut ship = apolo();
        ship.arg("ship").current_dir(self.home.join("owner")).env("PATH", path);
        ship.stdin(Stdio::null()).process_group(0);
        ship
    }

    /// The same, typed in the bot's folder on this machine.
    pub async fn ship_on(&self, nth: usize, status: i32, words: &[&str]) -> String {
        let mut ship = self.command();
        ship.current_dir(self.machines.folder(nth)).args(words);
        expect_status(ship, status).await
    }

    /// The arguments of the first run.
    pub fn arguments(&self) -> Vec<String> {
        let machine = |nth| format!("{}:{}", name(nth), self.machines.folder(nth).display());
        ["--build=sh -e build.sh".to_owned()].into_iter().chain((0..3).map(machine)).collect()
    }

    /// Runs `apolo ship`, which must end with this status, and returns what it has said.
    pub async fn ship(&self, status: i32, words: &[impl AsRef<std::ffi::OsStr>]) -> String {
        let mut ship = self.command();
        ship.args(words);
        expect_status(ship, status).await
    }

    /// The version of each machine. It is 0 unless the sources and the build agree.
    pub fn versions(&self) -> [u32; 3] {
        [0, 1, 2].map(|nth| {
            let read = |file| fs::read_to_string(self.machines.folder(nth).join(file)).ok();
            let version = read("version").filter(|version| Some(version) == read("built").as_ref());
            version.and_then(|version| version.trim().parse().ok()).unwrap_or(0)
        })
    }

    /// The version of a machine's sources.
    pub fn checked_out(&self, nth: usize) -> Option<u32> {
        fs::read_to_string(self.machines.folder(nth).join("version")).ok()?.trim().parse().ok()
    }

    /// How many processes with this version have got ready on each machine.
    pub fn starts_of(&self, version: u32) -> [usize; 3] {
        let start = format!("runs version {version} as ");
        [0, 1, 2].map(|nth| self.machines.reported(nth, &start).len())
    }

    /// The version of each process that has got ready, and still runs.
    pub fn running_versions(&self) -> Vec<u32> {
        let lines = (0..3).flat_map(|nth| self.machines.reported(nth, "runs version "));
        let running = lines.filter_map(|line| {
            let (version, pid) = line.split_once(" as ")?;
            fs::read_link(format!("/proc/{pid}/exe")).ok()?;
            version.parse().ok()
        });
        running.collect()
    }

    pub async fn drained(&self, nth: usize) -> Vec<String> {
        let nodes = self.machines.nodes.view(nth).await.expect("it runs").nodes.into_iter();
        nodes.filter(|node| node.stays_drained).map(|node| node.name).collect()
    }

    /// Waits until no machine works on a step any more.
    pub async fn are_unlocked(&self) {
        for nth in 0..3 {
            let lock = File::create(self.machines.folder(nth).join(".git/apolo-ship.lock"))
                .expect("a file");
            until("the folder is unlocked", async || lock.try_lock().is_ok()).await;
        }
    }

    pub fn assert_own_files_stay(&self) {
        for nth in 0..3 {
            let read = |file| {
                fs::read_to_string(self.machines.folder(nth).join(file)).expect("it is there")
            };
            assert_eq!([read("levels.json"), read("notes")], [DATA, "edited\n"]);
            assert!(read(".env").starts_with("DISCORD_TOKEN="));
        }
    }

    /// Checks that the bot comes back on the same machine.
    pub async fn survives_a_crash(&mut self) {
        let at = self.machines.places(0).await;
        let starts = self.machines.reported(at[0], "ready ").len();
        self.machines.suffer(&[(0, Trouble::BotCrashes)]).await;
        until("the restart", async || self.machines.reported(at[0], "ready ").len() > starts).await;
        self.machines.answers().await;
    }
}
