//! Tests that no lease outlasts a loss, and that each rule is needed for that. Every reachable state is explored.

use stateright::{Checker, HasDiscoveries, Model as _};

use super::Rule;
use super::machine::{NO_LEASE_AFTER_LOSS, Protocol};

const THREE_VOTERS: Protocol = Protocol {
    nodes: 3,
    memberships: &[&[&[0, 1, 2]]],
    leaders: &[0],
    has_restart: true,
    elections: 0,
    without: None,
};

/// The smallest change after which an old and a new quorum have no voter in common.
const REPLACEMENT: Protocol = Protocol {
    nodes: 2,
    memberships: &[&[&[0]], &[&[0], &[1]], &[&[1]]],
    leaders: &[0, 1],
    has_restart: false,
    ..THREE_VOTERS
};

const GROWTH: Protocol = Protocol {
    nodes: 3,
    memberships: &[&[&[0]], &[&[0], &[0, 1, 2]], &[&[0, 1, 2]]],
    ..REPLACEMENT
};

fn explore(protocol: Protocol) -> impl Checker<Protocol> {
    protocol.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
}

#[track_caller]
fn needs(protocol: Protocol, rule: Rule) {
    let found =
        explore(Protocol { without: Some(rule), ..protocol }).discovery(NO_LEASE_AFTER_LOSS);
    assert!(found.is_some(), "the protocol is safe without {rule:?}, so that rule is idle");
}

#[test]
#[ignore = "long"]
fn no_lease_outlasts_a_loss_among_three_voters_with_a_restart() {
    explore(THREE_VOTERS).assert_properties();
}

#[test]
#[ignore = "long"]
fn no_lease_outlasts_a_loss_if_a_new_leader_drops_a_membership() {
    explore(Protocol { elections: 1, ..REPLACEMENT }).assert_properties();
}

#[test]
#[ignore = "long"]
fn no_lease_outlasts_a_loss_if_a_voter_restarts_in_either_step_of_a_replacement() {
    for memberships in REPLACEMENT.memberships.windows(2) {
        explore(Protocol { memberships, has_restart: true, ..REPLACEMENT }).assert_properties();
    }
}

#[test]
#[ignore = "long"]
fn no_lease_outlasts_a_loss_in_wider_bounds() {
    explore(Protocol { has_restart: true, ..REPLACEMENT }).assert_properties();
    explore(GROWTH).assert_properties();
}

#[test]
#[ignore = "long"]
fn a_lease_must_count_from_the_sending() {
    needs(THREE_VOTERS, Rule::CountFromSending);
}

#[test]
#[ignore = "long"]
fn a_joint_quorum_must_have_both_halves() {
    needs(REPLACEMENT, Rule::BothHalves);
}

#[test]
#[ignore = "long"]
fn a_voter_must_apply_its_own_start() {
    needs(THREE_VOTERS, Rule::OwnStartApplied);
}

#[test]
#[ignore = "long"]
fn a_voter_must_refuse_another_membership() {
    needs(REPLACEMENT, Rule::SameMembership);
}

#[test]
#[ignore = "long"]
fn a_voter_must_apply_the_committed_membership() {
    needs(REPLACEMENT, Rule::CommittedMembershipApplied);
}

#[test]
#[ignore = "long"]
fn a_voter_must_refuse_a_marked_life() {
    needs(THREE_VOTERS, Rule::RefuseMarkedLife);
}

#[test]
#[ignore = "long"]
fn a_voter_must_refuse_an_ended_life() {
    needs(THREE_VOTERS, Rule::RefuseEndedLife);
}

#[test]
#[ignore = "long"]
fn a_restart_must_count_as_a_promise() {
    needs(THREE_VOTERS, Rule::RestartPromises);
}

#[test]
#[ignore = "long"]
fn the_leader_must_apply_the_mark() {
    needs(REPLACEMENT, Rule::LeaderAppliedMark);
}

#[test]
#[ignore = "long"]
fn the_leader_must_wait_out_the_former_membership() {
    needs(REPLACEMENT, Rule::OutwaitMembership);
}

#[test]
#[ignore = "long"]
fn a_voter_must_apply_the_mark_before_it_confirms() {
    needs(THREE_VOTERS, Rule::VoterAppliedMark);
}

#[test]
#[ignore = "long"]
fn a_quorum_must_confirm() {
    needs(THREE_VOTERS, Rule::QuorumConfirms);
}

#[test]
#[ignore = "long"]
fn the_leader_must_wait_out_the_promises() {
    needs(THREE_VOTERS, Rule::OutwaitPromises);
}
