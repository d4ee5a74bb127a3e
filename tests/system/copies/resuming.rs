//! An unchanged discord.js bot, while Discord forgets each event that a heartbeat names.

use harness::until_within;

use super::*;

/// With a heartbeat every two seconds, each trouble comes soon after one.
async fn cluster() -> Option<Machines> {
    let often = |options: &mut apolo::simulator::Options| {
        options.heartbeat_interval = Duration::from_secs(2)
    };
    let mut machines = Machines::with_discord(Library::DiscordJs, often).await?;
    machines.nodes.allow_overlap_moves_and_repeats();
    machines.form(PATIENT).await;
    machines.keep_writing(WRITE_EVERY / 5);
    machines.answers().await;
    Some(machines)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: it takes two minutes"]
async fn a_lost_machine_a_drain_a_rolling_restart_and_no_quorum_lose_no_message_and_no_session() {
    let Some(mut machines) = cluster().await else { return };
    let at = machines.places(0).await[0];

    machines.suffer(&[(0, Trouble::PowerOff(at)), (10, Trouble::Return(at))]).await;
    machines.are_whole().await;
    machines.assert_nothing_lost().await;

    let at = machines.places(0).await[0];
    machines.nodes.drain(at).await;
    machines.assert_nothing_lost().await;
    machines.nodes.ask("undrain", at).await;

    for nth in 0..3 {
        machines.suffer(&[(0, Trouble::Restart(nth))]).await;
        machines.are_whole().await;
    }
    machines.assert_nothing_lost().await;

    let cuts = [
        (0, Trouble::Cut(0)),
        (0, Trouble::Cut(1)),
        (30, Trouble::Return(0)),
        (0, Trouble::Return(1)),
    ];
    machines.suffer(&cuts).await;
    until_within(Duration::from_secs(120), "the cluster", async || machines.nodes.is_whole().await)
        .await;
    machines.answers().await;
    machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_for_a_stopped_bot_outlast_heartbeats_and_a_restart_of_their_nodes() {
    let Some(mut machines) = cluster().await else { return };
    machines.succeed(0, "apolo stop");
    let written = machines.written_after(0).len();
    until("two heartbeats", async || machines.written_after(written).len() >= 100).await;

    machines.suffer(&[(0, Trouble::Restart(1))]).await;
    machines.succeed(0, "apolo start");

    machines.assert_nothing_lost().await;
}
