//! A bot with several processes: one machine first, `--check`, the rule about crashes, and the deploy of one bot shard.

use std::fs;

use harness::{
    machines::{Library, Machines},
    said, until,
};

use super::*;

/// Two processes on each machine. Version 2 is pushed.
async fn six_processes(change: &str, flags: &str) -> Option<Rig> {
    let mut rig = Rig::new(&format!("{} --bot-shards 6 {flags}", allowing_all())).await?;
    let mut places = rig.machines.places(0).await;
    places.sort_unstable();
    assert_eq!(places, [0, 0, 1, 1, 2, 2]);
    rig.push(change);
    Some(rig)
}

fn with_check(rig: &Rig, check: &str) -> Vec<String> {
    rig.arguments().into_iter().chain([format!("--check={check}")]).collect()
}

/// Waits until so many processes run, all with this version.
async fn until_all_run(rig: &Rig, count: usize, version: u32) {
    let have_it = async || rig.running_versions() == vec![version; count];
    until("all processes have the version", have_it).await;
}

fn urgent_deploys(rig: &Rig) -> usize {
    (0..3).map(|nth| rig.machines.nodes.log(nth).matches("of the bot, urgently").count()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_commit_that_fails_or_interrupts_its_check_reaches_one_machine_and_has_not_passed() {
    let Some(rig) = six_processes("", "").await else { return };
    let places = rig.machines.places(0).await;
    let own: Vec<_> = (0..6).filter(|at| places[*at] == 0).map(|at| at.to_string()).collect();

    let check = r#"echo "in $(basename "$PWD") for $SHIP_NODE with $SHIP_BOT_SHARDS."; exit 3"#;
    let failed = rig.ship(1, &with_check(&rig, check)).await;
    assert!(failed.contains(&format!("in owner for node-1 with {}.", own.join(" "))), "{failed}");
    assert!(failed.contains("the check has failed (exit status: 3)"), "{failed}");
    assert_eq!(failed.matches("checking out").count(), 1, "{failed}");
    assert_eq!((rig.versions(), rig.starts_of(2), urgent_deploys(&rig)), ([1; 3], [2, 0, 0], 2));
    assert_eq!(rig.running_versions(), [1; 6]);

    // Ctrl-C ends the command's process group like this. SIGINT itself is ignored if the tests run in the background.
    let mut interrupted = tokio::process::Command::from(rig.command());
    let interrupted = interrupted.arg("--check=kill -TERM 0").output().await.unwrap();
    assert_eq!(interrupted.status.code(), None, "{}", said(&interrupted));
    rig.are_unlocked().await;
    assert_eq!((rig.versions(), rig.starts_of(2), urgent_deploys(&rig)), ([1; 3], [4, 0, 0], 4));
    assert_eq!(rig.running_versions(), [1; 6]);

    assert!(rig.ship(1, &["--rollback"]).await.contains("no commit has passed before"));
    rig.assert_own_files_stay();
    rig.machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn after_the_first_machine_a_ship_and_a_rollback_reach_all_others_at_once() {
    let Some(rig) = six_processes("", "--stop-delay=6s").await else { return };
    // The builds of the last two machines end only if they overlap.
    let meets = "sh -e build.sh; own=$(basename $PWD); touch ../$own.$(cat version)
        test $own = node-1 || until ls ../node-2.$(cat version) ../node-3.$(cat version) >/dev/null 2>&1; do sleep 1; done";
    let mut words = with_check(&rig, "cat ../../node-?/built | xargs echo built:");
    words[0] = format!("--build={meets}");
    words.push("--timeout=60".to_owned());

    let shipped = rig.ship(0, &words).await;
    assert!(shipped.contains("built: 2 1 1") && shipped.contains("--stop-delay"), "{shipped}");
    assert_eq!((rig.versions(), rig.starts_of(2), urgent_deploys(&rig)), ([2; 3], [2; 3], 0));
    assert_eq!(rig.running_versions(), [2; 6]);

    fs::write(rig.machines.folder(0).join("unbuildable"), "").unwrap();
    let refused = rig.ship(1, &["--rollback", "--build=test ! -e unbuildable"]).await;
    assert_eq!(refused.matches("checking out").count(), 1, "{refused}");
    fs::remove_file(rig.machines.folder(0).join("unbuildable")).unwrap();

    let back = rig.ship(0, &["--rollback", "--timeout=60", &words[0]]).await;
    assert!(!back.contains("--stop-delay"), "{back}");
    assert_eq!((rig.versions(), urgent_deploys(&rig)), ([1; 3], 6));
    assert_eq!(rig.running_versions(), [1; 6]);
    rig.assert_own_files_stay();
    rig.machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_commit_that_cannot_start_reaches_one_process_and_one_that_keeps_crashing_is_taken_back()
{
    let Some(mut rig) = six_processes("echo 0 >broken", "").await else { return };

    let broken = rig.ship(1, &rig.arguments()).await;
    assert!(broken.contains("this version is broken"), "{broken}");
    assert_eq!(broken.matches("checking out").count(), 1, "{broken}");
    assert_eq!((rig.versions(), urgent_deploys(&rig)), ([1; 3], 0));
    assert!(!rig.machines.succeed(0, "apolo status").contains("has failed"));

    rig.push("rm broken; echo 9 >fragile");
    let crashing = rig.ship(1, AGAIN).await;
    assert!(crashing.contains("new processes have crashed"), "{crashing}");
    assert_eq!(rig.versions(), [1; 3], "{crashing}");
    until_all_run(&rig, 6, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_deploy_stops_when_its_new_processes_keep_crashing_and_the_fix_goes_through() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.form(&format!("{} --bot-shards 6", allowing_all())).await;
    let habits = [0, 1, 2].map(|nth| machines.folder(nth).join("fragile"));
    habits.iter().for_each(|habit| fs::write(habit, "9").unwrap());

    let stopped = machines.run(0, "apolo deploy");

    let text = said(&stopped);
    assert_eq!(stopped.status.code(), Some(1), "{text}");
    assert!(text.contains("new processes have crashed"), "{text}");
    assert!(machines.copies(0).await.unwrap().rows.iter().any(|row| row.outdated));
    assert!(machines.succeed(1, "apolo status").contains("new processes have crashed"));

    habits.iter().for_each(|habit| fs::remove_file(habit).unwrap());
    assert!(machines.succeed(0, "apolo deploy").contains("6 of 6 replaced"));
}

/// Returns the machine of bot shard 1, and another one.
async fn three_processes(machines: &mut Machines) -> (usize, usize) {
    machines.form(&format!("{} --bot-shards 3", allowing_all())).await;
    let at = machines.places(0).await[1];
    (at, (at + 1) % 3)
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_deploys_one_bot_shard_and_shows_a_failure_until_it_is_mended() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    let (at, other) = three_processes(&mut machines).await;
    let before = [0, 1, 2].map(|nth| machines.bots(nth));
    let is_blamed = || machines.succeed(other, "apolo status").contains("last deploy has failed");
    let unknown = said(&machines.run(other, "apolo deploy --bot-shard 3"));
    assert!(unknown.contains("numbered from 0 to 2"), "{unknown}");

    fs::write(machines.folder(at).join("broken"), "0").unwrap();
    let failed = machines.run(other, "apolo deploy --bot-shard 1");
    assert_eq!(failed.status.code(), Some(1));
    assert!(said(&failed).contains("this version is broken"), "{}", said(&failed));
    assert_eq!([0, 1, 2].map(|nth| machines.bots(nth)), before);
    until("the status has the failure", async || is_blamed()).await;

    fs::remove_file(machines.folder(at).join("broken")).unwrap();
    machines.succeed(other, "apolo deploy --bot-shard 1");
    for (nth, earlier) in before.iter().enumerate() {
        assert_eq!((machines.bots(nth).len(), machines.bots(nth) != *earlier), (1, nth == at));
    }
    assert!(!is_blamed());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_shard_that_is_stopped_first_stays_through_many_deploys() {
    let Some(mut machines) = Machines::new(Library::DiscordJs).await else { return };
    machines.form(&format!("{PATIENT} --bot-moves=always --bot-shards 3")).await;
    let other = (machines.places(0).await[1] + 1) % 3;
    let places = machines.places(0).await;

    // To the leader, so many new sessions could look like a crash loop.
    for _ in 0..4 {
        machines.succeed(other, "apolo deploy --bot-shard 1");
    }

    assert_eq!(machines.places(0).await, places);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_stop_delay_does_not_count_against_the_timeout() {
    let Some(mut rig) = Rig::new(&format!("{} --stop-delay=50s", allowing_all())).await else {
        return;
    };
    rig.push("");
    let arguments: Vec<_> =
        rig.arguments().into_iter().chain(["--timeout=20".to_owned()]).collect();

    let shipped = rig.ship(0, &arguments).await;

    assert!(shipped.contains("has 50 s to finish its commands"), "{shipped}");
    assert_eq!(rig.running_versions(), [2]);
}
