//! Measures the job queue: three members of apolo, and BullMQ with a single Redis. Each job is added, given to a worker
//! in another process, and done. They take short turns.
//!
//! apolo's producer runs in the leader's process, and its workers in the two others. BullMQ's producer and its two
//! workers are processes of their own.

use std::time::Duration;

use apolo::Profile;
use serde::Deserialize;
use tokio::{runtime::Runtime, time::Instant};

use crate::{
    Failure,
    bullmq::{BullMq, Fsync},
    group::{Group, WELL_WITHIN},
    member::{Answer, Ask},
    report::Report,
};

/// The length of a turn.
const TURN: Duration = Duration::from_secs(3);

/// The number of producers that add one job after another.
const ADDERS: usize = 256;

/// Jobs a second for the latency. This is far below what each of them can do.
const CALM: u32 = 1_000;

/// The number of jobs that each worker does at once.
const AT_ONCE: u32 = 100;

/// What a turn has shown.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Turn {
    jobs: u64,
    took_ms: f64,
    /// The processor time that all processes have used, servers included.
    processor_ms: f64,
    /// How long each job waited from its creation until it began.
    micros: Vec<u32>,
}

struct Contenders {
    apolo: Group,
    /// With the name of each.
    bull_mqs: Vec<(&'static str, BullMq)>,
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("jobs of 128 bytes, {rounds} rounds of {TURN:?} each");
    Runtime::new()?.block_on(async {
        let mut all = Contenders::start().await?;
        all.compare(report, "jobs", 0, rounds).await?;
        all.compare(report, &format!("jobs, {CALM} a second"), CALM, rounds).await?;
        all.kill(report, rounds).await
    })
}

impl Contenders {
    async fn start() -> Result<Self, Failure> {
        let mut bull_mqs = Vec::new();
        if BullMq::is_installed() {
            let kinds = [
                ("BullMQ, fsync always", Fsync::Always),
                ("BullMQ, fsync every second", Fsync::EverySecond),
            ];
            for (name, fsync) in kinds {
                bull_mqs.extend(BullMq::start(fsync).await?.map(|bull_mq| (name, bull_mq)));
            }
        } else {
            eprintln!("  BullMQ is left out: run `npm ci --prefix benches/bullmq`");
        }
        let mut apolo = Group::start(Profile::Lan).await?;
        let leader = apolo.settled().await?;
        for member in 0..3 {
            let at_once = if member == leader { 0 } else { AT_ONCE };
            apolo.ask(member, Ask::Work { at_once }).await?;
        }
        Ok(Self { apolo, bull_mqs })
    }

    async fn compare(
        &mut self,
        report: &mut Report,
        name: &str,
        rate: u32,
        rounds: u32,
    ) -> Result<(), Failure> {
        let names = self.bull_mqs.iter().map(|(name, _)| *name);
        let names: Vec<_> = ["apolo"].into_iter().chain(names).collect();
        let mut turns: Vec<_> = names.iter().map(|_| Vec::new()).collect();
        for round in 0..rounds as usize {
            for nth in 0..names.len() {
                // The order changes, because a turn may find the disk busy from the one before.
                let nth = (nth + round) % names.len();
                let turn = match nth.checked_sub(1) {
                    None => self.apolo(rate).await,
                    Some(nth) => self.bull_mqs[nth].1.turn(ADDERS, TURN, rate).await,
                };
                turns[nth].push(turn?);
            }
        }
        let rates = |turns: &[Turn]| -> Vec<f64> {
            turns.iter().map(|turn| turn.jobs as f64 * 1e3 / turn.took_ms).collect()
        };
        let own = rates(&turns[0]);
        for (nth, (contender, turns)) in names.iter().zip(&turns).enumerate() {
            let name = format!("{name}, {contender}");
            if rate == 0 {
                let rates = rates(turns);
                if nth > 0 {
                    let ratios = own.iter().zip(&rates).map(|(own, other)| own / other).collect();
                    report.add(format!("{name}, rate of apolo to it"), "ratio", None, ratios);
                }
                report.add(format!("{name}, rate"), "1/s", None, rates);
                let used = turns.iter().map(|turn| turn.processor_ms * 1e3 / turn.jobs as f64);
                report.add(format!("{name}, processor time of a job"), "µs", None, used.collect());
            } else {
                let waits = turns.iter().flat_map(|turn| &turn.micros);
                let waits = waits.map(|micros| f64::from(*micros) / 1e3).collect();
                report.add(format!("{name}, from its creation to its start"), "ms", None, waits);
            }
        }
        Ok(())
    }

    async fn kill(&mut self, report: &mut Report, rounds: u32) -> Result<(), Failure> {
        for (name, bull_mq) in &mut self.bull_mqs {
            let mut restarts = Vec::new();
            let mut lost = Vec::new();
            for _ in 0..rounds {
                restarts.push(bull_mq.kill_worker(AT_ONCE).await?.as_secs_f64());
            }
            for _ in 0..rounds {
                let (acknowledged, missing) = bull_mq.kill_redis(ADDERS).await?;
                eprintln!("  {name}: {missing} of {acknowledged} jobs are lost with Redis");
                lost.push(missing as f64);
            }
            let restarted = format!("{name}, a killed worker's jobs are done after");
            report.add(restarted, "s", None, restarts);
            report.add(format!("{name}, jobs lost with kill -9 of Redis"), "", None, lost);
        }
        Ok(())
    }

    async fn apolo(&mut self, rate: u32) -> Result<Turn, Failure> {
        let leader = self.apolo.settled().await?;
        let for_ms = u64::try_from(TURN.as_millis())?;
        let used_before = self.apolo.processor_time().await?;
        let began = Instant::now();
        let ask = Ask::AddJobs { adders: ADDERS, for_ms, rate };
        let Answer::Wrote { micros: added } = self.apolo.ask(leader, ask).await? else {
            return Err("a member did not say how many jobs it has added".into());
        };
        let mut took_ms = began.elapsed().as_secs_f64() * 1e3;
        let mut micros = Vec::new();
        while micros.len() < added.len() {
            if began.elapsed() > WELL_WITHIN {
                let done = micros.len();
                let added = added.len();
                return Err(
                    format!("{done} of {added} jobs were done within {WELL_WITHIN:?}").into()
                );
            }
            // Every member is asked: the leader may have changed since the workers started.
            for member in 0..3 {
                if let Answer::Wrote { micros: waits } = self.apolo.ask(member, Ask::Worked).await?
                {
                    micros.extend(waits);
                }
            }
            took_ms = began.elapsed().as_secs_f64() * 1e3;
        }
        let used = self.apolo.processor_time().await? - used_before;
        let processor_ms = used.as_secs_f64() * 1e3;
        Ok(Turn { jobs: added.len() as u64, took_ms, processor_ms, micros })
    }
}
