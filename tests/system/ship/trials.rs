//! Commits that fail their trial in unusual ways, and the commit to which the machines go back.

use super::{
    interrupted::{Mishap, interrupt, shipped},
    *,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_wait_for_code_that_never_logs_in_ends_with_the_timeout_or_the_command() {
    let Some(mut rig) = shipped().await else { return };
    rig.push("echo 3600 >slow");

    let said = rig.ship(1, &["--timeout=5"]).await;
    assert!(
        said.contains("not logged in within 5 s") && !said.contains("stopping the bot"),
        "{said}"
    );
    assert_eq!(rig.versions(), [2; 3]);

    interrupt(&mut rig, AGAIN, "BOT| 1 of 1: replacing", Mishap::Command).await;
    rig.are_unlocked().await;
    assert_eq!(rig.versions(), [2; 3]);

    rig.ship(0, &["--rollback"]).await;
    assert_eq!(rig.versions(), [1; 3]);
    rig.machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_without_its_old_process_stays_stopped_until_the_old_code_is_built() {
    let Some(mut rig) = Rig::new(PATIENT).await else {
        return;
    };
    let at = rig.machines.places(0).await[0];
    rig.push("echo 0 >broken");
    let mut words = rig.arguments();
    words[0] = "--build=sh -e build.sh; apolo status --json | grep stopped | tail -1".to_owned();

    let said = rig.ship(1, &words).await;

    let (_, way_back) = said.split_once("going back").unwrap();
    assert!(way_back.contains(r#""stopped": true"#), "{said}");
    assert!(said.trim_end().ends_with('.') && !said.contains("`apolo start`"), "{said}");
    assert_eq!((rig.versions(), rig.machines.places(at).await), ([1; 3], vec![at]));
    rig.machines.answers().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_stopped_bot_gets_the_trial_of_a_deploy_and_is_never_left_stopped_silently() {
    let Some(mut rig) = shipped().await else { return };
    rig.push("touch lacks");

    for _ in 0..2 {
        let said = rig.ship(1, &["--stop"]).await;
        assert!(said.contains("a ready listener of the new process has failed"), "{said}");
        assert_eq!(rig.versions(), [2; 3]);
    }
    rig.machines.answers().await;

    rig.push("rm lacks; echo 10 >pause");
    let (status, said) = interrupt(&mut rig, &["--stop"], "BOT| half built", Mishap::Quorum).await;

    assert_eq!((status, rig.versions()), (Some(1), [2; 3]), "{said}");
    assert!(said.trim_end().ends_with("run `apolo start`."), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_way_back_leads_to_the_last_complete_deploy_with_the_build_that_has_passed() {
    let Some(mut rig) = shipped().await else { return };
    let at = rig.machines.places(0).await[0];
    let pull = |rig: &Rig, nth| {
        sh(
            &rig.machines.folder(nth),
            "git checkout -q package-lock.json; git pull -q; cp version built",
        );
    };
    rig.push("");
    (0..3).for_each(|nth| pull(&rig, nth));
    rig.machines.succeed(at, "apolo deploy");
    // This commit only runs because of a crash.
    rig.push("");
    pull(&rig, at);
    rig.survives_a_crash().await;
    rig.push("echo 0 >broken");

    rig.ship(1, AGAIN).await;
    assert_eq!(rig.versions(), [3; 3]);

    sh(&rig.home.join("owner"), "git config --unset apolo.build");
    rig.ship(0, &["--rollback"]).await;
    assert_eq!(rig.versions(), [2; 3]);
}
