//! Notices that this node's shards keep failing to connect, and why. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use apolo_base::model::ShardId;
use apolo_discord::gateway::{ConnectionPhase, ConnectionStatus};

/// An ordinary reconnect takes less.
const FAILING_FROM: Duration = Duration::from_secs(15);

/// A shard that only waits for its turn to identify opens fewer connections.
const ATTEMPTS_MIN: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct FailingShards {
    /// Since when each shard has had no connection, and its number of attempts before that.
    unconnected: BTreeMap<ShardId, (Instant, u64)>,
    /// Why the last attempt of the first failing shard has ended.
    pub(super) reason: Option<String>,
}

impl FailingShards {
    /// Takes the present status of all shards of this node.
    pub(super) fn observe(
        &mut self,
        shards: impl Iterator<Item = (ShardId, ConnectionStatus)>,
        now: Instant,
    ) {
        let before = std::mem::take(self).unconnected;
        for (id, status) in shards {
            if matches!(status.phase, ConnectionPhase::Connected | ConnectionPhase::Behind) {
                continue;
            }
            let (since, attempts) = before.get(&id).copied().unwrap_or((now, status.connects));
            self.unconnected.insert(id, (since, attempts));
            let is_failing =
                now - since >= FAILING_FROM && status.connects >= attempts + ATTEMPTS_MIN;
            if is_failing && self.reason.is_none() {
                self.reason = status.last_disconnect;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::ShardStatus;

    #[test]
    fn only_repeated_failures_have_a_reason_and_only_until_the_shard_is_connected() {
        let mut shards = FailingShards::default();
        let began = Instant::now();
        let mut reason = |seconds, phase, connects| {
            let status = ConnectionStatus {
                shard: ShardStatus::Disconnected,
                phase,
                session: None,
                latency: None,
                connects,
                last_disconnect: Some("503".to_owned()),
                failed_identifies: 0,
            };
            shards
                .observe([(ShardId(0), status)].into_iter(), began + Duration::from_secs(seconds));
            shards.reason.clone()
        };

        assert_eq!(reason(0, ConnectionPhase::Connecting, 1), None);
        assert_eq!(reason(14, ConnectionPhase::Connecting, 5), None);
        assert_eq!(reason(15, ConnectionPhase::Connecting, 5).unwrap(), "503");
        assert_eq!(reason(16, ConnectionPhase::Connected, 6), None);
        assert_eq!(reason(17, ConnectionPhase::Connecting, 6), None);
        assert_eq!(reason(600, ConnectionPhase::WaitingForPermit, 7), None);
    }
}
