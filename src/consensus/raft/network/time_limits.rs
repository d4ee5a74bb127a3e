//! How long a request to a peer may take.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;

use super::super::types::Types;

/// The slowest network that is supported: 4 Mbit/s, in bytes a second.
const BYTES_PER_SECOND: u64 = 500_000;

/// How long a heartbeat may take: the longest interval between two.
const HEARTBEAT_WITHIN: Duration = Duration::from_millis(600);

/// How long a peer may take to store entries: two commits of a slow disk.
const STORED_WITHIN: Duration = Duration::from_secs(2);

/// How long an append on a stream of its own may take, without the time for its bytes.
pub(super) const fn append_within(request: &AppendEntriesRequest<Types>) -> Duration {
    if request.entries.is_empty() { HEARTBEAT_WITHIN } else { STORED_WITHIN }
}

/// How much longer than a short request a request of this length may take. openraft sends heartbeats separately, so a
/// long append doesn't delay them.
pub(super) const fn time_for(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 * 1_000 / BYTES_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_requests_have_time_on_a_slow_network_and_heartbeats_no_more_than_a_round_trip() {
        assert_eq!(time_for(100), Duration::ZERO);
        assert_eq!(time_for(100_000), Duration::from_millis(200));
    }
}
