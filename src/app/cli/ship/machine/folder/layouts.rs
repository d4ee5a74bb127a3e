//! Tests clones that are not plain: with worktrees, with submodules, sparse and partial.

use super::{
    tests::{Clones, FAILING_FILTER},
    *,
};

const BUILD: Option<&str> = Some("cp version built");

/// The main worktree, and a linked one.
const REAL: &str = "";
const TEST: &str = "../test";

/// Both worktrees have version 1, and the origin has the tags `v1` to `v4`.
fn worktrees() -> Clones {
    let mut clones = Clones::new("");
    for _ in 2..=4 {
        clones.push("");
    }
    clones.on_machine(
        "git fetch -q; for nth in 1 2 3 4; do git tag v$nth origin/main~$((4 - nth)); done
        git worktree add -q ../test",
    );
    clones
}

async fn ship(clones: &Clones, worktree: &str, tag: &str, build: Option<&str>) {
    let folder = clones.open_at(worktree, build).await;
    clones.ship_in(folder, Revision::Named(tag.to_owned())).await.unwrap();
}

/// The versions of the passed and the previous commit.
async fn versions(clones: &Clones, worktree: &str) -> String {
    let code = clones.open_at(worktree, BUILD).await.code().await.unwrap();
    let commits = [Some(code.passed), code.previous].into_iter().flatten();
    let version = |commit: Commit| clones.on_machine(&format!("git show {}:version", commit.id()));
    commits.map(version).collect::<Vec<_>>().join(" after ")
}

/// Leaves what a run of version 0.7.0 leaves. A run that has failed ends at its first tag again.
fn ship_with_0_7(clones: &Clones, worktree: &str, tags: &str, previous: &str) {
    clones.on_machine(&format!(
        "cd ./{worktree}; touch $(git rev-parse --git-dir)/apolo-ship.lock
        for tag in {tags}; do git read-tree -mu $tag; git update-ref -m 'apolo ship' HEAD $tag; done
        git update-ref refs/apolo/previous {previous}; git update-ref refs/apolo/passed HEAD
        git update-ref refs/apolo/built HEAD; git config apolo.folder /
        git config apolo.passedBuild 'cp version built'"
    ));
}

#[tokio::test]
async fn each_worktree_has_its_own_commits_and_build_also_after_git_gc() {
    let clones = worktrees();
    ship(&clones, REAL, "v2", BUILD).await;
    ship(&clones, TEST, "v3", Some("true")).await;
    ship(&clones, TEST, "v4", None).await;
    // Only the notes have version 3 now.
    clones.on_machine(
        "git -C ../test reset -q --hard v1; git tag -d v3 v4; git update-ref refs/remotes/origin/main v2
        git reflog expire --expire=now --all; git gc -q --prune=now",
    );

    let real = clones.open_at(REAL, None).await;
    let test = clones.open_at(TEST, None).await;

    assert_eq!([&real.command, &test.command], ["cp version built", "true"]);
    drop((real, test));
    assert_eq!(versions(&clones, REAL).await, "2 after 1");
    assert_eq!(versions(&clones, TEST).await, "4 after 3");
}

#[tokio::test]
async fn a_moved_worktree_keeps_its_commits_and_a_new_one_with_its_name_has_none() {
    let clones = worktrees();
    ship(&clones, TEST, "v3", BUILD).await;

    clones.on_machine("git worktree move ../test ../moved");
    assert_eq!(versions(&clones, "../moved").await, "3 after 1");

    clones.on_machine(
        "git worktree remove --force ../moved; git worktree add -q --detach ../test v2",
    );
    assert_eq!(versions(&clones, TEST).await, "2");
}

#[tokio::test]
async fn the_only_worktree_that_version_0_7_has_shipped_keeps_all_notes() {
    for [shipped, other] in [[REAL, TEST], [TEST, REAL]] {
        let clones = worktrees();
        ship_with_0_7(&clones, shipped, "v3", "v2");
        clones.on_machine("git reflog expire --expire=now --all");

        assert_eq!(clones.open_at(other, None).await.command, "");
        assert_eq!(versions(&clones, other).await, "1");
        assert_eq!(versions(&clones, shipped).await, "3 after 2");
        assert!(clones.open_at(shipped, None).await.code().await.unwrap().is_finished);
    }
}

#[tokio::test]
async fn of_two_worktrees_that_version_0_7_has_shipped_none_gets_the_others_notes() {
    for (runs, real, test) in [
        (&[(REAL, "v2", "v1"), (TEST, "v4", "v1")][..], "2", "4 after 1"),
        (&[(TEST, "v4", "v1"), (REAL, "v2", "v1")], "2 after 1", "4"),
        // Both have the same commit, but have come from different ones.
        (&[(TEST, "v2 v3", "v2"), (REAL, "v3", "v1")], "3 after 1", "3"),
        // The last run has failed, and has noted the other's commit as its previous one.
        (&[(REAL, "v2", "v1"), (TEST, "v4", "v1"), (REAL, "v3 v2", "v4")], "2", "4"),
    ] {
        let clones = worktrees();
        for (worktree, tags, previous) in runs {
            ship_with_0_7(&clones, worktree, tags, previous);
        }
        let previous = clones.on_machine("git rev-parse refs/apolo/previous");

        assert_eq!([versions(&clones, REAL).await, versions(&clones, TEST).await], [real, test]);

        assert_eq!(clones.on_machine("git rev-parse refs/apolo/shared/previous"), previous);
        for worktree in [REAL, TEST] {
            let refusal = clones.try_open_at(worktree, None).await.err().unwrap();
            assert!(
                refusal.contains("\"cp version built\"") && refusal.contains("--build"),
                "{refusal}"
            );
            assert!(!clones.open_at(worktree, BUILD).await.has_passed_code().await);
        }
    }
}

#[tokio::test]
async fn the_notes_of_a_worktree_that_is_gone_do_not_go_to_the_remaining_one() {
    let clones = worktrees();
    ship_with_0_7(&clones, REAL, "v2", "v1");
    ship_with_0_7(&clones, TEST, "v3 v4", "v3");

    clones.on_machine("git worktree remove --force ../test");

    assert_eq!(versions(&clones, REAL).await, "2");
    assert!(clones.try_open_at(REAL, None).await.is_err());
}

/// Lets git's own commands in the fixtures clone a submodule from a folder.
const FROM_FOLDERS: &str = "export GIT_ALLOW_PROTOCOL=file";

/// The clone has the submodule `part`, which has `inner`. It fetches both from mirrors, and their committed addresses are dead.
fn submodules() -> Clones {
    let clones = Clones::new(&format!(
        "{FROM_FOLDERS}; root=$(cd ..; pwd -P)
        for name in inner part; do git init -q -b main $root/$name; git -C $root/$name commit -q --allow-empty -m 1; done
        (cd ../part; git submodule -q add $root/inner; git commit -qm inner)
        git submodule -q add $root/part"
    ));
    clones.on_machine(&format!(
        "{FROM_FOLDERS}; git submodule -q update --init --recursive; root=$(cd ..; pwd -P)
        git submodule -q foreach --recursive git config protocol.file.allow always
        mv ../part ../part-mirror; mv ../inner ../inner-mirror
        git config submodule.part.url $root/part-mirror; git -C part remote set-url origin $root/part-mirror
        git -C part/inner remote set-url origin $root/inner-mirror"
    ));
    clones
}

/// The last part of each address: the registered one and the remote of `part`, and the same of `inner`.
const ADDRESSES: &str = "for address in $(git config submodule.part.url; git -C part config remote.origin.url
    git -C part config submodule.inner.url; git -C part/inner config remote.origin.url); do basename $address; done | xargs";

const OWN_ADDRESSES: &str = "part-mirror part-mirror inner inner-mirror";

/// A script for the owner's clone, which takes the newest commit of this repository as `part`.
fn take_part(repository: &str) -> String {
    format!("git -C part pull -q ../../{repository} main")
}

/// A script that makes a commit in `inner`, and takes it into `part`.
fn advance(part: &str, inner: &str) -> String {
    format!(
        "git -C ../{inner} commit -q --allow-empty -m more; git -C ../{part}/inner pull -q ../../{inner} main
        git -C ../{part} commit -qam more; {}",
        take_part(part)
    )
}

#[tokio::test]
async fn a_clones_own_addresses_for_submodules_stay() {
    let mut clones = submodules();
    clones.push(&advance("part-mirror", "inner-mirror"));

    clones.fail("").await;
    clones.ship().await.unwrap();

    assert_eq!(clones.on_machine(ADDRESSES), OWN_ADDRESSES);
    assert_eq!(clones.on_machine("git -C part/inner log -1 --format=%s"), "more");
}

#[tokio::test]
async fn a_commit_changes_the_addresses_of_submodules_and_each_way_back_restores_them() {
    let mut clones = submodules();
    clones.push(&format!(
        "root=$(cd ..; pwd -P); cp -R ../part-mirror ../part-new; cp -R ../inner-mirror ../inner-new
        git config -f .gitmodules submodule.part.url $root/part-new
        git config -f ../part-new/.gitmodules submodule.inner.url $root/inner-new; {}",
        advance("part-new", "inner-new")
    ));
    let new = "part-new part-new inner-new inner-new";

    clones.fail(&format!("test \"$({ADDRESSES})\" = '{new}'")).await;
    assert_eq!(clones.on_machine(ADDRESSES), OWN_ADDRESSES);

    clones.ship().await.unwrap();
    assert_eq!(clones.on_machine(ADDRESSES), new);
    assert_eq!(clones.on_machine("git -C part/inner log -1 --format=%s"), "more");

    clones.roll_back().await;
    assert_eq!(clones.on_machine(ADDRESSES), OWN_ADDRESSES);
}

#[tokio::test]
async fn an_address_that_the_owner_has_chosen_after_a_pull_by_hand_stays() {
    let mut clones = submodules();
    clones.ship().await.unwrap();
    clones.push("git config -f .gitmodules submodule.part.url /nowhere/part-new");
    clones.on_machine(
        "git checkout -q .; git pull -q; git -C part remote set-url origin /nowhere/chosen",
    );
    clones.push("");

    clones.ship().await.unwrap();

    assert_eq!(clones.on_machine(ADDRESSES), "part-mirror chosen inner inner-mirror");
}

#[tokio::test]
async fn a_submodule_with_a_broken_list_does_not_prevent_the_way_back() {
    let mut clones = submodules();
    let script = "echo [ >../part-mirror/.gitmodules; git -C ../part-mirror commit -qam broken";
    clones.push(&format!("{script}; {}", take_part("part-mirror")));

    clones.fail("grep -Fx [ part/.gitmodules").await;

    clones.assert_has("1", &[]);
    assert_eq!(clones.on_machine(ADDRESSES), OWN_ADDRESSES);
}

/// The clone is partial, and has only the files at the top and in `lib`. The next commit changes `lib` and `web`.
fn sparse_clone(patterns: &str) -> Clones {
    let mut clones = Clones::new(
        "mkdir lib web; echo '*.db' >>.gitignore
        for file in lib/a lib/gone web/a web/gone web/yarn.lock web/.gitignore; do echo old $file >$file; done",
    );
    clones.on_machine(&format!(
        "cd ..; rm -rf bot; git -C origin config uploadpack.allowFilter true
        git clone -q --sparse --filter=blob:none file://$PWD/origin bot; cd bot
        git sparse-checkout set {patterns}; cp version built; cp -R . ../pulled"
    ));
    clones.push(
        "rm lib/gone web/gone; for file in lib/a lib/b lib/c web/a web/b; do echo new $file >$file; done
        mkdir web/part; git update-index --add --cacheinfo 160000,$(git rev-parse HEAD),web/part
        git config -f .gitmodules submodule.part.path web/part; git config -f .gitmodules submodule.part.url /nowhere",
    );
    clones
}

#[tokio::test]
async fn a_sparse_partial_clone_downloads_and_gets_what_git_pull_does() {
    let state =
        "git rev-list --objects --missing=print HEAD | grep '^?' | sort; git ls-files -t; ls . lib
        ls $(git rev-parse --git-path objects/pack)/*.pack | wc -l";
    for patterns in ["--cone lib", "--cone --sparse-index lib", "--no-cone '/*' '!/web/'"] {
        let clones = sparse_clone(patterns);

        clones.ship().await.unwrap();

        let pulled = clones.on_machine(&format!("cd ../pulled; git pull -q; {state}"));
        assert_eq!(clones.on_machine(state), pulled, "{patterns}");
        assert_eq!(clones.on_machine("git status --short"), "M package-lock.json");
    }
}

#[tokio::test]
async fn a_sparse_clone_goes_back_and_keeps_the_bots_data_outside_its_cone() {
    let clones = sparse_clone("--cone lib");
    clones.on_machine("mkdir web; echo 7 >web/bot.db");
    let index = clones.on_machine("git ls-files -t");

    for trouble in [FAILING_FILTER, ""] {
        clones.on_machine(trouble);
        clones.fail("").await;
        assert_eq!(clones.on_machine("git ls-files -t"), index);
    }
    clones.ship().await.unwrap();
    clones.on_machine("mv ../origin ../away");
    clones.roll_back().await;

    clones.assert_has("1", &[("lib/a", "old lib/a"), ("web/bot.db", "7")]);
    assert_eq!(clones.on_machine("ls -A web; git status -s -uno"), "bot.db\n M package-lock.json");
}
