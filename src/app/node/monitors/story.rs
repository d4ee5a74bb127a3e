//! Records the events of the cluster: in the timeline of every node, and in the leader's log and metrics.

use std::sync::Arc;

use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use apolo_base::log::{info, warn};
use apolo_base::model::{Profile, UnixMillis};
use apolo_consensus::lease::Timing;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::State;
use apolo_ports::timeline::{Fact, FactKind, Narrator, Timeline};

/// Records events until `stop`.
pub(in crate::app::node) async fn record_timeline(
    raft: RaftHandle,
    timeline: Timeline,
    profile: Profile,
    stop: CancellationToken,
) {
    let mut states = raft.cluster_states();
    let first = Arc::clone(&states.borrow_and_update());
    // A follower keeps its vote for one election timeout, and then waits for about another.
    let timing = Timing::of(profile);
    let mut narrator = Narrator::new(first).with_silence(timing.ttl + timing.margin);
    timeline.push(narrator.own_restart(raft.id()), UnixMillis::now());
    loop {
        let changed = stop.run_until_cancelled(states.changed()).await;
        if !matches!(changed, Some(Ok(()))) {
            return;
        }
        let timeline_entries = observe(&mut narrator, &mut states);
        if raft.is_leader() {
            // The code that starts and stops copies logs that itself.
            timeline_entries.iter().filter(|entry| !entry.kind.is_of_a_copy()).for_each(log);
        }
        timeline.push(timeline_entries, UnixMillis::now());
    }
}

fn observe(narrator: &mut Narrator, states: &mut watch::Receiver<Arc<State>>) -> Vec<Fact> {
    let state = Arc::clone(&states.borrow_and_update());
    narrator.observe(&state, Instant::now())
}

/// Logs an event. Only the leader does so, because otherwise log collectors would store it once for each node.
fn log(fact: &Fact) {
    let kind = fact.kind.as_str();
    let text = fact.text();
    if fact.kind.is_grave() {
        warn!(kind, "{text}");
    } else {
        info!(kind, "{text}");
    }
    let seconds = fact.took.unwrap_or_default().as_secs_f64();
    match fact.kind {
        FactKind::Failover => metrics::histogram!("apolo_failover_seconds").record(seconds),
        FactKind::Handoff => metrics::histogram!("apolo_handoff_seconds").record(seconds),
        FactKind::ShardMoved => {
            metrics::counter!("apolo_shards_moved_total").increment(fact.shards.len() as u64);
        }
        FactKind::NodeLost => metrics::counter!("apolo_nodes_lost_total").increment(1),
        _ => {}
    }
}
