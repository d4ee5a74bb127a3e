//! One of the processes that send each other messages. It contains an apolo node, and the clients of all other
//! candidates.
//!
//! The process is this program, started with `--peer`. It reads one command on each line of stdin, and ends with its
//! input.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, Write as _},
    net::SocketAddr,
    time::Duration,
};

use futures_util::future::OptionFuture;
use serde::{Deserialize, Serialize};
use tokio::{runtime::Runtime, sync::OnceCell};

use super::{
    Contender,
    apolo::{self, Member, Spread},
    bare::{self, Bare},
    load::{Load, Took},
    nats::Nats,
    redis::Redis,
    stamps::Sight,
    storm::probe,
};
use crate::Failure;

/// The shard that sends requests over Redis. The next one answers.
const ASKS: u32 = 0;

/// The role of a process.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum Part {
    Asks,
    Answers,
}

/// The configuration of a process, with the addresses of the other candidates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Seat {
    pub(super) part: Part,
    pub(super) apolo: apolo::Place,
    pub(super) redis: Option<SocketAddr>,
    pub(super) nats: Option<SocketAddr>,
    pub(super) bare: Option<bare::Place>,
}

/// A command for the process.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Ask {
    /// Waits until everything in the process has started.
    Ready,
    Load {
        contender: Contender,
        load: Load,
    },
    Broadcast {
        first: u32,
        count: u32,
        every: Duration,
    },
    Seen,
    /// Measures Raft's round trip, beside this load if there is one.
    Probe {
        storm: Option<(Contender, Load)>,
    },
}

/// The answer to a command.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Ready,
    Took(Took),
    Began(BTreeMap<u32, u64>),
    Seen(Sight),
    Failed(String),
}

/// Runs until the input ends.
pub(crate) fn run(seat: &str) -> Result<(), Failure> {
    let seat: Seat = serde_json::from_str(seat)?;
    // The log goes to stderr, because stdout is for answers.
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let runtime = Runtime::new()?;
    let peer = runtime.block_on(Peer::start(&seat))?;
    for line in io::stdin().lock().lines() {
        let ask = serde_json::from_str(&line?)?;
        let answer = runtime.block_on(peer.answer(ask));
        let answer = answer.unwrap_or_else(|failure| Answer::Failed(failure.to_string()));
        let mut out = io::stdout().lock();
        writeln!(out, "{}", serde_json::to_string(&answer)?)?;
        out.flush()?;
    }
    Ok(())
}

struct Peer {
    apolo: Member,
    redis: Option<Redis>,
    nats: Option<Nats>,
    bare: Option<bare::Place>,
    /// Opened at the first use. By then, the other process is listening.
    connected: OnceCell<Bare>,
}

impl Peer {
    async fn start(seat: &Seat) -> Result<Self, Failure> {
        let answers = seat.part == Part::Answers;
        let redis = match seat.redis {
            Some(server) => Some(Redis::connect(server, ASKS + u32::from(answers)).await?),
            None => None,
        };
        let nats = match seat.nats {
            Some(server) => Some(Nats::connect(server).await?),
            None => None,
        };
        if answers {
            if let Some(nats) = &nats {
                nats.answer().await?;
            }
            if let Some(place) = &seat.bare {
                place.answer()?;
            }
        }
        // The node starts last, because the parent only waits until its shards are ready.
        let apolo = Member::start(&seat.apolo).await?;
        Ok(Self { apolo, redis, nats, bare: seat.bare.clone(), connected: OnceCell::new() })
    }

    async fn answer(&self, ask: Ask) -> Result<Answer, Failure> {
        match ask {
            Ask::Ready => Ok(Answer::Ready),
            Ask::Load { contender, load } => self.load(contender, load).await.map(Answer::Took),
            Ask::Broadcast { first, count, every } => {
                self.apolo.broadcast(first, count, every).await.map(Answer::Began)
            }
            Ask::Probe { storm } => {
                let storm = storm.map(|(contender, load)| self.load(contender, load));
                let (took, storm) =
                    tokio::join!(probe(self.apolo.kv.clone()), OptionFuture::from(storm));
                storm.transpose().and(took).map(Answer::Took)
            }
            Ask::Seen => Ok(Answer::Seen(self.apolo.seen())),
        }
    }

    async fn load(&self, contender: Contender, load: Load) -> Result<Took, Failure> {
        match contender {
            Contender::Apolo => self.apolo.load(load, Spread::All).await,
            Contender::OneShard => self.apolo.load(load, Spread::One).await,
            Contender::Redis => load.run(self.redis.clone().ok_or("no Redis")?).await,
            Contender::Nats => load.run(self.nats.clone().ok_or("no NATS")?).await,
            Contender::Quinn => load.run(self.quinn().await?).await,
        }
    }

    async fn quinn(&self) -> Result<Bare, Failure> {
        let place = self.bare.as_ref().ok_or("no quinn")?;
        Ok(self.connected.get_or_try_init(|| place.connect()).await?.clone())
    }
}
