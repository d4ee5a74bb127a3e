//! Starts a node's part in reshardings, and tells it about the node.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{
    assemble::{Parts, bytes_in},
    member::ClusterMember,
};
use crate::app::node::admin::reshard::ReshardAdmin;
use apolo_base::vital::vital;
use apolo_discord::guilds::Guilds;
use apolo_shards::agent::ShardRegistry;
use apolo_shards::reshard::{FIXED_TOTAL, NodeFacts, Resharder};

/// It runs until `stop`.
pub(super) fn start(
    parts: &Parts,
    member: &ClusterMember,
    registry: &ShardRegistry,
    renews_sessions: bool,
    stop: &CancellationToken,
) -> ReshardAdmin {
    let copies = Guilds::folder_in(&parts.config.data_dir);
    let space = member.space.clone();
    let facts = Arc::new(move || NodeFacts {
        free_bytes: space.borrow().map(|space| space.free_bytes),
        copy_bytes: bytes_in(&copies),
        renews_sessions,
        ..NodeFacts::default()
    });
    let raft = member.raft.clone();
    let transport = member.transport.clone();
    let resharder =
        Resharder::new(raft, transport, registry.clone(), facts, Arc::new(objection(parts)));
    let admin = ReshardAdmin::new(resharder.clone(), parts.config.takes_bots_intents);
    // On the node's own threads, so that a busy bot can't prolong a pause.
    let leading = vital("the task that leads reshardings", resharder.run());
    parts.threads.spawn(stop.clone().run_until_cancelled_owned(leading));
    let growing = vital("the task that adds shards", admin.clone().follow_growth());
    tokio::spawn(stop.clone().run_until_cancelled_owned(growing));
    admin
}

/// Only the cluster's gateway hides the real shards from a program.
fn objection(parts: &Parts) -> impl Fn() -> Option<&'static str> + Send + Sync + use<> {
    let is_on = parts.config.auto_reshard;
    let is_fixed = parts.config.total_shards.is_some();
    let consumers = parts.consumers.clone();
    move || match &consumers {
        _ if !is_on => Some("was started with --auto-reshard off"),
        None => Some("runs a bot in Rust, which sees the shards' numbers"),
        Some(consumers) if consumers.groups().iter().any(|group| group.consumers > 0) => {
            Some("has a program on the WebSocket API, which sees the shards' numbers")
        }
        // Last, because a change of the intents alone ignores it.
        Some(_) => is_fixed.then_some(FIXED_TOTAL),
    }
}
