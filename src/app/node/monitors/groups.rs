//! Lets the leader ask every node for its consumer groups, so that shards run where their events are handled.
//!
//! The answers are only in the leader's memory. A new leader asks again.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::app::node::{admin::peer_status::PeerStatus, start::member::ClusterMember};
use apolo_base::model::NodeId;
use apolo_consensus::placement::NodeGroups;
use apolo_consensus::raft::Leadership;
use apolo_ports::consumer::Consumers;

/// How often the leader asks. This adds little to the time for which a node may lack a group.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// How long the last answer of a node is used if it does not answer again. Without it, one lost answer would let
/// balancing give shards to a node that lacks a group.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// The consumer groups of this node. `None` if it has no port for bots.
#[derive(Clone, Debug)]
pub(in crate::app::node) struct OwnGroups(pub(in crate::app::node) Option<Consumers>);

impl OwnGroups {
    pub(in crate::app::node) fn now(&self) -> NodeGroups {
        let mut groups = NodeGroups::default();
        for group in self.0.iter().flat_map(Consumers::groups) {
            if let Some(absent_ms) = group.absent_ms {
                groups.absent.insert(group.name, Duration::from_millis(absent_ms));
            } else if group.required || group.consumers > 0 {
                groups.present.insert(group.name);
            }
        }
        groups
    }
}

/// While this node leads, passes the groups of all nodes to `heard`. Runs until `stop`.
pub(in crate::app::node) fn ask(
    member: &ClusterMember,
    own: OwnGroups,
    heard: watch::Sender<BTreeMap<NodeId, NodeGroups>>,
    stop: CancellationToken,
) -> impl Future<Output = ()> + Send + use<> {
    let me = member.me;
    let states = member.raft.states();
    let leadership = member.raft.leadership();
    let peers = PeerStatus::new(me, member.transport.clone());
    let beat = member.raft.beat().clone();
    let asking = async move {
        let mut answers = BTreeMap::<NodeId, (Instant, NodeGroups)>::new();
        loop {
            if matches!(*leadership.borrow(), Leadership::Leading { .. }) {
                let others = peers.others(&states.borrow());
                let said = join_all(others.iter().map(|node| peers.groups(*node))).await;
                let said = others.into_iter().zip(said).chain([(me, Some(own.now()))]);
                answers.extend(
                    said.filter_map(|(node, groups)| Some((node, (Instant::now(), groups?)))),
                );
                answers.retain(|_, (at, _)| at.elapsed() < KEPT_FOR);
            } else {
                answers.clear();
            }
            heard.send_replace(
                answers.iter().map(|(node, (_, groups))| (*node, groups.clone())).collect(),
            );
            beat.tick(ASK_EVERY).await;
        }
    };
    async move {
        stop.run_until_cancelled(asking).await;
    }
}
