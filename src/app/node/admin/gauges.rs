//! Sets the gauges that describe the node's state. This happens when the metrics are scraped.

use std::{collections::BTreeMap, time::Duration};

use metrics::{counter, gauge};

use apolo_base::model::{BotShard, NodeId, ShardStatus, ShardTotal, UnixMillis};
use apolo_consensus::state::State;
use apolo_consensus::transport::PathQuality;
use apolo_ports::api::{
    BotShardStatus, GatewayView, NodeRow, RaftRole, ShardPhase, ShardRow, StatusView, WaitReason,
    readiness,
};
use apolo_ports::proxy::BotShardCounts;

/// The most bot shards with series of their own. Each has six on every node, and three more on its entry node.
const BOT_SHARDS_LABELLED_MAX: usize = 64;

/// Values that are not part of the view.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExtraGauges {
    /// How long the node may still run shards if its lease is not renewed. `None` if there is no limit.
    pub(super) lease_left: Option<Duration>,
    /// The index of the last applied log entry.
    pub(crate) applied: u64,
    /// When the certificate expires.
    pub(super) certificate_until: UnixMillis,
    pub(crate) now: UnixMillis,
}

/// Sets the gauges of a node that is still starting, so that alerts can find it.
pub(super) fn publish_waiting(view: &StatusView) {
    whether_ready(view);
    gauge!("apolo_raft_has_leader").set(is(view.leader.is_some()));
    gauge!("apolo_lease_holds").set(0.0);
    gauge!("apolo_store_write_under_way_seconds").set(view.write_under_way_ms.map_or(0.0, seconds));
    gauge!("apolo_core_silent_seconds").set(seconds(view.silent_ms));
}

fn whether_ready(view: &StatusView) {
    if let Some(disk) = view.disk {
        gauge!("apolo_store_free_bytes").set(disk.free_bytes as f64);
    }
    clocks(view);
    gauge!("apolo_build_info", "version" => view.node.version.clone()).set(1.0);
    gauge!("apolo_uptime_seconds").set(seconds(view.node.uptime_ms));
    let readiness = readiness(view);
    gauge!("apolo_ready").set(is(readiness.ready));
    for condition in &readiness.conditions {
        gauge!("apolo_condition", "condition" => condition.name.clone()).set(is(condition.holds));
    }
}

/// Publishes how wrong each node's clock is.
fn clocks(view: &StatusView) {
    let others = view.nodes.iter().map(|node| &node.name).filter(|name| **name != view.node.name);
    for name in others.chain([&view.node.name]) {
        let wrong = view.wrong_clocks.iter().find(|clock| clock.node == *name);
        let ahead = wrong.map_or(0.0, |clock| clock.ahead_ms as f64 / 1_000.0);
        gauge!("apolo_clock_ahead_seconds", "peer" => name.clone()).set(ahead);
    }
}

/// Sets all gauges from the node's view.
pub(in crate::app::node) fn publish(view: &StatusView, more: ExtraGauges) {
    whether_ready(view);
    gauge!("apolo_format").set(view.format.0);
    gauge!("apolo_draining").set(is(view.draining));
    let side = view.resharding.as_ref().and_then(|resharding| resharding.side.as_ref());
    gauge!("apolo_shards_side").set(side.map_or(0, |side| side.shards.len()) as f64);
    let is_blocked =
        view.resharding.as_ref().is_some_and(|resharding| resharding.obstacle.is_some());
    gauge!("apolo_reshard_blocked").set(is(is_blocked));
    gauge!("apolo_halted").set(is(view.halted.is_some()));
    gauge!("apolo_store_write_under_way_seconds").set(view.write_under_way_ms.map_or(0.0, seconds));
    gauge!("apolo_core_silent_seconds").set(seconds(view.silent_ms));
    let valid = more.certificate_until.since(more.now);
    gauge!("apolo_certificate_valid_seconds").set(valid.as_secs_f64());
    gauge!("apolo_kv_bytes").set(view.kept.bytes as f64);
    gauge!("apolo_kv_limit_bytes").set(view.kept.limit as f64);
    cluster(view, more);
    shards(view);
    if let Some(limits) = view.identifies {
        gauge!("apolo_identifies_limit").set(limits.total);
        gauge!("apolo_identifies_remaining").set(limits.remaining);
    }
}

/// Publishes the quality of the connection to each other node. It is NaN if there is no connection.
pub(super) fn publish_paths(state: &State, me: NodeId, paths: &BTreeMap<NodeId, PathQuality>) {
    for (id, node) in state.nodes().iter().filter(|(id, _)| **id != me) {
        let path = paths.get(id);
        let peer = || node.name.clone();
        let number = |of: fn(&PathQuality) -> f64| path.map_or(f64::NAN, of);
        gauge!("apolo_transport_round_trip_seconds", "peer" => peer())
            .set(number(|path| path.round_trip.as_secs_f64()));
        gauge!("apolo_transport_sent_packets", "peer" => peer())
            .set(number(|path| path.sent as f64));
        gauge!("apolo_transport_lost_packets", "peer" => peer())
            .set(number(|path| path.lost as f64));
    }
}

/// Publishes the bot shards, with this node's part of their backlogs. The labels change with the bot's processes, so
/// these gauges must not outlast the scrape.
pub(super) fn publish_gateway(mut gateway: GatewayView) {
    for status in BotShardStatus::ALL {
        let count = gateway.bot_shards.iter().filter(|row| row.status == status).count();
        gauge!("apolo_bot_shards", "status" => status.as_str()).set(count as f64);
    }
    for reason in WaitReason::ALL {
        let count = gateway.waiting.iter().filter(|waiter| waiter.reason == reason).count();
        gauge!("apolo_bot_processes_waiting", "reason" => reason.as_str()).set(count as f64);
    }
    gauge!("apolo_backlog_bypassed").set(is(!gateway.bypassed_by.is_empty()));
    gauge!("apolo_backlog_events").set(gateway.backlog.events as f64);
    gauge!("apolo_backlog_bytes").set(gateway.backlog.bytes as f64);
    gauge!("apolo_backlog_oldest_seconds").set(gateway.backlog.oldest_ms.map_or(0.0, seconds));
    gateway.abridge(BOT_SHARDS_LABELLED_MAX);
    for row in gateway.bot_shards {
        let label = [("bot_shard", row.bot_shard.to_string())];
        let backlog = row.backlog;
        gauge!("apolo_bot_shard_connected", &label).set(is(row.status.is_connected()));
        gauge!("apolo_bot_shard_backlog_events", &label).set(backlog.events as f64);
        gauge!("apolo_bot_shard_backlog_bytes", &label).set(backlog.bytes as f64);
        gauge!("apolo_bot_shard_backlog_oldest_seconds", &label)
            .set(backlog.oldest_ms.map_or(0.0, seconds));
        gauge!("apolo_bot_shard_dropped_events", &label).set(backlog.dropped as f64);
        if let Some(process) = row.process {
            let labels = [
                ("bot_shard", row.bot_shard.to_string()),
                ("address", process.address),
                ("library", process.library),
                ("entry_node", process.node),
            ];
            gauge!("apolo_bot_shard_info", &labels).set(1.0);
        }
    }
}

/// Publishes the counts of the bot shards whose entry node this is. They must not outlast the scrape either.
pub(super) fn publish_counts(counts: &[(BotShard, BotShardCounts)], total: Option<ShardTotal>) {
    let current = counts.iter().filter(|(bot_shard, _)| Some(bot_shard.total) == total);
    for (bot_shard, counts) in current.take(BOT_SHARDS_LABELLED_MAX) {
        let label = [("bot_shard", bot_shard.index.to_string())];
        counter!("apolo_bot_shard_events_total", &label).absolute(counts.events);
        counter!("apolo_bot_shard_commands_total", &label).absolute(counts.commands);
        counter!("apolo_bot_shard_commands_in_time_total", &label).absolute(counts.in_time);
    }
}

fn cluster(view: &StatusView, more: ExtraGauges) {
    // Compares ids, because two nodes may have the same name.
    let leads = view.nodes.iter().any(|row| row.id == view.node.id && row.role == RaftRole::Leader);
    gauge!("apolo_raft_leads").set(is(leads));
    // openraft keeps naming the last leader until there is another one.
    gauge!("apolo_raft_has_leader")
        .set(is(view.leader.is_some() && view.lease && !view.doubts_leader()));
    gauge!("apolo_raft_term").set(view.term as f64);
    gauge!("apolo_raft_applied_index").set(more.applied as f64);
    gauge!("apolo_lease_holds").set(is(view.lease));
    // A sole voter's lease never expires, which is shown as infinity.
    let left = if view.lease {
        more.lease_left.map_or(f64::INFINITY, |left| left.as_secs_f64())
    } else {
        0.0
    };
    gauge!("apolo_lease_left_seconds").set(left);
    let count = |wanted: &dyn Fn(&NodeRow) -> bool| {
        view.nodes.iter().filter(|node| wanted(node)).count() as f64
    };
    gauge!("apolo_nodes", "state" => "present").set(count(&|node| !node.lost && !node.drains));
    gauge!("apolo_nodes", "state" => "drains").set(count(&|node| !node.lost && node.drains));
    gauge!("apolo_nodes", "state" => "lost").set(count(&|node| node.lost));
    let votes = |node: &NodeRow| matches!(node.role, RaftRole::Leader | RaftRole::Voter);
    gauge!("apolo_raft_voters").set(count(&votes));
}

fn shards(view: &StatusView) {
    // Without a lease, this node hears of no changes, and its last information may be old.
    let seen = |row: &ShardRow| match row.status {
        ShardStatus::Ready if !view.lease => ShardStatus::Disconnected,
        status => status,
    };
    for status in ShardStatus::ALL {
        let count = view.shards.iter().filter(|row| seen(row) == status).count();
        gauge!("apolo_shards", "status" => status.as_str()).set(count as f64);
    }
    let here = || view.shards.iter().filter(|row| row.here);
    let mut phases: BTreeMap<&str, u64> = ShardPhase::HERE.map(|phase| (phase.as_str(), 0)).into();
    for row in here() {
        *phases.entry(row.phase.as_str()).or_default() += 1;
    }
    for (phase, count) in phases {
        gauge!("apolo_shards_here", "phase" => phase).set(count as f64);
    }
    let flapping = here().filter(|row| row.connects_of_late.is_some()).count();
    gauge!("apolo_shards_flapping").set(flapping as f64);
    let owned = view.shards.iter().filter(|row| row.node.is_some()).count();
    gauge!("apolo_shards_owned").set(owned as f64);
    let latency = here().filter_map(|row| row.latency_ms).max();
    gauge!("apolo_gateway_latency_max_seconds").set(latency.map_or(0.0, seconds));
    let behind = here().map(|row| row.sequence.0.saturating_sub(row.checkpoint.0)).max();
    gauge!("apolo_checkpoint_behind_max_events").set(behind.unwrap_or(0) as f64);
    if let Some(health) = view.health {
        gauge!("apolo_shards_total").set(health.total_shards);
        gauge!("apolo_guilds").set(health.total_guilds as f64);
        gauge!("apolo_members").set(health.total_members as f64);
    }
}

const fn is(holds: bool) -> f64 {
    if holds { 1.0 } else { 0.0 }
}

fn seconds(millis: u64) -> f64 {
    Duration::from_millis(millis).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::telemetry::Metrics;

    #[test]
    fn a_node_has_counters_for_at_most_64_bot_shards_of_the_present_total() {
        let of = |total| (0..total).map(move |index| BotShard::new(index, total).unwrap());
        let counts = |bot_shard: BotShard| {
            (
                bot_shard,
                BotShardCounts {
                    events: bot_shard.total.get().into(),
                    ..BotShardCounts::default()
                },
            )
        };
        let counts: Vec<_> = of(2).chain(of(100)).map(counts).collect();

        let text = Metrics::render_once(|| publish_counts(&counts, ShardTotal::new(100).ok()));

        assert_eq!(text.matches("{bot_shard=").count(), 3 * 64);
        assert_eq!(text.matches("} 100\n").count(), 64, "{text}");
    }
}
