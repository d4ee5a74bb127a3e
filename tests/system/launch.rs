//! Tests `apolo exec`, and `apolo run` and `apolo dev` with a bot's command. `tests/frameworks` tests the redirection.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    os::unix::net::UnixListener,
    path::{Path, PathBuf},
    process::{Child, Output, Stdio},
};

use apolo::simulator::{Simulator, world::EventKind};
use harness::{
    apolo,
    discord::{happen, quiet_discord},
    free_address,
    nodes::TOKEN,
    said, until,
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// A command of apolo that runs in a folder, with its output in a file there.
pub(crate) struct Launched {
    process: Child,
    output: PathBuf,
}

impl Launched {
    pub(crate) fn start(folder: &Path, words: &[&str], variables: &[(&str, &str)]) -> Self {
        let output = folder.join("output");
        let file = File::create(&output).expect("a file");
        let mut command = apolo();
        command.args(words).current_dir(folder).envs(variables.iter().copied());
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path))).env("TMPDIR", folder);
        command.stdin(Stdio::null()).stdout(file.try_clone().expect("a file")).stderr(file);
        Self { process: command.spawn().expect("the binary was built for this test"), output }
    }

    /// `apolo run` or `apolo dev` with free ports, and with these further words.
    fn node(folder: &Path, command: &str, more: &[&str], variables: &[(&str, &str)]) -> Self {
        let port = |key| format!("--{key}-addr={}", free_address());
        let ports = ["http", "quic", "gateway", "bot"].map(port);
        let words = [command].into_iter().chain(ports.iter().map(String::as_str));
        Self::start(folder, &words.chain(more.iter().copied()).collect::<Vec<_>>(), variables)
    }

    pub(crate) fn said(&self) -> String {
        fs::read_to_string(&self.output).expect("a file")
    }

    /// Runs another command of apolo in a folder, with the same cache.
    pub(crate) fn beside(&self, folder: &Path, words: &[&str]) -> Output {
        let temporary = self.output.parent().expect("a folder");
        apolo().args(words).current_dir(folder).env("TMPDIR", temporary).output().expect("it runs")
    }

    /// The rest of each line that begins with this word.
    pub(crate) fn reported(&self, word: &str) -> Vec<String> {
        let start = format!("{word} ");
        self.said()
            .lines()
            .filter_map(|line| line.strip_prefix(&start))
            .map(str::to_owned)
            .collect()
    }

    /// Waits for the nth report of a process id, counted from 0.
    pub(crate) async fn pid(&self, word: &str, nth: usize) -> Pid {
        let pids = || self.reported(word).into_iter().filter_map(|pid| pid.parse().ok());
        until(word, async || pids().count() > nth).await;
        pids().nth(nth).and_then(Pid::from_raw).expect("a process id")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("it runs");
    }

    pub(crate) async fn status(&mut self) -> Option<i32> {
        has_ended(Pid::from_child(&self.process)).await;
        self.process.wait().expect("it is a child").code()
    }
}

impl Drop for Launched {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let _ = std::io::Write::write_all(&mut std::io::stderr(), self.said().as_bytes());
        }
    }
}

pub(crate) async fn has_ended(pid: Pid) {
    let status = || fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid()));
    until("the process ends", async || !status().is_ok_and(|status| !status.contains("State:\tZ")))
        .await;
}

/// The path of the bot, if its library is installed.
pub(crate) fn bot() -> Option<String> {
    let script = crate::libraries::bot::Script("launched.mjs");
    script.can_run().then(|| crate::libraries::bot::place(script.0).display().to_string())
}

#[tokio::test]
async fn exec_passes_on_a_signal_and_the_exit_status() {
    let folder = TempDir::new().unwrap();
    let script = "trap 'exit 7' TERM; echo pid $$; while :; do sleep 0.05; done";
    let mut exec = Launched::start(folder.path(), &["exec", "--", "sh", "-c", script], &[]);
    exec.pid("pid", 0).await;

    exec.signal(Signal::TERM);

    assert_eq!(exec.status().await, Some(7));
}

#[tokio::test]
async fn the_bot_gets_its_token_without_a_newline() {
    let folder = TempDir::new().unwrap();
    let words = ["exec", "--", "sh", "-c", r#"test "$DISCORD_TOKEN" = secret"#];

    let mut exec = Launched::start(folder.path(), &words, &[("DISCORD_TOKEN", "secret\r\n")]);

    assert_eq!(exec.status().await, Some(0));
}

#[test]
fn install_replaces_a_file_with_a_program_that_runs() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("apolo");
    fs::write(&file, "old").unwrap();

    assert!(apolo().args(["install", "apolo"]).current_dir(&folder).status().unwrap().success());

    assert!(std::process::Command::new(file).arg("version").output().unwrap().status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_of_a_bot_fails_only_while_its_process_stands_still() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let discord = Simulator::start(quiet_discord()).await;
    let discord = discord.unwrap();
    let variables = [("APOLO_ALIVE_DIR", "alive"), ("DISCORD_TOKEN", TOKEN)];
    let words = ["exec", "--gateway", &discord.api_url(), "--", "node", &bot];
    let mut exec = Launched::start(folder.path(), &words, &variables);
    let pid = exec.pid("ready", 0).await;
    let sign = File::open(folder.path().join(format!("alive/alive-{}", pid.as_raw_pid()))).unwrap();
    let backdate = || sign.set_modified(std::time::UNIX_EPOCH).is_ok();
    let passes = || {
        let probe = apolo().args(["health", "--bot"]).envs(variables).current_dir(&folder).output();
        probe.unwrap().status.success()
    };

    kill_process(pid, Signal::STOP).unwrap();
    until("the probe fails", async || backdate() && !passes()).await;
    kill_process(pid, Signal::CONT).unwrap();
    until("the probe passes", async || passes()).await;
    kill_process(pid, Signal::KILL).unwrap();
    exec.status().await;

    assert!(backdate() && passes(), "a process that has ended does not hang");
}

#[tokio::test]
async fn a_bot_does_not_outlive_a_killed_exec() {
    let folder = TempDir::new().unwrap();
    let words = ["exec", "--", "sh", "-c", "echo pid $$; exec sleep 600"];
    let exec = Launched::start(folder.path(), &words, &[]);
    let bot = exec.pid("pid", 0).await;

    exec.signal(Signal::KILL);

    has_ended(bot).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_does_not_exist_is_named_and_not_tried_again() {
    let folder = TempDir::new().unwrap();
    let discord = Simulator::start(quiet_discord()).await;
    let discord = discord.unwrap();
    let variables = [("DISCORD_API", &*discord.api_url()), ("DISCORD_TOKEN", TOKEN)];

    let mut run = Launched::node(folder.path(), "run", &["--", "no-such-bot"], &variables);

    assert_eq!(run.status().await, Some(127));
    assert!(run.said().contains("can't run no-such-bot"));
}

#[tokio::test(flavor = "multi_thread")]
async fn run_takes_token_and_intents_from_the_bot_and_keeps_it_running_without_a_lost_event() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let options = quiet_discord();
    let total = options.recommended_shards;
    let discord = Simulator::start(options).await.unwrap();
    fs::write(folder.path().join(".env"), format!("PREFIX=!\r\nDISCORD_TOKEN=\"{TOKEN}\"\r\n"))
        .unwrap();
    let variables = [("DISCORD_API", &*discord.api_url()), ("BOTS_OWN_TOKEN", TOKEN)];
    let words = ["--deploy=start-first", "--", "node", &bot];
    let start = || Launched::node(folder.path(), "run", &words, &variables);
    let guilds: Vec<_> = total.shards().flat_map(|shard| discord.guild_ids(shard, total)).collect();
    let gets_messages = async |run: &Launched| {
        let send = |guild: &_| happen(&discord, *guild, EventKind::MessageCreate);
        let sent: BTreeSet<_> = guilds.iter().map(send).collect();
        let got = || run.reported("message").into_iter().filter(|id| sent.contains(id));
        until("the messages", async || got().collect::<BTreeSet<_>>() == sent).await;
    };
    let mut run = start();
    let first = run.pid("ready", 0).await;

    kill_process(first, Signal::KILL).unwrap();
    gets_messages(&run).await;
    let second = run.pid("ready", 1).await;
    fs::write(folder.path().join("broken"), "").unwrap();
    run.signal(Signal::HUP);
    until("the failure", async || run.said().contains("the old process goes on")).await;
    fs::remove_file(folder.path().join("broken")).unwrap();
    run.signal(Signal::HUP);
    let third = run.pid("ready", 2).await;
    has_ended(second).await;
    gets_messages(&run).await;
    run.signal(Signal::TERM);

    assert_eq!((run.status().await, run.reported("ready").len()), (Some(0), 3));
    has_ended(third).await;
    let again = start();
    again.pid("ready", 0).await;
    gets_messages(&again).await;
    assert_eq!(discord.truth().identifies_accepted, u64::from(total.get()));
}

#[tokio::test]
async fn dev_serves_a_bot_with_any_token_and_privileged_intents() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let variables = [("BOTS_OWN_TOKEN", "a.token.of-its-own")];

    let mut dev = Launched::node(folder.path(), "dev", &["--", "node", &bot], &variables);

    let bot = dev.pid("ready", 0).await;
    until("a message", async || !dev.reported("message").is_empty()).await;
    dev.signal(Signal::INT);
    assert_eq!(dev.status().await, Some(0));
    has_ended(bot).await;
}

#[tokio::test]
async fn dev_fails_if_its_bot_never_connects() {
    for script in ["exit 3", "exit 0"] {
        let folder = TempDir::new().unwrap();

        let mut dev =
            Launched::node(folder.path(), "dev", &["--for=1s", "--", "sh", "-c", script], &[]);

        assert_eq!(dev.status().await, Some(1));
        let said = dev.said();
        assert!(said.contains("never connected") && !said.contains("was lost"), "{said}");
        assert!(said.contains("/simulator/chat") && !said.contains("new Client"), "{said}");
    }
}

#[tokio::test]
async fn dev_prints_ids_that_the_bot_finds_and_says_how_the_bot_has_ended() {
    let Some(_) = bot() else { return };
    let library = crate::libraries::bot::place("node_modules/discord.js");
    let script = "const client = new (require(process.argv[1]).Client)({ intents: 1 });
        client.on('clientReady', () => {
            for (const { id, ownerId, channels } of client.guilds.cache.values())
                for (const channel of channels.cache.keys())
                    console.log(`found guild ${id}, its channel ${channel} you as its owner ${ownerId}, the bot and its application ${client.application.id}`);
            setTimeout(() => process.exit(+process.argv[2]), 2000);
        }).login();";
    for (status, end) in
        [("0", "ended by itself (exit status: 0)"), ("3", "crashed (exit status: 3)")]
    {
        let folder = TempDir::new().unwrap();
        let words = [
            "--guilds=1",
            "--shards=1",
            "--",
            "node",
            "-e",
            script,
            library.to_str().unwrap(),
            status,
        ];
        let mut dev = Launched::node(folder.path(), "dev", &words, &[]);

        if status != "0" {
            until("the second start", async || {
                dev.said()
                    .split_once("has crashed")
                    .is_some_and(|(_, rest)| rest.contains("found "))
            })
            .await;
            dev.signal(Signal::INT);
        }

        assert_eq!(dev.status().await, Some(0));
        let said = dev.said();
        let ids = said.split_once("\nids ").unwrap().1.lines().take(2).map(str::trim);
        assert!(dev.reported("found").contains(&ids.collect::<Vec<_>>().join(" ")));
        assert!(said.contains(&format!("but the bot has {end}\n")) && !said.contains("was lost"));
    }
}

#[tokio::test]
async fn commands_in_its_folder_find_dev_and_restart_deploys_its_bot() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let elsewhere = TempDir::new().unwrap();
    let mut dev =
        Launched::node(folder.path(), "dev", &["--event-rate=0", "--", "node", &bot], &[]);
    let first = dev.pid("ready", 0).await;
    let ask = |words: &[&str]| said(&dev.beside(folder.path(), words));
    until("the status", async || ask(&["status"]).contains("1 of 1 ready")).await;

    assert!(ask(&["restart"]).contains("deployed: 1 of 1"));

    has_ended(first).await;
    let second = dev.pid("ready", 1).await.as_raw_pid();
    let logs = ask(&["logs", "--timestamps"]);
    assert!(logs.contains("Z ") && logs.contains(&format!("[{second}] ready {second}")), "{logs}");
    assert!(ask(&["events"]).contains("deploy 1 is done"));
    for line in ["status --ready", "backup copy", "kv get key", "shards", "stop"] {
        let output = dev.beside(folder.path(), &line.split(' ').collect::<Vec<_>>());
        assert!(!output.status.success() && said(&output).contains("no node is running"), "{line}");
    }
    let advice = ask(&["shards"]);
    let named = advice.split_whitespace().last().unwrap();
    assert!(
        dev.beside(folder.path(), &["shards", "--data-dir", named]).status.success(),
        "{advice}"
    );
    assert!(ask(&["status", "--data-dir=apolo-data"]).contains("no node is running"));
    assert!(said(&dev.beside(elsewhere.path(), &["status"])).contains("no node is running"));
    fs::create_dir(folder.path().join("apolo-data")).unwrap();
    let real = UnixListener::bind(folder.path().join("apolo-data/apolo.sock")).unwrap();
    std::thread::spawn(move || real.incoming().for_each(drop));
    assert!(ask(&["status"]).contains("apolo-data/apolo.sock"), "a real node goes first");
    dev.signal(Signal::INT);
    assert_eq!(dev.status().await, Some(0));
}

#[tokio::test]
async fn a_deploy_in_dev_shows_the_owners_edit_of_a_file_that_the_bot_has_changed() {
    let Some(bot) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let settings = folder.path().join("settings");
    fs::write(&settings, "first").unwrap();
    let script = r#"echo found $(cat settings); echo changed >settings; exec node "$0""#;
    let words = ["--event-rate=0", "--", "sh", "-c", script, &bot];
    let dev = Launched::node(folder.path(), "dev", &words, &[]);
    let ask = |words: &[&str]| said(&dev.beside(folder.path(), words));
    until("the status", async || ask(&["status"]).contains("1 of 1 ready")).await;

    fs::write(&settings, "edited").unwrap();
    assert!(ask(&["deploy"]).contains("deployed: 1 of 1"));

    assert_eq!(dev.reported("found"), ["first", "edited"]);
    assert_eq!(fs::read_to_string(settings).unwrap(), "edited");
}

#[tokio::test]
async fn dev_keeps_the_commands_of_a_script_and_names_each_missing_route_once() {
    let Some(_) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let script = "const call = (method, path, body) =>
            fetch(`${process.env.APOLO_GATEWAY_URL}/api/v10/${path}`, { method, body: JSON.stringify(body),
                headers: { authorization: 'Bot any', 'content-type': 'application/json' } });
        console.log('found ' + (await (await call('GET', 'applications/1/commands')).json()).length);
        await call('PUT', 'applications/1/commands', [{ name: 'ping', description: 'Answers' }]);
        for (const path of ['guilds/1/widget', 'guilds/2/widget', 'webhooks/1/s3cret']) await call('GET', path);";
    fs::write(folder.path().join("deploy.mjs"), script).unwrap();
    let cache = [("XDG_CACHE_HOME", folder.path().to_str().unwrap())];

    for found in ["0", "1"] {
        let mut dev = Launched::node(folder.path(), "dev", &["--", "node", "deploy.mjs"], &cache);

        assert_eq!(dev.status().await, Some(0));
        assert_eq!(dev.reported("found"), [found]);
        let gaps = dev.reported("the simulator lacks GET");
        let routes: Vec<_> = gaps.iter().filter_map(|gap| gap.split(';').next()).collect();
        assert_eq!(routes, ["/guilds/:id/widget", "/webhooks/:id/:token"]);
    }
}

#[tokio::test]
async fn a_bot_behind_a_wrapper_has_time_to_end_in_an_orderly_way() {
    let folder = TempDir::new().unwrap();
    let bot =
        "trap 'sleep 0.5; echo saved all; exit' TERM; echo pid $$; while :; do sleep 0.05; done";
    let wrapper = format!("({bot}) & wait");
    let mut dev = Launched::node(folder.path(), "dev", &["--", "sh", "-c", &wrapper], &[]);
    dev.pid("pid", 0).await;

    dev.signal(Signal::INT);

    dev.status().await;
    assert_eq!(dev.reported("saved"), ["all"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_predicts_that_a_start_refuses_changed_intents() {
    let folder = TempDir::new().unwrap();
    let discord = Simulator::start(quiet_discord()).await;
    let discord = discord.unwrap();
    let variables = [("DISCORD_API", &*discord.api_url()), ("DISCORD_TOKEN", TOKEN)];
    let mut run = Launched::node(folder.path(), "run", &["--wait-for=none"], &variables);
    until("a session", async || run.said().contains("a new session has started")).await;
    run.signal(Signal::TERM);
    assert_eq!(run.status().await, Some(0));

    let mut same = Launched::node(folder.path(), "doctor", &[], &variables);
    same.status().await;
    assert!(same.said().contains("ok    start"));
    let mut changed = Launched::node(folder.path(), "doctor", &["--intents=GUILDS"], &variables);

    assert_eq!(changed.status().await, Some(1));
    assert!(changed.said().contains("FAIL  start        --intents asks for GUILDS"));
}

#[test]
#[ignore = "installs Bun, Deno, pm2 and turbo, and takes minutes"]
fn bots_behave_as_they_do_alone_in_the_rarer_cases_too() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/frameworks/run");
    let mut run = std::process::Command::new(script);

    let status = run.arg(apolo().get_program()).env("ALL_CASES", "1").status();

    assert!(status.unwrap().success());
}

#[tokio::test]
#[ignore = "long"]
async fn dev_waits_for_a_slow_build_that_lacks_the_scripts() {
    let Some(_) = bot() else { return };
    let folder = TempDir::new().unwrap();
    let script =
        "env -i PATH=$PATH node -e 'setTimeout(() => {}, 33000)'; echo pid $$; exec sleep 90";

    let dev = Launched::node(folder.path(), "dev", &["--", "sh", "-c", script], &[]);

    until("the advice", async || dev.said().contains("still building")).await;
    dev.pid("pid", 0).await;
    assert!(!dev.said().contains("goes past apolo"));
}
