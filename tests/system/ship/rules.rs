//! What `apolo ship` does with folders, origins and builds that are not as they should be.

use std::fs;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_run_that_cannot_work_says_why_and_leaves_the_folders_as_they_were() {
    let Some(mut rig) = Rig::new(&allowing_all()).await else { return };
    let all = rig.arguments();
    let at = rig.machines.places(0).await[0];
    let bot = rig.machines.folder(at);
    let idle = rig.machines.folder((at + 1) % 3);
    let fails = async |rig: &Rig, more: &[&str], cause: &str| {
        let words: Vec<_> = all.iter().map(String::as_str).chain(more.iter().copied()).collect();
        let said = rig.ship(1, &words).await;
        assert!(said.contains(cause), "{cause} in {said}");
        assert_eq!(rig.versions(), [1; 3], "{said}");
        rig.assert_own_files_stay();
    };

    fails(&rig, &["--rollback"], "no commit has passed before").await;
    fails(&rig, &["--ref=--upload-pack=false"], "no branch, tag or commit").await;
    fails(&rig, &["node-1:/no $(such) 'folder"], "can't enter /no $(such) 'folder").await;
    fails(&rig, &[&all[1]], "another `apolo ship`").await;
    assert!(rig.ship(1, &[&all[1 + (at + 1) % 3]]).await.contains("the bot runs on"));

    sh(&idle, "git commit -q --allow-empty -m 'a hotfix'");
    fails(&rig, &[], "a hotfix").await;
    sh(&idle, "git reset -q --soft HEAD~");

    sh(&rig.home, "mv bin/apolo bin/away");
    fails(&rig, &[], "no compatible `apolo ship`").await;
    sh(&rig.home, "mv bin/away bin/apolo");

    rig.push("echo example >levels.json; git add -f levels.json");
    fails(&rig, &[], "levels.json").await;
    rig.push("git rm -q levels.json; echo other >notes");
    fails(&rig, &[], "notes").await;
    rig.push(": >notes; echo 600 >pause");
    fails(&rig, &["--timeout=3"], "more than 3 s").await;
    rig.push("rm pause; touch unbuildable");
    fails(&rig, &["--stop"], "the build has ended").await;
    rig.push("rm unbuildable; echo 1 >fragile");
    fails(&rig, &["--stop"], "soon after its start").await;

    assert!(!bot.join("fragile").exists());
    rig.survives_a_crash().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn tags_force_pushes_submodules_and_rollbacks_reach_every_machine() {
    let Some(mut rig) = Rig::new(&format!("{} --bot-shards 2", allowing_all())).await else {
        return;
    };
    sh(&rig.home, "printf '[protocol \"file\"]\\nallow = always' >.gitconfig");
    sh(&rig.home, "git init -q part; cd part; touch code; git add code; git commit -qm code");
    rig.push("git -c protocol.file.allow=always submodule -q add ../part");
    sh(&rig.home.join("owner"), "git tag v2; git push -q origin v2");
    rig.push("");
    let first: Vec<_> = rig.arguments().into_iter().chain(["--ref=v2".to_owned()]).collect();

    rig.ship(0, &first).await;
    assert!((0..3).all(|nth| rig.machines.folder(nth).join("part/code").exists()));
    rig.ship(0, &["--stop"]).await;
    assert_eq!(rig.versions(), [3; 3]);

    sh(&rig.home.join("owner"), "git reset -q --hard HEAD~");
    rig.push("");
    rig.ship(0, AGAIN).await;
    assert_eq!(rig.versions(), [4; 3]);

    sh(&rig.home, "mv origin away");
    for _ in 0..2 {
        rig.ship(0, &["--rollback"]).await;
        assert_eq!(rig.versions(), [3; 3]);
    }
    let mistyped = rig.ship(1, &["--rollback", "--build=rm built; false"]).await;
    assert_eq!(rig.versions(), [3; 3], "{mistyped}");
    rig.assert_own_files_stay();
    rig.machines.assert_nothing_lost().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn only_its_own_drains_are_ended_and_a_node_with_a_copy_is_never_drained() {
    let Some(mut rig) = Rig::new(&allowing_all()).await else { return };
    let at = rig.machines.places(0).await[0];
    let [owners, failing] = [1, 2].map(|offset| (at + offset) % 3);
    rig.machines.succeed(at, &format!("apolo drain {}", name(owners)));
    rig.push("");

    let all = rig.arguments();
    let refused = rig.ship_on(at, 1, &["--build=cp version built"]).await;
    let machine = |nth| format!("{}:{}", name(nth), rig.machines.folder(at).display());
    let line =
        format!("apolo ship '--build=cp version built' {}", [0, 1, 2].map(machine).join(" "));
    assert!(refused.ends_with(&line), "{refused}");
    assert_eq!((rig.versions(), rig.drained(at).await.len()), ([1; 3], 1));

    rig.ship(2, &[&all[0], &all[1 + at]]).await;
    assert_eq!(rig.drained(at).await.len(), 2);

    fs::write(rig.machines.folder(failing).join("unbuildable"), "").unwrap();
    assert!(rig.ship(2, &rig.arguments()).await.contains("going back has failed too"));
    fs::remove_file(rig.machines.folder(failing).join("unbuildable")).unwrap();
    rig.ship(0, AGAIN).await;
    assert_eq!(rig.drained(at).await, [name(owners)]);

    rig.push("");
    fs::write(rig.machines.folder(at).join("unbuildable"), "").unwrap();
    let said = rig.ship(1, AGAIN).await;
    assert!(said.contains("is not drained") && said.contains("may not work"), "{said}");
    assert_eq!(rig.drained(at).await, [name(owners)]);
    rig.machines.answers().await;
}
