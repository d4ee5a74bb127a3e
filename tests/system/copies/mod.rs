//! Tests a cluster that runs the bot itself: `apolo join … -- CMD`, `--bot-shards` and `apolo deploy`.

mod causes;
mod chores;
mod control;
mod homes;
mod logs;
mod notify;
mod owns;
mod refused;
mod repeats;
mod reports;
mod resuming;
mod seeded;
mod slips;
mod trial;
mod troubles;
mod upgrade;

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
    let mut machines = Machines::allowing_all(library).await?;
    machines.form(flags).await;
    machines.keep_writing(WRITE_EVERY);
    Some(machines)
}

/// A cluster whose bot has these habits of `tests/libraries/answers.mjs`, and the machine on which it answers.
async fn cluster_with(
    library: Library,
    habits: &[(&str, &str)],
    flags: &str,
) -> Option<(Machines, usize)> {
    let mut machines = Machines::allowing_all(library).await?;
    for (habit, text) in habits {
        (0..3).for_each(|nth| fs::write(machines.folder(nth).join(habit), text).expect("a file"));
    }
    machines.form(flags).await;
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;
    let at = machines.places(0).await[0];
    Some((machines, at))
}

/// Types the page's commands, from one machine to three.
async fn get_started(machines: &mut Machines) {
    let page = fs::read_to_string(root().join("docs/getting-started.md")).expect("a file");
    let lines: Vec<_> =
        shell::commands(&page).iter().map(|command| command.words.join(" ")).collect();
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
}

#[tokio::test(flavor = "multi_thread")]
async fn getting_started_leads_to_a_bot_that_stays_on_its_machine() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };

    get_started(&mut machines).await;

    machines.assert_nothing_lost().await;
    assert!(machines.succeed(2, "apolo status").contains("the bot stays on node-1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn getting_started_leads_to_a_bot_that_survives_its_machine_with_the_three_flags() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    get_started(&mut machines).await;

    machines.suffer(&[(0, Trouble::Cut(0))]).await;

    machines.answers().await;
    machines.assert_nothing_lost().await;
    let status = format!("/proc/{}/status", machines.bots(0)[0]);
    let is_paused = async || fs::read_to_string(&status).unwrap().contains("State:\tT");
    until("the silent machine pauses its bot", is_paused).await;
    machines.suffer(&[(0, Trouble::Return(0))]).await;
    until("that bot ends", async || machines.bots(0).is_empty()).await;
    assert_eq!(machines.bots(1).len() + machines.bots(2).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn copies_spread_evenly_again_after_the_fix_of_a_crash() {
    let flags = format!("{PATIENT} --bot-shards 3");
    let Some((machines, _)) = cluster_with(Library::DiscordJs, &[], &flags).await else { return };
    let broken = machines.folder(0).join("broken");
    fs::write(&broken, "0").unwrap();
    until("the bot is ready", async || !machines.bots(0).is_empty()).await;
    let bot = machines.bots(0)[0].parse().ok().and_then(rustix::process::Pid::from_raw).unwrap();
    rustix::process::kill_process(bot, rustix::process::Signal::KILL).unwrap();
    until("its copy has left", async || !machines.places(1).await.contains(&0)).await;

    fs::remove_file(broken).unwrap();
    machines.succeed(1, "apolo deploy");

    let is_even = async || machines.places(1).await.contains(&0);
    harness::until_within(Duration::from_secs(120), "each machine has a copy", is_even).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_keeps_ending_is_shown_and_its_node_goes_on() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };

    let mut run = machines.typed(0, "apolo run --bot-shards 2 -- sh -c");
    run.arg("echo shard $SHARD_ID $SHARDS $SHARD_COUNT");

    machines.nodes.spawn(0, run).unwrap();

    let have_ended = |copies: apolo::api::CopiesView| {
        copies.rows.iter().filter(|row| row.restarts > 1).count() == 2
    };
    until("the restarts", async || machines.copies(0).await.is_some_and(have_ended)).await;
    assert!(machines.reported(0, "shard ").contains(&"1 [1] 2".to_owned()));
    assert!(
        machines.succeed(0, "apolo status").contains("warning: bot shard 0 on node-1 has ended")
    );
    assert!(
        machines.nodes.get(0, "metrics").await.unwrap().contains("\napolo_bot_copies_missing 2")
    );
}
