//! Tests `apolo ship` with three nodes, a real bot, git and sshd.

mod interrupted;
mod one_machine;
mod recipes;
mod rules;
mod stages;
mod steps;
mod trials;

use harness::{
    nodes::{PATIENT, name},
    shipping::{Rig, sh},
};

/// For the tests of overlaps and moves, in which no message may be lost.
fn allowing_all() -> String {
    format!("{PATIENT} --deploy=start-first --bot-moves=always --repeats=on")
}

/// For a run that uses what the first one has remembered.
const AGAIN: &[&str] = &[];

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_reaches_a_machine_that_was_off_and_a_broken_one_leaves_no_trace() {
    let Some(mut rig) = Rig::new(&allowing_all()).await else { return };
    let at = rig.machines.places(0).await[0];
    let off = (at + 1) % 3;
    rig.stop_sshd(off);
    rig.machines.stop(off, "TERM").await;

    rig.push("");
    let first = rig.ship(2, &rig.arguments()).await;
    assert!(first.contains(&format!("missing on {}", name(off))), "{first}");
    assert!(first.contains("| half built") && !first.contains("differs"), "{first}");
    assert_eq!(rig.versions(), [0, 1, 2].map(|nth| if nth == off { 1 } else { 2 }));
    assert_eq!(rig.drained(at).await, [name(off)]);

    rig.machines.nodes.run(off);
    rig.start_sshd(off).await;
    until_it_has_a_lease(&rig, off).await;
    let says_to_ship =
        |rig: &Rig| rig.machines.succeed(off, "apolo status").contains("ship` again");
    assert!(says_to_ship(&rig));
    let second = rig.ship(0, AGAIN).await;
    assert!(second.contains("remembered build") && !second.contains("deploying"), "{second}");
    assert_eq!((rig.versions(), rig.drained(at).await), ([2; 3], vec![]));
    assert!(!says_to_ship(&rig));

    rig.push("echo 0 >broken");
    let third = rig.ship(1, AGAIN).await;
    assert!(third.contains("this version is broken"), "{third}");
    assert_eq!(third.matches("checking out").count(), 1, "{third}");
    assert_eq!(rig.versions(), [2; 3]);
    rig.assert_own_files_stay();
    rig.machines.assert_nothing_lost().await;
    rig.survives_a_crash().await;
}

async fn until_it_has_a_lease(rig: &Rig, nth: usize) {
    let has_lease = async || rig.machines.nodes.view(nth).await.is_some_and(|view| view.lease);
    harness::until("the node is back", has_lease).await;
}
