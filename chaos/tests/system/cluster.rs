use std::time::Duration;

use apolo_chaos::clusters::{
    ClusterOptions, Earlier, OutageOptions, Shape, WritesOptions, can_cap, can_partition,
    cluster_kills, freeze, jobs, move_all, outage, partition, power_loss, restore_old_copy,
    rolling_restart, scale, storm, upgrade, wipe_majority, wipe_one, writes,
};

/// A load that does not use up a machine with two cores.
fn options(nodes: usize) -> ClusterOptions {
    ClusterOptions {
        program: env!("CARGO_BIN_EXE_apolo-chaos").into(),
        nodes,
        shards: 24,
        guilds: 2_400,
        event_rate: 2_000.0,
    }
}

/// Enough load to check what a fault does.
fn light() -> ClusterOptions {
    ClusterOptions { event_rate: 200.0, ..options(3) }
}

/// `apolo-chaos cluster kills` runs the full test.
async fn killed(options: &ClusterOptions, kills: usize) {
    let report = cluster_kills(options, kills, |_| ()).await.unwrap();

    let half_a_second_for_each = options.event_rate as u64 / 2 * kills as u64;
    assert!(
        report.account.holds() && report.account.audit.sent > half_a_second_for_each,
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_nodes_lose_nothing_and_the_others_resume_their_shards() {
    killed(&light(), 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn ten_kills_under_load_lose_nothing() {
    killed(&options(3), 10).await;
}

/// One fault of each kind but a cut. `apolo-chaos cluster jobs` runs the full test.
#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_neither_lost_nor_repeated_while_nodes_fail() {
    let options = ClusterOptions { shards: 6, guilds: 60, event_rate: 100.0, ..options(3) };

    let report = jobs(&options, 5, |_| ()).await.unwrap();

    assert!(report.holds() && report.verdict.added > 100, "{report}");
}

/// `apolo-chaos cluster writes` runs the full test, with 500 kills.
async fn killed_while_writing(nodes: usize, kills: usize) {
    let program = env!("CARGO_BIN_EXE_apolo-chaos").into();

    let report = writes(&WritesOptions { program, nodes, kills, seed: 1 }, |_| ()).await.unwrap();

    assert!(report.holds() && report.acknowledged.0 > 100, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_that_is_killed_while_it_writes_large_values_keeps_every_acknowledged_one() {
    killed_while_writing(1, 25).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn members_that_are_killed_while_they_write_large_values_keep_every_acknowledged_one() {
    killed_while_writing(3, 15).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn killed_nodes_of_five_lose_nothing_either() {
    killed(&options(5), 10).await;
}

async fn restarted(options: &ClusterOptions) {
    let report = rolling_restart(options, 1, |_| ()).await.unwrap();

    assert!(report.holds() && report.gaps.count() >= 24, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_loses_nothing_and_delivers_nothing_twice() {
    restarted(&light()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_rolling_restart_under_load_loses_nothing() {
    restarted(&options(3)).await;
}

/// `apolo-chaos cluster upgrade --from` tests an upgrade from a real earlier version.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_cluster_writes_a_new_format_once_every_node_reads_it_and_loses_nothing_on_the_way() {
    let report = upgrade(&options(3), Earlier::Bounded).await.unwrap();

    assert!(report.holds() && report.gaps.count() >= 24, "{report}");
}

/// `apolo-chaos cluster outage` tests an outage of an hour.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn while_discord_is_down_nodes_stay_alive_and_say_so_and_then_every_shard_resumes() {
    let seconds = Duration::from_secs;
    let shard_timeout = seconds(3);
    let down =
        OutageOptions { lasts: seconds(12), sessions_end: false, shard_timeout, kills: true };

    let report = outage(&options(3), down, |_| ()).await.unwrap();

    assert!(report.holds() && report.account.resumes.0 >= 24, "{report}");
}

/// Longer than a lease and the time until its loss is noticed.
const LONGER_THAN_A_LEASE: Duration = Duration::from_secs(5);

/// `apolo-chaos cluster freeze` tests freezes of 30 s.
async fn frozen(options: &ClusterOptions) {
    let report = freeze(options, 2, LONGER_THAN_A_LEASE, |_| ()).await.unwrap();

    assert!(report.holds() && report.account.resumes.0 >= 16, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_owner_delivers_and_sends_nothing_when_it_wakes() {
    frozen(&light()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn an_owner_that_is_frozen_under_load_sends_nothing_when_it_wakes() {
    frozen(&options(3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_of_three_nodes_lose_nothing_and_heal_by_themselves() {
    partitioned(&light(), &Shape::OF_THREE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn partitions_of_three_nodes_under_load_lose_nothing() {
    partitioned(&options(3), &Shape::OF_THREE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn partitions_of_five_nodes_lose_nothing_and_heal_by_themselves() {
    partitioned(&options(5), &Shape::OF_FIVE).await;
}

async fn partitioned(options: &ClusterOptions, shapes: &[Shape]) {
    if let Err(reason) = can_partition() {
        return skips::skip(reason);
    }

    let report = partition(options, shapes, LONGER_THAN_A_LEASE, |_| ()).await.unwrap();

    assert!(report.account.holds() && report.account.resumes.0 > 0, "{report}");
    assert!(report.cuts.iter().all(|cut| cut.terms <= 3), "{report}");
}

async fn wiped(options: &ClusterOptions) {
    let report = wipe_one(options, 1).await.unwrap();

    assert!(report.account.holds(), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_without_its_disk_votes_again_under_a_new_id() {
    wiped(&light()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_voter_that_loses_its_disk_under_load_votes_again() {
    wiped(&options(3)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_voter_restored_from_an_old_copy_begins_anew() {
    let report = restore_old_copy(&options(3)).await.unwrap();

    assert!(report.account.holds(), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn nodes_that_join_and_leave_lose_nothing_and_deliver_nothing_twice() {
    let report = scale(&options(5)).await.unwrap();

    assert!(report.account.holds() && report.account.audit.twice == 0, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_majority_without_its_disks_stops_safely_and_forms_nothing() {
    let said = wipe_majority(&options(3)).await.unwrap();

    assert_eq!(said.len(), 2, "{said:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn nodes_that_all_moved_find_each_other_and_resume() {
    let report = move_all(&options(3)).await.unwrap();

    assert!(report.account.holds(), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn acknowledged_writes_survive_a_power_loss_on_all_nodes() {
    if crate::volume::skipped() {
        return;
    }

    let report = power_loss(&options(3), 4).await.unwrap();

    assert!(report.account.holds(), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_storm_of_requests_from_half_a_processor_costs_no_lease_and_no_election() {
    if let Err(reason) = can_cap() {
        return skips::skip(reason);
    }

    let report = storm(&options(3), LONGER_THAN_A_LEASE).await.unwrap();

    assert!(report.holds() && report.answered > 100, "{report}");
}
