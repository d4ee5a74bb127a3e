//! Measures messages between two nodes: requests with their answers, compared with Redis, NATS and plain quinn, and
//! broadcasts to a thousand shards.
//!
//! The same two processes send and answer the requests for all candidates, which take turns. The handler returns the
//! data of the request. apolo and quinn encrypt, and check the other side's certificate. Redis and NATS do neither, and
//! need a third process in between.

mod apolo;
mod bare;
mod broadcast;
mod load;
mod nats;
mod peer;
mod peers;
mod redis;
mod stamps;
mod storm;
mod turns;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use crate::{Failure, report::Report};
use load::{Load, Took};
use peer::{Answer, Ask};
use peers::{Peers, Rivals};
use turns::Turns;

pub(crate) use peer::run;

/// The length of a turn.
const TURN: Duration = Duration::from_secs(1);

/// The time before the first measurement with each load. It is for opening connections and filling caches.
const WARM_UP: Duration = Duration::from_millis(300);

const CONCURRENCY: [usize; 3] = [1, 64, 1_000];
const BYTES: [usize; 2] = [64, 4 * 1024];

/// The number of shards. Half of them are on each node.
const SHARDS: u32 = 32;

/// The process that sends the requests. The other one answers.
const ASKER: usize = 1;

/// A way to send requests from one process to the other.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
enum Contender {
    /// apolo, with requests to all shards of the other node in turn.
    Apolo,
    /// apolo, with requests to a single shard. All of them share one queue on each side.
    OneShard,
    Redis,
    Nats,
    Quinn,
}

impl Contender {
    const fn name(self) -> &'static str {
        match self {
            Self::Apolo => "apolo",
            Self::OneShard => "apolo, one shard",
            Self::Redis => "redis",
            Self::Nats => "nats",
            Self::Quinn => "quinn",
        }
    }
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("requests between two nodes, {rounds} rounds of {TURN:?} each");
    Runtime::new()?.block_on(async {
        let mut peers = Peers::start(2, SHARDS, Rivals::All).await?;
        for bytes in BYTES {
            for concurrency in CONCURRENCY {
                let load = Load { concurrency, bytes, span: TURN };
                compare(&mut peers, report, load, rounds).await?;
            }
        }
        Ok::<_, Failure>(())
    })?;
    broadcast::measure(report, rounds)
}

pub(crate) fn measure_storm(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("Raft beside a storm of requests, {rounds} rounds");
    Runtime::new()?.block_on(storm::measure(report, rounds))
}

async fn compare(
    peers: &mut Peers,
    report: &mut Report,
    load: Load,
    rounds: u32,
) -> Result<(), Failure> {
    let mut contenders = vec![Contender::Apolo, Contender::Quinn];
    // With a single client, all requests go to the same shard anyway.
    contenders.extend((load.concurrency > 1).then_some(Contender::OneShard));
    contenders.extend(peers.redis.is_some().then_some(Contender::Redis));
    contenders.extend(peers.nats.is_some().then_some(Contender::Nats));
    for contender in &contenders {
        ask(peers, *contender, Load { span: WARM_UP, ..load }).await?;
    }
    let mut turns = Turns::new(load);
    for _ in 0..rounds {
        for contender in &contenders {
            turns.add(*contender, ask(peers, *contender, load).await?);
        }
        // The order changes each round, so that no candidate always comes after the same one.
        contenders.rotate_left(1);
    }
    turns.tell(report);
    Ok(())
}

async fn ask(peers: &mut Peers, contender: Contender, load: Load) -> Result<Took, Failure> {
    match peers.ask(ASKER, Ask::Load { contender, load }).await {
        Ok(Answer::Took(took)) => Ok(took),
        Ok(other) => Err(format!("a process answered {other:?}").into()),
        Err(failure) => Err(format!("{}: {failure}", contender.name()).into()),
    }
}
