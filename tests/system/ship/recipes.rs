//! The recipes of the chores that ship without a login. The rig's bot has the `!update` command.

use std::{fs, process::Command};

use harness::{
    shipping::{expect_status, recipe},
    until,
};

use super::*;

/// The id in the recipe.
const OWNER: &str = "123456789012345678";

/// Each machine remembers the arguments, as the recipes ask.
async fn prepared() -> Option<Rig> {
    let rig = Rig::new(&allowing_all()).await?;
    for nth in 0..3 {
        let line = format!("cd {} && apolo ship", rig.machines.folder(nth).display());
        let mut ssh = Command::new(rig.home.join("client/ssh"));
        let words = rig.arguments().join("' '");
        ssh.arg(name(nth)).arg(format!(". ~/.profile; {line} '{words}'"));
        expect_status(ssh, 0).await;
    }
    Some(rig)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_owners_update_command_ships_a_good_commit_and_goes_back_after_a_broken_one() {
    let Some(mut rig) = prepared().await else { return };
    let at = rig.machines.places(0).await[0];
    let folder = rig.machines.folder(at);
    let write = async |message: String| {
        fs::write(folder.join("typed"), message).unwrap();
        until("the bot reads it", async || !folder.join("typed").exists()).await;
    };
    let log = || fs::read_to_string(folder.join(".git/apolo-ship.log")).unwrap_or_default();
    rig.push("");

    write("7 !update".to_owned()).await;
    write(format!("{OWNER} !update")).await;

    until("the run ends", async || log().contains("shipped:") || log().contains('×')).await;
    assert_eq!(rig.versions(), [2; 3], "{}", log());

    rig.push("echo 0 >broken");
    write(format!("{OWNER} !update")).await;

    until("the run ends", async || log().contains("was not deployed")).await;
    assert_eq!((rig.versions(), log().matches("the bot has started").count()), ([2; 3], 2));
    assert_eq!(rig.machines.reported(at, "replied "), vec![format!("{OWNER} Updating."); 2]);
    rig.machines.answers().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_workflow_ships_the_pushed_commit_and_fails_with_a_broken_one() {
    let Some(mut rig) = prepared().await else { return };
    let workflow = recipe("yaml");
    assert!(workflow.contains("on:\n  push:\n    branches: [main]\npermissions"));
    let (_, script) = workflow.split_once("run: |\n").unwrap();
    let folder = rig.machines.folder(0).display().to_string();
    let script = script.replace("bot@", "").replace("/srv/bot", &folder);

    for (change, status) in [("", 0), ("echo 0 >broken", 1)] {
        rig.push(change);
        let commit = sh(&rig.home.join("owner"), "git rev-parse HEAD");
        rig.push("touch unbuildable");
        let read = |file| fs::read_to_string(rig.home.join(file)).unwrap();
        let runner = tempfile::tempdir().unwrap();
        let mut job = Command::new("bash");
        job.args(["-ec", &script]).current_dir(&runner).env("GITHUB_SHA", commit);
        job.env("SHIP_KEY", read("key").trim()).env("SHIP_KNOWN_HOSTS", read("known_hosts"));

        expect_status(job, status).await;

        assert_eq!(rig.versions(), [2; 3]);
        rig.push("rm unbuildable");
    }
}
