//! What is wrong anywhere in the cluster, and the verdict that follows from it.
//!
//! A monitor finds a [`Diagnosis`] or a [`NodeDiagnosis`], which has the facts. `diagnosis` gives each its kind, its
//! level and its sentence. `kind` says for each [`TroubleKind`] what follows from it, and what to do. A new variant does
//! not compile without its row in these tables. The API shows the result as a [`Trouble`].
//!
//! Code decides by [`Trouble::kind()`] and by the fields of the status, never by a sentence.

mod diagnosis;
mod kind;

use serde::{Deserialize, Serialize};

use super::{CrashLoop, GatewayView, PathProblem, RestView, StatusView};
use apolo_base::model::HealthStatus;

pub use diagnosis::{Diagnosis, NodeDiagnosis};
pub(super) use kind::TopicRule;
pub use kind::TroubleKind;

/// Something that is wrong with a node, the cluster or the bot. It fails no probe.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Trouble {
    /// `noQuorum`, `noLeader`, `noCommits`, `noBot`, `commands`, `lost`, `silent`, `diskFull`, `diskStalled`, `diskSlow`, `paused`,
    /// `starved`, `botCrashes`, `botSilent`, `botDisplaced`, `clientSlow`, `botStopped`, `copyFailed`, `newRelease`,
    /// `copiedData`, `fewNodes`, `fewVoters`, `resumeRefused`, `eventsOmitted`, `payloadSkipped`, `webhookFails`,
    /// `historyUnsaved`, `shardsFail`, `sameName`, `smallBuffer`, `commandsWithheld`, `restBypassed`, `readyWithheld`, or the kind of a path problem.
    /// Later versions may have more.
    pub kind: String,
    /// The name of the node, if it is about one.
    pub node: Option<String>,
    /// The best verdict that the cluster can have with it.
    pub level: HealthStatus,
    /// The trouble in words.
    pub text: String,
    /// For `shardsFail` and `copyFailed`, the failure alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

impl Trouble {
    pub(super) fn new(
        kind: TroubleKind,
        node: Option<&str>,
        level: HealthStatus,
        text: String,
    ) -> Self {
        Self { kind: kind.to_string(), node: node.map(str::to_owned), level, text, why: None }
    }

    /// Its kind. The field of this name also keeps a kind that this version does not know.
    #[must_use]
    pub fn kind(&self) -> TroubleKind {
        TroubleKind::named(&self.kind)
    }

    /// Whether one of these explains it. The trouble of one node explains none of another. A link in `paths` belongs to
    /// both of its nodes.
    #[must_use]
    pub fn follows_from(&self, others: &[Self], paths: &[PathProblem]) -> bool {
        let kind = self.kind();
        let is_peer = |node: &String| {
            paths.iter().any(|link| link.peer.as_ref() == Some(node) && link.trouble() == *self)
        };
        others.iter().filter(|cause| cause.kind().explains(kind)).any(|cause| {
            let nodes = cause.node.as_ref().zip(self.node.as_ref());
            nodes.is_none_or(|(node, own)| node == own || is_peer(node))
        })
    }

    /// The same trouble of the nodes with these names. `None` if its sentence is for one node only, or if an older node
    /// has not sent its facts.
    pub(super) fn shared_by(&self, names: &str, paths: &[PathProblem]) -> Option<Self> {
        let diagnosis = match self.kind() {
            TroubleKind::DiskFull => NodeDiagnosis::DiskFull,
            TroubleKind::ShardsFail => NodeDiagnosis::ShardsFail { why: self.why.as_ref()? },
            TroubleKind::CopyFailed => NodeDiagnosis::CopyFailed {
                why: self.why.as_ref()?,
                stops_update: self.level != HealthStatus::Healthy,
            },
            TroubleKind::NoGateway | TroubleKind::NoApi => {
                let problem = paths.iter().find(|problem| {
                    Some(&problem.node) == self.node.as_ref() && problem.trouble().kind == self.kind
                })?;
                return Some(PathProblem { node: names.to_owned(), ..problem.clone() }.trouble());
            }
            _ => return None,
        };
        Some(diagnosis.trouble(names))
    }

    /// What to do, unless the text says so.
    #[must_use]
    pub fn step(&self, crashes: Option<&CrashLoop>) -> Option<String> {
        if self.kind() == TroubleKind::BotCrashes
            && crashes.is_some_and(|crash_loop| crash_loop.lacks_command)
        {
            return Some(kind::STEP_WITHOUT_COMMAND.to_owned());
        }
        let step = self.kind().rules().step?;
        Some(step.replace("NODE", self.node.as_deref().unwrap_or_default()))
    }
}

impl StatusView {
    /// Whether this node is out of touch with the leader that it names.
    pub fn doubts_leader(&self) -> bool {
        self.has_trouble(TroubleKind::NoQuorum) || self.has_trouble(TroubleKind::NoLeader)
    }

    /// Whether this node has no quorum, or still waits for one after its restart.
    pub(super) fn is_alone(&self) -> bool {
        self.has_trouble(TroubleKind::NoQuorum) || self.waiting.is_some() && self.leader.is_none()
    }

    /// Whether one of its `troubles` has this kind.
    pub fn has_trouble(&self, kind: TroubleKind) -> bool {
        self.troubles.iter().any(|trouble| trouble.kind() == kind)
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
