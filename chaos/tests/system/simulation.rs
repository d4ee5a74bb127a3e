//! Tests that the simulation is repeatable, and finds faults.

use crate::simulate::simulate;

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
fn events_flow_while_one_disk_or_all_disks_stall() {
    for trouble in ["stalled-follower", "stalled-disks"] {
        let (status, said) = simulate(&["--seed", "1", "--trouble", trouble]);

        assert_eq!(status, Some(0), "{said}");
    }
}

#[test]
fn all_scenarios_pass() {
    let (status, said) = simulate(&["--seeds", "0..1", "--scenario", "::"]);

    assert_eq!(status, Some(0), "{said}");
}

#[test]
fn both_faults_of_heartbeats_are_found_when_they_are_planted() {
    for (fault, scenario, broken) in [
        ("named-last-event", "just_after_a_heartbeat", "no heartbeat passes a checkpoint"),
        ("unpassed-checkpoint", "heartbeats_pass_the_checkpoint", "a full buffer"),
    ] {
        let (status, said) = simulate(&["--seed", "0", "--scenario", scenario, "--plant", fault]);

        assert!(status == Some(1) && said.contains(broken), "{said}");
    }
}

#[test]
fn both_faults_of_a_deploy_are_found_when_they_are_planted() {
    for (fault, scenario) in
        [("unnamed-process", "never_logs_in"), ("unanswered-trial", "blocks_after_ready")]
    {
        let (status, said) = simulate(&["--seed", "0", "--scenario", scenario, "--plant", fault]);

        assert!(status == Some(1) && said.contains("is deployed"), "{said}");
    }
}

#[test]
fn a_bot_that_leaves_its_home_is_found_when_that_is_planted() {
    let scenario = "stays_through_a_restart_of_each_node";

    let (status, said) =
        simulate(&["--seed", "0", "--scenario", scenario, "--plant", "forgotten-home"]);

    assert!(status == Some(1) && said.contains("never starts elsewhere\" is broken"), "{said}");
}
