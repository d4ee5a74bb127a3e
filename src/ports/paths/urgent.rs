//! Decides whether a busy shard may leave a node that has lost the gateway, without the usual wait. Pure.
//!
//! The wait is for the case that Discord has failed for all nodes, and the others have not noticed it yet. It is needless
//! once another node has heard from Discord since the loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use apolo_base::model::NodeId;

/// How long before the report of a loss a witness may have heard from Discord. The lost node has probed for twice as
/// long, and a witness notes its traffic up to half a second late.
const HEARD_BEFORE_MAX: Duration = Duration::from_secs(1);

/// What a node adds to its report about the gateway.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct GatewayDetail {
    /// Whether the gateway is lost, and a busy shard has no connection.
    pub(crate) is_urgent: bool,
    /// How long ago the node has heard from the gateway, unless it has recently missed a probe.
    pub(crate) heard_ms_ago: Option<u64>,
}

/// The nodes with an urgent loss, and since when each is known.
#[derive(Debug, Default)]
pub struct UrgentLosses(BTreeMap<NodeId, Instant>);

impl UrgentLosses {
    /// Returns the nodes with an urgent loss, and the **witnesses**: those that have heard from the gateway since the
    /// latest of these losses.
    pub fn observe(
        &mut self,
        details: &BTreeMap<NodeId, GatewayDetail>,
        now: Instant,
    ) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let urgent = details.iter().filter(|(_, detail)| detail.is_urgent);
        self.0 = urgent.map(|(id, _)| (*id, self.0.get(id).copied().unwrap_or(now))).collect();
        let age_max = self.0.values().max().map(|latest| now - *latest + HEARD_BEFORE_MAX);
        let witnesses = details.iter().filter(|(_, detail)| {
            detail
                .heard_ms_ago
                .zip(age_max)
                .is_some_and(|(ms, max)| Duration::from_millis(ms) <= max)
        });
        (self.0.keys().copied().collect(), witnesses.map(|(id, _)| *id).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_not_noticed_an_outage_yet_is_no_witness() {
        let mut losses = UrgentLosses::default();
        let start = Instant::now();
        let mut witnesses = |second, is_urgent, heard_ms_ago| {
            let lost = GatewayDetail { is_urgent, heard_ms_ago: None };
            let other = GatewayDetail { is_urgent: false, heard_ms_ago };
            let details = [(NodeId(1), lost), (NodeId(2), other)].into();
            losses.observe(&details, start + Duration::from_secs(second)).1.len()
        };

        assert_eq!(witnesses(0, false, Some(0)), 0);
        assert_eq!([witnesses(2, true, Some(1_500)), witnesses(4, true, Some(3_500))], [0, 0]);
        assert_eq!([witnesses(5, true, None), witnesses(6, true, Some(3_000))], [0, 1]);
    }
}
