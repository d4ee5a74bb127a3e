//! Keeps in the status for a while what a node's shards have not got from Discord. Pure.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use apolo_base::model::ShardId;
use apolo_discord::gateway::EventLoss;
use apolo_ports::api::{NodeDiagnosis, Trouble};

/// How long the status shows a loss. The owner may look only after a user has complained.
const SHOWN_FOR: Duration = Duration::from_mins(30);

/// The shards of a node that have lately lost events for one cause.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct RecentLoss {
    cause: EventLoss,
    /// The first of them, and how many further ones there are.
    shard: u32,
    others: u32,
}

/// One entry for each cause, so that a failover of many shards is one message.
pub(super) fn recent(losses: Vec<(ShardId, EventLoss, Instant)>, now: Instant) -> Vec<RecentLoss> {
    let mut causes = BTreeMap::<EventLoss, RecentLoss>::new();
    for (ShardId(shard), cause, _) in losses.into_iter().filter(|(.., at)| now < *at + SHOWN_FOR) {
        let first = RecentLoss { cause, shard, others: 0 };
        causes.entry(cause).and_modify(|loss| loss.others += 1).or_insert(first);
    }
    causes.into_values().collect()
}

impl RecentLoss {
    pub(super) fn trouble(&self, node: &str) -> Option<Trouble> {
        let shards = match self.others {
            0 => format!("shard {}", self.shard),
            others => format!("shard {} and {others} more", self.shard),
        };
        let diagnosis = match self.cause {
            EventLoss::RefusedResume => NodeDiagnosis::ResumeRefused { shards },
            EventLoss::Omitted => NodeDiagnosis::EventsOmitted { shards },
            EventLoss::Skipped => NodeDiagnosis::PayloadSkipped { shards },
            EventLoss::SmallBuffer => NodeDiagnosis::SmallBuffer { shards },
            EventLoss::Other => return None,
        };
        Some(diagnosis.trouble(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_one_message_until_it_is_old() {
        let now = Instant::now();
        let omitted = |shard| (ShardId(shard), EventLoss::Omitted, now);
        let losses = vec![omitted(2), (ShardId(2), EventLoss::Skipped, now), omitted(5)];

        let shown: Vec<_> =
            recent(losses.clone(), now).iter().filter_map(|loss| loss.trouble("a")).collect();

        assert_eq!(
            Vec::from_iter(shown.iter().map(|trouble| &trouble.kind)),
            ["eventsOmitted", "payloadSkipped"]
        );
        assert!(shown[0].text.contains("shard 2 and 1 more on a"), "{shown:?}");
        assert_eq!(recent(losses, now + SHOWN_FOR), []);
    }

    #[test]
    fn a_cause_of_a_later_version_is_read_and_not_shown() {
        let loss: RecentLoss =
            serde_json::from_str(r#"{"cause":"new","shard":1,"others":0}"#).unwrap();

        assert_eq!(loss.trouble("a"), None);
    }
}
