//! Runs a few seeds of the deterministic simulation. A debug build is too slow for many: see `chaos/simulation`.

#![cfg(any(debug_assertions, feature = "simulation"))]

#[path = "system/simulate.rs"]
mod simulate;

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
        (&["--seed", "1", "--trace", "/nowhere/trace"], "can't write /nowhere/trace"),
    ] {
        let (status, said) = simulate(arguments);

        assert_eq!(status, Some(2), "{said}");
        assert!(said.contains(cause), "{said}");
    }
}
