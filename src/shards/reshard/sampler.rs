//! Answers what the leader of a resharding asks about this node and its shards.

use std::{collections::BTreeSet, fmt, sync::Arc};

use serde::Deserialize;
use tokio::time::Instant;

use super::wire::{
    NamedSample, NodeFacts, NodeRequest, NodeSample, SampleRequest, SampledEvent, ShardSample,
    encode,
};
use crate::agent::{RegisteredShard, SentProbe, ShardActivity, ShardRegistry};
use apolo_base::hooks::spawn_blocking;
use apolo_base::model::{GuildId, Sequence, ShardId, Unpoisoned as _};
use apolo_discord::gateway::ConnectionPhase;

/// The most events in one sample, at up to 23 bytes each. Leaving out more makes the comparison begin again. A node
/// would need 300,000 events a second for that.
const EVENTS_MAX: usize = 32_768;

/// How many heartbeats a probe sends. Two answers may belong to a regular and an extra one from before the probe.
const PROBE_HEARTBEATS: u64 = 3;

/// Reads the facts about a node. It may block.
pub(crate) type ReadFacts = Arc<dyn Fn() -> NodeFacts + Send + Sync>;

/// Says why the shards must not change by themselves, in words that follow the node's name.
pub(crate) type ReadObjection = Arc<dyn Fn() -> Option<&'static str> + Send + Sync>;

#[derive(Clone)]
pub(super) struct Sampler {
    pub(super) registry: ShardRegistry,
    pub(super) facts: ReadFacts,
    pub(super) objection: ReadObjection,
}

impl fmt::Debug for Sampler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sampler").finish_non_exhaustive()
    }
}

impl Sampler {
    pub(super) async fn answer(&self, request: &NodeRequest) -> Vec<u8> {
        match request {
            NodeRequest::Facts => {
                let facts = Arc::clone(&self.facts);
                encode(&spawn_blocking(move || facts()).await.unwrap_or_default())
            }
            NodeRequest::Unused => Vec::new(),
            NodeRequest::NamedSample(request) => encode(&self.sample(request).await),
            NodeRequest::Objection => encode(&(self.objection)()),
        }
    }

    async fn sample(&self, request: &SampleRequest) -> NamedSample {
        let running = self.registry.running();
        let available = first_available(&running, &request.doubted).await;
        let mut room = EVENTS_MAX;
        let mut names = BTreeSet::new();
        let sample = |(id, shard): &(ShardId, RegisteredShard)| {
            let passed = request.passed.iter().filter(|(run, _)| *run == shard.tap.run);
            passed.for_each(|(_, position)| shard.tap.pass(*position));
            let mut sample = sample(*id, shard, request.probe, &mut names);
            if sample.events.len() > room {
                sample.before += std::mem::take(&mut sample.events).len() as u64;
            }
            room -= sample.events.len();
            sample
        };
        let shards = running.iter().map(sample).collect();
        (NodeSample { shards, available }, names)
    }
}

fn sample(
    id: ShardId,
    shard: &RegisteredShard,
    probe: Option<u64>,
    names: &mut BTreeSet<String>,
) -> ShardSample {
    let tapped = shard.tap.take();
    let now = Instant::now();
    for name in tapped.events.iter().map(|event| event.name.as_str()) {
        if !names.contains(name) {
            names.insert(name.to_owned());
        }
    }
    let events = tapped.events.iter().map(|event| SampledEvent {
        fingerprint: event.fingerprint,
        sequence: event.sequence,
        age_ms: u16::try_from((now - event.at).as_millis()).unwrap_or(u16::MAX),
    });
    let activity = if shard.status.borrow().phase != ConnectionPhase::Connected {
        ShardActivity::Unconnected
    } else if shard.guilds.is_suspended() || id.is_side() && shard.guilds.is_lacking() {
        ShardActivity::LacksGuilds
    } else {
        tapped.activity
    };
    ShardSample {
        shard: id,
        epoch: shard.epoch,
        run: shard.tap.run,
        before: tapped.before,
        events: events.collect(),
        taken: tapped.taken,
        activity,
        probed: probe.filter(|probe| is_probed(shard, *probe, tapped.taken.sequence)),
    }
}

/// Sends the heartbeats of a probe, if that has not been done. Returns whether Discord has answered them, and the
/// shard has taken the events before the answer. A connection that is dead can look alive for two heartbeat intervals.
fn is_probed(shard: &RegisteredShard, probe: u64, taken: Sequence) -> bool {
    let mut sent = shard.tap.probe.lock().unpoisoned();
    let answers = shard.received.heartbeats();
    match &mut *sent {
        Some(SentProbe { number, needed, received }) if *number == probe => {
            return answers >= *needed
                && taken >= *received.get_or_insert_with(|| shard.received.sequence());
        }
        _ if (0..PROBE_HEARTBEATS).all(|_| shard.commands.try_heartbeat()) => {
            *sent = Some(SentProbe {
                number: probe,
                needed: answers + PROBE_HEARTBEATS,
                received: None,
            });
        }
        _ => {}
    }
    false
}

/// The first of these guilds that a live shard has without an outage.
async fn first_available(
    running: &[(ShardId, RegisteredShard)],
    guilds: &[GuildId],
) -> Option<GuildId> {
    #[derive(Deserialize)]
    struct Guild {
        unavailable: Option<bool>,
    }
    let is_available = |data: String| {
        serde_json::from_str(&data).is_ok_and(|guild: Guild| guild.unavailable != Some(true))
    };
    for guild in guilds {
        for (_, shard) in running.iter().filter(|(id, _)| !id.is_side()) {
            if shard.guilds.guild(*guild, Sequence(u64::MAX)).await.is_some_and(is_available) {
                return Some(*guild);
            }
        }
    }
    None
}
