use std::cell::RefCell;

use futures_util::FutureExt as _;
use serde_json::{Value, json};

use super::*;
use crate::app::cli::ship::cluster::{Member, PlacedCopy};

pub(super) const NAMES: [&str; 3] = ["a", "b", "c"];

/// What happens when a step, such as `b Try`, comes for the first time.
#[derive(Clone, Copy)]
enum Mishap {
    Fails,
    /// Only the connection breaks.
    Breaks,
    /// The machine is gone for good, and its copy moves to the first one.
    Dies,
    MovesTo(&'static str),
    LosesQuorum,
}

/// Three machines that have commit 1, and had commit 0 before. Their origin has commit 2.
struct Fake {
    cluster: Cluster,
    codes: [FolderCode; 3],
    mishaps: Vec<(&'static str, Mishap)>,
    dead: Option<usize>,
    /// Whether the nodes have lost their quorum.
    has_no_lease: bool,
    /// The machines that have version 0.6.0.
    old: Vec<usize>,
    /// It passes if it is `true`.
    check: Option<String>,
    has_build: bool,
    has_machines: bool,
    chosen_build: Option<String>,
    /// The build with which each machine was last opened.
    opened_with: [Option<String>; 3],
    /// The steps that change something.
    steps: Vec<String>,
}

pub(super) fn commit(number: u8) -> Commit {
    number.to_string().repeat(40).try_into().unwrap()
}

pub(super) fn code(passed: Commit, previous: Option<Commit>) -> FolderCode {
    FolderCode { head: passed.clone(), passed, previous, is_finished: true, build: None }
}

fn copy(node: &str) -> PlacedCopy {
    PlacedCopy { node: node.to_owned(), ..PlacedCopy::default() }
}

pub(super) fn shipped(number: u8, lacking: &[&str]) -> Result<Outcome, Refusal> {
    let lacking = lacking.iter().map(ToString::to_string).collect();
    Ok(Outcome::Shipped { commit: commit(number), lacking })
}

fn way_back(outcome: Result<Outcome, Refusal>) -> WayBack {
    let Ok(Outcome::Failed { way_back, .. }) = outcome else { panic!("{outcome:?}") };
    way_back
}

pub(super) fn broken(outcome: Result<Outcome, Refusal>) -> Vec<String> {
    way_back(outcome).broken
}

impl Fake {
    /// The bot runs on `b`.
    fn new(mishaps: &[(&'static str, Mishap)]) -> Self {
        let member = |name: &str| Member {
            id: name.to_owned(),
            name: name.to_owned(),
            is_host: true,
            ..Member::default()
        };
        let members = NAMES.map(member).into();
        let copies = vec![copy("b")];
        Self {
            cluster: Cluster { members, copies, can_replace: true, ..Cluster::default() },
            codes: NAMES.map(|_| code(commit(1), Some(commit(0)))),
            mishaps: mishaps.into(),
            dead: None,
            has_no_lease: false,
            old: Vec::new(),
            check: None,
            has_build: true,
            has_machines: true,
            chosen_build: None,
            opened_with: [None, None, None],
            steps: Vec::new(),
        }
    }

    fn ship(&mut self) -> Result<Outcome, Refusal> {
        self.run(Target::Revision(Revision::Upstream), false)
    }

    fn run(&mut self, target: Target, stops: bool) -> Result<Outcome, Refusal> {
        self.steps.clear();
        let labels = NAMES.map(str::to_owned).into();
        let order = Order {
            target,
            check: self.check.clone(),
            stops,
            has_build: self.has_build,
            has_machines: self.has_machines,
        };
        let mut links = RefCell::new(self);
        let run = async { Ok(prepare(&mut links, labels, order).await?.ship().await) };
        run.now_or_never().unwrap()
    }

    fn answer(&mut self, nth: usize, step: Step) -> Result<Value, StepError> {
        if self.dead == Some(nth) {
            return Err(StepError::Unreachable("dead".to_owned()));
        }
        let verb: String =
            format!("{step:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        let name = format!("{} {verb}", NAMES[nth]);
        match &step {
            Step::Drain(node) => self.steps.push(format!("Drain {node}")),
            Step::Deploy | Step::DeployUrgently | Step::Start => self.steps.push(verb),
            Step::Try(..) | Step::Update(_) | Step::GoBack(_) => self.steps.push(name.clone()),
            _ => {}
        }
        self.cluster.deploy += u32::from(matches!(step, Step::Deploy | Step::DeployUrgently));
        match step {
            Step::Try(_, BotStop::ForTheBuild) => self.cluster.is_stopped = true,
            Step::Start | Step::Look | Step::AwaitMoves(_) if self.has_no_lease => {
                return Err(StepError::Failed("no lease".to_owned()));
            }
            _ => {}
        }
        let found = self.mishaps.iter().position(|mishap| mishap.0 == name);
        match found.map(|at| self.mishaps.remove(at).1) {
            Some(Mishap::Fails) => return Err(StepError::Failed("no".to_owned())),
            Some(Mishap::Breaks) => return Err(StepError::Unreachable("cut".to_owned())),
            Some(Mishap::Dies) => {
                self.dead = Some(nth);
                self.cluster
                    .copies
                    .iter_mut()
                    .filter(|copy| copy.node == NAMES[nth])
                    .for_each(|placed| *placed = copy("a"));
                return Err(StepError::Unreachable("dead".to_owned()));
            }
            Some(Mishap::MovesTo(node)) => self.cluster.copies = vec![copy(node)],
            Some(Mishap::LosesQuorum) => self.has_no_lease = true,
            None => {}
        }
        self.cluster.is_stopped &= step != Step::Start;
        let cluster = Cluster { own_id: NAMES[nth].to_owned(), ..self.cluster.clone() };
        Ok(match step {
            Step::Open { .. } => {
                let code = self.codes[nth].clone();
                self.opened_with[nth].clone_from(&self.chosen_build);
                let tells_build = !self.old.contains(&nth);
                json!(Opened { code, usual_name: String::new(), cluster: Ok(cluster), tells_build })
            }
            Step::Look | Step::AwaitMoves(_) => json!(cluster),
            Step::Fetch(Revision::Exactly(commit)) => json!(commit),
            Step::Fetch(_) => json!(commit(2)),
            Step::Update(Release { commit, previous }) => {
                self.codes[nth] = code(commit, previous);
                json!(!self.steps.contains(&format!("{} Try", NAMES[nth])))
            }
            _ => Value::Null,
        })
    }
}

impl Machines for RefCell<&mut Fake> {
    async fn ask(&self, nth: usize, step: Step) -> Result<Value, StepError> {
        self.borrow_mut().answer(nth, step)
    }

    fn choose_build(&mut self, command: &str) {
        self.get_mut().chosen_build = Some(command.to_owned());
    }

    async fn check(&self, command: &str, subject: &CheckSubject) -> Result<(), String> {
        self.borrow_mut().steps.push(format!("Check {}", subject.node));
        if command == "true" { Ok(()) } else { Err("no".to_owned()) }
    }

    fn warn(&self, _warning: &str) {}
}

#[test]
fn idle_machines_follow_the_trial_and_a_repeated_run_does_nothing() {
    let mut fake = Fake::new(&[]);

    assert_eq!(fake.ship(), shipped(2, &[]));
    assert_eq!(fake.steps, ["b Try", "Deploy", "b Update", "a Update", "c Update"]);

    assert_eq!(fake.ship(), shipped(2, &[]));
    assert_eq!(fake.steps, [""; 0]);
}

#[test]
fn a_host_that_is_blamed_for_the_old_code_is_cleared_by_a_last_deploy() {
    let mut fake = Fake::new(&[]);
    fake.cluster.has_failed_host = true;

    assert_eq!(fake.ship(), shipped(2, &[]));
    assert_eq!(fake.steps[3..], ["a Update", "c Update", "Deploy"]);
}

#[test]
fn a_failure_goes_back_and_deploys_again_only_if_a_process_was_tried() {
    for (failing, steps) in [
        ("b Try", &["b Try", "b GoBack"][..]),
        ("b Deploy", &["b Try", "Deploy", "b GoBack", "DeployUrgently"]),
    ] {
        let mut fake = Fake::new(&[(failing, Mishap::Fails)]);

        assert_eq!(broken(fake.ship()), [""; 0]);
        assert_eq!(fake.steps, steps);
    }
}

#[test]
fn a_folder_that_cannot_go_back_is_not_deployed() {
    let mut fake = Fake::new(&[("b Deploy", Mishap::Fails), ("b GoBack", Mishap::Fails)]);

    assert_eq!(broken(fake.ship()), ["b"]);
    assert_eq!(fake.steps, ["b Try", "Deploy", "b GoBack", "Drain b"]);
}

#[test]
fn a_bot_that_moves_during_the_trial_fails_it() {
    for moment in ["b Try", "b Deploy"] {
        let mut fake = Fake::new(&[(moment, Mishap::MovesTo("c"))]);

        assert_eq!(broken(fake.ship()), [""; 0]);
        assert!(!fake.steps.iter().any(|step| step.ends_with("Update")), "{:?}", fake.steps);
    }
}

#[test]
fn a_bot_that_moves_after_the_trial_is_deployed_again() {
    let mut fake = Fake::new(&[("a Update", Mishap::MovesTo("c"))]);

    assert_eq!(fake.ship(), shipped(2, &[]));
    assert_eq!(fake.steps[3..], ["a Update", "c Update", "Deploy"]);
}

#[test]
fn a_process_that_is_older_than_its_finished_folder_is_deployed() {
    let mut fake = Fake::new(&[]);
    fake.codes = NAMES.map(|_| code(commit(2), None));
    fake.cluster.copies[0].commit = Some(commit(1));

    assert_eq!(fake.ship(), shipped(2, &[]));
    assert_eq!(fake.steps, ["Deploy"]);
}

#[test]
fn a_machine_that_is_off_or_fails_its_build_is_named_and_drained() {
    for mishap in
        [("a Open", Mishap::Dies), ("a Update", Mishap::Dies), ("a Update", Mishap::Fails)]
    {
        let mut fake = Fake::new(&[mishap]);

        assert_eq!(fake.ship(), shipped(2, &["a"]));
        assert!(
            fake.steps.ends_with(&["c Update", "Drain a"].map(str::to_owned)),
            "{:?}",
            fake.steps
        );
    }
}

#[test]
fn a_machine_that_dies_in_its_trial_is_drained_and_no_other_is_changed() {
    let mut fake = Fake::new(&[("b Try", Mishap::Dies)]);

    assert_eq!(broken(fake.ship()), ["b"]);
    assert_eq!(fake.steps, ["b Try", "Drain b"]);
}

#[test]
fn a_broken_connection_is_opened_again_to_go_back_or_to_finish() {
    let mut fake = Fake::new(&[("b Try", Mishap::Breaks)]);
    assert_eq!(broken(fake.ship()), [""; 0]);
    assert_eq!(fake.steps, ["b Try", "b GoBack"]);

    assert_eq!(Fake::new(&[("c Update", Mishap::Breaks)]).ship(), shipped(2, &[]));
}

#[test]
fn nothing_changes_unless_the_bots_machine_answers_and_all_that_answer_can_ship() {
    for mishap in
        [("b Open", Mishap::Breaks), ("c Open", Mishap::Fails), ("b Fetch", Mishap::Fails)]
    {
        let mut fake = Fake::new(&[mishap]);

        assert!(fake.ship().is_err(), "{}", mishap.0);
        assert_eq!(fake.steps, [""; 0]);
    }
}

#[test]
fn all_machines_with_a_copy_take_part_in_the_trial_and_go_back() {
    let mut fake = Fake::new(&[("c Try", Mishap::Fails)]);
    fake.cluster.copies.push(copy("c"));

    assert_eq!(broken(fake.ship()), [""; 0]);
    assert_eq!(fake.steps, ["b Try", "c Try", "b GoBack", "c GoBack"]);
}

#[test]
fn a_repeated_rollback_stays_at_its_commit_also_on_a_machine_that_has_missed_it() {
    let mut fake = Fake::new(&[]);
    fake.codes[2] = code(commit(0), None);
    assert_eq!(fake.ship(), shipped(2, &[]));
    fake.cluster.copies = vec![copy("c")];

    for _ in 0..2 {
        assert_eq!(fake.run(Target::Rollback, false), shipped(1, &[]));
    }
}

#[test]
fn a_rollback_goes_on_where_another_bot_of_the_clone_has_gone_back_first() {
    let mut fake = Fake::new(&[]);
    assert_eq!(fake.ship(), shipped(2, &[]));
    for code in &mut fake.codes {
        code.head = commit(1);
        code.is_finished = false;
    }

    assert_eq!(fake.run(Target::Rollback, false), shipped(1, &[]));
}

#[test]
fn after_a_failure_the_bot_is_started_unless_its_owner_had_stopped_it() {
    for (was_stopped, steps) in
        [(false, &["b Try", "b GoBack", "Start"][..]), (true, &["b Try", "b GoBack"])]
    {
        let mut fake = Fake::new(&[("b Try", Mishap::Fails)]);
        fake.cluster.is_stopped = was_stopped;

        assert_eq!(broken(fake.run(Target::Revision(Revision::Upstream), true)), [""; 0]);
        assert_eq!(fake.steps, steps);
    }
}

#[test]
fn a_bot_that_may_still_be_stopped_is_reported() {
    for (mishaps, left) in [
        (&[("b Try", Mishap::Fails)][..], BotLeft::Started),
        (&[("b Try", Mishap::Fails), ("b Start", Mishap::Fails)], BotLeft::Stopped),
        (&[("b Try", Mishap::LosesQuorum)], BotLeft::Unknown),
    ] {
        let outcome = Fake::new(mishaps).run(Target::Revision(Revision::Upstream), true);

        assert_eq!(way_back(outcome), WayBack { commit: commit(1), broken: vec![], bot: left });
    }
}

#[test]
fn without_named_machines_other_hosts_are_not_drained() {
    let mut fake = Fake::new(&[]);
    fake.has_machines = false;

    assert_eq!(fake.ship(), Err(Refusal::UnnamedHosts(NAMES.map(str::to_owned).into())));
    assert_eq!(fake.steps, [""; 0]);
}

#[test]
fn a_single_process_is_checked_before_any_idle_machine_changes() {
    let mut fake = Fake::new(&[]);

    fake.check = Some("false".to_owned());
    assert_eq!(broken(fake.ship()), [""; 0]);
    assert_eq!(fake.steps, ["b Try", "Deploy", "Check b", "b GoBack", "DeployUrgently"]);

    fake.check = Some("true".to_owned());
    assert_eq!(fake.ship(), shipped(2, &[]));
    assert_eq!(fake.steps, ["b Try", "Deploy", "Check b", "b Update", "a Update", "c Update"]);

    fake.check = None;
    assert_eq!(fake.run(Target::Rollback, false), shipped(1, &[]));
    assert_eq!(fake.steps[..2], ["b Try", "DeployUrgently"]);
}

/// No build is given, and these have last passed.
fn with_builds(builds: [Option<&str>; 3]) -> Fake {
    let mut fake = Fake::new(&[]);
    fake.has_build = false;
    for (code, build) in fake.codes.iter_mut().zip(builds) {
        code.build = build.map(str::to_owned);
        code.is_finished = build.is_some();
    }
    fake
}

#[test]
fn the_build_that_has_last_passed_also_reaches_a_new_machine() {
    let mut fake = with_builds([None, Some("make"), None]);

    assert_eq!(fake.run(Target::Rollback, false), shipped(0, &[]));
    assert_eq!(fake.opened_with, [Some("make".to_owned()), None, Some("make".to_owned())]);
}

#[test]
fn without_a_build_the_machines_must_agree_on_theirs() {
    let mut fake = with_builds([Some("make"), Some("make"), Some("")]);

    assert!(matches!(fake.ship(), Err(Refusal::Other(why)) if why.contains("--build")));
    assert_eq!(fake.steps, [""; 0]);
}

#[test]
fn a_machine_or_a_node_before_version_0_7_is_refused() {
    let mut old_machine = Fake::new(&[]);
    old_machine.old = vec![2];
    let mut old_node = Fake::new(&[]);
    old_node.cluster.can_replace = false;

    for mut fake in [old_machine, old_node] {
        assert!(matches!(fake.ship(), Err(Refusal::Other(why)) if why.contains("0.7.0")));
        assert_eq!(fake.steps, [""; 0]);
    }
}
