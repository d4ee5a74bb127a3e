//! What is wrong anywhere in the cluster, and the verdict that follows from it.

use serde::{Deserialize, Serialize};

use super::{GatewayView, RestView, StatusView};
use apolo_base::model::HealthStatus;

/// Something that is wrong with a node, the cluster or the bot. It fails no probe.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Trouble {
    /// `noQuorum`, `noLeader`, `noCommits`, `noBot`, `commands`, `lost`, `silent`, `diskFull`, `diskStalled`, `diskSlow`, `paused`,
    /// `starved`, `botCrashes`, `botSilent`, `botDisplaced`, `clientSlow`, `botStopped`, `copyFailed`, `newRelease`,
    /// `copiedData`, `fewNodes`, `fewVoters`, `resumeRefused`, `eventsOmitted`, `payloadSkipped`, or the kind of a path problem.
    /// Later versions may have more.
    pub kind: String,
    /// The name of the node, if it is about one.
    pub node: Option<String>,
    /// The best verdict that the cluster can have with it.
    pub level: HealthStatus,
    /// The trouble in words.
    pub text: String,
}

impl Trouble {
    /// A trouble of no particular node, if there is a text.
    pub(super) fn of(kind: &str, level: HealthStatus, text: Option<String>) -> Option<Self> {
        text.map(|text| Self { kind: kind.to_owned(), node: None, level, text })
    }
}

impl StatusView {
    /// Whether this node is out of touch with the leader that it names.
    pub fn doubts_leader(&self) -> bool {
        self.troubles.iter().any(|trouble| matches!(&*trouble.kind, "noQuorum" | "noLeader"))
    }

    /// The health of the shards, lowered by everything else that the bot's users may notice.
    #[doc(hidden)]
    #[must_use]
    pub fn verdict(&self) -> HealthStatus {
        let levels = self.troubles.iter().map(|trouble| trouble.level);
        let levels: Vec<_> = levels.chain(self.health.map(|health| health.status)).collect();
        if levels.contains(&HealthStatus::Critical) {
            return HealthStatus::Critical;
        }
        let is_degraded = levels.contains(&HealthStatus::Degraded)
            || self.gateway.as_ref().is_some_and(GatewayView::is_degraded)
            || self.rest.as_ref().is_some_and(RestView::is_degraded)
            || self.shards.iter().any(|row| row.guilds_suspended);
        if is_degraded { HealthStatus::Degraded } else { HealthStatus::Healthy }
    }
}
