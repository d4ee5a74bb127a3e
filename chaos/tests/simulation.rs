//! Runs a few seeds of the deterministic simulation. A debug build is too slow for many: see `chaos/simulation`.

#[path = "system/simulate.rs"]
mod simulate;

use harness::machines::plan::{Plan, Step};
use simulate::simulate;

#[test]
fn two_seeds_pass() {
    let (status, said) = simulate(&["--seeds", "0..2"]);

    assert_eq!(status, Some(0), "{said}");
    assert!(said.contains("2 seeds, 0 failed"), "{said}");
}

#[test]
fn wrong_arguments_are_refused_with_their_cause() {
    for (arguments, cause) in [
        (&["--seeds", "5..5"][..], "the lower one first"),
        (&["--seed", "1", "--plant", "nothing"], "early-vote"),
        (&["--seed", "1", "--trouble", "nothing"], "no-quorum"),
        (&["--seed", "1", "--scenario", "no such"], "trial::"),
        (&["--seed", "1", "--trace", "/nowhere/trace"], "can't write /nowhere/trace"),
    ] {
        let (status, said) = simulate(arguments);

        assert_eq!(status, Some(2), "{said}");
        assert!(said.contains(cause), "{said}");
    }
}

#[test]
fn a_hundred_seeds_of_the_trial_have_each_habit_with_each_kind_of_trouble() {
    let kind = |text: String| text.split('(').next().unwrap_or_default().to_owned();
    let mut pairs = std::collections::BTreeSet::new();

    for round in (0..100).flat_map(|seed| Plan::of(seed).rounds) {
        let Some((habit, _)) = round.habit else { continue };
        let troubles =
            round.steps.iter().filter(|step| !matches!(step.1, Step::Return(_) | Step::Mend(_)));
        pairs.extend(
            troubles.map(|step| (kind(format!("{habit:?}")), kind(format!("{:?}", step.1)))),
        );
    }

    assert_eq!(pairs.len(), 4 * 7, "{pairs:?}");
}
