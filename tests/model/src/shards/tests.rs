//! Tests that the properties hold, and that each rule is needed for that. Every reachable state is explored.

use stateright::{Checker, HasDiscoveries, Model as _};

use super::{
    Rule,
    machine::{Faults, Protocol},
    properties::{NO_STEP_BACK, NOTHING_SKIPPED, ONE_DELIVERS, OWNED_AGAIN},
};

const NO_FAULTS: Faults = Faults { losses: 0, restarts: 0, handoffs: 0, dropped_sessions: 0 };

/// The shard has no events, which leaves room for more changes of its owner.
const OWNERS: Protocol = Protocol {
    faults: Faults { losses: 1, restarts: 1, handoffs: 1, ..NO_FAULTS },
    events: 0,
    proposals: 2,
    without: None,
};

const HANDOFF: Protocol = with_events(Faults { restarts: 1, handoffs: 1, ..NO_FAULTS });
const FAILOVER: Protocol = with_events(Faults { losses: 1, ..NO_FAULTS });

/// Each session has two events, and Discord may drop one session.
const fn with_events(faults: Faults) -> Protocol {
    Protocol { faults: Faults { dropped_sessions: 1, ..faults }, events: 2, ..OWNERS }
}

fn explore(protocol: Protocol, until: HasDiscoveries) -> impl Checker<Protocol> {
    protocol.checker().finish_when(until).spawn_bfs().join()
}

#[track_caller]
fn holds(protocol: Protocol) {
    explore(protocol, HasDiscoveries::AnyFailures).assert_properties();
}

#[track_caller]
fn needs(protocol: Protocol, rule: Rule, property: &'static str) {
    let until = HasDiscoveries::AnyOf([property].into());
    let found = explore(Protocol { without: Some(rule), ..protocol }, until).discovery(property);
    assert!(found.is_some(), "{property}: holds without {rule:?}, so that rule is idle");
}

#[test]
#[ignore = "long"]
fn one_node_delivers_over_two_losses_a_restart_and_a_handoff() {
    holds(Protocol { faults: Faults { losses: 2, ..OWNERS.faults }, ..OWNERS });
}

#[test]
#[ignore = "long"]
fn one_node_delivers_over_a_loss_a_restart_and_two_handoffs() {
    holds(Protocol { faults: Faults { handoffs: 2, ..OWNERS.faults }, ..OWNERS });
}

#[test]
#[ignore = "long"]
fn no_event_is_skipped_over_a_handoff_and_a_failover() {
    holds(with_events(Faults { losses: 1, handoffs: 1, ..NO_FAULTS }));
}

#[test]
#[ignore = "long"]
fn no_event_is_skipped_over_a_handoff_and_a_restart() {
    holds(HANDOFF);
}

#[test]
#[ignore = "long"]
fn no_event_is_skipped_over_a_failover() {
    holds(FAILOVER);
}

#[test]
#[ignore = "long"]
fn a_lost_life_must_have_no_lease() {
    needs(OWNERS, Rule::LostLifeHasNoLease, ONE_DELIVERS);
}

#[test]
#[ignore = "long"]
fn a_lease_must_name_the_life_that_the_node_knows() {
    needs(OWNERS, Rule::LeaseNamesKnownLife, ONE_DELIVERS);
}

#[test]
#[ignore = "long"]
fn a_process_must_apply_its_own_start() {
    needs(OWNERS, Rule::LeaseNamesOwnBoot, ONE_DELIVERS);
}

#[test]
#[ignore = "long"]
fn a_loss_must_name_its_life() {
    needs(OWNERS, Rule::LossNamesItsLife, ONE_DELIVERS);
}

#[test]
#[ignore = "long"]
fn a_start_must_raise_the_epoch() {
    needs(OWNERS, Rule::StartRaisesEpoch, ONE_DELIVERS);
}

#[test]
#[ignore = "long"]
fn a_release_must_name_its_epoch() {
    needs(OWNERS, Rule::ReleaseNamesItsEpoch, ONE_DELIVERS);
}

#[test]
#[ignore = "long"]
fn an_owner_must_stop_before_it_releases() {
    needs(OWNERS, Rule::StopsBeforeRelease, ONE_DELIVERS);
}

#[test]
#[ignore = "long"]
fn a_release_must_be_repeated() {
    needs(OWNERS, Rule::ReleaseIsRepeated, OWNED_AGAIN);
}

#[test]
#[ignore = "long"]
fn handlers_must_finish_before_the_release() {
    needs(HANDOFF, Rule::HandlersFinishBeforeRelease, NOTHING_SKIPPED);
}

#[test]
#[ignore = "long"]
fn checkpoints_must_only_grow() {
    needs(FAILOVER, Rule::CheckpointsOnlyGrow, NO_STEP_BACK);
}

#[test]
#[ignore = "long"]
fn a_checkpoint_must_be_contiguous() {
    needs(FAILOVER, Rule::CheckpointIsContiguous, NOTHING_SKIPPED);
}

#[test]
#[ignore = "long"]
fn a_session_must_be_committed_before_its_events() {
    needs(FAILOVER, Rule::SessionBeforeItsEvents, NOTHING_SKIPPED);
}
