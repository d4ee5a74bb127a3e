//! Tests of the order for a bot with nine processes, on machines whose builds take 10 s, and whose processes take 7 s.

use std::{cell::RefCell, time::Duration};

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    tests::{NAMES, broken, code, commit, shipped},
    *,
};
use crate::app::cli::ship::{
    cluster::{Member, PlacedCopy},
    protocol::NextProcess,
};

/// The machines have commit 1, and had commit 0 before. Their origin has commit 2. `a` has the bot shards 0, 3 and 6.
struct World {
    codes: [FolderCode; 3],
    processes: Vec<Process>,
    /// Each fails once, such as `b Try`.
    failing: Vec<&'static str>,
    /// Each breaks its connection once, and the machine then goes back.
    breaking: Vec<&'static str>,
    /// How often each machine answers that a process has moved.
    moves: [usize; 3],
    /// The processes of commit 2 crash after this time.
    lifetime: Option<Duration>,
    is_stopped: bool,
    has_failed_host: bool,
    /// The first machine's processes move away during its build.
    first_is_left: bool,
    /// The steps that change something, as they begin.
    steps: Vec<String>,
    checked: Vec<CheckSubject>,
}

struct Process {
    commit: Commit,
    started_at: Instant,
    crashed_at: Option<Instant>,
}

fn world() -> RefCell<World> {
    let process = |_| Process { commit: commit(1), started_at: Instant::now(), crashed_at: None };
    RefCell::new(World {
        codes: NAMES.map(|_| code(commit(1), Some(commit(0)))),
        processes: (0..9).map(process).collect(),
        failing: Vec::new(),
        breaking: Vec::new(),
        moves: [0; 3],
        lifetime: None,
        is_stopped: false,
        has_failed_host: false,
        first_is_left: false,
        steps: Vec::new(),
        checked: Vec::new(),
    })
}

fn order(check: Option<&str>) -> Order {
    Order {
        target: Target::Revision(Revision::Upstream),
        check: check.map(str::to_owned),
        stops: false,
        has_build: true,
        has_machines: true,
    }
}

fn rollback() -> Order {
    Order { target: Target::Rollback, ..order(None) }
}

/// Also returns the seconds that the run has taken.
async fn run(world: &mut RefCell<World>, order: Order) -> (Result<Outcome, Refusal>, u64) {
    world.get_mut().steps.clear();
    let began = Instant::now();
    let outcome = match prepare(world, NAMES.map(str::to_owned).into(), order).await {
        Ok(prepared) => Ok(Box::pin(prepared.ship()).await),
        Err(refusal) => Err(refusal),
    };
    (outcome, began.elapsed().as_secs())
}

impl World {
    fn cluster(&self, nth: usize) -> Cluster {
        let member = |name: &str| Member {
            id: name.to_owned(),
            name: name.to_owned(),
            is_host: true,
            ..Member::default()
        };
        let copy = |(bot_shard, process): (usize, &Process)| PlacedCopy {
            node: NAMES[bot_shard % 3].to_owned(),
            bot_shard: bot_shard as u32,
            commit: Some(process.commit.clone()),
            crashed_ms_ago: self.last_crash(process).map(|at| at.elapsed().as_millis() as u64),
            ..PlacedCopy::default()
        };
        Cluster {
            own_id: NAMES[nth].to_owned(),
            members: NAMES.map(member).into(),
            copies: self.processes.iter().enumerate().map(copy).collect(),
            is_stopped: self.is_stopped,
            has_failed_host: self.has_failed_host,
            can_replace: true,
            ..Cluster::default()
        }
    }

    fn last_crash(&self, process: &Process) -> Option<Instant> {
        match self.lifetime {
            Some(span) if process.commit == commit(2) && process.started_at.elapsed() >= span => {
                Some(process.started_at + span)
            }
            _ => process.crashed_at,
        }
    }

    fn next_stale(&self, nth: usize) -> Option<usize> {
        (nth..9).step_by(3).find(|at| self.processes[*at].commit != self.codes[nth].head)
    }

    fn restart(&mut self, bot_shard: usize) {
        let process = &mut self.processes[bot_shard];
        process.commit = self.codes[bot_shard % 3].head.clone();
        process.started_at = Instant::now();
    }

    /// Notes the step, and returns its name and its seconds.
    fn begin(&mut self, nth: usize, step: &Step) -> (String, u64) {
        let (verb, seconds) = match step {
            Step::Try(..) => ("Try", 10),
            Step::GoBack(_) => ("GoBack", 10),
            Step::Update(release) if release.commit != self.codes[nth].head => ("Build", 10),
            Step::ReplaceNext { .. } if self.next_stale(nth).is_none() => {
                return Default::default();
            }
            Step::ReplaceNext { is_urgent: true } => ("Hurry", 7),
            Step::ReplaceNext { is_urgent: false } => ("Replace", 7),
            Step::Deploy | Step::DeployUrgently => ("Deploy", 63),
            Step::Start => ("Start", 7),
            _ => return Default::default(),
        };
        let name = format!("{} {verb}", NAMES[nth]);
        self.steps.push(name.clone());
        (name, seconds)
    }

    fn finish(&mut self, nth: usize, step: Step, name: &str) -> Result<Value, StepError> {
        if let Step::Try(commit, stop) = &step {
            self.codes[nth].head = commit.clone();
            self.is_stopped = *stop != BotStop::No;
        }
        if let Some(at) = self.failing.iter().position(|failing| *failing == name) {
            self.failing.remove(at);
            return Err(StepError::Failed("no".to_owned()));
        }
        if let Some(at) = self.breaking.iter().position(|breaking| *breaking == name) {
            self.breaking.remove(at);
            self.codes[nth].head = self.codes[nth].passed.clone();
            (nth..9).step_by(3).for_each(|bot_shard| self.restart(bot_shard));
            return Err(StepError::Unreachable("cut".to_owned()));
        }
        Ok(match step {
            Step::Open { .. } => json!(Opened {
                code: self.codes[nth].clone(),
                usual_name: String::new(),
                cluster: Ok(self.cluster(nth)),
                tells_build: true,
            }),
            Step::Look | Step::AwaitMoves(_) => json!(self.cluster(nth)),
            Step::Fetch(Revision::Exactly(commit)) => json!(commit),
            Step::Fetch(_) => json!(commit(2)),
            Step::GoBack(_) => {
                self.codes[nth].head = self.codes[nth].passed.clone();
                Value::Null
            }
            Step::Update(Release { commit, previous }) => {
                self.codes[nth] = code(commit, previous);
                json!(!name.is_empty())
            }
            Step::ReplaceNext { .. } => json!(self.replace_next(nth)),
            Step::Deploy | Step::DeployUrgently | Step::Start => {
                (0..9).for_each(|bot_shard| self.restart(bot_shard));
                self.is_stopped = false;
                Value::Null
            }
            _ => Value::Null,
        })
    }

    fn replace_next(&mut self, nth: usize) -> NextProcess {
        if nth == 0 && std::mem::take(&mut self.first_is_left) {
            return NextProcess::NoneLeft;
        }
        let Some(bot_shard) = self.next_stale(nth) else { return NextProcess::NoneLeft };
        if self.moves[nth] > 0 {
            self.moves[nth] -= 1;
            return NextProcess::Moved(bot_shard as u32);
        }
        self.restart(bot_shard);
        NextProcess::Replaced(bot_shard as u32)
    }

    /// The commit of each machine's folder, which all its processes must run.
    fn commits(&self) -> [u8; 3] {
        [0, 1, 2].map(|nth| {
            assert_eq!(self.next_stale(nth), None, "{:?}", self.steps);
            self.codes[nth].head.id()[..1].parse().unwrap()
        })
    }

    fn count(&self, verb: &str) -> usize {
        self.steps.iter().filter(|step| step.ends_with(verb)).count()
    }
}

impl Machines for RefCell<World> {
    async fn ask(&self, nth: usize, step: Step) -> Result<Value, StepError> {
        let (name, seconds) = self.borrow_mut().begin(nth, &step);
        if seconds > 0 {
            sleep(Duration::from_secs(seconds)).await;
        }
        self.borrow_mut().finish(nth, step, &name)
    }

    fn choose_build(&mut self, _command: &str) {}

    /// A number is so many seconds, after which the check passes.
    async fn check(&self, command: &str, subject: &CheckSubject) -> Result<(), String> {
        self.borrow_mut().steps.push("Check".to_owned());
        self.borrow_mut().checked.push(subject.clone());
        let seconds = command.parse().map_err(|_| "no".to_owned())?;
        sleep(Duration::from_secs(seconds)).await;
        Ok(())
    }

    fn warn(&self, _warning: &str) {}
}

#[tokio::test(start_paused = true)]
async fn one_machine_passes_first_and_all_others_then_take_as_long_as_one() {
    let mut world = world();

    assert_eq!(run(&mut world, order(Some("0"))).await, (shipped(2, &[]), 2 * (10 + 3 * 7)));

    let done = world.get_mut();
    let first = ["a Try", "a Replace", "a Replace", "a Replace", "Check", "b Try", "c Try"];
    assert_eq!(done.steps[..7], first);
    let subject =
        CheckSubject { commit: commit(2), node: "a".to_owned(), bot_shards: vec![0, 3, 6] };
    assert_eq!(done.checked, [subject]);
    assert_eq!(done.commits(), [2; 3]);
    assert_eq!(run(&mut world, order(Some("fails"))).await, (shipped(2, &[]), 0));
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_fails_its_build_its_trial_or_its_check_reaches_no_second_machine() {
    for (failing, moves, hurried) in
        [("a Try", 0, 0), ("a Replace", 0, 0), ("nothing", 1, 0), ("nothing", 0, 3)]
    {
        let mut world = world();
        world.get_mut().failing = vec![failing];
        world.get_mut().moves[0] = moves;

        assert_eq!(broken(run(&mut world, order(Some("fails"))).await.0), [""; 0]);

        let world = world.into_inner();
        assert!(!world.steps.iter().any(|step| step.starts_with(['b', 'c'])), "{:?}", world.steps);
        assert_eq!((world.commits(), world.count("Hurry")), ([1; 3], hurried));
        assert_eq!(world.codes[0].passed, commit(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_starts_one_process_first_and_then_hurries_everywhere() {
    let mut world = world();
    assert_eq!(run(&mut world, order(None)).await.0, shipped(2, &[]));

    assert_eq!(run(&mut world, rollback()).await, (shipped(1, &[]), 10 + 7 + 10 + 3 * 7));

    assert_eq!(world.get_mut().steps[..2], ["a Try", "a Hurry"]);
    assert_eq!((world.borrow().commits(), world.borrow().count("Hurry")), ([1; 3], 9));
    assert_eq!(run(&mut world, rollback()).await, (shipped(1, &[]), 0));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_that_cannot_be_built_or_started_touches_no_other_machine() {
    for failing in ["a Try", "a Hurry"] {
        let mut world = world();
        world.get_mut().failing = vec![failing];

        assert_eq!(broken(run(&mut world, rollback()).await.0), [""; 0]);

        assert!(world.get_mut().steps.iter().all(|step| step.starts_with('a')));
        assert_eq!(world.get_mut().commits(), [1; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn crashes_end_the_run_wherever_it_is_and_the_changed_machines_go_back() {
    for (lifetime, check, replaced, changed) in [(3, "0", 3, 1), (40, "60", 3, 1), (20, "0", 5, 3)]
    {
        let mut world = world();
        world.get_mut().lifetime = Some(Duration::from_secs(lifetime));

        let (outcome, _) = run(&mut world, order(Some(check))).await;

        assert!(
            matches!(&outcome, Ok(Outcome::Failed { why, .. }) if why.contains("have crashed"))
        );
        assert_eq!(broken(outcome), [""; 0]);
        let world = world.into_inner();
        assert_eq!((world.count("Replace"), world.count("GoBack")), (replaced, changed));
        assert_eq!(world.commits(), [1; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_way_back_builds_on_one_machine_and_touches_no_other_if_that_fails() {
    let mut world = world();
    world.get_mut().lifetime = Some(Duration::from_secs(20));
    world.get_mut().failing = vec!["a GoBack"];

    assert_eq!(broken(run(&mut world, order(None)).await.0), NAMES);

    assert_eq!(world.get_mut().steps.last().unwrap(), "a GoBack");
}

#[tokio::test(start_paused = true)]
async fn crashes_do_not_stop_the_fix_for_code_that_crashes_as_often() {
    let mut world = world();
    world.get_mut().lifetime = Some(Duration::from_secs(3));
    for process in &mut world.get_mut().processes {
        process.crashed_at = Some(Instant::now());
    }

    assert_eq!(run(&mut world, order(None)).await.0, shipped(2, &[]));
}

#[tokio::test(start_paused = true)]
async fn a_later_machine_that_fails_goes_back_alone_and_a_rollback_is_still_one_step() {
    for (failing, moves) in [("b Try", 0), ("b Replace", 0), ("nothing", 4)] {
        let mut world = world();
        world.get_mut().failing = vec![failing];
        world.get_mut().moves[1] = moves;

        assert_eq!(run(&mut world, order(None)).await.0, shipped(2, &["b"]));
        assert_eq!(world.get_mut().commits(), [2, 1, 2]);

        // The machine that lacks the commit is now the first one.
        world.get_mut().codes.swap(0, 1);
        (0..9).for_each(|bot_shard| world.get_mut().restart(bot_shard));
        for _ in 0..2 {
            assert_eq!(run(&mut world, rollback()).await.0, shipped(1, &[]));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_machine_gets_the_commit_despite_three_moves_or_a_broken_connection() {
    let mut world = world();
    world.get_mut().moves[1] = 3;
    world.get_mut().breaking = vec!["c Replace"];

    assert_eq!(run(&mut world, order(None)).await.0, shipped(2, &[]));

    assert_eq!(world.get_mut().commits(), [2; 3]);
}

#[tokio::test(start_paused = true)]
async fn with_stop_all_machines_are_built_before_the_start_and_the_check() {
    let mut world = world();

    let (outcome, _) = run(&mut world, Order { stops: true, ..order(Some("0")) }).await;

    assert_eq!(outcome, shipped(2, &[]));
    assert_eq!(world.get_mut().steps, ["a Try", "b Try", "c Try", "a Start", "Check"]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_goes_on_if_the_bot_leaves_the_first_machine_during_the_build() {
    let mut world = world();
    world.get_mut().first_is_left = true;

    assert_eq!(run(&mut world, rollback()).await.0, shipped(0, &[]));

    assert_eq!(world.get_mut().commits(), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_run_whose_last_deploy_fails_does_not_count_as_shipped() {
    let mut world = world();
    world.get_mut().has_failed_host = true;
    world.get_mut().failing = vec!["a Deploy", "b Deploy", "c Deploy"];

    let (outcome, _) = run(&mut world, order(None)).await;

    assert_eq!(outcome, Ok(Outcome::Unfinished { commit: commit(2), why: "a: no".to_owned() }));
}
