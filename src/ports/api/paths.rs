//! The network paths that are broken or slow, and the warnings about them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{NodeDiagnosis, StatusView, Trouble};

/// A broken or slow path between two nodes, or from a node to Discord.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathProblem {
    /// What is wrong.
    pub kind: PathProblemKind,
    /// The name of the node.
    pub node: String,
    /// For a link, the name of the node at its other end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// For a slow link, its round trip in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<u64>,
    /// For a path to Discord, whether another node is known to reach it.
    #[serde(default)]
    pub others_reach: bool,
}

/// What is wrong with a path.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum PathProblemKind {
    /// The node does not reach Discord's gateway.
    NoGateway,
    /// The node does not reach Discord's API.
    NoApi,
    /// Two nodes have no connection.
    LinkDown,
    /// Round trips between two nodes are long.
    LinkSlow,
}

impl StatusView {
    /// Adds these problems, and a trouble for each.
    pub fn with_paths(mut self, paths: Vec<PathProblem>) -> Self {
        self.troubles.extend(paths.iter().map(PathProblem::trouble));
        Self { paths, ..self }
    }
}

impl PathProblem {
    pub(super) fn trouble(&self) -> Trouble {
        NodeDiagnosis::Path(self).trouble(&self.node)
    }
}

impl PathProblemKind {
    /// Its label in metrics and log lines.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoGateway => "noGateway",
            Self::NoApi => "noApi",
            Self::LinkDown => "linkDown",
            Self::LinkSlow => "linkSlow",
        }
    }
}

impl fmt::Display for PathProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = &self.node;
        let peer = self.peer.as_deref().unwrap_or_default();
        let (host, remedy) = match self.kind {
            PathProblemKind::NoGateway => ("gateway", "take its shards"),
            PathProblemKind::NoApi => ("API", "send its REST requests"),
            PathProblemKind::LinkDown => {
                return write!(
                    f,
                    "the link between {node} and {peer} is down: check that both run, and that UDP passes both ways"
                );
            }
            PathProblemKind::LinkSlow => {
                let ms = self.round_trip_ms.unwrap_or_default();
                return write!(
                    f,
                    "the link between {node} and {peer} is slow: a round trip takes {ms} ms; check their network and load"
                );
            }
        };
        write!(f, "{node} cannot reach Discord's {host}")?;
        if self.others_reach {
            write!(f, ", so other nodes {remedy}: check its network, firewall and DNS")
        } else {
            f.write_str(": check discordstatus.com, the network, and the proxy if there is one")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{gateway_readiness, readiness, sample_view};
    use apolo_base::model::HealthStatus;

    #[test]
    fn only_a_node_that_alone_lacks_the_api_is_not_ready_for_the_gateway() {
        let own = sample_view(1).node.name;
        let is_ready = |kind, node: &str, others_reach| {
            let node = node.to_owned();
            let paths =
                vec![PathProblem { kind, node, peer: None, round_trip_ms: None, others_reach }];
            let view = sample_view(1).with_paths(paths);
            assert_eq!(view.verdict(), HealthStatus::Degraded);
            assert!(
                readiness(&view).notes.iter().any(|note| note.contains("cannot reach Discord"))
            );
            gateway_readiness(&view).ready
        };

        assert!(!is_ready(PathProblemKind::NoApi, &own, true));
        assert!(is_ready(PathProblemKind::NoApi, &own, false));
        assert!(is_ready(PathProblemKind::NoApi, "another", true));
        assert!(is_ready(PathProblemKind::NoGateway, &own, true));
    }
}
