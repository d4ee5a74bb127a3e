//! Bots that hang, crash, or can't start on some machines.

use std::process::Stdio;

use harness::machines::PendingTroubles;

use super::*;

/// Gives the bot on a machine a habit of `tests/libraries/answers.mjs`.
fn give(machines: &Machines, nth: usize, habit: &str, seconds: &str) {
    fs::write(machines.folder(nth).join(habit), seconds).expect("a file");
}

async fn a_bot_that_hangs_is_restarted_and_loses_nothing(library: Library, flags: &str) {
    let Some(mut machines) = cluster(library, &format!("{PATIENT} {flags}")).await else { return };
    let at = machines.places(0).await[0];
    // discord.py answers two seconds before it says that it is ready.
    until("the bot is ready", async || machines.bots(at).len() == 1).await;

    machines.suffer(&[(0, Trouble::BotHangs)]).await;

    until("the end", async || machines.nodes.log(at).contains("it hung")).await;
    machines.answers().await;
    machines.assert_nothing_lost().await;
    until("the next process is ready", async || machines.reported(at, "ready ").len() > 1).await;
    assert_eq!((machines.reported(at, "ready ").len(), machines.bots(at).len()), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn discord_js_is_restarted_when_it_has_hung_for_a_minute() {
    a_bot_that_hangs_is_restarted_and_loses_nothing(Library::DiscordJs, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn discord_py_is_restarted_when_it_has_hung_for_the_timeout() {
    a_bot_that_hangs_is_restarted_and_loses_nothing(Library::DiscordPy, "--hang-timeout 8s").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_single_node_only_warns_of_a_bot_that_hangs() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.start(0, "apolo run -- node answers.mjs");
    machines.places(0).await;
    until("the bot is ready", async || machines.bots(0).len() == 1).await;

    machines.suffer(&[(0, Trouble::BotHangs)]).await;

    until("the warning", async || machines.nodes.log(0).contains("or a debugger")).await;
    assert_eq!(machines.bots(0), machines.reported(0, "ready "));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_that_keeps_crashing_once_it_is_ready_moves() {
    let Some(mut machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;
    give(&machines, at, "fragile", "2");

    machines.suffer(&[(0, Trouble::BotCrashes)]).await;

    let has_left = |it: apolo::api::CopiesView| it.rows.iter().all(|row| row.node != name(at));
    until("the move", async || machines.copies(0).await.is_some_and(has_left)).await;
    machines.answers().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_copy_that_cleans_up_after_a_cut_does_not_displace_its_successor() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    (0..3).for_each(|nth| give(&machines, nth, "tidy", "9"));
    machines.form("").await;
    machines.keep_writing(WRITE_EVERY);
    let at = machines.places(0).await[0];
    machines.suffer(&[(0, Trouble::Cut(at))]).await;
    until("the signal", async || !machines.reported(at, "cleaning ").is_empty()).await;

    machines.suffer(&[(0, Trouble::Return(at))]).await;

    until("the old copy ends", async || machines.bots(at).is_empty()).await;
    machines.answers().await;
    let metrics = machines.nodes.get(at, "metrics").await.unwrap();
    assert!(metrics.contains("_sessions_total{how=\"identified\"} 1\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_successor_that_hangs_before_it_logs_in_is_replaced() {
    let Some(mut machines) = cluster(Library::DiscordJs, "").await else { return };
    assert_eq!(machines.places(0).await, [0]);
    give(&machines, 1, "stuck", "");

    machines.suffer(&[(0, Trouble::PowerOff(0))]).await;

    machines.answers().await;
    assert!(!machines.folder(1).join("stuck").exists());
    assert_eq!(machines.places(1).await, [2]);
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_manager_whose_child_keeps_crashing_is_replaced() {
    let Some(mut machines) = cluster(Library::ShardingManager, PATIENT).await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;
    give(&machines, at, "broken", "");

    machines.suffer(&[(0, Trouble::BotCrashes)]).await;

    until("a second copy", async || machines.copies(0).await.is_some_and(|it| it.rows.len() == 2))
        .await;
    moves_from(&machines, at).await;
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_that_starts_on_one_machine_only_returns_there_when_it_is_mended() {
    let Some(mut machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;
    (0..3).for_each(|nth| give(&machines, nth, "broken", ""));
    machines.suffer(&[(0, Trouble::BotCrashes)]).await;
    let has_failed = |nth| machines.nodes.log(nth).contains("this version is broken");
    until("all machines fail", async || (0..3).all(has_failed)).await;

    fs::remove_file(machines.folder(at).join("broken")).unwrap();

    machines.answers().await;
    assert_eq!(machines.places(0).await, [at]);
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_that_has_become_slow_to_start_is_not_stopped() {
    let Some(mut machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;
    (0..3).for_each(|nth| give(&machines, nth, "slow", "70"));

    machines.suffer(&[(0, Trouble::BotCrashes)]).await;

    until("a second copy", async || machines.copies(0).await.is_some_and(|it| it.rows.len() == 2))
        .await;
    assert_eq!(machines.places(0).await, [at]);
    machines.assert_nothing_lost().await;
}

async fn a_new_deploy_replaces_one_that_hangs(order: &str) {
    let flags = format!("{PATIENT} --deploy {order}");
    let Some(machines) = cluster(Library::DiscordJs, &flags).await else { return };
    let at = machines.places(0).await[0];
    give(&machines, at, "stuck", "");
    let first =
        machines.typed(1, "apolo deploy").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    until("the new process hangs", async || !machines.folder(at).join("stuck").exists()).await;

    machines.succeed(2, "apolo deploy");

    let first = first.expect("it starts").wait_with_output().expect("it ends");
    assert_eq!(first.status.code(), Some(1));
    assert!(said(&first).contains("a newer deploy"), "{}", said(&first));
    assert_eq!(machines.bots(at), machines.reported(at, "ready ")[1..]);
    machines.answers().await;
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_new_deploy_replaces_one_that_hangs_after_the_old_process_has_ended() {
    a_new_deploy_replaces_one_that_hangs("stop-first").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_new_deploy_replaces_one_that_hangs_beside_the_old_process() {
    a_new_deploy_replaces_one_that_hangs("start-first").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_new_process_that_a_move_displaces_during_its_trial_finishes_its_handlers() {
    let Some(mut machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let at = machines.places(0).await[0];
    (0..3).for_each(|nth| give(&machines, nth, "thinks", "0.6"));
    let mut pending = PendingTroubles::default();
    machines.cause(Trouble::Deploy(at), &mut pending);
    until("the new process is ready", async || machines.reported(at, "ready ").len() == 2).await;

    machines.nodes.drain(at).await;

    until("both have ended", async || machines.bots(at).is_empty()).await;
    assert!(machines.nodes.log(at).contains("has disconnected soon after it got ready"));
    machines.answers().await;
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_apolo_starts_the_bot_the_status_says_so() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.start(0, "apolo run -- node answers.mjs");
    until("the bot is ready", async || machines.bots(0).len() == 1).await;
    give(&machines, 0, "stuck", "");

    machines.suffer(&[(0, Trouble::BotCrashes)]).await;

    let status = || said(&machines.run(0, "apolo status"));
    until("the warning", async || status().contains("apolo is starting it")).await;
    assert!(!status().contains(": start "), "{}", status());
}
