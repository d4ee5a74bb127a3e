//! Tests a cluster that runs the bot itself: `apolo join … -- CMD`, `--bot-shards` and `apolo deploy`.

mod logs;
mod owns;
mod refused;
mod repeats;
mod seeded;
mod slips;
mod trial;
mod troubles;

use std::{fs, time::Duration};

use harness::{
    http,
    machines::{Library, Machines, Trouble},
    manual::{root, shell},
    nodes::{PATIENT, name},
    said, until,
};

const WRITE_EVERY: Duration = Duration::from_millis(250);

/// A new cluster with these flags, whose bot is ready.
async fn cluster(library: Library, flags: &str) -> Option<Machines> {
    let mut machines = Machines::new(library).await?;
    machines.form(flags).await;
    machines.keep_writing(WRITE_EVERY);
    Some(machines)
}

#[tokio::test(flavor = "multi_thread")]
async fn getting_started_leads_to_a_bot_that_survives_its_machine() {
    let _load = crate::LOAD.lock().await;
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    let page = fs::read_to_string(root().join("docs/getting-started.md")).unwrap();
    let lines: Vec<_> = shell::commands(&page).iter().map(|it| it.words.join(" ")).collect();
    // The commands in between install the unit, which `deploy/bot-test` runs.
    let [run, status, create_ca, join, deploy, .., logs] = &lines[..] else { panic!("{lines:?}") };

    machines.start(0, run);
    machines.places(0).await;
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;
    assert!(machines.succeed(0, status).contains("copies of the bot: 1 of 1 ready"));
    machines.stop(0, "INT").await;
    machines.succeed(0, create_ca);
    machines.share_ca();
    (0..3).for_each(|nth| machines.start(nth, join));
    machines.are_whole().await;
    assert_eq!(machines.places(1).await, [0]);
    assert!(machines.succeed(2, deploy).contains("1 of 1: replacing the bot on node-1"));
    assert_eq!((machines.reported(0, "ready ").len(), machines.bots(0).len()), (3, 1));
    assert!(machines.succeed(1, logs).contains("] answered "));
    machines.suffer(&[(0, Trouble::Cut(0))]).await;

    machines.answers().await;
    machines.assert_nothing_lost().await;
    until("the silent machine stops its bot", async || machines.bots(0).is_empty()).await;
    assert_eq!(machines.bots(1).len() + machines.bots(2).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn bot_shards_are_spread_outlast_a_failed_deploy_and_leave_a_node_before_it_stops() {
    let Some(mut machines) =
        cluster(Library::DiscordJs, &format!("{PATIENT} --bot-shards 2")).await
    else {
        return;
    };
    let [first, second] = machines.places(0).await[..] else { panic!("two copies run") };
    assert_ne!(first, second);
    let free = 3 - first - second;

    fs::write(machines.folder(first).join("broken"), "").unwrap();
    let deploy = machines.run(free, "apolo deploy");
    assert_eq!(deploy.status.code(), Some(1));
    assert!(said(&deploy).contains("stopped: bot shard 0 on"), "{}", said(&deploy));
    assert!(machines.succeed(free, "apolo status").contains("the last deploy has failed"));
    machines.stop(first, "TERM").await;

    assert_eq!([first, second, free].map(|nth| machines.bots(nth).len()), [0, 1, 1]);
    assert_eq!([first, second, free].map(|nth| machines.reported(nth, "ready ").len()), [1; 3]);
    machines.answers().await;
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_keeps_ending_is_shown_and_its_node_goes_on() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };

    let mut run = machines.typed(0, "apolo run --bot-shards 2 -- sh -c");
    run.arg("echo shard $SHARD_ID $SHARDS $SHARD_COUNT");

    machines.nodes.spawn(0, run).unwrap();

    let have_ended =
        |it: apolo::api::CopiesView| it.rows.iter().filter(|it| it.restarts > 1).count() == 2;
    until("the restarts", async || machines.copies(0).await.is_some_and(have_ended)).await;
    assert!(machines.reported(0, "shard ").contains(&"1 [1] 2".to_owned()));
    assert!(
        machines.succeed(0, "apolo status").contains("warning: bot shard 0 on node-1 has ended")
    );
    assert!(
        machines.nodes.get(0, "metrics").await.unwrap().contains("\napolo_bot_copies_missing 2")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_bot_outlasts_a_short_lapse_and_leaves_nodes_that_are_drained_broken_or_leave() {
    let Some(mut machines) = cluster(Library::DiscordJs, "").await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;
    let (bot, others) = (machines.bots(at), [(at + 1) % 3, (at + 2) % 3]);

    others.iter().for_each(|nth| machines.nodes.signal(*nth, "STOP"));
    let address = machines.nodes.addresses[at].http;
    let lapses =
        async || http::get(address, "/ready").await.is_some_and(|it| it.1.contains("has no lease"));
    until("the lease ends", lapses).await;
    others.iter().for_each(|nth| machines.nodes.signal(*nth, "CONT"));
    machines.are_whole().await;
    machines.answers().await;
    assert_eq!(machines.bots(at), bot);
    machines.succeed(at, &format!("apolo drain {}", name(at)));
    let second = moves_from(&machines, at).await;
    machines.succeed(at, &format!("apolo undrain {}", name(at)));
    fs::write(machines.folder(second).join("broken"), "").unwrap();
    machines.suffer(&[(0, Trouble::BotCrashes)]).await;
    let third = moves_from(&machines, second).await;
    machines.succeed(third, "apolo leave");
    moves_from(&machines, third).await;

    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn deploy_reaches_the_bot_of_a_single_node() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.start(0, "apolo run -- npm start");
    machines.places(0).await;

    machines.succeed(0, "apolo deploy");

    assert_eq!(machines.bots(0), machines.reported(0, "ready ")[1..]);
    assert_eq!(machines.bots(0).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_deploy_replaces_a_bot_that_hangs_and_loses_nothing() {
    let Some(mut machines) = cluster(Library::DiscordJs, PATIENT).await else { return };
    let at = machines.places(0).await[0];

    let deploys = machines.suffer(&[(0, Trouble::BotHangs), (4, Trouble::Deploy(0))]).await;

    assert!(deploys[0].status.success(), "{}", said(&deploys[0]));
    machines.answers().await;
    assert_eq!(machines.reported(at, "ready ").len(), 2);
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_bot_answers_after_a_restart_of_its_node_a_crash_and_a_power_cut() {
    use Trouble::{BotCrashes, PowerOff, Restart, Return};
    let Some(mut machines) = cluster(Library::DiscordPy, "").await else { return };
    let first = machines.places(0).await[0];

    machines.suffer(&[(0, Restart(first))]).await;
    machines.are_whole().await;
    let second = machines.places(0).await[0];
    until("the bot says that it is ready", async || !machines.bots(second).is_empty()).await;
    machines.suffer(&[(0, BotCrashes), (1, PowerOff(second)), (5, Return(second))]).await;

    machines.are_whole().await;
    machines.answers().await;
    assert_ne!(first, second);
    assert_eq!((machines.bots(second).len(), machines.nodes.identifies_spent()), (0, 0));
}

/// Waits until the bot has left a machine, and answers. Returns its new machine.
async fn moves_from(machines: &Machines, from: usize) -> usize {
    until("the bot ends", async || machines.bots(from).is_empty()).await;
    let asked = (from + 1) % 3;
    until("the move", async || machines.places(asked).await != [from]).await;
    machines.answers().await;
    machines.places(asked).await[0]
}
