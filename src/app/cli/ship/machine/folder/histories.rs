//! Generates histories of commits, saves, pulls and runs, and plays them with real git.

use std::{collections::BTreeMap, fs};

use proptest::{
    prelude::*,
    sample::select,
    test_runner::{RngSeed, TestRunner},
};

use super::{
    tests::{Clones, FAILING_FILTER},
    *,
};
use crate::app::cli::ship::fixtures::try_sh;

/// The bot writes the first two. The owner may edit the next two on the machine.
const FILES: [&str; 6] = ["coins.json", "data/levels.json", ".env", "bot.js", "lib/a", "lib/b"];

/// The content of each file that exists.
type Files = BTreeMap<&'static str, String>;

#[derive(Clone, Debug)]
enum Event {
    Commit(Vec<(&'static str, Edit)>),
    /// On the machine, by the bot or its owner.
    Write(&'static str),
    /// The owner commits the bot's data on the machine, and pushes it.
    CommitData,
    Pull {
        deploys: bool,
    },
    Run(Run),
}

#[derive(Clone, Copy, Debug)]
enum Edit {
    Write,
    Empty,
    Remove,
    /// `git rm --cached`, with a line in `.gitignore`.
    Ignore,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    is_rollback: bool,
    failure: Option<Failure>,
    /// A file that the bot writes during the trial.
    saves: Option<&'static str>,
    /// Whether another process has to go back.
    is_killed: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Failure {
    Fetch,
    Checkout,
    Build,
    Trial,
}

struct History {
    clones: Clones,
    /// Makes each written text new.
    writes: u32,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let edit = select(&[Edit::Write, Edit::Write, Edit::Empty, Edit::Remove, Edit::Ignore][..]);
    // The hard cases need the bot and a commit to change the same file.
    let file = prop_oneof![select(&FILES[..2]), select(&FILES[..])];
    let commit = prop::collection::vec((file, edit), 1..4).prop_map(Event::Commit);
    let by_hand = prop_oneof![
        3 => select(&FILES[..4]).prop_map(Event::Write),
        1 => Just(Event::CommitData),
        1 => any::<bool>().prop_map(|deploys| Event::Pull { deploys }),
    ];
    let failures = [Failure::Fetch, Failure::Checkout, Failure::Build, Failure::Trial];
    let run = (
        prop::bool::weighted(0.2),
        prop::option::weighted(0.6, select(failures.to_vec())),
        prop::option::weighted(0.7, select(&FILES[..2])),
        prop::bool::weighted(0.3),
    );
    let run = run.prop_map(|(is_rollback, failure, saves, is_killed)| {
        Event::Run(Run { is_rollback, failure, saves, is_killed })
    });
    let round = (prop::collection::vec(prop_oneof![commit.clone(), by_hand], 0..4), commit, run);
    let round = round.prop_map(|(events, commit, run)| [events, vec![commit, run]].concat());
    prop::collection::vec(round, 1..5).prop_map(|rounds| rounds.concat())
}

impl History {
    async fn play(events: Vec<Event>) {
        let mut clones = Clones::new("mkdir lib; echo first | tee coins.json bot.js >lib/a");
        clones.deployed = Some(clones.head());
        let mut history = Self { clones, writes: 0 };
        for event in events {
            match event {
                Event::Commit(edits) => history.commit(&edits),
                Event::Write(path) => drop(history.write(path)),
                Event::CommitData => history.commit_data(),
                Event::Pull { deploys } => history.pull(deploys),
                Event::Run(run) => Box::pin(history.run(run)).await,
            }
        }
    }

    fn commit(&mut self, edits: &[(&str, Edit)]) {
        let mut script = "mkdir -p data lib".to_owned();
        for (path, edit) in edits {
            self.writes += 1;
            script += &match edit {
                Edit::Write => format!("; echo commit {} >{path}; git add -f {path}", self.writes),
                Edit::Empty => format!("; : >{path}; git add -f {path}"),
                Edit::Remove => format!("; rm -f {path}"),
                Edit::Ignore => format!("; rm -f {path}; echo {path} >>.gitignore"),
            };
        }
        self.clones.push(&script);
    }

    fn write(&mut self, path: &str) -> String {
        self.writes += 1;
        let text = format!("machine {}", self.writes);
        let file = self.clones.path(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, &text).unwrap();
        text
    }

    fn commit_data(&mut self) {
        self.pull(false);
        self.write("coins.json");
        let script = "test $(git rev-parse HEAD) = $(git rev-parse origin/main)
            git add -f coins.json; git commit -qm coins coins.json; git push -q";
        // The owner's git may have refused the pull.
        let _ = try_sh(&self.clones.path(""), script);
    }

    fn pull(&mut self, deploys: bool) {
        let script = "git checkout -q package-lock.json; git pull -q --ff-only";
        if try_sh(&self.clones.path(""), script).is_ok() && deploys {
            self.clones.on_machine("cp version built");
            self.clones.deployed = Some(self.clones.head());
        }
    }

    async fn run(&mut self, run: Run) {
        let start = self.clones.head();
        let before = self.on_disk();
        let tracked = self.in_commit(&start);
        let mut own = before.clone();
        own.retain(|path, text| tracked.get(path) != Some(text));
        let mut folder = self.clones.open().await;
        let code = folder.code().await.unwrap();
        let revision = match code.previous.clone() {
            Some(previous) if run.is_rollback => Revision::Exactly(previous),
            _ => Revision::Upstream,
        };

        // 1. A run that is refused changes nothing.
        let is_cut_off = run.failure == Some(Failure::Fetch);
        self.clones.on_machine(if is_cut_off { "mv ../origin ../away" } else { "" });
        let fetched = folder.fetch(&revision).await;
        self.clones.on_machine(if is_cut_off { "mv ../away ../origin" } else { "" });
        let Ok(commit) = fetched else {
            assert_eq!((self.clones.head(), self.on_disk()), (start, before));
            if !is_cut_off {
                let newest = self.clones.on_machine("git rev-parse origin/main");
                let new = self.in_commit(&newest.try_into().unwrap());
                let is_edited = |path| new.contains_key(path) && new.get(path) != tracked.get(path);
                assert!(revision == Revision::Upstream && own.keys().any(is_edited), "{fetched:?}");
            }
            return;
        };

        // 2. The commit passes, or the folder goes back.
        self.clones.on_machine(match run.failure {
            Some(Failure::Checkout) => FAILING_FILTER,
            Some(Failure::Build) => "touch unbuildable",
            _ => "",
        });
        let installed = folder.install(&commit).await;
        self.clones.on_machine("rm -f unbuildable .git/fails");
        if let Some(path) = run.saves {
            own.insert(path, self.write(path));
        }
        let has_passed = installed.is_ok() && run.failure != Some(Failure::Trial);
        if has_passed {
            let is_new = revision == Revision::Upstream && commit != code.passed;
            let previous = if is_new { Some(code.passed) } else { code.previous };
            folder.accept(&Release { commit: commit.clone(), previous }).await.unwrap();
            self.clones.deployed = Some(commit);
        } else {
            if run.is_killed {
                drop(folder);
                folder = self.clones.open().await;
            }
            folder.go_back().await.unwrap();
        }
        self.check(&before, &own);
    }

    /// `own` has the files that differed from `HEAD`, or that the bot has written during the run.
    fn check(&self, before: &Files, own: &Files) {
        let named = self.clones.deployed.clone().unwrap();
        let after = self.on_disk();
        let wanted = self.in_commit(&named);
        for path in FILES {
            let found = after.get(path);
            let earlier = before.get(path);
            let is_ignored =
                self.clones.read(".gitignore").unwrap().lines().any(|line| line == path);
            if let Some(text) = own.get(path) {
                assert_eq!(found, Some(text), "{path} is the machine's own");
            } else if is_ignored && !wanted.contains_key(path) {
                assert_eq!(found, earlier, "{path} is ignored");
            } else {
                assert_eq!(found, wanted.get(path), "{path} belongs to the commit");
            }
        }
        assert_eq!(self.clones.head(), named);
        assert_eq!(self.clones.read("built"), self.clones.read("version"));
        self.clones.on_machine("git diff --cached --quiet; git diff --quiet -- version .gitignore");
    }

    fn on_disk(&self) -> Files {
        FILES.into_iter().filter_map(|path| Some((path, self.clones.read(path)?))).collect()
    }

    fn in_commit(&self, commit: &Commit) -> Files {
        let show =
            |path| try_sh(&self.clones.path(""), &format!("git show {}:{path}", commit.id()));
        FILES.into_iter().filter_map(|path| Some((path, show(path).ok()?))).collect()
    }
}

fn play(cases: u32, rng_seed: RngSeed) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // Each try to shrink a history takes most of a second.
    let config = ProptestConfig {
        rng_seed,
        max_shrink_iters: 100,
        failure_persistence: None,
        ..ProptestConfig::with_cases(cases)
    };
    let result = TestRunner::new(config).run(&events(), |events| {
        runtime.block_on(History::play(events));
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn after_each_run_the_bots_files_are_as_before_and_the_others_are_the_commits() {
    play(16, RngSeed::Fixed(1));
}

#[test]
#[ignore = "long"]
fn the_same_holds_for_many_new_histories() {
    play(200, RngSeed::Random);
}
