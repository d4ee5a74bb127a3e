//! The one command that moves a bot with data.

use std::fs;

use harness::{nodes::name, said};

use super::{
    case::{Case, Language},
    rig::Rig,
};

const CASE: Case = Case { nodes: 3, language: Language::Python, ..Case::PLAIN };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_on_moves_a_bot_that_is_stopped_or_has_lost_its_machine() {
    let Some(mut rig) = Rig::new(CASE).await else { return };
    // Without the command, the cluster would choose the next machine by name.
    let [first, third, second] = [0, 1, 2].map(|step| (rig.home + step) % 3);
    rig.begins_to_earn().await;

    rig.apolo(third, "apolo stop", 0).await;
    fs::copy(rig.file(first), rig.file(second)).unwrap();
    rig.apolo(third, &format!("apolo start --on {}", name(second)), 0).await;
    rig.home = second;
    assert_stays_when_its_old_node_returns(&mut rig, async |rig| rig.restart(first).await).await;

    rig.power_off().await;
    // The owner has a backup.
    fs::copy(rig.file(second), rig.file(third)).unwrap();
    let status = rig.machines.run(first, "apolo status");
    assert!(said(&status).contains("apolo start --on"), "{}", said(&status));
    let start = rig.apolo(first, &format!("apolo start --on {}", name(third)), 0).await;
    assert!(start.contains("may run"), "{start}");
    assert_stays_when_its_old_node_returns(&mut rig, async |rig| {
        rig.power_on().await;
        rig.home = third;
    })
    .await;

    rig.stop_and_judge().await.unwrap();
}

async fn assert_stays_when_its_old_node_returns(
    rig: &mut Rig,
    returns: impl AsyncFnOnce(&mut Rig),
) {
    rig.earns_coins().await;
    let loads = rig.count("loaded");

    returns(rig).await;
    rig.is_whole().await;
    rig.earns_coins().await;

    assert_eq!((rig.place().await, rig.count("loaded")), (rig.home, loads));
}
