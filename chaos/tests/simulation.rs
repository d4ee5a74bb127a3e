//! Runs a few seeds of the deterministic simulation. A debug build is too slow for many: see `chaos/simulation`.

#![cfg(any(debug_assertions, feature = "simulation"))]

use std::process::Command;

/// Returns the exit status and the output.
fn simulate(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_apolo-simulation"));
    let output = command.args(arguments).output().expect("the simulation starts");
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&said).into_owned())
}

#[test]
fn seeds_pass_and_give_the_same_digest_twice() {
    let (status, said) = simulate(&["--seeds", "2..6", "--twice"]);

    assert_eq!(status, Some(0), "{said}");
    assert!(said.contains("4 seeds, 0 failed"), "{said}");
}

#[test]
fn a_planted_fault_is_found_and_the_printed_command_repeats_it() {
    let (status, said) = simulate(&["--seeds", "0..20", "--plant", "early-checkpoint"]);
    assert_eq!(status, Some(1), "{said}");
    let failure = said.lines().find(|line| line.contains(" failed: at ")).expect("it is named");
    let (_, command) = said.split_once("repeat it with: chaos/simulation ").expect("it is printed");

    let (status, again) = simulate(&command.lines().next().unwrap().split(' ').collect::<Vec<_>>());

    assert_eq!(status, Some(1), "{again}");
    assert!(failure.contains("no checkpoint passes an unhandled event"), "{failure}");
    assert!(again.contains(failure), "{again}");
    assert!(u64::from_str_radix(again.lines().last().unwrap(), 16).is_ok(), "{again}");
}

#[test]
fn wrong_arguments_are_refused_with_their_cause() {
    for (arguments, cause) in [
        (&["--seeds", "5..5"][..], "the lower one first"),
        (&["--seed", "1", "--plant", "nothing"], "early-vote"),
        (&["--seed", "1", "--trace", "/nowhere/trace"], "can't write /nowhere/trace"),
    ] {
        let (status, said) = simulate(arguments);

        assert_eq!(status, Some(2), "{said}");
        assert!(said.contains(cause), "{said}");
    }
}
