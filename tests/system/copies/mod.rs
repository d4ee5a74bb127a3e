//! Tests a cluster that runs the bot itself: `apolo join … -- CMD`, `--bot-shards` and `apolo deploy`.

mod machines;
mod trial;

use std::{fs, process::Command, time::Duration};

use harness::{
    manual::{root, shell},
    nodes::{PATIENT, name},
    said, until,
};

use crate::libraries::bot::{Script, place};
use machines::{Machines, is_isolated};

const WRITE_EVERY: Duration = Duration::from_millis(250);

async fn machines() -> Option<Machines> {
    (Script("answers.mjs").can_run() && is_isolated()).then_some(())?;
    Some(Machines::new().await)
}

/// A new cluster with these flags, whose bot is ready.
async fn cluster(flags: &str) -> Option<Machines> {
    let mut machines = machines().await?;
    machines.form(&format!("{flags} -- node '{}'", place("answers.mjs").display())).await;
    machines.keep_writing(WRITE_EVERY);
    Some(machines)
}

#[tokio::test(flavor = "multi_thread")]
async fn getting_started_leads_to_a_bot_that_survives_its_machine() {
    let _load = crate::LOAD.lock().await;
    let Some(mut machines) = machines().await else { return };
    let page = fs::read_to_string(root().join("docs/getting-started.md")).unwrap();
    let lines: Vec<_> = shell::commands(&page).iter().map(|it| it.words.join(" ")).collect();
    // The sixth command copies the CA.
    let [run, status, create_ca, join, deploy] = &lines[..] else { panic!("{lines:?}") };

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
    machines.set_silent(0, true);

    machines.answers().await;
    machines.assert_nothing_lost().await;
    until("the silent machine stops its bot", async || machines.bots(0).is_empty()).await;
    assert_eq!(machines.bots(1).len() + machines.bots(2).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn bot_shards_are_spread_outlast_a_failed_deploy_and_leave_a_node_before_it_stops() {
    let Some(mut machines) = cluster(&format!("{PATIENT} --bot-shards 2")).await else { return };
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
    let Some(mut machines) = machines().await else { return };

    machines
        .start(0, "apolo run --bot-shards 2 -- sh -c 'echo shard $SHARD_ID $SHARDS $SHARD_COUNT'");

    let have_ended =
        |it: apolo::api::CopiesView| it.rows.iter().filter(|it| it.restarts > 1).count() == 2;
    until("the restarts", async || machines.copies(0).await.is_some_and(have_ended)).await;
    assert!(machines.reported(0, "shard ").contains(&"1 [1] 2".to_owned()));
    assert!(
        machines.succeed(0, "apolo status").contains("warning: bot shard 0 on node-1 has ended")
    );
    assert!(machines.get(0, "metrics").await.unwrap().contains("\napolo_bot_copies_missing 2"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_bot_outlasts_a_short_lapse_and_leaves_nodes_that_are_drained_broken_or_leave() {
    let Some(machines) = cluster("").await else { return };
    let at = machines.places(0).await[0];
    machines.answers().await;
    let (bot, others) = (machines.bots(at), [(at + 1) % 3, (at + 2) % 3]);
    let moves_from = async |from: usize| {
        until("the bot ends", async || machines.bots(from).is_empty()).await;
        let asked = (from + 1) % 3;
        until("the move", async || machines.places(asked).await != [from]).await;
        machines.answers().await;
        machines.places(asked).await[0]
    };

    others.iter().for_each(|nth| machines.signal(*nth, "STOP"));
    let lapses =
        async || machines.get(at, "ready").await.is_some_and(|it| it.contains("has no lease"));
    until("the lease ends", lapses).await;
    others.iter().for_each(|nth| machines.signal(*nth, "CONT"));
    machines.are_whole().await;
    machines.answers().await;
    assert_eq!(machines.bots(at), bot);
    machines.succeed(at, &format!("apolo drain {}", name(at)));
    let second = moves_from(at).await;
    machines.succeed(at, &format!("apolo undrain {}", name(at)));
    fs::write(machines.folder(second).join("broken"), "").unwrap();
    assert!(Command::new("kill").arg("-9").args(machines.bots(second)).status().unwrap().success());
    let third = moves_from(second).await;
    machines.succeed(third, "apolo leave");
    moves_from(third).await;

    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn deploy_reaches_the_bot_of_a_single_node() {
    let Some(mut machines) = machines().await else { return };
    machines.start(0, "apolo run -- npm start");
    machines.places(0).await;

    machines.succeed(0, "apolo deploy");

    assert_eq!(machines.bots(0), machines.reported(0, "ready ")[1..]);
    assert_eq!(machines.bots(0).len(), 1);
}
