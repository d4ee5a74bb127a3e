use std::fs;

use tempfile::TempDir;

use super::*;
use crate::app::cli::ship::fixtures::sh;

/// Like `npm install`, it changes the lock file.
const BUILD: &str = "echo more >>package-lock.json; ! test -e unbuildable && cp version built";

/// Makes git fail once when it writes a file in `lib`, as LFS does without its server.
pub(super) const FAILING_FILTER: &str =
    "echo 'lib/* filter=lfs' >.git/info/attributes; touch .git/fails
    git config filter.lfs.smudge '! rm .git/fails 2>/dev/null && cat'
    git config filter.lfs.clean cat; git config filter.lfs.required true";

/// An origin, the owner's clone, and the clone `bot` on a machine.
pub(super) struct Clones {
    root: TempDir,
    versions: u32,
    /// The commit that the bot runs.
    pub(super) deployed: Option<Commit>,
}

impl Clones {
    /// The machine has version 1, with the files of this script.
    pub(super) fn new(script: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        sh(root.path(), "git init -q --bare -b main origin; git clone -q origin owner");
        let mut clones = Self { root, versions: 0, deployed: None };
        clones.push(&format!("git checkout -qB main; echo built >.gitignore; {script}"));
        sh(clones.root.path(), "git clone -q origin bot; cp bot/version bot/built");
        clones
    }

    pub(super) fn path(&self, path: &str) -> PathBuf {
        fs::canonicalize(&self.root).unwrap().join("bot").join(path)
    }

    pub(super) fn on_machine(&self, script: &str) -> String {
        sh(&self.path(""), script)
    }

    /// Pushes the next version, with the changes of this script.
    pub(super) fn push(&mut self, script: &str) {
        self.versions += 1;
        let version = self.versions;
        let script = format!(
            "{}\necho {version} | tee version >package-lock.json; {script}
            git add -A; git commit -qm 'version {version}'; git push -q origin HEAD",
            if version > 1 { "git pull -q" } else { "" }
        );
        sh(&self.root.path().join("owner"), &script);
    }

    pub(super) fn head(&self) -> Commit {
        self.on_machine("git rev-parse HEAD").try_into().unwrap()
    }

    pub(super) fn read(&self, path: &str) -> Option<String> {
        Some(fs::read_to_string(self.path(path)).ok()?.trim().to_owned())
    }

    pub(super) async fn open(&self) -> Folder {
        self.open_at("", Some(BUILD)).await
    }

    pub(super) async fn open_at(&self, folder: &str, command: Option<&str>) -> Folder {
        self.try_open_at(folder, command).await.unwrap()
    }

    pub(super) async fn try_open_at(
        &self,
        folder: &str,
        command: Option<&str>,
    ) -> Result<Folder, String> {
        let build = BuildSettings {
            command: command.unwrap_or_default().to_owned(),
            is_chosen: command.is_some(),
            limit: Duration::from_secs(60),
            login_limit: None,
        };
        // The child of another test has the earlier lock's file until it has started its program.
        let patience = build.limit;
        let opened = Folder::open(self.path(folder), build, patience, Reporter::unheard()).await;
        let mut folder = opened?;
        if let Some(commit) = &self.deployed {
            folder.note_deployed(commit, false).await;
        }
        Ok(folder)
    }

    /// Takes the steps of a run that passes.
    pub(super) async fn ship_in(
        &self,
        mut folder: Folder,
        revision: Revision,
    ) -> Result<(), String> {
        let previous = Some(folder.code().await?.passed);
        let commit = folder.fetch(&revision).await?;
        folder.install(&commit).await?;
        folder.accept(&Release { commit, previous }).await
    }

    pub(super) async fn ship(&self) -> Result<(), String> {
        self.ship_in(self.open().await, Revision::Upstream).await
    }

    pub(super) async fn roll_back(&self) {
        let folder = self.open().await;
        let previous = folder.code().await.unwrap().previous.unwrap();
        self.ship_in(folder, Revision::Exactly(previous)).await.unwrap();
    }

    /// Installs the newest commit, runs this script as its trial, and goes back.
    pub(super) async fn fail(&self, trial: &str) {
        let mut folder = self.open().await;
        let commit = folder.fetch(&Revision::Upstream).await.unwrap();
        let _ = folder.install(&commit).await;
        self.on_machine(trial);
        folder.go_back().await.unwrap();
    }

    #[track_caller]
    pub(super) fn assert_has(&self, version: &str, files: &[(&str, &str)]) {
        for (path, text) in [("version", version), ("built", version)].iter().chain(files) {
            assert_eq!(self.read(path).as_deref(), Some(*text), "{path}");
        }
    }
}

#[tokio::test]
async fn a_new_file_that_the_bot_has_written_stays_on_every_way_back() {
    let mut clones = Clones::new("");
    clones.push("touch levels.json");

    clones.fail("echo 7 >levels.json").await;
    clones.assert_has("1", &[("levels.json", "7")]);

    clones.push("");
    clones.ship().await.unwrap();
    clones.assert_has("3", &[("levels.json", "7")]);

    clones.roll_back().await;
    clones.assert_has("1", &[("levels.json", "7")]);
}

#[tokio::test]
async fn a_file_that_is_no_longer_tracked_and_now_ignored_stays_whether_changed_or_not() {
    let mut clones = Clones::new("echo 0 | tee changed.json same.json :odd.json >old.js");
    clones.on_machine("echo 7 >changed.json");
    clones.push("rm ./*.json old.js; echo '*.json' >>.gitignore");

    clones.ship().await.unwrap();

    let files = [("changed.json", "7"), ("same.json", "0"), (":odd.json", "0")];
    clones.assert_has("2", &files);
    assert_eq!(clones.read("old.js"), None);
    clones.roll_back().await;
    clones.assert_has("1", &files);
}

#[tokio::test]
async fn a_commit_that_would_overwrite_a_changed_file_is_refused_before_any_change() {
    for (change, commit) in [
        ("echo mine >notes", "echo new >notes"),
        ("echo mine >notes; git update-index --skip-worktree notes", "echo new >notes"),
        ("echo mine >.env", "echo new >.env; git add -f .env"),
        ("mkdir data; echo mine >data/notes", "echo new >data"),
        ("echo mine >data", "mkdir data; echo new >data/notes"),
        ("mkdir ../far; echo mine >../far/notes; ln -s ../far data", "mkdir data; : >data/notes"),
    ] {
        let mut clones = Clones::new("echo old >notes; echo .env >>.gitignore");
        clones.on_machine(change);
        clones.push(commit);

        let refusal = clones.open().await.fetch(&Revision::Upstream).await.unwrap_err();

        assert!(refusal.contains("would overwrite") && !refusal.contains("stash"), "{refusal}");
        assert_eq!(clones.on_machine("grep -Rh mine . --exclude-dir=.git"), "mine");
        clones.assert_has("1", &[]);
    }
}

#[tokio::test]
async fn the_way_back_runs_git_as_often_for_many_files_as_for_one() {
    let mut counts = Vec::new();
    for files in [1, 30] {
        let write = |text| {
            format!("for nth in $(seq {files}); do echo {text} | tee code$nth >own$nth; done")
        };
        let mut clones = Clones::new(&write("old"));
        clones.push(&write("new"));
        let mut folder = clones.open().await;
        let commit = folder.fetch(&Revision::Upstream).await.unwrap();
        folder.install(&commit).await.unwrap();
        clones.on_machine("for file in own*; do echo mine >$file; done");
        let before = Git::commands_on_this_thread();

        folder.go_back().await.unwrap();

        counts.push(Git::commands_on_this_thread() - before);
        clones.assert_has("1", &[("code1", "old"), ("own1", "mine")]);
    }

    assert_eq!(counts[0], counts[1]);
}

#[tokio::test]
async fn a_commit_that_was_deployed_by_hand_is_the_one_to_go_back_to() {
    let mut clones = Clones::new("");
    clones.push("");
    clones.ship().await.unwrap();
    clones.push("");
    clones.on_machine("git checkout -q .; git pull -q");
    clones.deployed = Some(clones.head());
    clones.push("");

    clones.fail("").await;
    clones.assert_has("3", &[]);

    clones.roll_back().await;
    clones.assert_has("2", &[]);
}

#[tokio::test]
async fn a_checkout_that_breaks_off_is_undone_by_this_run_or_the_next() {
    for is_killed in [false, true] {
        let mut clones = Clones::new("mkdir lib; echo old | tee bot.js gone.js >lib/a");
        clones.on_machine(FAILING_FILTER);
        clones.push("rm gone.js; echo a longer line | tee bot.js added.js >lib/a");
        // A full disk cuts a file short, and may crash git.
        let damage =
            "! grep -q longer lib/a; printf 'a lo' | tee bot.js >added.js; touch .git/index.lock";

        if is_killed {
            clones.ship().await.unwrap_err();
            clones.on_machine(damage);
        } else {
            clones.fail(damage).await;
            clones.assert_has("1", &[("bot.js", "old"), ("gone.js", "old"), ("lib/a", "old")]);
            assert_eq!(clones.on_machine("git status --short"), "");
        }

        clones.ship().await.unwrap();
        clones.assert_has("2", &[("bot.js", "a longer line"), ("added.js", "a longer line")]);
    }
}

#[tokio::test]
async fn a_way_back_that_breaks_off_says_so_and_the_next_run_works() {
    let mut clones = Clones::new("mkdir lib; echo old >lib/a");
    clones.push("echo new >lib/a");
    let mut folder = clones.open().await;
    let commit = folder.fetch(&Revision::Upstream).await.unwrap();
    folder.install(&commit).await.unwrap();
    clones.on_machine(&format!("{FAILING_FILTER}; git config filter.lfs.smudge false"));

    let error = folder.go_back().await.unwrap_err();

    assert!(error.starts_with("the old files are not back"), "{error}");
    drop(folder);
    clones.on_machine("git config filter.lfs.smudge cat");
    clones.ship().await.unwrap();
    clones.assert_has("2", &[("lib/a", "new")]);
}

#[tokio::test]
async fn links_modes_line_ends_and_folders_change_in_both_directions() {
    let mut clones = Clones::new("mkdir -p a/b; echo 1 | tee a/b/c d run >text; ln -s d link");
    let hook = ".git/hooks/post-checkout";
    clones.on_machine(&format!("echo 'echo $1 >.git/hooked' >{hook}; chmod +x {hook}"));
    let first = clones.head();
    clones.push(
        r#"rm -r a d; mkdir d; echo 2 | tee a d/e text >"$(printf 'odd\n\303\251')"; chmod +x run
        ln -sf run link; echo 'text eol=crlf' >.gitattributes"#,
    );
    let changes = |clones: &Clones| clones.on_machine("git status --short");

    clones.fail("test -x run; test -f d/e; test $(wc -c <text) = 3").await;
    assert_eq!((changes(&clones), clones.head()), ("M package-lock.json".into(), first.clone()));

    clones.ship().await.unwrap();
    assert_eq!(changes(&clones), "M package-lock.json");
    assert_eq!(clones.read(".git/hooked").as_deref(), Some(first.id()));
}

#[tokio::test]
async fn a_database_with_changes_in_its_log_is_neither_replaced_nor_removed() {
    let mut clones = Clones::new("echo 1 >bot.db");
    clones.push("echo 2 >new.db");
    clones.fail("echo row | tee bot.db-wal >new.db-wal").await;
    clones.assert_has("1", &[("new.db", "2")]);
    clones.push("echo 3 >bot.db");

    let refusal = clones.ship().await.unwrap_err();

    assert!(
        refusal.contains("would overwrite what was changed or created here: bot.db."),
        "{refusal}"
    );
    clones.assert_has("1", &[("bot.db", "1")]);
}

#[tokio::test]
async fn a_save_during_a_slow_checkout_stays_in_both_directions() {
    // git runs the filter between the judging of the files and their replacement.
    let saves = "echo 'lib/* filter=slow' >.git/info/attributes
        git config filter.slow.smudge 'echo 7 >coins.json; cat'";
    for is_going_back in [false, true] {
        let mut clones = Clones::new("mkdir lib; echo 0 | tee coins.json >lib/a");
        clones.push("echo 1 | tee coins.json >lib/a");
        if !is_going_back {
            clones.on_machine(saves);
        }

        clones.fail(if is_going_back { saves } else { "git config filter.slow.smudge cat" }).await;

        clones.assert_has("1", &[("coins.json", "7"), ("lib/a", "0")]);
    }
}

#[tokio::test]
async fn the_code_goes_back_although_the_bots_files_are_in_the_way_of_an_old_one() {
    let mut clones = Clones::new("echo old | tee data >bot.js");
    clones.on_machine("mkdir tmp");
    clones.push("rm data; mkdir data tmp new; touch data/.keep tmp/.keep new/a; echo new >bot.js");

    clones.fail("echo 7 >data/levels.json").await;

    clones.assert_has("1", &[("bot.js", "old"), ("data/levels.json", "7")]);
    assert_eq!(["tmp", "new"].map(|folder| clones.path(folder).is_dir()), [true, false]);
}

#[tokio::test]
async fn a_rollback_passes_a_data_folder_that_has_become_a_link() {
    let mut clones = Clones::new("mkdir data; echo 0 >data/coins.json");
    clones.on_machine("mv data ../volume; ln -s ../volume data; echo 7 >data/coins.json");
    clones.push("git rm -qr data; echo data >>.gitignore");
    clones.ship().await.unwrap();

    clones.roll_back().await;

    clones.assert_has("1", &[("data/coins.json", "7")]);
}

#[tokio::test]
async fn a_file_whose_mode_was_changed_gets_each_commits_content_and_keeps_that_mode() {
    let mut clones = Clones::new("echo old >bot.js");
    clones.on_machine("chmod +x bot.js");
    clones.push("echo new >bot.js");

    clones.fail("grep new bot.js; test -x bot.js").await;
    clones.on_machine("grep old bot.js; test -x bot.js");
    clones.ship().await.unwrap();
    clones.roll_back().await;

    clones.assert_has("1", &[("bot.js", "old")]);
    clones.on_machine("test -x bot.js");
}

#[tokio::test]
async fn a_commit_is_built_again_after_another_one_was_deployed_by_hand() {
    let mut clones = Clones::new("");
    clones.ship().await.unwrap();
    clones.push("");
    clones.on_machine("git checkout -q .; git pull -q; cp version built");
    clones.deployed = Some(clones.head());

    clones.on_machine("git reset -q --hard HEAD~");

    assert!(!clones.open().await.code().await.unwrap().is_finished);
}

#[tokio::test]
async fn the_commit_of_a_killed_run_counts_once_the_node_has_seen_it_pass() {
    let mut clones = Clones::new("");
    clones.push("");
    let mut folder = clones.open().await;
    let commit = folder.fetch(&Revision::Upstream).await.unwrap();
    folder.install(&commit).await.unwrap();
    drop(folder);
    clones.push("");
    let mut folder = clones.open().await;

    folder.note_deployed(&commit, true).await;
    let next = folder.fetch(&Revision::Upstream).await.unwrap();
    folder.install(&next).await.unwrap();
    folder.go_back().await.unwrap();

    clones.assert_has("2", &[]);
}

#[tokio::test]
async fn without_a_chosen_build_the_one_that_has_passed_is_used() {
    let mut clones = Clones::new("");
    clones.ship().await.unwrap();

    for (command, built) in [(None, "2"), (Some(""), "2")] {
        clones.push("");
        clones.ship_in(clones.open_at("", command).await, Revision::Upstream).await.unwrap();

        assert_eq!(clones.read("built").as_deref(), Some(built));
    }
}

#[tokio::test]
async fn each_bot_of_a_monorepo_has_its_own_commits() {
    let mut clones = Clones::new("mkdir a b; touch a/code b/code");
    let first = Some(clones.head());
    let build = Some("cp ../version built");
    clones.push("");

    for bot in ["a", "b"] {
        clones.deployed.clone_from(&first);
        assert!(!clones.open_at(bot, build).await.code().await.unwrap().is_finished, "{bot}");

        clones.ship_in(clones.open_at(bot, build).await, Revision::Upstream).await.unwrap();
        clones.deployed = Some(clones.head());

        let code = clones.open_at(bot, build).await.code().await.unwrap();
        assert!(code.is_finished && code.previous == first, "{bot}: {code:?}");
        assert_eq!(clones.read(&format!("{bot}/built")).as_deref(), Some("2"));
    }
}

#[tokio::test]
async fn a_clone_with_the_notes_of_version_0_6_goes_on_and_keeps_them() {
    for bot in ["", "a"] {
        let mut clones = Clones::new("mkdir a; touch a/code");
        let first = clones.head();
        clones.push("");
        clones.on_machine(
            "git update-ref refs/apolo/previous HEAD; git pull -q; git update-ref refs/apolo/passed HEAD
            git update-ref refs/apolo/built HEAD; git config apolo.passedBuild 'touch ran'",
        );
        let folder = clones.open_at(bot, None).await;
        let code = folder.code().await.unwrap();
        assert_eq!((code.previous.as_ref(), code.is_finished), (Some(&first), bot.is_empty()));

        clones.ship_in(folder, Revision::Exactly(first.clone())).await.unwrap();

        assert_eq!(clones.on_machine("git rev-parse refs/apolo/passed"), first.id());
        assert!(clones.path(bot).join("ran").exists());
    }
}

#[tokio::test]
async fn a_shallow_clone_finds_other_branches_and_old_commits() {
    let mut clones = Clones::new("");
    let first = clones.head();
    clones.push("");
    sh(clones.root.path(), "rm -rf bot; git clone -q --depth 1 file://$PWD/origin bot");
    let ship = async |clones: &Clones, name: &str| {
        clones.ship_in(clones.open().await, Revision::Named(name.to_owned())).await.unwrap();
    };
    sh(&clones.root.path().join("owner"), "git checkout -qb dev; git push -qu origin dev");

    for version in ["3", "4"] {
        clones.push("");
        ship(&clones, "dev").await;
        clones.assert_has(version, &[]);
    }
    ship(&clones, &first.to_string()).await;
    clones.assert_has("1", &[]);
}

#[tokio::test]
async fn a_build_finds_the_bots_programs_first_also_while_the_node_is_down() {
    let mut clones = Clones::new("mkdir tools; echo 'echo own' >tools/cat; chmod +x tools/cat");
    let build = Some("cat version >built");
    let mut folder = clones.open_at("", build).await;
    folder.note_bot_path(clones.path("tools").display().to_string());
    clones.ship_in(folder, Revision::Upstream).await.unwrap();
    assert_eq!(clones.on_machine("cat built; rm built"), "own");
    clones.push("");

    clones.ship_in(clones.open_at("", build).await, Revision::Upstream).await.unwrap();

    assert_eq!(clones.read("built").as_deref(), Some("own"));
}
