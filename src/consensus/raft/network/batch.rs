//! How many bytes one append to a peer may hold, and how long it may take.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;

use super::super::{
    codec::encode_entry,
    log::READ_BYTES_MAX,
    types::{Entry, Types},
};

/// The least value of the limit. It is smaller than most large values, so that a slow peer gets those one at a time.
const BYTES_MIN: usize = 16 * 1024;

/// The slowest network that is supported: 4 Mbit/s, in bytes a second.
const BYTES_PER_SECOND: u64 = 500_000;

/// How many bytes the limit grows by after each answer. It grows slowly, because an append that is too large costs a
/// timeout.
const STEP: usize = 16 * 1024;

/// How long a heartbeat may take: the longest interval between two.
const HEARTBEAT_WITHIN: Duration = Duration::from_millis(600);

/// How long a peer may take to store entries: two commits of a slow disk.
const STORED_WITHIN: Duration = Duration::from_secs(2);

/// The limit for the entries in one append to a peer, in bytes. After a timeout it shrinks, because a slow network
/// would never finish an append that is too large for it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct BatchSize(usize);

impl Default for BatchSize {
    fn default() -> Self {
        Self(READ_BYTES_MAX)
    }
}

impl BatchSize {
    /// How many of these entries fit in one append: at least one, and all of them while the limit is at its maximum.
    pub(super) fn fitting(self, entries: &[Entry]) -> usize {
        if self == Self::default() {
            return entries.len();
        }
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += encode_entry(entry).bytes.len();
            is_first || bytes <= self.0
        };
        entries.iter().take_while(fits).count()
    }

    /// The limit after an append that was answered, or that was not.
    pub(super) fn after(self, answered: bool) -> Self {
        if answered {
            Self((self.0 + STEP).min(READ_BYTES_MAX))
        } else {
            Self((self.0 / 4).max(BYTES_MIN))
        }
    }
}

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
    use openraft::{EntryPayload, entry::RaftEntry as _};

    use super::*;
    use crate::{
        raft::types::{Proposal, log_id},
        state::Command,
        store::LogPosition,
    };

    /// `count` entries of about 10 KB each.
    fn entries(count: u64) -> Vec<Entry> {
        let entry = |index| {
            let command = Command::StartNode {
                node: apolo_base::model::NodeId(index),
                name: "n".repeat(10_000),
                boot: apolo_base::model::BootEpoch(1),
            };
            let id = log_id(LogPosition { term: 1, index });
            Entry::new(id, EntryPayload::Normal(Proposal(command)))
        };
        (0..count).map(entry).collect()
    }

    #[test]
    fn a_peer_that_answers_is_sent_all_that_was_read() {
        assert_eq!(BatchSize::default().after(true).fitting(&entries(40)), 40);
    }

    #[test]
    fn a_peer_that_does_not_answer_is_sent_less_and_always_something() {
        let mut size = BatchSize::default();
        let mut sent = Vec::new();
        for _ in 0..4 {
            size = size.after(false);
            sent.push(size.fitting(&entries(40)));
        }

        assert_eq!(sent, [13, 3, 1, 1]);
        assert_eq!(size.fitting(&[]), 0);
    }

    #[test]
    fn long_requests_have_time_on_a_slow_network_and_heartbeats_no_more_than_a_round_trip() {
        assert_eq!(time_for(100), Duration::ZERO);
        assert_eq!(time_for(100_000), Duration::from_millis(200));
    }

    #[test]
    fn the_size_grows_again_with_each_answer() {
        let smallest = BatchSize(BYTES_MIN);

        let grown = (0..READ_BYTES_MAX / STEP).fold(smallest, |size, _| size.after(true));

        assert!(smallest.after(true).fitting(&entries(40)) > smallest.fitting(&entries(40)));
        assert_eq!(grown, BatchSize::default());
    }
}
