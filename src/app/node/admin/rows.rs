//! Builds the API's tables of shards and nodes.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::peer_status::PeerAnswers;
use apolo_base::model::{
    Format, HealthStatus, LogIndex, NodeId, ShardId, ShardStatus, SystemHealth, UnixMillis,
    whole_millis,
};
use apolo_consensus::state::{IdentifyHalt, Shard, State};
use apolo_discord::gateway;
use apolo_ports::api::{self, HaltView, NodeSaid, ShardRow, StatusView};
use apolo_shards::agent::ShardNow;

/// The health as this node can vouch for it. Without a lease, the node hears of no changes, so its information may be
/// old, and nothing may be running.
pub(super) fn as_known_here(health: SystemHealth, holds: bool) -> SystemHealth {
    if holds { health } else { SystemHealth { status: HealthStatus::Critical, ..health } }
}

/// Adds the other nodes' answers to a view.
pub(in crate::app::node) fn add(
    view: &mut StatusView,
    state: &State,
    me: NodeId,
    uptime_ms: u64,
    answers: &PeerAnswers,
    formats: &BTreeMap<NodeId, Format>,
) {
    let applied = answers.nodes.values().map(|said| said.applied).chain([answers.applied]);
    let furthest = applied.max().unwrap_or_default();
    let lag = |applied: LogIndex| furthest.0.saturating_sub(applied.0);
    // The view was made from this state, so its rows are in the same order as the nodes.
    for (row, id) in view.nodes.iter_mut().zip(state.nodes().keys()) {
        let format_max = formats.get(id).copied();
        let said = match answers.nodes.get(id) {
            Some(said) => NodeSaid {
                version: said.version.clone(),
                commit: said.commit.clone(),
                uptime_ms: said.uptime_ms,
                lag: lag(said.applied),
                round_trip_us: u64::try_from(said.round_trip.as_micros()).unwrap_or(u64::MAX),
                format_max,
            },
            None if *id == me => NodeSaid {
                version: view.node.version.clone(),
                commit: view.node.commit.clone(),
                uptime_ms,
                lag: lag(answers.applied),
                round_trip_us: 0,
                format_max,
            },
            None => continue,
        };
        row.said = Some(said);
    }
    if let Some(rest) = &mut view.rest {
        answers
            .nodes
            .values()
            .filter_map(|said| said.rest.as_ref())
            .for_each(|other| rest.include(other));
    }
    if let Some(gateway) = &mut view.gateway {
        for (id, node) in state.nodes() {
            let said = answers.nodes.get(id).and_then(|said| said.backlogs.as_ref());
            if let Some((_, part)) =
                said.filter(|(total, _)| Some(*total) == state.claims().total())
            {
                part.add_to(gateway, state.claims(), &node.name);
            }
        }
    }
    for row in &mut view.shards {
        let owner = state.shards().get(&row.shard).and_then(|shard| shard.assignment());
        let said =
            owner.and_then(|assigned| answers.nodes.get(&assigned.node)?.rows.get(&row.shard));
        // If the epochs differ, the shard has moved or restarted in the meantime.
        if let Some(said) = said.filter(|said| !row.here && said.epoch == row.epoch) {
            *row = ShardRow { here: false, ..said.clone() };
        }
    }
}

pub(super) fn row(
    state: &State,
    id: ShardId,
    shard: &Shard,
    here: Option<&ShardNow>,
    learns_intents: bool,
    now: Instant,
) -> ShardRow {
    let owner = shard.assignment().and_then(|assigned| state.nodes().get(&assigned.node));
    let health = shard.health();
    let halted = state.ledger().halted().filter(|halted| halted.shard == id);
    let committed = ShardRow {
        status: if halted.is_some() { ShardStatus::Dead } else { health.status },
        phase: match owner {
            _ if halted.is_some() => api::ShardPhase::Halted,
            Some(_) => api::ShardPhase::Elsewhere,
            None => api::ShardPhase::Unassigned,
        },
        note: halted.map(|halted| halt(halted, learns_intents).advice),
        node: owner.map(|node| node.name.clone()),
        epoch: shard.epoch().map(|epoch| epoch.to_string()),
        session: shard.session().map(|session| session.number),
        sequence: shard.checkpoint().sequence,
        checkpoint: shard.checkpoint().sequence,
        guilds: health.guild_count,
        members: health.member_count,
        ..ShardRow::new(id)
    };
    let Some(seen) = here else {
        return committed;
    };
    let (phase, note) = phase(&seen.status, learns_intents, now);
    // The connection does not know for how long it has been disconnected, so the status `Dead` comes from the committed
    // health. A shard that has never been connected shows its own status.
    let dead = health.status == ShardStatus::Dead && seen.status.shard == ShardStatus::Disconnected;
    ShardRow {
        status: if dead { ShardStatus::Dead } else { seen.status.shard },
        phase,
        note,
        here: true,
        sequence: seen.received,
        guilds: seen.progress.totals.guilds,
        members: seen.progress.totals.members,
        latency_ms: seen.status.latency.map(whole_millis),
        connects: seen.status.connects,
        connects_of_late: seen.connects_of_late,
        lacks_guilds: seen.lacks_guilds,
        guilds_suspended: seen.guilds_suspended,
        waits_until_ms: waits_until(seen.status.phase, now, UnixMillis::now()),
        last_disconnect: seen.status.last_disconnect.clone(),
        ..committed
    }
}

/// When the shard tries to connect again. Rounded to a second, so that the value does not change while the shard waits.
fn waits_until(
    phase: gateway::ConnectionPhase,
    now: Instant,
    wall: UnixMillis,
) -> Option<UnixMillis> {
    let (gateway::ConnectionPhase::BackingOff { until }
    | gateway::ConnectionPhase::Parked { until }) = phase
    else {
        return None;
    };
    let at = wall.plus(until.saturating_duration_since(now)).0 + 500;
    Some(UnixMillis(at - at % 1_000))
}

fn phase(
    status: &gateway::ConnectionStatus,
    learns_intents: bool,
    now: Instant,
) -> (api::ShardPhase, Option<String>) {
    use gateway::ConnectionPhase;
    let left = |until: Instant| {
        let seconds = until.saturating_duration_since(now).as_secs_f64();
        let failed = status.failed_identifies;
        Some(if failed > 1 {
            format!(
                "for {seconds:.1} s more: its last {failed} identifies led to no lasting session"
            )
        } else {
            format!("for {seconds:.1} s more")
        })
    };
    match status.phase {
        ConnectionPhase::BackingOff { until } => (api::ShardPhase::BackingOff, left(until)),
        ConnectionPhase::Connecting => (api::ShardPhase::Connecting, None),
        ConnectionPhase::WaitingForPermit => (api::ShardPhase::WaitingForPermit, None),
        ConnectionPhase::Identifying => (api::ShardPhase::Identifying, None),
        ConnectionPhase::Resuming => (api::ShardPhase::Resuming, None),
        ConnectionPhase::Connected => (api::ShardPhase::Connected, None),
        ConnectionPhase::Behind => {
            (api::ShardPhase::Behind, Some("waiting for its handlers to catch up".to_owned()))
        }
        ConnectionPhase::Parked { until } => (api::ShardPhase::Parked, left(until)),
        ConnectionPhase::Halted(fatal) => {
            (api::ShardPhase::Halted, Some(fatal.advice(learns_intents).to_owned()))
        }
    }
}

pub(super) fn halt(halted: IdentifyHalt, learns_intents: bool) -> HaltView {
    let advice = gateway::FatalClose(halted.code).advice(learns_intents).to_owned();
    HaltView { code: halted.code, shard: halted.shard, advice }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_shard_that_waits_says_for_how_long_and_why() {
        let now = Instant::now();
        let until = now + Duration::from_secs(512);
        let status = gateway::ConnectionStatus {
            shard: ShardStatus::Spawning,
            phase: gateway::ConnectionPhase::Parked { until },
            session: None,
            latency: None,
            connects: 9,
            last_disconnect: None,
            failed_identifies: 9,
        };

        let (phase, note) = phase(&status, false, now);

        assert_eq!(phase, api::ShardPhase::Parked);
        let note = note.unwrap();
        assert_eq!(note, "for 512.0 s more: its last 9 identifies led to no lasting session");
        let until = waits_until(status.phase, now, UnixMillis(1_000_300));
        assert_eq!(until, Some(UnixMillis(1_512_000)));
    }
}
