//! Tests of where copies run after a release that crashes.

use super::tests::Rig;
use crate::state::copies::{CodeVersion, CopyCommand, HostFindings};

fn set_code(rig: &mut Rig, node: u64, checksum: u32) {
    let code = Some(CodeVersion { checksum, ..CodeVersion::default() });
    rig.hosts.describe(node, HostFindings { code, ..HostFindings::default() });
}

/// Nine copies that have failed on the first host, and are ready on the others.
fn uneven() -> Rig {
    let mut rig = Rig::new(9, false);
    (1..=3).for_each(|node| set_code(&mut rig, node, 7));
    rig.fail_on(1);
    assert_eq!(load_after(&mut rig, 0), [0, 5, 4]);
    rig
}

fn deploy(rig: &mut Rig, failure: Option<&str>) {
    rig.hosts.change(CopyCommand::Deploy(1));
    while let Some(copy) = rig.hosts.0.copies().deploying() {
        let failure = failure.map(str::to_owned);
        rig.hosts.change(CopyCommand::Deployed { copy, number: 1, failure });
    }
}

/// The number of copies on each host.
fn load_after(rig: &mut Rig, seconds: u32) -> [usize; 3] {
    rig.wait(seconds);
    let nodes = rig.settle();
    [1, 2, 3].map(|host| nodes.iter().filter(|node| **node == host).count())
}

#[test]
fn copies_spread_evenly_once_a_deployed_fix_has_worked_for_a_minute() {
    let mut rig = uneven();

    deploy(&mut rig, None);

    assert_eq!([59, 1].map(|seconds| load_after(&mut rig, seconds)), [[0, 5, 4], [3, 3, 3]]);
}

#[test]
fn a_fix_without_a_deploy_counts_once_every_host_has_it() {
    let mut rig = uneven();
    (2..=3).for_each(|node| set_code(&mut rig, node, 8));
    assert_eq!(load_after(&mut rig, 120), [0, 5, 4]);

    set_code(&mut rig, 1, 8);

    assert_eq!(load_after(&mut rig, 60), [3, 3, 3]);
}

#[test]
fn without_a_fix_that_works_a_host_is_avoided_for_five_minutes() {
    let mut failed = uneven();
    deploy(&mut failed, Some("it crashed"));

    for mut rig in [uneven(), failed] {
        assert_eq!(load_after(&mut rig, 299), [0, 5, 4]);
    }
}

#[test]
fn a_host_that_fails_with_the_fix_too_is_avoided_again() {
    let mut rig = uneven();
    deploy(&mut rig, None);
    assert!(rig.wait(60).contains(&1));

    rig.fail_on(1);
    rig.plan();

    assert_eq!(load_after(&mut rig, 200)[0], 0);
}

#[test]
fn copies_with_data_stay_after_a_fix() {
    let mut rig = uneven();
    for node in 2..=3 {
        rig.hosts.note_data_file(node, "coins.json", true);
    }

    deploy(&mut rig, None);

    assert_eq!(load_after(&mut rig, 400), [0, 5, 4]);
}
