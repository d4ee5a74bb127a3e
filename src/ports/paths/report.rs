//! What a node says about its paths, and the problems that follow from all reports. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Reach;
use crate::api::{PathProblem, PathProblemKind};
use apolo_base::model::NodeId;

/// The most links in a report, reports that a voter passes on, and problems in a status. More would tell nothing new.
pub(super) const NAMED_MAX: usize = 32;

/// One node's paths.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct PathReport {
    pub gateway: Reach,
    pub api: Reach,
    pub(crate) links: Vec<(NodeId, LinkFault)>,
}

/// What is wrong with a link between two nodes. New variants are added at the end.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LinkFault {
    Down,
    Slow { round_trip_ms: u64 },
}

/// The request and the answer of an exchange.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct PathNews {
    pub(super) own: PathReport,
    /// In an answer: the reports with problems that the sender has got from their own nodes.
    pub(super) others: Vec<(NodeId, PathReport)>,
}

impl PathReport {
    pub fn has_lost_discord(&self) -> bool {
        self.gateway == Reach::Lost || self.api == Reach::Lost
    }

    pub(super) fn has_problems(&self) -> bool {
        self.has_lost_discord() || !self.links.is_empty()
    }
}

/// The problems in these reports, those of `me` first. A link is named once, even if both of its nodes report it.
pub(super) fn problems(
    reports: &BTreeMap<NodeId, PathReport>,
    me: NodeId,
    name: impl Fn(NodeId) -> String,
) -> Vec<PathProblem> {
    let mut found = BTreeMap::new();
    let confirms = |reach: fn(&PathReport) -> Reach| {
        reports.values().any(|report| reach(report) == Reach::Confirmed)
    };
    let has_gateway = confirms(|report| report.gateway);
    let has_api = confirms(|report| report.api);
    let mut add = |is_own: bool, problem: PathProblem| {
        found.insert((!is_own, problem.kind, problem.node.clone(), problem.peer.clone()), problem);
    };
    for (id, report) in reports {
        for (kind, reach, others_reach) in [
            (PathProblemKind::NoGateway, report.gateway, has_gateway),
            (PathProblemKind::NoApi, report.api, has_api),
        ] {
            if reach == Reach::Lost {
                let node = name(*id);
                let peer = None;
                let round_trip_ms = None;
                add(*id == me, PathProblem { kind, node, peer, round_trip_ms, others_reach });
            }
        }
        for (other, fault) in &report.links {
            let (kind, round_trip_ms) = match *fault {
                LinkFault::Down => (PathProblemKind::LinkDown, None),
                LinkFault::Slow { round_trip_ms } => {
                    (PathProblemKind::LinkSlow, Some(round_trip_ms))
                }
            };
            let mut names = [name(*id), name(*other)];
            names.sort();
            let [node, peer] = names;
            let problem =
                PathProblem { kind, node, peer: Some(peer), round_trip_ms, others_reach: false };
            add([*id, *other].contains(&me), problem);
        }
    }
    found.into_values().take(NAMED_MAX).collect()
}
