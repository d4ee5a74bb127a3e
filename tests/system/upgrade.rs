//! What earlier releases have stored opens whole. `copies::upgrade` has the rolling upgrades with a bot.

use std::{env, path::Path, process::Command};

use apolo::{model::Format, simulator::Simulator};
use harness::{
    apolo,
    discord::quiet_discord,
    nodes::{Nodes, PATIENT},
    said, until,
};

/// The first format with jobs.
const JOBS: u8 = 7;

/// Earlier releases would all open the same default port.
const NO_OLD_PORT: &str = "--discord-addr=none";

fn succeed(mut command: Command, words: &str) -> String {
    let output = command.args(words.split(' ')).output().expect("it starts");
    assert!(output.status.success(), "{words}: {}", said(&output));
    String::from_utf8(output.stdout).expect("text")
}

/// Each release has this field, but not all others of today's status.
async fn format_of(nodes: &Nodes, nth: usize) -> Option<u8> {
    let status: serde_json::Value =
        serde_json::from_str(&nodes.get(nth, "api/v1/status").await?).ok()?;
    status["format"].as_u64()?.try_into().ok()
}

fn assert_has_data(nodes: &Nodes, format: u8) {
    assert_eq!(succeed(nodes.command(1), "kv get greeting").trim(), "hello", "format {format}");
    assert!(succeed(nodes.command(0), "kv top xp").contains("ada"), "format {format}");
    let jobs = succeed(nodes.command(0), "jobs list");
    assert_eq!(jobs.contains("welcome"), format >= JOBS, "format {format}: {jobs}");
}

/// Starts two of the three nodes, and waits until they run all shards.
async fn start_without_the_third(nodes: &mut Nodes) {
    nodes.settings.clear();
    nodes.run(0);
    nodes.run(1);
    until("two nodes run all shards", async || nodes.is_whole().await).await;
    assert_eq!(format_of(nodes, 0).await, Some(Format::MIN.0));
}

/// Each sample has two of the three data directories of a cluster that was killed. Version 0.7.0 has written them under
/// `--format-max`, with the commands of the test below, and with a simulator on port 9.
#[tokio::test(flavor = "multi_thread")]
async fn the_samples_of_killed_clusters_open_although_one_member_is_dead() {
    for format in [5, 9, 12] {
        let discord = Simulator::start(quiet_discord()).await.expect("the simulator starts");
        let shards = quiet_discord().recommended_shards;
        let mut nodes =
            Nodes::prepare(Path::new(apolo().get_program()), discord, shards, 3).expect("a folder");
        let sample =
            format!("{}/tests/data/clusters/format-{format}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--no-same-owner", "--file", &sample])
            .current_dir(nodes.data_dirs[0].parent().expect("a folder"));
        assert!(tar.status().expect("it starts").success());

        start_without_the_third(&mut nodes).await;

        assert_has_data(&nodes, format);
    }
}

/// The format that a new cluster of the earlier release gets.
async fn newest_earlier_format() -> u8 {
    let nodes = Nodes::launch(quiet_discord(), 1, &[NO_OLD_PORT]).await;
    let is_raised = async || format_of(&nodes, 0).await > Some(Format::FIRST.0);
    until("the format is raised", is_raised).await;
    format_of(&nodes, 0).await.expect("it answers")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TRIAL_FROM"]
async fn a_cluster_that_was_killed_at_any_old_format_resumes_without_one_member() {
    let Some(earlier) = env::var_os("TRIAL_FROM") else {
        return skips::skip("TRIAL_FROM does not name an earlier release");
    };
    for format in Format::FIRST.0..=newest_earlier_format().await {
        let limit = format!("--format-max={format}");
        let mut nodes = Nodes::launch(quiet_discord(), 3, &[&limit, NO_OLD_PORT]).await;
        // Until the dead member's guilds have a second copy, the others would spend identifies to fetch them.
        let is_up = async || nodes.is_whole().await && format_of(&nodes, 0).await == Some(format);
        until("the earlier release runs", is_up).await;
        let built = std::mem::replace(&mut nodes.program, earlier.clone().into());
        let backup = nodes.file(0, "backup").display().to_string();
        succeed(nodes.command(0), "kv put greeting hello");
        succeed(nodes.command(1), "kv score xp ada 10");
        if format >= JOBS {
            succeed(nodes.command(2), "jobs add mail welcome");
        }
        succeed(nodes.command(0), &format!("backup {backup}"));
        (0..3).for_each(|nth| nodes.kill(nth));
        nodes.program = built;

        start_without_the_third(&mut nodes).await;

        assert_has_data(&nodes, format);
        assert_eq!(nodes.identifies_spent(), 0, "format {format}");
        succeed(nodes.command(0), "kv put greeting changed");
        succeed(nodes.command(0), &format!("restore --replace {backup}"));
        assert_has_data(&nodes, format);
        nodes.run(2);
        nodes.are_whole().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_begins_at_the_newest_format_that_it_may_write() {
    for (settings, format) in
        [(&[PATIENT][..], Format::MAX), (&[PATIENT, "--format-max=13"], Format::MIN)]
    {
        let nodes = Nodes::start(3, settings).await;

        let logs: String = (0..3).map(|nth| nodes.log(nth)).collect();
        assert_eq!(format_of(&nodes, 0).await, Some(format.0));
        assert!(!logs.contains("raising the cluster's data format"), "{logs}");
    }
}

#[test]
fn a_limit_below_the_oldest_format_is_refused_with_the_upgrade_step() {
    let output = apolo().args(["run", "--format-max=12"]).output().expect("it starts");

    assert_eq!(output.status.code(), Some(64));
    assert!(said(&output).contains("0.7.0"), "{}", said(&output));
}
