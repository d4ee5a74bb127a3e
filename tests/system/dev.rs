//! Tests `apolo dev` with a cluster of real processes.

use std::{
    process::{Command, Output, Stdio},
    time::Duration,
};

use harness::{NodeProcess, apolo};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tempfile::NamedTempFile;
use tokio::time::Instant;

/// Longer than all time limits of `dev` together, also on a busy machine.
const END_WITHIN: Duration = Duration::from_secs(240);

fn dev(words: &[&str]) -> Command {
    let mut command = apolo();
    command.arg("dev").args(words);
    command
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("stdout is text")
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("stderr is text")
}

/// The ids of the processes that `dev` has started, from its output.
fn pids(said: &str) -> Vec<Pid> {
    let number = |line: &str| line.rsplit_once("kill -9 ")?.1.trim().parse().ok();
    said.lines().filter_map(number).filter_map(Pid::from_raw).collect()
}

/// Whether a process runs. One that has ended but was not reaped yet does not count: an orphan's new parent may be slow
/// to do so.
fn runs(pid: Pid) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero()));
    test_kill_process(pid).is_ok() && !status.is_ok_and(|text| text.contains("State:\tZ"))
}

fn all_end(pids: &[Pid]) {
    wait_until(&format!("{pids:?} end with dev"), || !pids.iter().any(|pid| runs(*pid)));
}

/// Starts `apolo dev` with its output in a file.
fn start(words: &[&str]) -> (NodeProcess, NamedTempFile) {
    let said = NamedTempFile::new().expect("a file");
    let process =
        NodeProcess::start(dev(words).stdout(said.reopen().expect("a file")).stderr(Stdio::null()));
    (process, said)
}

fn read(said: &NamedTempFile) -> String {
    std::fs::read_to_string(said.path()).expect("a file")
}

#[test]
fn a_cluster_of_three_processes_loses_nothing_and_leaves_none_behind() {
    let words = "--nodes 3 --for 5s --shards 4 --guilds 200 --event-rate 100";
    let words: Vec<&str> = words.split(' ').collect();

    let output = dev(&words).output().expect("the binary was built for this test");

    let said = stdout(&output);
    assert_eq!(output.status.code(), Some(0), "{said}{}", stderr(&output));
    assert!(said.contains(" handled, 0 lost\n"), "{said}");
    assert!(said.ends_with("nothing was lost\n"), "{said}");
    assert_eq!(pids(&said).len(), 3, "{said}");
    all_end(&pids(&said));
}

#[test]
fn whichever_node_is_killed_first_had_shards_which_the_others_resume() {
    for nth in 0..3 {
        let words = ["--nodes", "3", "--shards", "6", "--guilds", "60", "--event-rate", "50"];
        let (_dev, said) = start(&words);
        let all = || read(&said);
        wait_until("it is ready", || all().contains("ready      6 shards"));

        kill_process(pids(&all())[nth], Signal::KILL).expect("it runs");

        let line = |found: &str| all().lines().find(|line| line.contains(found)).map(str::to_owned);
        wait_until("it has recovered", || line("every shard was connected again").is_some());
        assert!(line(" died (").is_some_and(|line| !line.contains("with 0 shards")), "{}", all());
        assert!(
            line("connected again").is_some_and(|line| !line.contains(": 0 resumed")),
            "{}",
            all()
        );
    }
}

#[test]
fn a_node_that_is_killed_while_the_shards_start_is_restarted() {
    let (mut dev, said) =
        start(&["--nodes=3", "--shards=1", "--guilds=1", "--event-rate=0", "--for=1ms"]);

    kill_process(wait_for_pids(&said, 3)[2], Signal::KILL).expect("it runs");

    let status = dev.0.wait().expect("it was started here");
    let said = read(&said);
    assert!(status.success() && said.contains("nodes      1 died"), "{said}");
}

#[test]
fn a_flag_that_would_change_nothing_is_refused_with_what_to_use_instead() {
    for (words, instead) in [
        (["--total-shards=4", "--nodes=1"], "Use --shards"),
        (["--discord-api=http://127.0.0.1:9", "--nodes=1"], "apolo run --discord-api"),
        (["--http-addr=127.0.0.1:0", "--nodes=3"], "free address, which is printed"),
    ] {
        let output = dev(&words).output().expect("the binary was built for this test");

        assert_eq!(output.status.code(), Some(64), "{words:?}");
        // The CLI wraps errors at the terminal's width.
        let said =
            stderr(&output).split_whitespace().collect::<Vec<_>>().join(" ").replace("│ ", "");
        assert!(said.contains(instead), "{said}");
    }
}

#[test]
fn a_node_that_cannot_start_shows_its_log_and_takes_the_others_with_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let authority = dir.path().join("ca");
    std::fs::create_dir(&authority).expect("a directory");
    std::fs::write(authority.join("ca.crt"), "nonsense").expect("a file");
    std::fs::write(authority.join("ca.key"), "nonsense").expect("a file");

    let output = dev(&["--nodes", "2", "--shards", "1", "--guilds", "1", "--data-dir"])
        .arg(dir.path())
        .output()
        .expect("the binary was built for this test");

    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("ended") && said.contains("node.log"), "{said}");
    all_end(&pids(&stdout(&output)));
}

#[test]
fn a_second_request_to_stop_is_obeyed_at_once_and_no_process_stays_behind() {
    let (mut dev, said) = start(&["--nodes", "2", "--shards", "1", "--guilds", "1"]);
    let started = wait_for_pids(&said, 2);

    let deadline = Instant::now() + END_WITHIN;
    while dev.0.try_wait().expect("it can be waited for").is_none() {
        assert!(Instant::now() < deadline, "it does not end");
        dev.signal("INT");
        std::thread::sleep(Duration::from_millis(50));
    }

    all_end(&started);
}

#[test]
fn the_nodes_end_with_a_dev_that_is_killed() {
    let (dev, said) = start(&["--nodes", "2", "--shards", "1", "--guilds", "1"]);
    let started = wait_for_pids(&said, 2);

    drop(dev);

    all_end(&started);
}

#[test]
fn a_node_whose_dev_has_ended_already_does_not_start() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = apolo();
    // Process 1 exists, but it is not this node's parent.
    node.args(["exec", "--end-with=1", "--"]).arg(apolo().get_program());
    node.args(["join", "--data-dir"]).arg(dir.path());

    let output = node.output().expect("the binary was built for this test");

    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("it has ended"), "{}", stderr(&output));
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + END_WITHIN;
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn wait_for_pids(said: &NamedTempFile, count: usize) -> Vec<Pid> {
    wait_until(&format!("{count} nodes run"), || pids(&read(said)).len() == count);
    pids(&read(said))
}
