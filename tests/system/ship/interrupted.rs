//! Kills `apolo ship`, its connection or a machine, at each step.

use std::{fmt::Write as _, process::Stdio};

use harness::machines::Trouble;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use super::*;

/// A change of the bot, and the line after which the run is interrupted. `BOT` and `IDLE` stand for machines.
const MOMENTS: [(&str, &str); 7] = [
    ("", "BOT: fetching"),
    ("", "BOT: checking out"),
    ("", "BOT| half built"),
    ("", "BOT| 1 of 1: replacing"),
    ("", "IDLE| half built"),
    ("echo 1 >broken", "BOT| 1 of 1: replacing"),
    ("echo 0 >broken", "BOT: going back"),
];

#[derive(Clone, Copy, Debug)]
pub(super) enum Mishap {
    /// SIGKILL for the command and its ssh.
    Command,
    /// SIGKILL for the ssh to that machine.
    Connection,
    /// SIGKILL for the apolo that carries out the steps there.
    Steps,
    Machine(fn(usize) -> Trouble),
    /// SIGKILL for the nodes on the other machines.
    Quorum,
}

/// Returns the exit status, and the output.
pub(super) async fn interrupt(
    rig: &mut Rig,
    words: &[&str],
    moment: &str,
    mishap: Mishap,
) -> (Option<i32>, String) {
    let at = rig.machines.places(0).await[0];
    let nth = if moment.starts_with("BOT") { at } else { (at + 1) % 3 };
    let moment = moment.replace("BOT", &name(nth)).replace("IDLE", &name(nth));
    let mut ship = Command::from(rig.command());
    let ship = ship.args(words).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut ship = ship.spawn().expect("it starts");
    let id = ship.id().expect("it runs");
    let output = ship.stdout.take().expect("it is piped");
    let mut lines = BufReader::new(output).lines();
    let mut said = String::new();
    let mut is_due = true;
    while let Some(line) = lines.next_line().await.expect("it is text") {
        let _ = writeln!(said, "{line}");
        if !line.starts_with(&moment) || !std::mem::take(&mut is_due) {
            continue;
        }
        let victims = match mishap {
            Mishap::Command => format!("-{id}"),
            Mishap::Connection => format!("$(pgrep -P {id} -f ' {} ')", name(nth)),
            Mishap::Steps => format!(
                "$(pgrep -xf 'apolo ship --steps' | grep -xF \"$(ip netns pids {})\")",
                name(nth)
            ),
            Mishap::Quorum => {
                [1, 2].into_iter().for_each(|step| rig.machines.nodes.kill((nth + step) % 3));
                continue;
            }
            Mishap::Machine(trouble) => {
                rig.machines.suffer(&[(0, trouble(nth))]).await;
                continue;
            }
        };
        sh(&rig.home, &format!("kill -9 {victims}"));
    }
    assert!(!is_due, "{moment} in {said}");
    let end = ship.wait_with_output().await.expect("it ends");
    (end.status.code(), said + &String::from_utf8_lossy(&end.stderr))
}

/// A cluster whose builds take a second, after its first run.
pub(super) async fn shipped() -> Option<Rig> {
    let mut rig = Rig::new(&allowing_all()).await?;
    rig.push("echo 1 >pause");
    rig.ship(0, &rig.arguments()).await;
    Some(rig)
}

async fn at_each_step(mishap: Mishap) {
    let Some(mut rig) = shipped().await else { return };
    for (change, moment) in MOMENTS {
        let before = rig.versions();
        let at = rig.machines.places(0).await[0];
        let new = rig.push(&format!("rm -f broken; {change}"));

        let (status, said) = interrupt(&mut rig, AGAIN, moment, mishap).await;
        rig.are_unlocked().await;

        let after = rig.versions();
        let context = format!("{moment}: {said}");
        if !moment.starts_with("IDLE") {
            assert!(status.is_none_or(|status| status == 1), "{context}");
            assert_eq!(after, before, "{context}");
        } else if status.is_none() {
            assert!(after[at] == new && !after.contains(&0), "{after:?} after {context}");
        } else {
            assert_eq!((status, after), (Some(0), [new; 3]), "{context}");
        }
        rig.assert_own_files_stay();
        assert!(!rig.machines.succeed(at, "apolo status").contains("has failed"), "{context}");
    }
    rig.machines.assert_nothing_lost().await;
    rig.survives_a_crash().await;
    let last = rig.push("rm broken");
    rig.ship(0, AGAIN).await;
    assert_eq!(rig.versions(), [last; 3]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_command_that_is_killed_at_any_step_leaves_working_code() {
    at_each_step(Mishap::Command).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_connection_that_breaks_at_any_step_leaves_working_code() {
    at_each_step(Mishap::Connection).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_machines_part_that_is_killed_at_any_step_leaves_working_code() {
    at_each_step(Mishap::Steps).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_bot_that_was_stopped_for_the_build_is_started_although_the_command_is_killed() {
    let Some(mut rig) = shipped().await else { return };
    rig.push("");

    interrupt(&mut rig, &["--stop"], "BOT| half built", Mishap::Command).await;

    rig.are_unlocked().await;
    assert_eq!(rig.versions(), [2; 3]);
    rig.machines.answers().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_machine_that_is_lost_in_its_trial_is_drained_and_goes_back_if_it_still_runs() {
    let Some(mut rig) = shipped().await else { return };
    for (trouble, goes_back) in [(Trouble::Cut as fn(_) -> _, true), (Trouble::PowerOff, false)] {
        let old = rig.versions()[0];
        let at = rig.machines.places(0).await[0];
        let new = rig.push("echo 3 >pause");

        let (status, said) =
            interrupt(&mut rig, AGAIN, "BOT| half built", Mishap::Machine(trouble)).await;

        rig.are_unlocked().await;
        let expected = [0, 1, 2].map(|nth| if nth != at || goes_back { old } else { 0 });
        assert_eq!((status, rig.versions()), (Some(1), expected), "{said}");
        assert_eq!(rig.drained((at + 1) % 3).await, [name(at)], "{said}");
        rig.machines.answers().await;

        rig.stop_sshd(at);
        rig.machines.suffer(&[(0, Trouble::Return(at))]).await;
        rig.start_sshd(at).await;
        until_it_has_a_lease(&rig, at).await;
        rig.ship(0, AGAIN).await;
        assert_eq!((rig.versions(), rig.drained(at).await), ([new; 3], vec![]));
        rig.machines.are_whole().await;
    }
}
