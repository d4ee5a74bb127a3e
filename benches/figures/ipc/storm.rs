//! Measures how much a storm of messages delays Raft.
//!
//! The probe is a linearizable read, for which the leader exchanges a heartbeat with its follower. It needs no disk. A
//! storm through Redis shares only the processors with Raft, so it shows how much of the delay is theirs. A storm
//! through plain quinn shows what a connection and a port of their own for messages would change.

use std::time::{Duration, Instant};

use apolo::kv::Kv;
use tokio::{runtime::Builder, task::spawn_blocking, time::sleep};

use super::{
    ASKER, BYTES, Contender,
    load::{Load, Took},
    peer::{Answer, Ask},
    peers::{Peers, Rivals},
};
use crate::{
    Failure,
    report::{Goal, Report, quantile},
};

/// The length of a turn. It has some hundred probes.
const TURN: Duration = Duration::from_secs(2);

/// The pause between two probes.
const PAUSE: Duration = Duration::from_millis(2);

/// The number of requests that a storm has under way.
const AT_ONCE: usize = 1_000;

pub(super) async fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let mut peers = Peers::start(2, super::SHARDS, Rivals::All).await?;
    let mut storms = vec![None];
    for bytes in BYTES {
        let load = Load { concurrency: AT_ONCE, bytes, span: TURN };
        storms.push(Some((Contender::Apolo, load)));
        storms.push(Some((Contender::Quinn, load)));
        storms.extend(peers.redis.is_some().then_some(Some((Contender::Redis, load))));
    }
    let mut turns = vec![Vec::new(); storms.len()];
    for _ in 0..rounds {
        for (storm, turns) in storms.iter().zip(&mut turns) {
            let Answer::Took(took) = peers.ask(ASKER, Ask::Probe { storm: *storm }).await? else {
                return Err("a process did not say how long its probes took".into());
            };
            turns.push(took.sorted_ms());
        }
    }
    let idle = &turns[0];
    report.add("Raft's round trip, idle", "ms", None, idle.concat());
    for ((contender, load), turns) in storms.iter().flatten().zip(&turns[1..]) {
        let name = format!("Raft's round trip beside {}, {} B", contender.name(), load.bytes);
        let ratios =
            turns.iter().zip(idle).map(|(turn, idle)| quantile(turn, 0.99) / quantile(idle, 0.99));
        let goal = (*contender == Contender::Apolo).then_some(Goal::AtMost(2.0));
        report.add(format!("{name}, p99 to idle"), "ratio", goal, ratios.collect());
        report.add(name, "ms", None, turns.concat());
    }
    Ok(())
}

/// Reads for a turn, on a thread of its own. So it does not wait behind the storm's tasks, as Raft does not.
pub(super) async fn probe(kv: Kv) -> Result<Took, Failure> {
    let reads = async move {
        let began = Instant::now();
        let mut micros = Vec::new();
        while began.elapsed() < TURN {
            sleep(PAUSE).await;
            let asked = Instant::now();
            kv.namespace("bench").get("probe").await?;
            micros.push(u32::try_from(asked.elapsed().as_micros())?);
        }
        Ok(Took { micros, span: began.elapsed() })
    };
    spawn_blocking(|| Builder::new_current_thread().enable_all().build()?.block_on(reads)).await?
}
