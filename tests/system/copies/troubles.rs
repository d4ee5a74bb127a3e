//! Real bots that hang, are deployed, and lose their machine. The simulation has further scenarios.

use std::process::Stdio;

use harness::send_signal;

use super::*;

/// Gives the bot on a machine a habit of `tests/libraries/answers.mjs`.
fn give(machines: &Machines, nth: usize, habit: &str, seconds: &str) {
    fs::write(machines.folder(nth).join(habit), seconds).expect("a file");
}

/// The bot ignores messages until its ready listener has ended.
async fn outlasts_a_hang_a_deploy_and_its_machine(library: Library) {
    let flags = format!("{PATIENT} --hang-timeout 8s --intents ALL");
    let Some((mut machines, at)) = cluster_with(library, &[("prepares", "2")], &flags).await else {
        return;
    };
    // discord.py answers two seconds before it says that it is ready.
    until("the bot is ready", async || machines.bots(at).len() == 1).await;

    machines.assert_nothing_lost().await;
    give(&machines, at, "chokes", "");
    until("the end", async || machines.nodes.log(at).contains("it hung")).await;
    machines.assert_nothing_lost().await;
    assert_eq!(machines.reported(at, "choked ").len(), 1);
    assert!(machines.nodes.log(at).contains("so they do not come again"));
    machines.succeed(0, "apolo deploy");
    assert_eq!(machines.bots(at), machines.reported(at, "ready ")[2..]);
    machines.assert_nothing_lost().await;
    machines.suffer(&[(0, Trouble::BotCrashes)]).await;
    machines.answers().await;
    machines.assert_nothing_lost().await;
    machines.suffer(&[(0, Trouble::PowerOff(at))]).await;

    machines.answers().await;
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discord_js_outlasts_a_hang_a_deploy_and_its_machine() {
    outlasts_a_hang_a_deploy_and_its_machine(Library::DiscordJs).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discord_py_outlasts_a_hang_a_deploy_and_its_machine() {
    outlasts_a_hang_a_deploy_and_its_machine(Library::DiscordPy).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_drain_leaves_the_working_process_while_its_successors_crash_after_ready() {
    let Some((mut machines, at)) = cluster_with(Library::DiscordJs, &[], PATIENT).await else {
        return;
    };
    until("the bot is ready", async || machines.bots(at).len() == 1).await;
    let old = machines.bots(at);
    let others = [(at + 1) % 3, (at + 2) % 3];
    others.iter().for_each(|nth| give(&machines, *nth, "fragile", "2"));

    machines.succeed(at, &format!("apolo drain {}", name(at)));

    let has_failed = |nth: &usize| machines.nodes.log(*nth).contains("has failed its trial");
    until("both successors fail", async || others.iter().all(has_failed)).await;
    assert_eq!((machines.places(at).await, machines.bots(at)), (vec![at], old));
    machines.assert_nothing_lost().await;
    let status = || machines.succeed(at, "apolo status");
    until("the status", async || status().contains("has ended soon after its start")).await;

    // A restart lets that machine try again.
    fs::remove_file(machines.folder(others[0]).join("fragile")).unwrap();
    machines.stop(others[0], "TERM").await;
    machines.nodes.run(others[0]);

    until("the old process ends", async || machines.bots(at).is_empty()).await;
    assert_eq!(machines.places(at).await, [others[0]]);
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for four starts of a child"]
async fn one_fatal_message_does_not_move_a_sharding_manager() {
    let Some((mut machines, at)) = cluster_with(Library::ShardingManager, &[], PATIENT).await
    else {
        return;
    };

    give(&machines, at, "trips", "");

    let logs = || [0, 1, 2].map(|nth| machines.nodes.log(nth)).concat();
    until("the drop", async || logs().contains("has crashed three times")).await;
    machines.answers().await;
    machines.stop_writing();
    assert_eq!(machines.places(at).await, [at]);
    assert!(!machines.succeed(at, "apolo status").contains("has failed"));
}

/// Deploys code with a habit on a single node. That must fail with this reason, and the old process must go on.
async fn a_deploy_fails(habit: &str, reason: &str, meanwhile: impl AsyncFnOnce(&Machines)) {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    machines.start(0, "apolo run --log-level info -- node answers.mjs");
    machines.places(0).await;
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;
    let old = machines.bots(0);
    give(&machines, 0, habit, "1");

    let deploy =
        machines.typed(0, "apolo deploy").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    meanwhile(&machines).await;

    let deploy = deploy.expect("it starts").wait_with_output().expect("it ends");
    assert!(deploy.status.code() == Some(1) && said(&deploy).contains(reason), "{}", said(&deploy));
    machines.answers().await;
    assert_eq!(machines.bots(0), old);
}

/// Lets the old process begin a new session while the new one is stuck, and answer for longer than a trial.
async fn identifies_again(machines: &Machines) {
    until("the new process is stuck", async || !machines.reported(0, "stuck ").is_empty()).await;
    send_signal(machines.bots(0)[0].parse().expect("an id"), "HUP");
    let sessions = || machines.nodes.log(0).matches("has received its guilds").count();
    until("the new session", async || sessions() == 2).await;
    let written = machines.written_after(0).len();
    until("ten seconds of messages", async || machines.written_after(written).len() >= 40).await;
    machines.answers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_code_that_blocks_after_ready_fails_its_deploy() {
    a_deploy_fails("blocks", "it hung", async |_| {}).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_session_of_the_old_process_does_not_count_for_a_deploy() {
    let meanwhile = async |machines: &Machines| {
        identifies_again(machines).await;
        send_signal(machines.reported(0, "stuck ")[0].parse().expect("an id"), "KILL");
    };
    a_deploy_fails("stuck", "has ended", meanwhile).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a quarter of an hour"]
async fn new_code_that_never_logs_in_fails_its_deploy() {
    a_deploy_fails("stuck", "did not get ready", identifies_again).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_apolo_starts_the_bot_the_status_says_so() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    machines.start(0, "apolo run -- node answers.mjs");
    until("the bot is ready", async || machines.bots(0).len() == 1).await;
    give(&machines, 0, "stuck", "");

    machines.suffer(&[(0, Trouble::BotCrashes)]).await;

    let status = || said(&machines.run(0, "apolo status"));
    until("the warning", async || status().contains("apolo is starting it")).await;
    assert!(!status().contains(": start "), "{}", status());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
#[expect(clippy::print_stderr, reason = "it measures, too")]
async fn the_same_process_answers_after_thirty_seconds_without_a_quorum() {
    let Some(mut machines) = cluster(Library::DiscordJs, "").await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;
    let bot = machines.bots(at);
    let others = [(at + 1) % 3, (at + 2) % 3];

    for _ in 0..3 {
        machines.suffer(&others.map(|nth| (0, Trouble::PowerOff(nth)))).await;
        machines.suffer(&[(30, Trouble::Return(others[0]))]).await;
        let answers = machines.reported(at, "answered ").len();
        let started = tokio::time::Instant::now();
        until("an answer", async || machines.reported(at, "answered ").len() > answers).await;
        eprintln!("the first answer came {:.1?} after the second node's start", started.elapsed());
        machines.suffer(&[(0, Trouble::Return(others[1]))]).await;
        machines.are_whole().await;

        machines.assert_nothing_lost().await;
        assert_eq!(machines.bots(at), bot);
    }
}
