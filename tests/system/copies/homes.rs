//! A bot without a setting stays on its home.

use super::*;

/// The machines on which the bot has ever been ready.
fn machines_used(machines: &Machines) -> Vec<usize> {
    (0..3).filter(|nth| !machines.reported(*nth, "ready ").is_empty()).collect()
}

/// A new cluster whose bot answers on the first machine.
async fn at_home() -> Option<Machines> {
    let mut machines = Machines::new(Library::DiscordJs).await?;
    machines.form("").await;
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;
    Some(machines)
}

async fn status_says(machines: &Machines, nth: usize, text: &str) {
    until(text, async || said(&machines.run(nth, "apolo status")).contains(text)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_waits_for_the_choice_of_a_home_and_a_drain_leaves_the_bot_there() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.start_nodes(PATIENT);
    let ways_on = ["`apolo start --on NODE`", "--bot-moves always"];
    for nth in 0..3 {
        let is_told = || ways_on.iter().all(|way| machines.nodes.log(nth).contains(way));
        until("each node logs both ways on", async || is_told()).await;
    }
    status_says(&machines, 2, "several nodes have its command (node-1, node-2, node-3)").await;
    let plain = machines.run(2, "apolo start");
    assert!(!plain.status.success() && said(&plain).contains(ways_on[0]), "{}", said(&plain));

    machines.succeed(2, "apolo start --on node-2");
    machines.are_whole().await;
    machines.keep_writing(WRITE_EVERY);
    let drain = machines.succeed(0, "apolo drain node-2");
    until("the shards have left", async || !machines.nodes.has_shards(1).await).await;

    assert!(drain.contains("the bot stays there"), "{drain}");
    status_says(&machines, 0, "note: the bot stays on node-2").await;
    machines.assert_nothing_lost().await;
    assert_eq!(machines_used(&machines), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_start_fails_if_the_bot_crashes_before_any_login() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.succeed(0, "apolo ca create --ca-dir ca");
    machines.share_ca();
    machines.nodes.settings = [PATIENT, "--", "false"].map(str::to_owned).to_vec();
    (0..3).for_each(|nth| machines.nodes.run(nth));
    status_says(&machines, 0, "several nodes have its command (node-1, node-2, node-3)").await;

    let start = machines.run(0, "apolo start --on node-2");

    assert!(!start.status.success() && said(&start).contains("has ended"), "{}", said(&start));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_node_with_the_command_is_the_home() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.succeed(0, "apolo ca create --ca-dir ca");
    machines.share_ca();

    for (nth, command) in [(0, ""), (1, ""), (2, "-- node answers.mjs")] {
        let settings = format!("{PATIENT} {command}");
        machines.nodes.settings = settings.split_whitespace().map(str::to_owned).collect();
        machines.nodes.run(nth);
    }

    assert_eq!(machines.places(0).await, [2]);
    status_says(&machines, 0, "note: the bot stays on node-3").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_waits_for_its_lost_home_until_the_owner_chooses_another() {
    let Some(mut machines) = at_home().await else { return };

    machines.suffer(&[(0, Trouble::PowerOff(0))]).await;

    status_says(&machines, 1, "it waits for its home, node-1").await;
    assert_eq!(machines_used(&machines), [0]);
    assert!(machines.succeed(1, "apolo start --on node-3").contains("may run there"));
    machines.answers().await;
    assert_eq!(machines.places(1).await, [2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_home_outlasts_the_loss_of_its_data_directory() {
    let Some(mut machines) = at_home().await else { return };

    machines.stop(0, "TERM").await;
    fs::remove_dir_all(&machines.nodes.data_dirs[0]).unwrap();
    machines.nodes.run(0);

    until("the second start", async || machines.reported(0, "ready ").len() == 2).await;
    machines.answers().await;
    assert_eq!(machines_used(&machines), [0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn several_copies_spread_and_one_of_them_gets_another_home() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.form(&format!("{PATIENT} --bot-shards 2")).await;
    assert_eq!(machines.places(0).await, [0, 1]);
    machines.succeed(0, "apolo stop");
    let vague = said(&machines.run(0, "apolo start --on node-3"));
    assert!(vague.contains("say which one with --bot-shard"), "{vague}");

    machines.succeed(0, "apolo start --on node-3 --bot-shard 1");

    assert_eq!(machines.places(0).await, [0, 2]);
}
