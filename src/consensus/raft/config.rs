//! The configuration of openraft for each profile.

use openraft::{Config, SnapshotPolicy};

use crate::base::model::Profile;

/// How long openraft waits for a vote, in milliseconds. That is a round trip and two commits of a slow disk.
pub(super) const VOTE_MS: u64 = 3_000;

/// How long a leader accepts writes after it sent the last request that a quorum has acknowledged, in milliseconds. An
/// acknowledgement may be two slow commits old when it arrives, and the next one takes a third.
const WRITES_MS: u64 = 4_000;

/// The time between two heartbeats, in milliseconds. openraft waits only this long for an answer.
const fn heartbeat_ms(profile: Profile) -> u64 {
    match profile {
        Profile::Lan => 300,
        Profile::Fast => 150,
        Profile::Wan => 600,
    }
}

/// The configuration for `profile`. Its time-outs fit slow machines; `elections` notices a dead leader much sooner.
pub(super) fn config(profile: Profile) -> Result<Config, openraft::ConfigError> {
    Config {
        cluster_name: "apolo".to_owned(),
        heartbeat_interval: heartbeat_ms(profile),
        election_timeout_min: VOTE_MS,
        election_timeout_max: WRITES_MS,
        enable_pre_vote: Some(true),
        enable_elect: false,
        // A restarted leader must not continue without an election, because its state may lack committed entries.
        enable_leader_restore: Some(false),
        // Snapshots and purges depend on the number of bytes, and are triggered in `start`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: 6000,
        install_snapshot_timeout: 5000,
        // Short, because a request itself waits for an absent peer, and one that returns needs the log at once.
        backoff: "10ms 20ms ...50ms".to_owned(),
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
