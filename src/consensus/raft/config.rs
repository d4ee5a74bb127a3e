//! The configuration of openraft for each profile.

use openraft::{Config, SnapshotPolicy};

use crate::model::Profile;

/// The heartbeat interval and the shortest election timeout, both in milliseconds. An append to a follower may also
/// take one heartbeat interval.
const fn spans(profile: Profile) -> (u64, u64) {
    match profile {
        Profile::Lan => (100, 250),
        Profile::Fast => (50, 150),
        Profile::Wan => (300, 1_000),
    }
}

/// The configuration for `profile`. A follower starts an election after it has not heard from the leader for the
/// leader's lease (the longest election timeout) plus one election timeout.
pub(super) fn config(profile: Profile) -> Result<Config, openraft::ConfigError> {
    let (heartbeat_interval, election_timeout_min) = spans(profile);
    let election_timeout_max = profile.election().as_millis() as u64;
    Config {
        cluster_name: "apolo".to_owned(),
        heartbeat_interval,
        election_timeout_min,
        election_timeout_max,
        enable_pre_vote: Some(true),
        // A leader that has lost its quorum stops sending for this long, so that another node can be elected
        // (openraft#2080).
        quorum_loss_probe_interval: Some(2 * election_timeout_max + 200),
        // A restarted leader must not continue without an election, because its state may lack committed entries.
        enable_leader_restore: Some(false),
        // Snapshots and purges depend on the number of bytes, and are triggered in `start`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: 6000,
        install_snapshot_timeout: 5000,
        backoff: "50ms 100ms 200ms ...500ms".to_owned(),
        ..Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_profile_is_one_that_raft_takes() {
        for profile in Profile::ALL {
            let config = config(profile).unwrap();

            assert!(config.heartbeat_interval * 2 < config.election_timeout_min, "{profile}");
        }
    }
}
