//! Three machines with their own names, networks and folders, and a Discord whose users keep writing.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::{Write as _, stderr},
    path::PathBuf,
    process::{Command, Output, Stdio},
    sync::Arc,
    time::Duration,
};

use apolo::{
    ShardTotal,
    api::{CopiesView, RaftRole, StatusView},
    simulator::{Options, Simulator, world::EventKind},
};
use harness::{
    NodeProcess, apolo,
    discord::{happen, quiet_discord},
    nodes::{TOKEN, name},
    said, until,
};
use tempfile::TempDir;
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::libraries::bot::place;

/// With its own process ids, nothing outlives a test.
const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Connects the machines to a bridge, where the test has its Discord.
const NETWORK: &str = r#"
mount -t tmpfs none /run
echo "127.0.0.1 localhost" >/run/hosts
ip link set lo up
# Without an address of its own, the bridge would change it with its ports.
ip link add lan up address 02:00:00:00:00:01 type bridge
ip address add 10.0.0.254/24 dev lan
for n in 1 2 3; do
  ip netns add node-$n
  ip link add node-$n up master lan type veth peer name eth0 netns node-$n
  ip -n node-$n address add 10.0.0.$n/24 dev eth0
  ip -n node-$n link set eth0 up
  ip -n node-$n link set lo up
  echo "10.0.0.$n node-$n" >>/run/hosts
done
mount --bind /run/hosts /etc/hosts
IN_TEST_NETWORK=1 "$@"
"#;

/// Whether this test is in its own network. If not, this runs it there, and the caller has nothing more to do.
pub(super) fn is_isolated() -> bool {
    if env::var_os("IN_TEST_NETWORK").is_some() {
        return true;
    }
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(NAMESPACES).args(["sh", "-ec", NETWORK, "sh"]);
        command
    };
    if !isolated().arg("true").output().is_ok_and(|it| it.status.success()) {
        skips::skip("three machines need root, unshare, and ip with bridges");
        return false;
    }
    let (thread, mut test) = (std::thread::current(), isolated());
    test.arg(env::current_exe().expect("a path")).args([
        "--include-ignored",
        "--nocapture",
        "--exact",
    ]);
    let output = test.args(thread.name()).stderr(Stdio::inherit()).output().expect("it starts");
    assert!(said(&output).contains("ok. 1 passed"), "{}", said(&output));
    false
}

pub(super) struct Machines {
    pub(super) discord: Arc<Simulator>,
    processes: [Option<NodeProcess>; 3],
    folders: TempDir,
    /// The ids of all messages so far.
    sent: watch::Sender<Vec<String>>,
    users: Option<AbortOnDropHandle<()>>,
}

impl Machines {
    /// Each machine has the bot's folder, with its token in `.env`.
    pub(super) async fn new() -> Self {
        let options = Options { addr: ([10, 0, 0, 254], 0).into(), ..quiet_discord() };
        let machines = Self {
            discord: Arc::new(Simulator::start(options).await.expect("it starts")),
            processes: [None, None, None],
            folders: TempDir::new().expect("a folder"),
            sent: watch::Sender::default(),
            users: None,
        };
        let start = format!("node '{}'", place("answers.mjs").display());
        let package = serde_json::json!({ "scripts": { "start": start } }).to_string();
        for folder in (0..3).map(|nth| machines.folder(nth)) {
            fs::create_dir(&folder).expect("a folder");
            fs::write(folder.join("package.json"), &package).expect("a file");
            fs::write(folder.join(".env"), format!("DISCORD_TOKEN={TOKEN}\n")).expect("a file");
        }
        machines
    }

    pub(super) fn folder(&self, nth: usize) -> PathBuf {
        self.folders.path().join(name(nth))
    }

    /// Starts a command line of apolo that keeps running.
    pub(super) fn start(&mut self, nth: usize, line: &str) {
        let output =
            File::options().create(true).append(true).open(self.folder(nth).join("output"));
        let (output, mut command) = (output.expect("a file"), self.command(nth, line));
        command.stdout(output.try_clone().expect("a file")).stderr(output);
        self.processes[nth] = Some(NodeProcess::start(&mut command));
    }

    /// Runs a command line of apolo to its end.
    pub(super) fn run(&self, nth: usize, line: &str) -> Output {
        self.command(nth, line).output().expect("it starts")
    }

    /// The same, and returns what it has said. It must succeed.
    pub(super) fn succeed(&self, nth: usize, line: &str) -> String {
        let output = self.run(nth, line);
        assert!(output.status.success(), "{line}: {}", said(&output));
        said(&output)
    }

    fn command(&self, nth: usize, line: &str) -> Command {
        let words = line.strip_prefix("apolo ").expect("a command of apolo");
        let script = format!("hostname {}; exec \"$0\" {words}", name(nth));
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &name(nth), "unshare", "--uts", "sh", "-ec", &script]);
        command.arg(fs::canonicalize(apolo().get_program()).expect("it was built"));
        command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path))).envs([
            ("DISCORD_API", &*self.discord.api_url()),
            ("APOLO_HTTP_ADDR", "0.0.0.0:3000"),
            ("BOTS_OWN_TOKEN", TOKEN),
            ("NPM_CONFIG_UPDATE_NOTIFIER", "false"),
        ]);
        command.envs(["HOME", "TMPDIR"].map(|it| (it, self.folder(nth))));
        command.current_dir(self.folder(nth)).stdin(Stdio::null());
        command
    }

    /// Copies the first machine's CA to the others.
    pub(super) fn share_ca(&self) {
        for nth in [1, 2] {
            let copied = Command::new("cp")
                .arg("-a")
                .args([self.folder(0).join("ca"), self.folder(nth)])
                .status();
            assert!(copied.expect("a command of every system").success());
        }
    }

    /// Starts a new cluster, with these words at the end of each line, and waits until the bot is ready.
    pub(super) async fn form(&mut self, more: &str) {
        self.succeed(0, "apolo ca create --ca-dir ca");
        self.share_ca();
        let line = format!("apolo join node-1 node-2 node-3 --expect 3 --ca-dir ca {more}");
        (0..3).for_each(|nth| self.start(nth, &line));
        self.are_whole().await;
    }

    pub(super) fn signal(&self, nth: usize, signal: &str) {
        self.processes[nth].as_ref().expect("it runs").signal(signal);
    }

    pub(super) async fn stop(&mut self, nth: usize, signal: &str) {
        self.signal(nth, signal);
        assert!(self.processes[nth].take().expect("it runs").ended().await.success());
    }

    /// Takes a machine off the bridge, or puts it back. Its packets vanish, and no socket gets an error.
    pub(super) fn set_silent(&self, nth: usize, is_silent: bool) {
        let words: &[_] = if is_silent { &["nomaster"] } else { &["master", "lan"] };
        let done = Command::new("ip").args(["link", "set", &name(nth)]).args(words).status();
        assert!(done.expect("it has made the network").success());
    }

    /// From now on, users write a message at this interval.
    pub(super) fn keep_writing(&mut self, every: Duration) {
        let (discord, sent) = (Arc::clone(&self.discord), self.sent.clone());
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
                sent.send_modify(|it| it.push(happen(&discord, guild, EventKind::MessageCreate)));
                sleep(every).await;
            }
        })));
    }

    /// Waits until the bot answers a message that is written from now on.
    pub(super) async fn answers(&self) {
        let from = self.sent.borrow().len();
        let has_answered = async || {
            let answered = self.answered();
            self.sent.borrow()[from..].iter().any(|id| answered.contains(id))
        };
        until("the bot answers", has_answered).await;
    }

    /// Checks that every message so far gets an answer, and that each shard has identified once. Returns their number.
    pub(super) async fn assert_nothing_lost(&self) -> usize {
        let sent: BTreeSet<_> = self.sent.borrow().iter().cloned().collect();
        until("every message has an answer", async || self.answered().is_superset(&sent)).await;
        let shards = quiet_discord().recommended_shards.get();
        assert_eq!(self.discord.truth().identifies_accepted, u64::from(shards));
        sent.len()
    }

    fn answered(&self) -> BTreeSet<String> {
        (0..3).flat_map(|nth| self.reported(nth, "answered ")).collect()
    }

    /// The rest of each line of a machine's output that begins like this.
    pub(super) fn reported(&self, nth: usize, start: &str) -> Vec<String> {
        self.output(nth)
            .lines()
            .filter_map(|it| it.strip_prefix(start))
            .map(str::to_owned)
            .collect()
    }

    pub(super) fn output(&self, nth: usize) -> String {
        fs::read_to_string(self.folder(nth).join("output")).unwrap_or_default()
    }

    /// The ids of the bot's processes on a machine that have got ready, and still run.
    pub(super) fn bots(&self, nth: usize) -> Vec<String> {
        let runs = |pid: &String| fs::read_link(format!("/proc/{pid}/exe")).is_ok();
        self.reported(nth, "ready ").into_iter().filter(runs).collect()
    }

    pub(super) async fn get(&self, nth: usize, path: &str) -> Option<String> {
        let client = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(5));
        let request = client.build().ok()?.get(format!("http://10.0.0.{}:3000/{path}", nth + 1));
        request.send().await.ok()?.text().await.ok()
    }

    async fn view(&self, nth: usize) -> Option<StatusView> {
        // Each answer costs the nodes processor time.
        sleep(Duration::from_millis(100)).await;
        serde_json::from_str(&self.get(nth, "api/v1/status").await?).ok()
    }

    pub(super) async fn copies(&self, nth: usize) -> Option<CopiesView> {
        self.view(nth).await?.gateway?.copies
    }

    /// The machine of each copy, once all are ready and none is moving, as this machine knows it.
    pub(super) async fn places(&self, nth: usize) -> Vec<usize> {
        let mut seen = CopiesView::default();
        let is_settled = async || {
            seen = self.copies(nth).await.unwrap_or_default();
            seen.ready > 0 && seen.ready == seen.wanted && seen.rows.len() == seen.ready as usize
        };
        until("all copies are ready", is_settled).await;
        seen.rows.iter().filter_map(|row| (0..3).find(|nth| name(*nth) == row.node)).collect()
    }

    /// Waits until the cluster can lose any machine.
    pub(super) async fn are_whole(&self) {
        for nth in 0..3 {
            until("the cluster is whole", async || self.is_whole(nth).await == Some(true)).await;
        }
    }

    async fn is_whole(&self, nth: usize) -> Option<bool> {
        let view = self.view(nth).await?;
        let voters =
            view.nodes.iter().filter(|it| !it.lost && it.role != RaftRole::Learner).count();
        let (health, copies) = (view.health?, view.gateway?.copies?);
        let is_ready = health.ready_shards == health.total_shards && copies.ready == copies.wanted;
        (view.lease && voters == 3 && copies.hosts.len() == 3 && is_ready).then_some(())?;
        let metrics = self.get(nth, "metrics").await?;
        let at_risk = ["apolo_guild_copies_lacking", "apolo_guild_copies_alone"];
        let mut lines =
            metrics.lines().filter(|line| at_risk.iter().any(|it| line.starts_with(it)));
        Some(lines.all(|line| line.ends_with(" 0")))
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.folders.disable_cleanup(true);
            let _ =
                writeln!(stderr(), "the machines' output is in {}", self.folders.path().display());
        }
    }
}
